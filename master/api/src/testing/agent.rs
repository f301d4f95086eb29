//! A fake agent with canned responses, connected over real QUIC.

use super::state::AGENT;
use bramble_core::model::{AgentId, AppId, NodeRole, TaskId, VolumeId};
use bramble_master::streams::{AgentStream, OpenStream, StreamError, StreamFuture};
use bramble_net::{Alpn, ClusterCa, Endpoint, Identity, Link, NodeKey, read_frame, write_frame};
use bramble_protocol::message::*;
use bramble_protocol::usage::{TaskUsage, UsageReport, UsageStep};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The events of an upload, as the agent sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Upload {
    /// The first bytes have arrived.
    Begun,
    /// The upload completed after this many bytes.
    Whole(usize),
    Aborted,
}

/// The agents that the API can open streams to: none by default, or a single agent with
/// [`Agents::one`].
#[derive(Default)]
pub(crate) struct Agents {
    link: Option<Link>,
    _endpoints: Vec<Endpoint>,
    loads: Option<tokio::sync::Mutex<mpsc::UnboundedReceiver<Upload>>>,
    /// Requests that the agent has received.
    pub(crate) requests: Arc<Mutex<Vec<StreamRequest>>>,
    /// Notified when the reader of a followed log disconnects.
    pub(crate) unfollowed: Arc<tokio::sync::Notify>,
}

impl Agents {
    /// Creates a single connected agent with the id [`AGENT`].
    pub(crate) async fn one() -> Agents {
        let ca = ClusterCa::generate("c1").unwrap();
        let (master, agent) =
            (bind_endpoint(&ca, NodeRole::Master), bind_endpoint(&ca, NodeRole::Agent));
        let at = master.local_addr().unwrap();
        let (dialled, link) = tokio::join!(agent.connect(at, Alpn::Agent, None), master.accept());
        let (uploads_tx, uploads_rx) = mpsc::unbounded_channel();
        let agents = Agents {
            link,
            _endpoints: vec![master, agent],
            loads: Some(tokio::sync::Mutex::new(uploads_rx)),
            ..Agents::default()
        };
        let (dialled, requests, unfollowed) =
            (dialled.unwrap(), agents.requests.clone(), agents.unfollowed.clone());
        tokio::spawn(async move {
            while let Ok((send, receive)) = dialled.connection.accept_bi().await {
                let (uploads_tx, requests) = (uploads_tx.clone(), requests.clone());
                tokio::spawn(handle_stream(
                    send,
                    receive,
                    uploads_tx,
                    requests,
                    unfollowed.clone(),
                ));
            }
        });
        agents
    }

    /// Waits for the next upload event.
    pub(crate) async fn upload(&self) -> Upload {
        self.loads.as_ref().unwrap().lock().await.recv().await.unwrap()
    }
}

fn bind_endpoint(ca: &ClusterCa, role: NodeRole) -> Endpoint {
    let key = NodeKey::generate().unwrap();
    let certificate = ca.issue(key.public_key(), &key.node_id(), role).unwrap();
    let identity = Identity::new(key, certificate, ca.certificate().to_vec()).unwrap();
    Endpoint::bind("127.0.0.1:0".parse().unwrap(), Some(identity)).unwrap()
}

impl OpenStream for Agents {
    fn open(&self, agent: &AgentId, request: StreamRequest) -> StreamFuture<'_> {
        let agent = agent.clone();
        Box::pin(async move {
            let link = self.link.as_ref().filter(|_| agent.as_str() == AGENT);
            let Some(link) = link else { return Err(StreamError::AgentNotConnected(agent)) };
            let opened = link.connection.open_bi().await.unwrap();
            let (mut send, mut receive) = bramble_net::quic_stream(opened);
            write_frame(&mut send, &request).await.unwrap();
            match read_frame(&mut receive).await.unwrap().unwrap() {
                StreamReply::Ready => Ok(AgentStream { send, receive }),
                StreamReply::NotFound(message) => Err(StreamError::NotFound(message)),
                StreamReply::Failed(why) => Err(StreamError::Failed(why)),
            }
        })
    }

    fn connected(&self) -> Vec<AgentId> {
        self.link.iter().map(|_| AgentId::new(AGENT)).collect()
    }
}

