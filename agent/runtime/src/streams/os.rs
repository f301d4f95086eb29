//! Queries and updates the OS image that this node booted from, if any. Requests go through a
//! socket to the host's init process, which does the work.

use super::StreamError;
use super::images::{CountingReader, PROGRESS_INTERVAL};
use bramble_core::date::ClockReading;
use bramble_core::model::Time;
use bramble_image_format::control::{
    Clock, DateChange, Disk, Disks, Purpose, REPLY_BYTES_MAX, Reply, Request, Slots,
};
use bramble_image_format::layout::{SOCKET, UPDATE_DIR};
use bramble_net::{Link, RecvStream, SendStream, quic_stream, read_frame_within, write_frame};
use bramble_protocol::message::{
    DiskChange, DiskUse, LoadProgress, OsDisk, OsDisks, OsReply, OsRequest, OsSlots, StreamReply,
    StreamRequest,
};
use bramble_protocol::peer::{PEER_REQUEST_BYTES_MAX, PeerReply, PeerRequest};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::{MissedTickBehavior, timeout};

/// Largest update file that is accepted, in bytes.
const UPDATE_BYTES_MAX: u64 = 1 << 30;
/// Timeout for requests about the slots, which write to the boot partition. A master waits for
/// 10 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(9);
/// Timeout for writing and verifying the spare slot, or formatting a disk. A slow SD card writes 4 MB per second.
const WRITE_TIMEOUT: Duration = Duration::from_secs(900);
/// Number of bytes between syncs of an update file. It is small because other writes, such as to a
/// master's log, wait for each sync.
const FLUSH_BYTES: u64 = 2 << 20;
const UPDATE_FILE: &str = "update";
const NO_IMAGE_MESSAGE: &str =
    "this node was not booted from a bramble image. Update it the same way it was installed";

/// Returns whether this node was started from a node image, on which only bramble runs.
pub fn runs_from_image() -> bool {
    Path::new(SOCKET).exists()
}

/// Returns whether this node runs a new image that falls back to the old one unless it is confirmed.
pub async fn is_image_unconfirmed(data_dir: &Path) -> bool {
    let reply = InitClient::new(data_dir).request(OsRequest::Slots).await;
    matches!(reply, OsReply::Slots(slots) if slots.trial_seconds_left.is_some())
}

/// Client for the host's init process.
pub struct InitClient {
    socket: PathBuf,
    dir: PathBuf,
    /// Allows one update at a time.
    staging: tokio::sync::Mutex<()>,
}

impl InitClient {
    /// Creates a client that stages updates in `data_dir`, since they may not fit in memory.
    pub fn new(data_dir: &Path) -> Self {
        Self::at(Path::new(SOCKET), data_dir)
    }

    fn at(socket: &Path, data_dir: &Path) -> Self {
        Self { socket: socket.into(), dir: data_dir.join(UPDATE_DIR), staging: <_>::default() }
    }

    pub(super) async fn request(&self, request: OsRequest) -> OsReply {
        let request = match request {
            OsRequest::Slots => Request::Slots,
            OsRequest::Try { self_confirm, drained } => {
                Request::Try { alone: self_confirm, drained }
            }
            OsRequest::Confirm => Request::Confirm,
            OsRequest::Reboot => Request::Reboot,
            OsRequest::ShutDown => Request::Poweroff,
            OsRequest::Log { saved } => Request::Log { saved },
            OsRequest::Disks => Request::Disks,
            OsRequest::UseDisk { disk, change: DiskChange { id, purpose, name, erase } } => {
                let purpose = match purpose {
                    DiskUse::Data => Purpose::Data,
                    DiskUse::Mount => Purpose::Mount(name),
                    DiskUse::System => Purpose::System,
                };
                Request::UseDisk { disk, id, purpose, erase }
            }
            OsRequest::Unmount { name } => Request::Unmount { name },
            OsRequest::ReadClock => Request::Clock { change: None },
            OsRequest::FollowDate(date) => {
                Request::Clock { change: Some(DateChange::Follow(date.0)) }
            }
            OsRequest::SetDate(date) => Request::Clock { change: Some(DateChange::Set(date.0)) },
        };
        let is_quick = matches!(
            request,
            Request::Slots | Request::Try { .. } | Request::Confirm | Request::Clock { .. }
        );
        match self.call(&request, if is_quick { REQUEST_TIMEOUT } else { WRITE_TIMEOUT }).await {
            Ok(Reply::Log(text)) => OsReply::Log(text),
            Ok(Reply::Disks(Disks { disks, warnings })) => OsReply::Disks(OsDisks {
                disks: disks.into_iter().map(to_os_disk).collect(),
                warnings,
            }),
            Ok(Reply::Clock(Clock { unix_ms, is_synchronized, is_restored })) => {
                OsReply::Clock(ClockReading { time: Time(unix_ms), is_synchronized, is_restored })
            }
            Ok(Reply::Done) => OsReply::Done,
            Ok(Reply::Slots(slots)) => OsReply::Slots(to_os_slots(slots)),
            Ok(Reply::Refused(reason)) => OsReply::Refused(reason),
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && matches!(request, Request::Clock { .. }) =>
            {
                OsReply::Refused(
                    "it runs no node image. Set its clock there, for example with `timedatectl`"
                        .into(),
                )
            }
            Err(error) => OsReply::Refused(describe_error(&error)),
        }
    }

