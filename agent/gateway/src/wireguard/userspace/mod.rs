//! WireGuard in userspace: a thread that moves packets between a persistent TUN interface and a UDP
//! socket. The thread owns all state, and receives changes through a channel.

mod allowed_ips;
mod buffer;
mod peers;
mod socket;
mod tunnel;
mod worker;

use super::{DeviceError, Peer, PublicKey, failed_to, failed_to_listen};
use nix::sys::eventfd::{EfdFlags, EventFd};
use peers::Peers;
use socket::Socket;
pub(super) use socket::bind;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use tokio::sync::oneshot;
use tun_rs::{DeviceBuilder, SyncDevice};
use worker::{Command, Worker};

pub(super) struct UserspaceDevice {
    commands: mpsc::Sender<Command>,
    /// Wakes the thread after a command was sent.
    wakeup: Arc<EventFd>,
    thread: Option<JoinHandle<()>>,
}

impl UserspaceDevice {
    pub fn open(name: &str, private_key: [u8; 32], port: u16) -> Result<Self, DeviceError> {
        let socket = bind(port).map_err(failed_to_listen(port))?;
        let socket = Socket::new(socket).map_err(failed_to("configure the WireGuard socket"))?;
        let tun = open_tun(name).map_err(|error| match error.raw_os_error() {
            Some(libc::ENOENT | libc::ENODEV | libc::ENXIO) => DeviceError::Unsupported,
            _ => failed_to("open /dev/net/tun")(error),
        })?;
        Self::start(tun, socket, private_key).map_err(failed_to("start the WireGuard thread"))
    }

    fn start(tun: SyncDevice, socket: Socket, private_key: [u8; 32]) -> io::Result<Self> {
        let wakeup = Arc::new(EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?);
        let (commands, receiver) = mpsc::channel();
        let worker = Worker::new(tun, socket, Peers::new(private_key));
        let signal = wakeup.clone();
        let thread = thread::Builder::new().name("wireguard".into());
        let thread = Some(thread.spawn(move || worker.run(&receiver, &signal))?);
        Ok(UserspaceDevice { commands, wakeup, thread })
    }

    pub async fn set_peer(&self, peer: Peer) -> Result<(), DeviceError> {
        self.call(move |peers, socket| peers.set(&peer, socket)).await
    }

    pub async fn remove_peer(&self, key: PublicKey) -> Result<(), DeviceError> {
        self.call(move |peers, _| peers.remove(&key)).await
    }

    pub async fn peers(&self) -> Result<BTreeMap<PublicKey, Option<SocketAddr>>, DeviceError> {
        self.call(|peers, _| peers.endpoints()).await
    }

    pub fn has_stopped(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Runs a function on the thread and waits for its result.
    async fn call<T: Send + 'static>(
        &self,
        function: impl FnOnce(&mut Peers, &Socket) -> T + Send + 'static,
    ) -> Result<T, DeviceError> {
        let (sender, result) = oneshot::channel();
        self.send(Command::Call(Box::new(move |peers, socket| {
            let _ = sender.send(function(peers, socket));
        })));
        result.await.map_err(|_| DeviceError::Stopped)
    }

    fn send(&self, command: Command) {
        let _ = self.commands.send(command);
        let _ = self.wakeup.write(1);
    }
}

impl Drop for UserspaceDevice {
    fn drop(&mut self) {
        self.send(Command::Stop);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Creates the interface or attaches to it. It is persistent so that its routes outlive the process.
fn open_tun(name: &str) -> io::Result<SyncDevice> {
    let tun = DeviceBuilder::new().name(name).offload(true).inherit_enable_state().build_sync()?;
    tun.set_nonblocking(true)?;
    tun.persist()?;
    Ok(tun)
}
