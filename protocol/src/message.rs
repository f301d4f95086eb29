//! Frames between a master and an agent.
//!
//! The agent connects to the leader and opens one bidirectional stream, the *session*. It sends
//! [`ToMaster`] and reads [`ToAgent`]. For logs, exec and images, the master opens further
//! bidirectional streams on the same connection: one [`StreamRequest`] frame, one [`StreamReply`]
//! frame back, then the data of each kind.

use crate::secret::Secret;
use crate::usage::Span;
use bramble_core::model::{
    Agent, AppId, Assignment, NodeId, NodeRole, Offer, TaskId, TaskStatus, VolumeId,
};
use bramble_core::services::{AcmeChallenge, NodeAddress, Service, ServiceTable};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// Largest number of images that an agent reports, the latest first.
pub const HELD_IMAGES_MAX: usize = 1000;
/// Certificates in one [`CertificateUpdate`]: each has up to [`SECRET_BYTES_MAX`](crate::secret::SECRET_BYTES_MAX).
const CERTIFICATES_MAX: usize = 100;
/// Apps and tasks in one [`ServiceUpdate`], except for a single app with more.
const UPDATE_TASKS_MAX: usize = 5000;

/// Messages from an agent on its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToMaster {
    /// First frame. The master commits the agent before it responds with [`ToAgent::Welcome`].
    Hello {
        agent: Agent,
        /// A random number that each process chooses at its start: two numbers at the same time
        /// with one key mean a cloned disk. 0 = not sent.
        #[serde(default)]
        life: u64,
        /// The agent wants [`ToAgent::Services`], which older agents do not know.
        #[serde(default)]
        services: bool,
        /// The agent's gateway routes connections. The agent wants [`ToAgent::Certificates`] and
        /// reports the active service table with [`ToMaster::Serves`].
        #[serde(default)]
        serves: bool,
    },
    /// The gateway routes connections with the service table of this number.
    Serves(u64),
    /// Replaces the agent's earlier offer.
    Offer(Offer),
    /// Re-sent on every new session until acknowledged.
    Statuses(Vec<TaskStatus>),
    /// A delta did not match the agent's last assignment set, so the agent requests a full set.
    Resync,
    /// The data of these volumes has been removed.
    VolumesRemoved(Vec<VolumeId>),
    /// Request a lease for tasks on this agent. `asked_ms` is the time of the request on the
    /// agent's own clock.
    Renew { asked_ms: u64 },
    /// The images that other nodes can get from this one: the whole list, sent after every change.
    /// At most [`HELD_IMAGES_MAX`].
    Images(Vec<HeldImage>),
    /// Ask which other nodes have an image. Answered by [`ToAgent::PortOwners`].
    WhoHolds {
        /// Request ID, chosen by the agent and echoed in the response.
        inquiry: u64,
        /// Normalised, with a tag or a digest.
        reference: String,
        /// The digest, if the reference contains one.
        digest: Option<String>,
    },
}

/// Messages from the leader on a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToAgent {
    Welcome,
    Assignments(AssignmentSet),
    /// These reports are committed: the agent may drop them from its ledger.
    Acknowledge(Vec<StatusKey>),
    /// The full list of released volumes, whose data must be removed. A volume that is not listed
    /// is never removed.
    RemoveVolumes(Vec<VolumeId>),
    /// Response to [`ToMaster::Renew`], sent only after the leader has confirmed its leadership
    /// since the request. Leased tasks may run until `asked_ms + ttl_ms` on the agent's clock.
    Lease {
        asked_ms: u64,
        ttl_ms: u64,
    },
    /// The nodes that have an image, those with the latest image first. The leader's own node may
    /// have no address here: the agent is already connected to it.
    Holders {
        inquiry: u64,
        holders: Vec<NodeObservation>,
    },
    /// Sent instead of a welcome if this master is not the leader. The stream then closes.
    NotLeading {
        /// The leader, if this master knows it.
        leader: Option<NodeId>,
        /// The addresses of the masters that this master has seen.
        masters: Vec<NodeObservation>,
    },
    /// The addresses of the masters, in case this one is lost.
    Masters(Vec<NodeObservation>),
    /// The members of the cluster that an agent must know.
    Members {
        /// Every master: accepted by its key, whichever CA issued its certificate.
        masters: Vec<NodeId>,
        /// All removed nodes. The agent must reject their requests.
        removed: Vec<NodeId>,
    },
    /// A service table update. The first message of a session has the full table.
    Services(ServiceUpdate),
    /// The certificates for HTTPS that have changed.
    Certificates(CertificateUpdate),
    /// This agent's certificate from the present CA, and that CA's own certificate, DER.
    Identity {
        certificate: Vec<u8>,
        ca: Vec<u8>,
    },
}

