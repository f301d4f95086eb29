//! The life of a gateway: takes over from the one before, then follows what its node's agent says.

use crate::dns::Dns;
use crate::handover::{self, Heritage};
use crate::listeners::Listeners;
use crate::services::{Services, Sources};
use bramble_core::services::ServiceTable;
use bramble_net::{read_frame, write_frame};
use bramble_protocol::gateway::{FromGateway, GATEWAY_SOCKET, Knowledge, Machine, ToGateway};
use bramble_protocol::message::FollowedServices;
use bramble_protocol::secret::Secret;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::unix::OwnedWriteHalf;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Pause between two tries to get ports that other programs have.
const TRY_AGAIN: Duration = Duration::from_secs(10);
/// How long a gateway goes on without an agent and without tasks that could use it.
const ALONE_MAX: Duration = Duration::from_secs(30);
/// How long requests that are under way may take when a gateway ends.
const LAST_ANSWERS: Duration = Duration::from_secs(3);
/// How long connections to service ports may go on after another gateway has taken over.
const LAST_CONNECTIONS: Duration = Duration::from_secs(3600);
/// How long the gateway before may take to hear something.
const PASS_ON_MAX: Duration = Duration::from_secs(1);
/// Directory of the run directory with an entry for each task.
const TASKS_DIR: &str = "tasks";

/// Run the gateway of the node with this run directory until it is told to stop; gives the exit code.
pub fn main(run_dir: &Path) -> i32 {
    // It outlives the terminal and the process that started it.
    let _ = nix::unistd::setsid();
    // Whoever looks for the program that has port 53 finds it by this name.
    let _ = nix::sys::prctl::set_name(c"bramble-gateway");
    // A shell's limit is for a person's programs: each connection needs two.
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
    let socket = run_dir.join(GATEWAY_SOCKET);
    // What cannot be taken over is opened anew.
    let inherited = handover::take(&socket).unwrap_or_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = runtime.and_then(|runtime| runtime.block_on(serve(run_dir, &socket, inherited)));
    match ended {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("bramble gateway: {}: {error}", socket.display());
            1
        }
    }
}

/// A message of a peer, with the way to answer it.
enum Said {
    Frame(ToGateway, Arc<Peer>),
    /// The next gateway wants the sockets, over this stream.
    HandOver(std::os::unix::net::UnixStream),
    /// The peer has gone.
    Left,
}

/// An agent, or the next gateway.
struct Peer(tokio::sync::Mutex<OwnedWriteHalf>);

impl Peer {
    /// A peer that has gone needs no answer.
    async fn tell(&self, said: &FromGateway) {
        let _ = write_frame(&mut *self.0.lock().await, said).await;
    }
}

/// What the gateway knows and does.
struct Gateway {
    dns: Arc<Dns>,
    services: Services,
    /// The table as the agent tells it.
    told: ServiceTable,
    followed: FollowedServices,
    certificates: BTreeMap<String, Secret>,
    /// The gateway before, for as long as it has connections.
    predecessor: Option<UnixStream>,
}

impl Gateway {
    fn new(run_dir: &Path, knowledge: Option<Knowledge>, predecessor: Option<UnixStream>) -> Self {
        let (dns, services) = (Arc::new(Dns::default()), Services::new(run_dir));
        let (told, followed) = <_>::default();
        let certificates = BTreeMap::new();
        let mut gateway = Self { dns, services, told, followed, certificates, predecessor };
        if let Some(Knowledge { table, number, machine, certificates }) = knowledge {
            gateway.certify(certificates);
            gateway.services.sources.send_modify(|sources| sources.machine = machine);
            gateway.learn(table, number);
        }
        gateway
    }

    fn learn(&self, table: ServiceTable, number: u64) {
        self.dns.learn(table.clone());
        self.services.sources.send_modify(|sources| {
            (sources.table, sources.number) = (table, number);
        });
    }

    fn certify(&mut self, certificates: BTreeMap<String, Secret>) {
        self.services.certify(certificates.clone());
        self.certificates = certificates;
    }

    fn knowledge(&self) -> Knowledge {
        let Sources { table, number, machine } = self.services.sources.borrow().clone();
        Knowledge { table, number, machine, certificates: self.certificates.clone() }
    }