/// Input that makes the fake command stop reading and write [`UNREAD_OUTPUTS`] frames.
pub(crate) const UNREAD: &[u8] = b"unread";
pub(crate) const UNREAD_OUTPUTS: usize = 64;

pub(crate) fn image() -> ImageSummary {
    ImageSummary {
        reference: "docker.io/library/busybox:latest".into(),
        digest: "sha256:aa".into(),
        platform: "linux/amd64".into(),
        size_bytes: 10,
        created_unix_s: 20,
    }
}

async fn handle_stream(
    mut send: quinn::SendStream,
    mut receive: quinn::RecvStream,
    uploads_tx: mpsc::UnboundedSender<Upload>,
    requests: Arc<Mutex<Vec<StreamRequest>>>,
    unfollowed: Arc<tokio::sync::Notify>,
) {
    let request: StreamRequest = read_frame(&mut receive).await.unwrap().unwrap();
    requests.lock().push(request.clone());
    match request {
        StreamRequest::InspectImage { .. } => {
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            write_frame(&mut send, &bramble_protocol::native::ResolvedImage::default())
                .await
                .unwrap();
        }
        StreamRequest::Logs { tail_lines: Some(0), .. } => {
            write_frame(&mut send, &StreamReply::NotFound("no log".into())).await.unwrap();
        }
        // The sandbox of this task appears after the first request.
        StreamRequest::Logs { tail_lines: Some(1), .. } if requests.lock().len() == 1 => {
            write_frame(&mut send, &StreamReply::NotFound("no log".into())).await.unwrap();
        }
        StreamRequest::Logs { follow, .. } => {
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            send.write_all(b"one\ntwo\n").await.unwrap();
            if follow {
                let _ = send.stopped().await;
                unfollowed.notify_one();
            }
        }
        StreamRequest::Exec { .. } => exec(send, receive).await,
        StreamRequest::LoadImage | StreamRequest::LoadNamed { .. } => {
            load(send, receive, uploads_tx).await;
        }
        StreamRequest::RemoveImages { references } => {
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            write_frame(&mut send, &references).await.unwrap();
        }
        StreamRequest::ListImages => {
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            write_frame(&mut send, &vec![image()]).await.unwrap();
        }
        StreamRequest::DescribeFiles { .. } => {
            write_frame(&mut send, &StreamReply::NotFound("no such image".into())).await.unwrap();
        }
        StreamRequest::ListVolumes | StreamRequest::MeasureVolumes(_) => {
            let volume = |id: &str, size_bytes| VolumeSummary { id: VolumeId::new(id), size_bytes };
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            let volumes = vec![volume("db#data#1", 5), volume("old#data#9", 7)];
            write_frame(&mut send, &volumes).await.unwrap();
        }
        StreamRequest::Os(OsRequest::Try { .. }) => {
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            let refusal = OsReply::Refused("the spare slot is empty".into());
            write_frame(&mut send, &refusal).await.unwrap();
        }
        StreamRequest::Os(request) => {
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            let slots = OsSlots { board: "x86".into(), slot: "a".into(), ..OsSlots::default() };
            let reply = match request {
                OsRequest::Slots => OsReply::Slots(slots),
                OsRequest::Log { saved } => OsReply::Log(format!("<b>saved: {saved}\n")),
                OsRequest::Disks => {
                    let (name, id, model) = ("sda".into(), "1a".into(), "<b>SSD".into());
                    let disks = vec![OsDisk { name, id, model, ..OsDisk::default() }];
                    OsReply::Disks(OsDisks { disks, warnings: Vec::new() })
                }
                OsRequest::Unmount { name } => {
                    OsReply::Refused(format!("no disk is mounted at /mnt/{name}"))
                }
                _ => OsReply::Done,
            };
            write_frame(&mut send, &reply).await.unwrap();
        }
        StreamRequest::Measure | StreamRequest::MeasureTask { .. } => {
            let task = TaskUsage {
                pids: None,
                network: None,
                id: TaskId::new("web"),
                app: AppId::new("/web"),
                busy_ms: 500,
                memory_bytes: 1 << 20,
            };
            let report = UsageReport { tasks: vec![task], ..UsageReport::default() };
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            write_frame(&mut send, &report).await.unwrap();
        }
        StreamRequest::Usage { .. } => {
            let step = UsageStep { cpu_milli: 250, ..UsageStep::default() };
            write_frame(&mut send, &StreamReply::Ready).await.unwrap();
            write_frame(&mut send, &vec![step; 3]).await.unwrap();
        }
        StreamRequest::CheckRegistry { .. } => {
            write_frame(&mut send, &StreamReply::Ready).await.unwrap()
        }
        StreamRequest::StageOs => load(send, receive, uploads_tx).await,
        StreamRequest::Probe(_)
        | StreamRequest::FindUploads { .. }
        | StreamRequest::UploadLayer { .. }
        | StreamRequest::File { .. }
        | StreamRequest::FetchImage { .. }
        | StreamRequest::RestorePath { .. }
        | StreamRequest::LendScratch
        | StreamRequest::FreeSpace { .. }
        | StreamRequest::QueryLogs(_)
        | StreamRequest::PullImage { .. }
        | StreamRequest::SaveImage { .. }
        | StreamRequest::HostDirectory { .. }
        | StreamRequest::Volume { .. } => {
            unreachable!("only the leader's loops send these")
        }
    }
}