/// A service table update. Updates within a session are sequential, with no gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceUpdate {
    /// Begin with an empty table.
    pub anew: bool,
    pub put: BTreeMap<AppId, Arc<Service>>,
    pub remove: Vec<AppId>,
    /// `None`: as before.
    pub nodes: Option<Arc<Vec<NodeAddress>>>,
    /// More messages belong to this update. The table is valid only after the last one.
    pub more: bool,
    /// The table's number after this update; 0 from older leaders, which do not number tables.
    #[serde(default)]
    pub number: u64,
    /// The table's host proof after this update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<AcmeChallenge>,
}

/// Changes of the certificates for HTTPS, by host: each with its chain and its private key, in PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateUpdate {
    /// Forget all earlier ones.
    pub anew: bool,
    pub put: BTreeMap<String, Secret>,
    pub remove: Vec<String>,
}

impl CertificateUpdate {
    /// Change the certificates as the message says.
    pub fn apply(self, known: &mut BTreeMap<String, Secret>) {
        if self.anew {
            known.clear();
        }
        known.extend(self.put);
        self.remove.iter().for_each(|host| drop(known.remove(host)));
    }

    /// The change from some certificates to others, in messages that are not too large.
    pub fn between(
        before: Option<&BTreeMap<String, Secret>>,
        now: &BTreeMap<String, Secret>,
    ) -> Vec<CertificateUpdate> {
        let known = |host: &str| before.and_then(|before| before.get(host));
        let changed = now.iter().filter(|(host, one)| known(host) != Some(*one));
        let changed: Vec<(String, Secret)> =
            changed.map(|(host, one)| (host.clone(), one.clone())).collect();
        let gone =
            before.into_iter().flat_map(BTreeMap::keys).filter(|host| !now.contains_key(*host));
        let mut news = vec![CertificateUpdate {
            anew: before.is_none(),
            put: BTreeMap::new(),
            remove: gone.cloned().collect(),
        }];
        for some in changed.chunks(CERTIFICATES_MAX) {
            news.push(CertificateUpdate { put: some.iter().cloned().collect(), ..<_>::default() });
        }
        news.retain(|one| *one != CertificateUpdate::default());
        news
    }
}

/// Reassembles service table updates that span several messages.
#[derive(Debug, Default)]
pub struct ServiceUpdateAssembler(Option<ServiceTable>);

impl ServiceUpdateAssembler {
    /// The table after this message; `None` while more messages belong to the change.
    pub fn push(&mut self, known: &ServiceTable, news: ServiceUpdate) -> Option<ServiceTable> {
        let mut table = self.0.take().unwrap_or_else(|| known.clone());
        let more = news.more;
        news.apply(&mut table);
        match more {
            true => {
                self.0 = Some(table);
                None
            }
            false => Some(table),
        }
    }
}

impl ServiceUpdate {
    /// The change from one table to another, in messages that are not too large; none if they are equal.
    pub fn between(before: Option<&ServiceTable>, now: &ServiceTable) -> Vec<ServiceUpdate> {
        let empty = ServiceTable::default();
        let (anew, before) = (before.is_none(), before.unwrap_or(&empty));
        // Services that did not change are shared between both tables.
        let same = |id: &AppId, service: &Arc<Service>| {
            before
                .services
                .get(id)
                .is_some_and(|known| Arc::ptr_eq(known, service) || known == service)
        };
        let mut news = vec![ServiceUpdate {
            anew,
            remove: before
                .services
                .keys()
                .filter(|id| !now.services.contains_key(*id))
                .cloned()
                .collect(),
            nodes: (anew || before.nodes != now.nodes).then(|| now.nodes.clone()),
            put: BTreeMap::new(),
            ..ServiceUpdate::default()
        }];
        let mut tasks = 0;
        for (id, service) in now.services.iter().filter(|(id, service)| !same(id, service)) {
            if tasks > UPDATE_TASKS_MAX {
                (tasks, news) = (0, [news, vec![ServiceUpdate::default()]].concat());
            }
            tasks += 1 + service.backends.len();
            news.last_mut().expect("there is one").put.insert(id.clone(), service.clone());
        }
        news.retain(|one| *one != ServiceUpdate::default());
        if news.is_empty() && before.proof != now.proof {
            news.push(ServiceUpdate::default());
        }
        news.iter_mut().for_each(|one| one.proof.clone_from(&now.proof));
        if let Some((_, before)) = news.split_last_mut() {
            before.iter_mut().for_each(|one| one.more = true);
        }
        news
    }