    /// Take up what the agent says, and pass it on to the gateway before.
    async fn hear(&mut self, said: ToGateway) {
        if let Some(predecessor) = &mut self.predecessor {
            let passing = timeout(PASS_ON_MAX, write_frame(predecessor, &said));
            if !matches!(passing.await, Ok(Ok(()))) {
                self.predecessor = None;
            }
        }
        match said {
            ToGateway::Services(news) => {
                let number = news.number;
                let Some(table) = self.followed.take(&self.told, news) else { return };
                self.told = table.clone();
                // An agent that has just started has an old table until it has a session.
                if number != 0 || self.services.sources.borrow().number == 0 {
                    self.learn(table, number);
                }
            }
            ToGateway::Certificates(all) if !all.is_empty() => self.certify(all),
            ToGateway::Machine(machine) => self.services.sources.send_modify(|sources| {
                // An agent that has just started does not know it yet; a machine keeps its last one.
                let reach = machine.reach.or(sources.machine.reach);
                sources.machine = Machine { reach, ..machine };
            }),
            _ => {}
        }
    }
}

async fn serve(run_dir: &Path, socket: &Path, heritage: Heritage) -> io::Result<()> {
    let listener = listen(socket)?;
    let own = fs::metadata(socket)?;
    let Heritage { sockets, knowledge, stream } = heritage;
    let predecessor = stream.and_then(|stream| {
        stream.set_nonblocking(true).ok()?;
        UnixStream::from_std(stream).ok()
    });
    let mut gateway = Gateway::new(run_dir, knowledge, predecessor);
    let mut listeners = Listeners::new(gateway.dns.clone(), sockets);
    let (says, mut said) = mpsc::channel(16);
    let mut agent: Option<Arc<Peer>> = None;
    let mut peers = 0_u32;
    let mut alone_since = Instant::now();
    let mut ticks = interval(TRY_AGAIN);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let successor = loop {
        tokio::select! {
            accepted = listener.accept() => {
                peers += 1;
                tokio::spawn(hear(accepted?.0, says.clone()));
            }
            Some(said) = said.recv() => match said {
                Said::Left => {
                    peers -= 1;
                    alone_since = Instant::now();
                }
                Said::Frame(ToGateway::Names(wanted), peer) => {
                    listeners.want(wanted);
                    peer.tell(&listeners.told()).await;
                    // What has changed before it was there.
                    let occupied = gateway.services.occupied.borrow().iter().copied().collect();
                    peer.tell(&FromGateway::Occupied(occupied)).await;
                    let number = *gateway.services.serves.borrow();
                    peer.tell(&FromGateway::Serves(number)).await;
                    let alert = gateway.services.alert.borrow().clone();
                    peer.tell(&FromGateway::Alert(alert)).await;
                    agent = Some(peer);
                }
                Said::HandOver(stream) => {
                    // The successor opens what it does not get.
                    let _ = handover::give(&stream, &listeners.close(), gateway.knowledge());
                    break Some(stream);
                }
                Said::Frame(ToGateway::Stop, _) => {
                    listeners.close();
                    break None;
                }
                Said::Frame(said @ (ToGateway::Traffic | ToGateway::Counts), peer) => {
                    let with_log = said == ToGateway::Traffic;
                    let traffic = Box::new(gateway.services.traffic(with_log));
                    peer.tell(&FromGateway::Traffic(traffic)).await;
                }
                Said::Frame(said, _) => gateway.hear(said).await,
            },
            Ok(()) = gateway.services.occupied.changed() => {
                let occupied = gateway.services.occupied.borrow_and_update().clone();
                if let Some(agent) = &agent {
                    agent.tell(&FromGateway::Occupied(occupied.into_iter().collect())).await;
                }
            }
            Ok(()) = gateway.services.serves.changed() => {
                let number = *gateway.services.serves.borrow_and_update();
                if let Some(agent) = &agent {
                    agent.tell(&FromGateway::Serves(number)).await;
                }
            }
            Ok(()) = gateway.services.alert.changed() => {
                let alert = gateway.services.alert.borrow_and_update().clone();
                if let Some(agent) = &agent {
                    agent.tell(&FromGateway::Alert(alert)).await;
                }
            }
            // Without anything to look for, an idle gateway does not wake the processor.
            _ = ticks.tick(), if listeners.lacks() || peers == 0 => {
                if listeners.open_free() && let Some(agent) = &agent {
                    agent.tell(&listeners.told()).await;
                }
                if peers == 0 && alone_since.elapsed() > ALONE_MAX && !has_tasks(run_dir) {
                    break None;
                }
            }
        }
    };
    // A successor has a socket of its own at this path by now.
    if fs::metadata(socket).is_ok_and(|now| is_same(&now, &own)) {
        let _ = fs::remove_file(socket);
    }
    drop(listener);
    let dns = gateway.dns.clone();
    match successor {
        Some(stream) => tokio::join!(gone_on(gateway, stream), dns.finish(LAST_ANSWERS)).1,
        None => tokio::join!(gateway.services.close(), dns.finish(LAST_ANSWERS)).1,
    }
    Ok(())
}