/// Echoes standard input until it closes, or until [`UNREAD`] arrives; then exits with 7.
async fn exec(mut send: quinn::SendStream, mut receive: quinn::RecvStream) {
    write_frame(&mut send, &StreamReply::Ready).await.unwrap();
    while let Ok(Some(input)) = read_frame(&mut receive).await {
        match input {
            ExecInput::Stdin(bytes) if bytes == UNREAD => {
                drop(receive);
                let output = ExecOutput::Stdout(vec![b'x'; 1 << 14]);
                for _ in 0..UNREAD_OUTPUTS {
                    write_frame(&mut send, &output).await.unwrap();
                }
                break;
            }
            ExecInput::Stdin(bytes) | ExecInput::Bulk(bytes) => {
                write_frame(&mut send, &ExecOutput::Stdout(bytes)).await.unwrap();
            }
            ExecInput::StdinClosed => break,
            ExecInput::Resize { .. } => {}
        }
    }
    write_frame(&mut send, &ExecOutput::Exited(7)).await.unwrap();
    send.finish().unwrap();
}

/// Accepts any archive except one that starts with `bad`.
async fn load(
    mut send: quinn::SendStream,
    mut receive: quinn::RecvStream,
    uploads_tx: mpsc::UnboundedSender<Upload>,
) {
    write_frame(&mut send, &StreamReply::Ready).await.unwrap();
    let mut total = 0;
    loop {
        let chunk = match receive.read_chunk(1 << 16, true).await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => break,
            Err(_) => return uploads_tx.send(Upload::Aborted).unwrap(),
        };
        if total == 0 && chunk.bytes.starts_with(b"bad") {
            let failed = LoadProgress::Failed("not an archive".into());
            write_frame(&mut send, &failed).await.unwrap();
            return;
        }
        if total == 0 {
            uploads_tx.send(Upload::Begun).unwrap();
        }
        total += chunk.bytes.len();
    }
    uploads_tx.send(Upload::Whole(total)).unwrap();
    write_frame(&mut send, &LoadProgress::Read(total as u64)).await.unwrap();
    write_frame(&mut send, &LoadProgress::Note("unpacked".into())).await.unwrap();
    write_frame(&mut send, &LoadProgress::Done(vec![image()])).await.unwrap();
}