    fn apply(self, table: &mut ServiceTable) {
        if self.anew {
            *table = ServiceTable::default();
        }
        self.remove.iter().for_each(|id| drop(table.services.remove(id)));
        table.services.extend(self.put);
        if let Some(nodes) = self.nodes {
            table.nodes = nodes;
        }
        table.proof = self.proof;
    }
}

/// An image that an agent can serve to peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldImage {
    /// Normalised.
    pub reference: String,
    /// The digest of the image and, if it is from a multi-platform index, that of the index.
    pub digests: Vec<String>,
    /// Seconds since 1970 when it came into the cluster.
    pub created_unix_s: u64,
}

/// A node and its known addresses, the most recently seen one first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeObservation {
    pub node_id: NodeId,
    pub role: NodeRole,
    pub addresses: Vec<SocketAddr>,
}

/// The tasks of one agent, complete or as a difference.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentSet {
    /// Log index at which this set was computed. An agent refuses an older set.
    pub generation: u64,
    /// `None`: `put` is the complete set. Otherwise `put` is the difference to that generation.
    pub base: Option<u64>,
    pub put: Vec<Assignment>,
    /// Tasks the cluster no longer knows (their end is committed).
    pub remove: Vec<TaskId>,
    /// Values of the secrets that `put` uses, each once; a missing entry means that the cluster
    /// does not have the secret.
    #[serde(default)]
    pub secrets: BTreeMap<String, Secret>,
    /// The sequence of the last committed report of each task in `put` that has one. An agent that
    /// has lost its ledger continues from there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reported: BTreeMap<TaskId, u32>,
}

/// Identifies one report of one task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatusKey {
    pub task_id: TaskId,
    pub sequence: u32,
}

/// First frame of a stream that the master opens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamRequest {
    /// After the reply: raw bytes of the log until the end (or for ever with `follow`, until the
    /// task's files are gone or the reader stops).
    Logs {
        task_id: TaskId,
        stderr: bool,
        follow: bool,
        /// Only the last this many lines; `None` = all available lines.
        tail_lines: Option<u32>,
    },
    /// After the reply: [`ExecInput`] frames from the master, [`ExecOutput`] frames back.
    Exec { task_id: TaskId, command: Vec<String>, tty: bool, rows: u16, columns: u16 },
    /// After the reply: raw bytes of an archive from the master until it finishes its side; the
    /// agent sends [`LoadProgress`] frames, the last of which is `Done` or `Failures`.
    LoadImage,
    /// The reply is followed by one `Vec<ImageSummary>` frame.
    ListImages,
    /// The reply is followed by one `Vec<VolumeSummary>` frame.
    ListVolumes,
    /// Check whether another node can be reached; the reply is followed by one `net::Probed` frame.
    Probe(NodeObservation),
    /// A request about the system image from which the node runs; the reply is followed by one
    /// [`OsReply`] frame.
    Os(OsRequest),
    /// As [`StreamRequest::LoadImage`], with an update file for the node's spare slot.
    StageOs,
    /// As [`StreamRequest::LoadImage`], with names for images that have none in their archive: one
    /// from the user, and one from the archive's file name. Older agents do not support this
    /// request.
    LoadNamed { name: Option<String>, file: Option<String> },
    /// Remove images by their names; the reply is followed by one `Vec<String>` frame with the
    /// names that existed. Older agents do not support this request.
    RemoveImages { references: Vec<String> },
    /// The reply is followed by one `UsageReport` frame. Older agents do not support this request.
    Measure,
    /// The reply is followed by one `Vec<UsageStep>` frame for an app or the node, newest step
    /// first. Older agents do not support this request.
    Usage { app: Option<AppId>, span: Span },
    /// Fetch a loaded image from other nodes; the reply is sent when that has ended. Older agents do
    /// not support this request.
    FetchImage { reference: String, digests: Vec<String> },
}