    async fn call(&self, request: &Request, limit: Duration) -> io::Result<Reply> {
        let exchange = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            let mut line = serde_json::to_vec(request)?;
            line.push(b'\n');
            stream.write_all(&line).await?;
            let mut response = String::new();
            let limited = stream.take(REPLY_BYTES_MAX as u64);
            BufReader::new(limited).read_line(&mut response).await?;
            Ok(serde_json::from_str(&response)?)
        };
        timeout(limit, exchange).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    /// Saves an update file to disk and has init write it to the spare slot.
    async fn install(&self, file: impl AsyncRead) -> Result<(), InstallError> {
        tokio::fs::create_dir_all(&self.dir).await.map_err(InstallError::Receive)?;
        let path = RemoveOnDrop(self.dir.join(UPDATE_FILE));
        receive(file, &path.0).await.map_err(InstallError::Receive)?;
        let request = Request::Stage { path: path.0.display().to_string() };
        match self.call(&request, WRITE_TIMEOUT).await {
            Ok(Reply::Refused(reason)) => Err(InstallError::Refused(reason)),
            Ok(_) => Ok(()),
            Err(error) => Err(InstallError::Init(error)),
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error("failed to receive the update: {0}")]
    Receive(io::Error),
    #[error("{}", describe_error(.0))]
    Init(io::Error),
    /// Init's reason, such as a wrong board or checksum.
    #[error("{0}")]
    Refused(String),
}

/// A temporary file that is removed on drop.
struct RemoveOnDrop(PathBuf);

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn describe_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => NO_IMAGE_MESSAGE.into(),
        io::ErrorKind::TimedOut => "the node's init process is not responding".into(),
        _ => format!("request to the node's init process failed: {error}"),
    }
}

fn to_os_slots(slots: Slots) -> OsSlots {
    OsSlots {
        board: slots.board,
        version: slots.version,
        slot: slots.running.to_string(),
        default: slots.default.to_string(),
        spare_version: slots.spare_version,
        trial_seconds_left: slots.trial_seconds_left,
        writing: slots.writing,
    }
}

fn to_os_disk(disk: Disk) -> OsDisk {
    OsDisk {
        name: disk.name,
        id: disk.id,
        model: disk.model,
        size_bytes: disk.bytes,
        content: disk.content,
        mountable: disk.is_mountable,
        system: disk.is_system,
        data: disk.is_data,
        mounts: disk.mounts,
    }
}

async fn receive(file: impl AsyncRead, path: &Path) -> io::Result<()> {
    let mut file = std::pin::pin!(file);
    let mut disk = tokio::fs::File::create(path).await?;
    let mut received = 0;
    while received <= UPDATE_BYTES_MAX {
        let part = tokio::io::copy(&mut file.as_mut().take(FLUSH_BYTES), &mut disk).await?;
        disk.sync_data().await?;
        received += part;
        if part < FLUSH_BYTES {
            return Ok(());
        }
    }
    Err(io::ErrorKind::FileTooLarge.into())
}

/// Serves requests from another master on a node without an agent, until the link closes. The
/// caller has verified that the peer is a master.
pub async fn serve_masters(system: Arc<InitClient>, link: Link) {
    while let Ok((mut send, receive)) = link.connection.accept_bi().await.map(quic_stream) {
        let system = Arc::clone(&system);
        tokio::spawn(async move {
            if let Err(error) = handle_stream(&system, &mut send, receive).await {
                let error: &dyn std::error::Error = &error;
                tracing::debug!(error, "request from another master failed");
            }
            send.finish();
        });
    }
}

async fn handle_stream(
    system: &InitClient,
    send: &mut SendStream,
    mut receive: RecvStream,
) -> Result<(), StreamError> {
    let request = read_frame_within(&mut receive, PEER_REQUEST_BYTES_MAX).await?;
    match request.ok_or(StreamError::NoRequest)? {
        PeerRequest::Node(StreamRequest::Os(request)) => {
            handle_request(system, request, send).await
        }
        PeerRequest::Node(StreamRequest::StageOs) => stage(system, receive, send).await,
        _ => Ok(write_frame(send, &PeerReply::NotUnderstood).await?),
    }
}

/// Serves a request with a single response.
pub(super) async fn handle_request(
    system: &InitClient,
    request: OsRequest,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    write_frame(send, &StreamReply::Ready).await?;
    Ok(write_frame(send, &system.request(request).await).await?)
}

