//! Frames between an agent and the gateway of its node, on the gateway's socket in the run directory.

use crate::message::ServiceNews;
use crate::secret::Secret;
pub use crate::usage::AppTraffic;
use bramble_core::model::{AppId, HostAlert};
use bramble_core::services::{OpenTo, ServiceTable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

/// The gateway's socket in the run directory.
pub const GATEWAY_SOCKET: &str = "gateway.sock";
/// The port for DNS.
pub const DNS_PORT: u16 = 53;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToGateway {
    /// The addresses at which to answer DNS. Replaces the earlier list.
    Names(Vec<NamesAt>),
    Services(ServiceNews),
    /// The certificates for HTTPS, by host: chain and private key in PEM. Replaces the earlier ones.
    Certificates(BTreeMap<String, Secret>),
    /// What the gateway has to know about its machine. Replaces the earlier message.
    Machine(Machine),
    /// Answer with [`FromGateway::Traffic`].
    Traffic,
    /// The same, without the latest requests.
    Counts,
    /// From a newer gateway: send it the listening sockets, and end. The answer is
    /// [`FromGateway::HandsOver`], then the sockets themselves.
    HandOver,
    Stop,
}

/// The machine of a gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The table of the kernel's rules for service ports; `None`: the node answers at none.
    pub services: Option<String>,
    /// Who may use them.
    pub open_to: OpenTo,
    /// Its address for others, if it has a network.
    pub reach: Option<IpAddr>,
    /// The bridge of its containers: own address and length of the prefix.
    pub bridge: Option<(Ipv4Addr, u8)>,
    /// Published ports of containers, with the containers' own addresses.
    pub published: Vec<Published>,
    /// Host ports of the tasks that run here.
    pub held: Vec<u16>,
}

/// A host port that leads to a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    pub udp: bool,
    pub port: u16,
    pub to: SocketAddrV4,
}

/// An address at which the gateway answers DNS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamesAt {
    pub ip: IpAddr,
    pub clients: Clients,
}

/// Whose questions the gateway answers at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Clients {
    /// Everybody's, for names of the cluster.
    Anyone,
    /// For all names, but only of clients whose address begins with the same bits, so many: of containers and
    /// of this machine.
    Near(u8),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromGateway {
    /// Where it answers now. Sent after every [`ToGateway::Names`], and when it changes.
    Listens {
        at: Vec<IpAddr>,
        /// Where it should, but another program has the port.
        taken: Vec<IpAddr>,
    },
    /// It leads connections by the table with this number.
    Serves(u64),
    /// Service ports at which it does not answer, because programs of the machine have them.
    Occupied(Vec<u16>),
    /// The addresses of the sockets that follow: for each one the UDP socket, then the TCP socket.
    HandsOver(Vec<SocketAddr>),
    Traffic(Box<Traffic>),
    /// After the sockets: what the gateway knows. It goes on with its open connections, and wants to hear
    /// everything that its successor hears.
    Knows(Box<Knowledge>),
    /// Why the gateway cannot write its nftables rules; `None` when it can.
    Alert(Option<HostAlert>),
}

/// The requests that a gateway has answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Seconds for which it has counted.
    pub seconds: u64,
    pub apps: BTreeMap<AppId, AppTraffic>,
    /// The latest ones, oldest first.
    pub log: Vec<Access>,
}

/// A line of the access log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub unix_ms: u64,
    pub client: IpAddr,
    pub method: String,
    pub host: String,
    /// Without its query, which may hold secrets.
    pub path: String,
    pub status: u16,
    pub took_ms: u64,
    pub app: Option<AppId>,
}

/// What a gateway leaves to the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Knowledge {
    pub table: ServiceTable,
    pub number: u64,
    pub machine: Machine,
    pub certificates: BTreeMap<String, Secret>,
}
