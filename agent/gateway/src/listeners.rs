//! DNS listeners on every address that the agent requests and that no other process has bound.

use crate::dns::{self, Dns};
use crate::handover::Sockets;
use bramble_protocol::gateway::{DNS_PORT, DnsListener, FromGateway};
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;

/// Length of the accept queue.
const BACKLOG: i32 = 128;

/// The DNS sockets, each with the tokio tasks that serve it.
pub(crate) struct Listeners {
    dns: Arc<Dns>,
    desired: Vec<DnsListener>,
    open: BTreeMap<IpAddr, Listener>,
    /// Sockets from the previous gateway that are not in use yet.
    inherited: Vec<Sockets>,
}

struct Listener {
    at: DnsListener,
    udp: std::net::UdpSocket,
    tcp: std::net::TcpListener,
    /// Aborted when the listener is dropped.
    _serving: JoinSet<()>,
}

impl Listeners {
    pub fn new(dns: Arc<Dns>, inherited: Vec<Sockets>) -> Self {
        Self { dns, desired: Vec::new(), open: BTreeMap::new(), inherited }
    }

    /// Listens on these addresses and closes all other listeners.
    pub fn set_addresses(&mut self, desired: Vec<DnsListener>) {
        self.open.retain(|_, listener| desired.contains(&listener.at));
        self.desired = desired;
        self.bind_missing();
        self.inherited.clear();
        self.report_own_addresses();
    }

    /// Tries to bind the missing addresses, since the process that held them may have exited.
    /// Returns whether any address was bound.
    pub fn bind_missing(&mut self) -> bool {
        let before = self.open.len();
        for at in &self.desired {
            if self.open.contains_key(&at.ip) {
                continue;
            }
            // If another process holds the port, the address stays unbound until the next retry.
            if let Ok(listener) = listener(*at, &self.dns, &mut self.inherited) {
                self.open.insert(at.ip, listener);
            }
        }
        if self.open.len() != before {
            self.report_own_addresses();
        }
        self.open.len() != before
    }

    /// Where the gateway listens on another port, port 53 may be an upstream server's.
    fn report_own_addresses(&self) {
        let own = self.open.values().filter(|listener| listener.at.port == DNS_PORT);
        self.dns.set_own_addresses(own.map(|listener| listener.at.ip).collect());
    }

    /// Returns whether any desired address is not bound.
    pub fn has_unbound(&self) -> bool {
        self.open.len() < self.desired.len()
    }

    /// Returns the report for the agent: which addresses the gateway has bound, and which are in
    /// use by other processes.
    pub fn status(&self) -> FromGateway {
        let in_use = self.desired.iter().map(|at| at.ip).filter(|ip| !self.open.contains_key(ip));
        FromGateway::Listening { at: self.open.keys().copied().collect(), in_use: in_use.collect() }
    }

    /// Stops serving and returns the sockets, with their queued requests intact.
    pub fn close(self) -> Vec<Sockets> {
        let sockets = self.open.into_iter().map(|(ip, listener)| {
            let Listener { at, udp, tcp, .. } = listener;
            Sockets { address: SocketAddr::new(ip, at.port), udp: udp.into(), tcp: tcp.into() }
        });
        sockets.collect()
    }
}

fn listener(at: DnsListener, dns: &Arc<Dns>, inherited: &mut Vec<Sockets>) -> io::Result<Listener> {
    let address = SocketAddr::new(at.ip, at.port);
    let index = inherited.iter().position(|sockets| sockets.address == address);
    let (udp, tcp): (OwnedFd, OwnedFd) = match index.map(|index| inherited.swap_remove(index)) {
        Some(Sockets { udp, tcp, .. }) => (udp, tcp),
        None => (bind(address, Type::DGRAM)?.into(), bind(address, Type::STREAM)?.into()),
    };
    let (udp, tcp) = (std::net::UdpSocket::from(udp), std::net::TcpListener::from(tcp));
    let mut serving = JoinSet::new();
    let socket = UdpSocket::from_std(udp.try_clone()?)?;
    let listening = TcpListener::from_std(tcp.try_clone()?)?;
    serving.spawn(dns::udp(dns.clone(), socket, at));
    serving.spawn(dns::tcp(dns.clone(), listening, at));
    Ok(Listener { at, udp, tcp, _serving: serving })
}

fn bind(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let (domain, stream) = (Domain::for_address(address), kind == Type::STREAM);
    let protocol = if stream { Protocol::TCP } else { Protocol::UDP };
    let socket = Socket::new(domain, kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    // Bind with `IP_FREEBIND`, because the bridge's address exists only while a container is
    // attached.
    match address {
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
    }
    if stream {
        // Set `SO_REUSEADDR`, because the previous gateway's connections may still exist in the
        // kernel.
        socket.set_reuse_address(true)?;
    }
    socket.bind(&address.into())?;
    if stream {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}