/// Receives an update file and installs it, reporting progress.
pub(super) async fn stage(
    system: &InitClient,
    file: impl AsyncRead,
    send: &mut (impl AsyncWrite + Unpin),
) -> Result<(), StreamError> {
    write_frame(send, &StreamReply::Ready).await?;
    let Ok(_staging) = system.staging.try_lock() else {
        let busy = LoadProgress::Failed("another update is being written to this node".into());
        return Ok(write_frame(send, &busy).await?);
    };
    let (reader, bytes_read) = CountingReader::new(file);
    let installing = system.install(reader);
    tokio::pin!(installing);
    let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported = 0;
    let final_frame = loop {
        tokio::select! {
            result = &mut installing => break match result {
                Ok(()) => LoadProgress::Done(Vec::new()),
                Err(error) => LoadProgress::Failed(error.to_string()),
            },
            _ = ticks.tick() => {
                let total_read = bytes_read.load(Ordering::Relaxed);
                if total_read != reported {
                    reported = total_read;
                    write_frame(send, &LoadProgress::Read(total_read)).await?;
                }
            }
        }
    };
    Ok(write_frame(send, &final_frame).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_image_format::Slot;
    use bramble_net::read_frame;
    use tempfile::TempDir;
    use tokio::net::UnixListener;

    /// Starts a fake init process that records its requests and the contents of update files.
    fn fake_init(dir: &TempDir) -> tokio::sync::mpsc::UnboundedReceiver<(Request, Vec<u8>)> {
        let listener = UnixListener::bind(dir.path().join("socket")).unwrap();
        let (sender, requests) = tokio::sync::mpsc::unbounded_channel();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let mut stream = BufReader::new(stream);
                let mut line = String::new();
                stream.read_line(&mut line).await.unwrap();
                let request: Request = serde_json::from_str(&line).unwrap();
                let (reply, content) = match &request {
                    Request::Slots => (Reply::Slots(slots()), Vec::new()),
                    Request::Stage { path } => {
                        let content = std::fs::read(path).unwrap();
                        let valid = content.starts_with(b"good");
                        let refusal = Reply::Refused("not a bramble update file".into());
                        (if valid { Reply::Done } else { refusal }, content)
                    }
                    _ => (Reply::Done, Vec::new()),
                };
                let mut response = serde_json::to_vec(&reply).unwrap();
                response.push(b'\n');
                sender.send((request, content)).unwrap();
                stream.write_all(&response).await.unwrap();
            }
        });
        requests
    }

    fn slots() -> Slots {
        Slots {
            board: "x86".into(),
            running: Slot::B,
            default: Slot::A,
            version: "2".into(),
            spare_version: Some("1".into()),
            trial_seconds_left: Some(9),
            writing: false,
        }
    }

    fn system(dir: &TempDir) -> InitClient {
        InitClient::at(&dir.path().join("socket"), dir.path())
    }

    async fn staged(system: &InitClient, file: &[u8]) -> LoadProgress {
        let (mut send, mut frames) = tokio::io::duplex(64 * 1024);
        stage(system, file, &mut send).await.unwrap();
        drop(send);
        let mut last = None;
        assert_eq!(read_frame(&mut frames).await.unwrap(), Some(StreamReply::Ready));
        while let Some(frame) = read_frame::<LoadProgress>(&mut frames).await.unwrap() {
            last = Some(frame);
        }
        last.unwrap()
    }

    #[tokio::test]
    async fn requests_fail_without_a_node_image() {
        let dir = tempfile::tempdir().unwrap();
        let response = system(&dir).request(OsRequest::Slots).await;
        assert_eq!(response, OsReply::Refused(NO_IMAGE_MESSAGE.into()));
        let last = staged(&system(&dir), b"good").await;
        assert_eq!(last, LoadProgress::Failed(NO_IMAGE_MESSAGE.into()));
    }

    #[tokio::test]
    async fn requests_are_forwarded_to_init() {
        let dir = tempfile::tempdir().unwrap();
        let mut requests = fake_init(&dir);
        let system = system(&dir);
        let OsReply::Slots(slots) = system.request(OsRequest::Slots).await else { panic!("slots") };
        assert_eq!((&*slots.slot, &*slots.default, slots.trial_seconds_left), ("b", "a", Some(9)));
        assert_eq!(
            system.request(OsRequest::Try { self_confirm: true, drained: true }).await,
            OsReply::Done
        );
        assert_eq!(requests.recv().await.unwrap().0, Request::Slots);
        assert_eq!(requests.recv().await.unwrap().0, Request::Try { alone: true, drained: true });
    }

    #[tokio::test]
    async fn an_update_reaches_init_intact_and_is_then_removed() {
        let dir = tempfile::tempdir().unwrap();
        let mut requests = fake_init(&dir);
        let system = system(&dir);
        let file = [b"good".to_vec(), vec![7; 300_000]].concat();
        assert_eq!(staged(&system, &file).await, LoadProgress::Done(Vec::new()));
        assert_eq!(requests.recv().await.unwrap().1, file);
        let last = staged(&system, b"bad").await;
        assert_eq!(last, LoadProgress::Failed("not a bramble update file".into()));
        assert!(!dir.path().join(UPDATE_DIR).join(UPDATE_FILE).exists());
        let _held = system.staging.lock().await;
        assert!(matches!(staged(&system, b"good").await, LoadProgress::Failed(_)), "busy");
    }
}
