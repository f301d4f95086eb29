//! An isolated network for each test. A thread in a new network namespace acts as the host, and
//! `sleep` processes in further namespaces act as containers and as an external host. Dropping the
//! guards removes everything, even after a failure. The real host's network is never changed.

use crate::network::link::{create_veth, finish_veth};
use crate::network::namespace::Namespace;
use bramble_net::Netlink;
use bramble_skip::{require_root, skip};
use nix::sched::{CloneFlags, setns, unshare};
use std::fs::File;
use std::future::Future;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

/// The host's address on the LAN that it shares with the external host.
pub const HOST_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 10);
pub const OUTSIDE_IP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 20);
const LAN: &str = "lan0";
/// I/O timeout. Longer than any step takes, so that a hung test fails.
const IO_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs `work` as the host of a new network.
pub fn on_a_host<F: Future<Output = ()>>(work: impl FnOnce() -> F + Send + 'static) {
    require_root();
    let host = std::thread::spawn(move || {
        if let Err(e) = unshare(CloneFlags::CLONE_NEWNET) {
            skip(format!("cannot create a network namespace: {e}"));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let links = Netlink::open().expect("netlink");
            let lo = links.index_of("lo").await.expect("lists").expect("lo exists");
            links.set_up(lo).await.expect("lo goes up");
            let lan = links.create_bridge(LAN, HOST_IP).await.expect("a lan");
            links.configure(lan, HOST_IP, 24).await.expect("the host's address");
            work().await;
        });
    });
    if let Err(panic) = host.join() {
        std::panic::resume_unwind(panic);
    }
}

/// A process in its own network namespace, killed on drop.
pub struct NetnsProcess {
    child: Child,
    servers: Vec<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl NetnsProcess {
    pub fn start() -> NetnsProcess {
        // `unshare` runs after exec, not between fork and exec: creating a namespace can be
        // slow, and until exec the child would hold copies of the sockets and locks of all
        // parallel tests.
        let mut child = Command::new("unshare")
            .args(["--net", "sh", "-c", "echo inside; exec sleep 600"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare starts");
        let mut output = [0; 6];
        child.stdout.take().expect("a pipe").read_exact(&mut output).expect("enters a namespace");
        NetnsProcess { child, servers: Vec::new() }
    }

    /// Starts a process in the host's namespace.
    pub fn start_on_host() -> NetnsProcess {
        let child = Command::new("sleep").arg("600").spawn().expect("sleep starts");
        NetnsProcess { child, servers: Vec::new() }
    }

    /// Starts an external host on the LAN, not behind the bridge.
    pub async fn outside() -> NetnsProcess {
        let remote_host = NetnsProcess::start();
        let links = Netlink::open().expect("netlink");
        let lan = links.index_of(LAN).await.expect("lists").expect("the lan");
        let namespace = Namespace::of_process(remote_host.pid()).expect("its namespace");
        let ns = namespace.as_fd();
        let veth = create_veth(&links, "bvoutside", lan, ns, OUTSIDE_IP).await.expect("a veth");
        finish_veth(&links, veth, OUTSIDE_IP).await.expect("goes up");
        namespace.configure(OUTSIDE_IP, 24, HOST_IP).await.expect("configures");
        remote_host
    }

    pub fn pid(&self) -> i32 {
        i32::try_from(self.child.id()).expect("pids are small")
    }

    /// Runs `work` in the process's namespace without blocking the host's runtime.
    pub async fn inside<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let pid = self.pid();
        let (sender, receiver) = oneshot::channel();
        std::thread::spawn(move || {
            enter(pid);
            let _ = sender.send(work());
        });
        receiver.await.expect("the namespace thread returns a result")
    }

    /// Serves HTTP on `port` and datagrams on `udp`. Each response contains `name` and the client's
    /// address.
    pub async fn serve(&mut self, name: &'static str, port: u16, udp: u16) {
        let pid = self.pid();
        let (stop, stopped) = oneshot::channel();
        let (ready, is_ready) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            enter(pid);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(run_server(name, port, udp, ready, stopped));
        });
        self.servers.push((stop, thread));
        is_ready.await.expect("the server listens");
    }

    /// Kills the process and stops the test's servers in its namespace, so that nothing keeps the
    /// namespace alive.
    pub fn kill(&mut self) {
        for (stop, thread) in self.servers.drain(..) {
            let _ = stop.send(());
            let _ = thread.join();
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for NetnsProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

fn enter(pid: i32) {
    let namespace = File::open(format!("/proc/{pid}/ns/net")).expect("its namespace");
    setns(namespace, CloneFlags::CLONE_NEWNET).expect("enters");
}

async fn run_server(
    name: &'static str,
    port: u16,
    udp: u16,
    ready: oneshot::Sender<()>,
    mut stopped: oneshot::Receiver<()>,
) {
    let any = Ipv4Addr::UNSPECIFIED;
    let listener = tokio::net::TcpListener::bind((any, port)).await.expect("listens");
    let socket = tokio::net::UdpSocket::bind((any, udp)).await.expect("binds");
    let _ = ready.send(());
    let (mut request, mut datagram) = ([0; 512], [0; 512]);
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (mut stream, from) = accepted.expect("accepts");
                let _ = stream.read(&mut request).await;
                let body = format!("{name} {}", from.ip());
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
                let _ = stream.write_all((head + &body).as_bytes()).await;
            }
            received = socket.recv_from(&mut datagram) => {
                let (_, from) = received.expect("receives");
                let _ = socket.send_to(format!("{name} {}", from.ip()).as_bytes(), from).await;
            }
            _ = &mut stopped => return,
        }
    }
}

/// Returns the body of `GET /`. Blocks, so it can be used with `inside`.
pub fn http(ip: Ipv4Addr, port: u16) -> io::Result<String> {
    let to = SocketAddr::V4(SocketAddrV4::new(ip, port));
    let mut stream = TcpStream::connect_timeout(&to, IO_TIMEOUT)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: lab\r\nConnection: close\r\n\r\n")?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    let body = reply.split_once("\r\n\r\n").map(|(_, body)| body.to_string());
    body.ok_or_else(|| io::Error::other(format!("invalid HTTP response: {reply:?}")))
}

/// Sends one datagram and returns the response.
pub fn udp(ip: Ipv4Addr, port: u16) -> io::Result<String> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(IO_TIMEOUT))?;
    socket.connect((ip, port))?;
    socket.send(b"who?")?;
    let mut reply = [0; 512];
    loop {
        match socket.recv(&mut reply) {
            // With a timeout, even SIGCHLD from a parallel test's child ends the call.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            length => return Ok(String::from_utf8_lossy(&reply[..length?]).into_owned()),
        }
    }
}

/// Runs a blocking call on the host without blocking its runtime, which the proxy needs.
pub async fn on_host<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, receiver) = oneshot::channel();
    // A thread inherits the namespace of the thread that starts it.
    std::thread::spawn(move || {
        let _ = sender.send(work());
    });
    receiver.await.expect("the thread returns a result")
}

/// Names of the host's interfaces.
pub fn interfaces() -> Vec<String> {
    let table = std::fs::read_to_string("/proc/thread-self/net/dev").expect("reads");
    let names = table.lines().filter_map(|line| line.split_once(':'));
    names.map(|(name, _)| name.trim().to_string()).collect()
}