/// Serve the connections that are open, with what the successor hears.
async fn gone_on(mut gateway: Gateway, successor: std::os::unix::net::UnixStream) {
    let stream = successor.set_nonblocking(true).and_then(|()| UnixStream::from_std(successor));
    gateway.services.leave();
    let ended = gateway.services.ended(LAST_CONNECTIONS);
    let Ok(mut stream) = stream else { return ended.await };
    tokio::pin!(ended);
    loop {
        tokio::select! {
            () = &mut ended => return,
            said = read_frame::<ToGateway>(&mut stream) => match said {
                Ok(Some(said)) => gateway.hear(said).await,
                // The successor has ended as well.
                _ => return ended.await,
            }
        }
    }
}

fn is_same(one: &fs::Metadata, other: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

fn listen(socket: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, Permissions::from_mode(0o600))?;
    Ok(listener)
}

fn has_tasks(run_dir: &Path) -> bool {
    let tasks: PathBuf = run_dir.join(TASKS_DIR);
    fs::read_dir(tasks).is_ok_and(|mut tasks| tasks.next().is_some())
}

/// Pass on what a peer says until it leaves.
async fn hear(stream: UnixStream, says: mpsc::Sender<Said>) {
    let whole = stream.as_fd().try_clone_to_owned();
    let (mut receive, send) = stream.into_split();
    let peer = Arc::new(Peer(send.into()));
    while let Ok(Some(frame)) = read_frame::<ToGateway>(&mut receive).await {
        let said = match (&frame, &whole) {
            (ToGateway::HandOver, Ok(whole)) => match whole.try_clone().and_then(waiting) {
                Ok(whole) => Said::HandOver(whole),
                Err(_) => break,
            },
            _ => Said::Frame(frame, peer.clone()),
        };
        let last = matches!(said, Said::HandOver(_));
        if last {
            // Without that, the end of this half would be the end of the stream.
            if let Some(peer) = Arc::into_inner(peer) {
                peer.0.into_inner().forget();
            }
            // Both handles of the stream wait from now on: reading here again would stop the whole process.
            let _ = says.send(said).await;
            return;
        }
        if says.send(said).await.is_err() {
            return;
        }
    }
    let _ = says.send(Said::Left).await;
}

/// The stream for writing without a runtime.
fn waiting(stream: OwnedFd) -> io::Result<std::os::unix::net::UnixStream> {
    let stream = std::os::unix::net::UnixStream::from(stream);
    stream.set_nonblocking(false)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::services::NodeAddress;
    use bramble_protocol::message::ServiceNews;

    #[tokio::test]
    async fn the_next_gateway_knows_what_this_one_knew_and_tells_it_the_rest() {
        let directory = tempfile::tempdir().expect("a directory");
        let (run_dir, socket) = (directory.path().to_path_buf(), directory.path().join("g.sock"));
        let path = socket.clone();
        let serving =
            tokio::spawn(async move { serve(&run_dir, &path, Heritage::default()).await });
        let table = |names: &[&str]| {
            let node = |name: &&str| NodeAddress {
                name: (*name).into(),
                ip: [10, 0, 0, 1].into(),
                agent: true,
                master: false,
                leads: false,
            };
            let nodes = Arc::new(names.iter().map(node).collect());
            ServiceTable { nodes, ..ServiceTable::default() }
        };
        let mut agent = loop {
            match UnixStream::connect(&socket).await {
                Ok(agent) => break agent,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        for news in ServiceNews::between(None, &table(&["a"])) {
            let news = ServiceNews { number: 7, ..news };
            write_frame(&mut agent, &ToGateway::Services(news)).await.expect("it listens");
        }
        write_frame(&mut agent, &ToGateway::Names(Vec::new())).await.expect("it listens");
        // It answers the second one after the first.
        read_frame::<FromGateway>(&mut agent).await.expect("an answer");
        let path = socket.clone();
        let taken = tokio::task::spawn_blocking(move || handover::take(&path)).await;
        let Heritage { knowledge, stream, .. } = taken.expect("it ends").expect("it hands over");
        let knowledge = knowledge.expect("what it knew");
        assert_eq!((knowledge.table, knowledge.number), (table(&["a"]), 7));
        assert!(stream.is_some(), "it wants to hear more");
        serving.abort();
    }
}