/// Requests to a node that runs from a system image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OsRequest {
    Slots,
    /// Boot the spare slot, once. `alone`: no client will confirm the new slot, so the node does
    /// that itself once it is connected to its cluster. Then it takes tasks again, unless its owner
    /// has `drained` it.
    Try {
        alone: bool,
        #[serde(default)]
        drained: bool,
    },
    /// Keep the running slot.
    Confirm,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OsReply {
    Done,
    Slots(OsSlots),
    /// The reason for a refusal.
    Refused(String),
}

/// A node's A/B system slots, named `a` and `b`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OsSlots {
    pub board: String,
    /// The version in the running slot.
    pub version: String,
    /// The running slot.
    pub slot: String,
    /// The slot that is booted by default.
    pub lasting: String,
    pub spare_version: Option<String>,
    /// Seconds until the node rolls back to the default slot, if the running slot is unconfirmed.
    pub trial_seconds_left: Option<u64>,
    /// Whether an update is being written to the other slot.
    #[serde(default)]
    pub writing: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamReply {
    Ready,
    /// No such task or image here.
    NotFound(String),
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecInput {
    Stdin(Vec<u8>),
    StdinClosed,
    Resize { rows: u16, columns: u16 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecOutput {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// Last frame. The exit code, or 128 + signal.
    Exited(i32),
    /// Last frame: the command could not be started.
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadProgress {
    /// Bytes of the archive read so far.
    Read(u64),
    /// One line for the user on what is being unpacked.
    Note(String),
    Done(Vec<ImageSummary>),
    Failed(String),
}

/// A volume's directory on an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSummary {
    pub id: VolumeId,
    /// The size of its files on disk.
    pub size_bytes: u64,
}

/// An image that an agent has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSummary {
    /// Normalised reference with tag: `docker.io/library/nginx:latest`.
    pub reference: String,
    /// `sha256:...` of the image's manifest or, for docker-save archives, its config.
    pub digest: String,
    /// `linux/amd64` and so on.
    pub platform: String,
    /// Unpacked bytes on disk (layers shared with other images counted in full).
    pub size_bytes: u64,
    /// Seconds since 1970 when it was loaded or pulled, here or at the node from which it was
    /// fetched.
    pub created_unix_s: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::services::Backend;
    use bramble_core::services::Readiness::Ready;

    fn table(apps: usize, tasks: usize, number: u16) -> ServiceTable {
        let backend = |task: usize| Backend {
            task_id: TaskId::new(format!("t{task}")),
            ip: [10, 0, 0, 1].into(),
            ports: vec![number],
            readiness: Ready,
            weight: 1,
        };
        let service =
            Arc::new(Service { ports: vec![], backends: (0..tasks).map(backend).collect() });
        let services = (0..apps).map(|app| (AppId::new(format!("/a{app}")), service.clone()));
        ServiceTable { services: services.collect(), ..ServiceTable::default() }
    }

    #[test]
    fn service_tables_are_replicated_by_deltas() {
        let (mut held, mut follower) = (table(3, 1, 7), ServiceUpdateAssembler::default());
        let mut last = None;
        let mut one = table(20, 2, 1);
        one.services.insert(AppId::new("/x"), table(1, 1, 9).services[&AppId::new("/a0")].clone());
        let steps =
            [table(20, 2, 1), one, table(19, 2, 1), table(2_000, 5, 1), ServiceTable::default()];
        let messages = [1, 1, 1, 3, 1];
        for (table, messages) in steps.into_iter().zip(messages) {
            let news = ServiceUpdate::between(last.as_ref(), &table);
            assert_eq!(news.len(), messages);
            assert!(ServiceUpdate::between(Some(&table), &table).is_empty());
            for (number, news) in news.into_iter().enumerate() {
                match follower.push(&held, news) {
                    Some(now) => held = now,
                    None => assert!(number + 1 < messages),
                }
            }
            assert_eq!(held, table);
            last = Some(table);
        }
        // One app with five tasks changes: that is all each agent gets.
        let before = table(1000, 5, 31_000);
        let mut after = before.clone();
        let changed = table(1, 5, 31_001).services[&AppId::new("/a0")].clone();
        after.services.insert(AppId::new("/a0"), changed);
        let [news] = &ServiceUpdate::between(Some(&before), &after)[..] else {
            panic!("one message")
        };
        let frame = crate::codec::to_frame(&ToAgent::Services(news.clone())).expect("encodes");
        assert!(frame.len() < 1024, "{} bytes", frame.len());
        // An empty cluster also sends a table, which clears the agent's previous one.
        assert_eq!(ServiceUpdate::between(None, &ServiceTable::default()).len(), 1);
    }
}
