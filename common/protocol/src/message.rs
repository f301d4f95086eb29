//! Frames between a master and an agent.
//!
//! The agent connects to the leader and opens one bidirectional stream, the *session*. It sends
//! [`ToMaster`] and reads [`ToAgent`]. For logs, exec and images, the master opens further
//! bidirectional streams on the same connection: one [`StreamRequest`] frame, one [`StreamReply`]
//! frame back, then the data of each kind.

mod exec;
mod os;
mod registries;
mod table_digest;

pub use exec::{Builtin, ExecInput, ExecOptions, ExecOutput};
pub use os::{DiskChange, DiskUse, OsDisk, OsDisks, OsReply, OsRequest, OsSlots};
pub use registries::RegistryAccess;
pub use table_digest::{TableDigest, TableParts};

use crate::heartbeat::Heartbeat;
pub use crate::observation::NodeObservation;
use crate::secret::Secret;
use crate::usage::Span;
use crate::volume::{VolumeAssignments, VolumeChanges, VolumeReportUpdate, VolumeRequest};
use bramble_core::model::{Agent, AppId, Assignment, NodeId, Offer, TaskId, TaskStatus, VolumeId};
use bramble_core::services::{
    AcmeChallenge, ClusterNetwork, Members, NodeAddress, Service, ServiceTable,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of images that an agent reports, newest first.
pub const HELD_IMAGES_MAX: usize = 1000;
/// Maximum certificates per [`CertificateUpdate`]. Each can be up to
/// [`SECRET_BYTES_MAX`](crate::secret::SECRET_BYTES_MAX) long.
const CERTIFICATES_MAX: usize = 100;
/// Maximum apps and tasks per [`ServiceUpdate`]. A single app may exceed this limit.
const UPDATE_TASKS_MAX: usize = 5000;

/// Messages from an agent on its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToMaster {
    /// First frame. The master commits the agent before it responds with [`ToAgent::Welcome`].
    Hello {
        agent: Agent,
        /// A random number that the process picks at startup. Two values in use at once with the
        /// same node key indicate a cloned disk. 0 means not sent.
        #[serde(default)]
        #[serde(rename = "life")]
        incarnation: u64,
        /// Always true. A leader of the previous release sends [`ToAgent::Services`] only then.
        #[serde(default)]
        services: bool,
        /// The agent's gateway routes connections. The agent subscribes to
        /// [`ToAgent::Certificates`] and reports the active service table with
        /// [`ToMaster::TableApplied`].
        #[serde(default)]
        serves: bool,
        /// The service table that the agent has, which the leader need not send again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        table: Option<TableDigest>,
        /// The generation of the assignments that the agent has.
        #[serde(default)]
        generation: u64,
        /// Set for the first session of a node without a master, which has no journal.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        start: Option<crate::journal::NodeStart>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        disk: Option<bramble_core::model::DiskStamp>,
    },
    /// The number of the service table that the gateway is using to route connections.
    #[serde(rename = "Serves")]
    TableApplied(u64),
    /// Replaces the agent's earlier offer.
    Offer(Offer),
    /// Re-sent on every new session until acknowledged.
    Statuses(Vec<TaskStatus>),
    /// A delta did not match the agent's last assignment set, so the agent requests a full set.
    Resync,
    /// The agent has stored its certificate from this CA.
    Renewed { ca: Vec<u8> },
    /// The disk has a new stamp. A leader of the previous release ends the session, and the next hello has the stamp.
    Disk(bramble_core::model::DiskStamp),
    /// The data of these volumes has been removed.
    VolumesRemoved(Vec<VolumeId>),
    /// Sent only after [`ToAgent::Volumes`].
    Volumes(VolumeReportUpdate),
    /// Requests a lease for this agent's tasks. `requested_ms` is the time of the request on the
    /// agent's clock.
    Renew {
        #[serde(rename = "asked_ms")]
        requested_ms: u64,
    },
    /// The full list of images that peers can fetch from this node, sent after every change.
    /// Limited to [`HELD_IMAGES_MAX`] entries.
    Images(Vec<HeldImage>),
    /// Queries which other nodes have an image. The response is [`ToAgent::Holders`].
    #[serde(rename = "WhoHolds")]
    FindHolders {
        /// Request ID, chosen by the agent and echoed in the response.
        #[serde(rename = "inquiry")]
        request_id: u64,
        /// The normalised image reference, with a tag or a digest.
        reference: String,
        /// The digest, if the reference contains one.
        digest: Option<String>,
        /// Also acquires, renews or releases the right to pull the image from its registry.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        claim: Option<PullClaim>,
    },
}

/// An agent's claim to pull an image for all nodes of its platform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullClaim {
    pub platform: String,
    pub release: bool,
}

/// Messages from the leader on a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToAgent {
    Welcome,
    Assignments(AssignmentSet),
    /// These status updates are committed, so the agent may drop them from its ledger.
    Acknowledge(Vec<StatusKey>),
    /// The full list of released volumes, whose data must be removed. A volume that is not listed
    /// is never removed.
    RemoveVolumes(Vec<VolumeId>),
    /// Sent before the assignments that depend on it, and only to agents that registered with
    /// storage support.
    Volumes(VolumeAssignments),
    /// Follows [`ToAgent::Volumes`].
    VolumeChanges(VolumeChanges),
    /// Response to [`ToMaster::Renew`], sent only after the leader has confirmed its leadership
    /// since the request. Leased tasks may run until `requested_ms + ttl_ms` on the agent's clock.
    Lease {
        #[serde(rename = "asked_ms")]
        requested_ms: u64,
        ttl_ms: u64,
    },
    /// The nodes that have an image, newest image first. The leader's address may be omitted,
    /// because the agent is already connected to it.
    Holders {
        #[serde(rename = "inquiry")]
        request_id: u64,
        holders: Vec<NodeObservation>,
        /// The name of the node that holds the requested claim, unless it was granted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        puller: Option<String>,
    },
    /// Sent instead of a welcome if this master is not the leader. The stream then closes.
    NotLeading {
        /// The leader, if this master knows it.
        leader: Option<NodeId>,
        /// The addresses of the masters that this master has seen.
        masters: Vec<NodeObservation>,
    },
    /// The addresses of the masters, for failover if this master becomes unreachable.
    Masters(Vec<NodeObservation>),
    /// The cluster membership data that an agent needs.
    Members {
        /// All masters. They are authenticated by key, regardless of which CA issued their
        /// certificates.
        masters: Vec<NodeId>,
        /// All removed nodes. The agent must reject their requests.
        removed: Vec<NodeId>,
        /// An agent that uses another interval reconnects with this one.
        #[serde(default)]
        heartbeat: Heartbeat,
    },
    /// The cluster's settings for this node.
    Settings(bramble_core::model::NodeSettings),
    Registries(Box<RegistryAccess>),
    /// A service table update. The first message of a session has the full table.
    Services(ServiceUpdate),
    /// Changes to the HTTPS certificates.
    Certificates(CertificateUpdate),
    /// This agent's certificate from the current CA, and the CA certificate, both in DER.
    Identity {
        certificate: Vec<u8>,
        ca: Vec<u8>,
        /// Requests [`ToMaster::Renewed`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        confirm: bool,
    },
}

/// A service table update. Updates within a session are sequential, with no gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceUpdate {
    /// Clears the table before the update is applied.
    #[serde(rename = "anew")]
    pub reset: bool,
    /// Clears these parts first. Only an agent that has sent a [`TableDigest`] gets any.
    #[serde(default, skip_serializing_if = "TableParts::is_empty")]
    pub clear: TableParts,
    pub put: BTreeMap<AppId, Arc<Service>>,
    pub remove: Vec<AppId>,
    /// `None` means unchanged.
    pub nodes: Option<Arc<Vec<NodeAddress>>>,
    /// The update continues in the next message. The table is valid only after the last message.
    pub more: bool,
    /// The table's number after this update.
    #[serde(default)]
    pub number: u64,
    /// The table's ACME challenge data after this update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<AcmeChallenge>,
    /// Changed network members. An empty list removes the entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: Members,
    /// `None` means unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<Arc<ClusterNetwork>>,
}

/// Changes to the HTTPS certificates, by host. Each value is a PEM chain and private key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateUpdate {
    /// Clears all certificates before the update is applied.
    #[serde(rename = "anew")]
    pub reset: bool,
    pub put: BTreeMap<String, Secret>,
    pub remove: Vec<String>,
}

impl CertificateUpdate {
    /// Applies the update to `certificates`.
    pub fn apply(self, certificates: &mut BTreeMap<String, Secret>) {
        if self.reset {
            certificates.clear();
        }
        certificates.extend(self.put);
        self.remove.iter().for_each(|host| drop(certificates.remove(host)));
    }

    /// Computes the difference between two certificate sets, split into messages of bounded size.
    pub fn between(
        before: Option<&BTreeMap<String, Secret>>,
        after: &BTreeMap<String, Secret>,
    ) -> Vec<CertificateUpdate> {
        let previous = |host: &str| before.and_then(|before| before.get(host));
        let changed =
            after.iter().filter(|(host, certificate)| previous(host) != Some(*certificate));
        let changed: Vec<(String, Secret)> =
            changed.map(|(host, certificate)| (host.clone(), certificate.clone())).collect();
        let removed =
            before.into_iter().flat_map(BTreeMap::keys).filter(|host| !after.contains_key(*host));
        let mut updates = vec![CertificateUpdate {
            reset: before.is_none(),
            put: BTreeMap::new(),
            remove: removed.cloned().collect(),
        }];
        for chunk in changed.chunks(CERTIFICATES_MAX) {
            updates
                .push(CertificateUpdate { put: chunk.iter().cloned().collect(), ..<_>::default() });
        }
        updates.retain(|certificate| *certificate != CertificateUpdate::default());
        updates
    }
}

/// Reassembles service table updates that span several messages.
#[derive(Debug, Default)]
pub struct ServiceUpdateAssembler(Option<ServiceTable>);

impl ServiceUpdateAssembler {
    /// Applies a message and returns the new table, or `None` if the update is not complete yet.
    pub fn push(&mut self, current: &ServiceTable, update: ServiceUpdate) -> Option<ServiceTable> {
        let mut table = self.0.take().unwrap_or_else(|| current.clone());
        let has_more = update.more;
        update.apply(&mut table);
        if has_more {
            self.0 = Some(table);
            None
        } else {
            Some(table)
        }
    }
}

impl ServiceUpdate {
    /// Computes the difference between two tables, split into messages of bounded size. Returns no
    /// messages if the tables are equal.
    pub fn between(before: Option<&ServiceTable>, after: &ServiceTable) -> Vec<ServiceUpdate> {
        let empty = ServiceTable::default();
        let (is_full, before) = (before.is_none(), before.unwrap_or(&empty));
        // Services that did not change are shared between both tables.
        let is_unchanged = |id: &AppId, service: &Arc<Service>| {
            before
                .services
                .get(id)
                .is_some_and(|previous| Arc::ptr_eq(previous, service) || previous == service)
        };
        let mut updates = vec![ServiceUpdate {
            reset: is_full,
            remove: before
                .services
                .keys()
                .filter(|id| !after.services.contains_key(*id))
                .cloned()
                .collect(),
            nodes: (is_full || before.nodes != after.nodes).then(|| after.nodes.clone()),
            members: (before.members.keys().filter(|id| !after.members.contains_key(*id)))
                .map(|id| (id.clone(), Arc::default()))
                .collect(),
            cluster: (before.cluster != after.cluster).then(|| after.cluster.clone()),
            ..ServiceUpdate::default()
        }];
        let mut tasks = 0;
        let mut add = |count: usize, change: &dyn Fn(&mut ServiceUpdate)| {
            if tasks > UPDATE_TASKS_MAX {
                updates.push(ServiceUpdate::default());
                tasks = 0;
            }
            tasks += 1 + count;
            updates.last_mut().into_iter().for_each(change);
        };
        for (id, service) in
            after.services.iter().filter(|(id, service)| !is_unchanged(id, service))
        {
            add(service.backends.len(), &|update| {
                _ = update.put.insert(id.clone(), service.clone())
            });
        }
        for (id, groups) in
            after.members.iter().filter(|(id, groups)| before.members.get(id) != Some(groups))
        {
            let count = groups.iter().map(|group| group.tasks.len()).sum();
            add(count, &|update| _ = update.members.insert(id.clone(), groups.clone()));
        }
        updates.retain(|update| *update != ServiceUpdate::default());
        if updates.is_empty() && before.proof != after.proof {
            updates.push(ServiceUpdate::default());
        }
        updates.iter_mut().for_each(|update| update.proof.clone_from(&after.proof));
        if let Some((_, before)) = updates.split_last_mut() {
            before.iter_mut().for_each(|update| update.more = true);
        }
        updates
    }

    fn apply(self, table: &mut ServiceTable) {
        if self.reset {
            *table = ServiceTable::default();
        }
        self.clear.clear(table);
        self.remove.iter().for_each(|id| drop(table.services.remove(id)));
        table.services.extend(self.put);
        if let Some(nodes) = self.nodes {
            table.nodes = nodes;
        }
        table.proof = self.proof;
        table.members.extend(self.members);
        table.members.retain(|_, groups| !groups.is_empty());
        if let Some(cluster) = self.cluster {
            table.cluster = cluster;
        }
    }
}

/// An image that an agent can serve to peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldImage {
    /// The normalised image reference.
    pub reference: String,
    /// The image's digest, plus the digest of its multi-platform index if it has one.
    pub digests: Vec<String>,
    /// When the image was added to the cluster, in Unix seconds.
    pub created_unix_s: u64,
    /// The unpacked size.
    #[serde(default)]
    pub size_bytes: u64,
    /// Whether the agent can run the image, but has no compressed layers to serve.
    #[serde(default)]
    pub is_only_unpacked: bool,
}

/// The tasks assigned to an agent, as a full set or a delta.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentSet {
    /// Log index at which this set was computed. An agent rejects a set older than its current one.
    pub generation: u64,
    /// The generation that this delta applies to, or `None` if `put` is the full set.
    pub base: Option<u64>,
    pub put: Vec<Assignment>,
    /// Tasks that the cluster no longer tracks, because their termination is committed.
    pub remove: Vec<TaskId>,
    /// Deduplicated values of the secrets that `put` uses. A missing entry means that the secret
    /// does not exist.
    #[serde(default)]
    pub secrets: BTreeMap<String, Secret>,
    /// The sequence number of the last committed status update for each task in `put` that has one.
    /// An agent that has lost its ledger resumes from these numbers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reported: BTreeMap<TaskId, u32>,
    /// All writable layers to keep, also those of stopped containers. `None` changes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layers: Option<BTreeSet<TaskId>>,
}

/// Identifies one status update of a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatusKey {
    pub task_id: TaskId,
    pub sequence: u32,
}

/// First frame of a stream that the master opens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamRequest {
    /// The reply is followed by the raw log bytes. With `follow`, streaming continues until the
    /// task's files are removed or the reader disconnects.
    Logs {
        task_id: TaskId,
        stderr: bool,
        follow: bool,
        /// Number of trailing lines to return. `None` returns all available lines.
        tail_lines: Option<u32>,
        /// Omit lines written before this time.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        since: Option<bramble_core::model::Time>,
        /// Prefix each line with the time at which it was written.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        timestamps: bool,
    },
    /// After the reply, the master sends [`ExecInput`] frames and the agent sends [`ExecOutput`]
    /// frames.
    Exec {
        task_id: TaskId,
        command: Vec<String>,
        tty: bool,
        rows: u16,
        columns: u16,
        /// The master can read [`ExecOutput::Bulk`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        bulk: bool,
        #[serde(default, skip_serializing_if = "ExecOptions::is_default")]
        options: ExecOptions,
    },
    /// After the reply, the master sends the raw archive and closes its side of the stream. The
    /// agent sends [`LoadProgress`] frames, ending with `Done` or `Failed`.
    LoadImage,
    /// The reply is followed by one `Vec<ImageSummary>` frame.
    ListImages,
    /// The reply is followed by one `Vec<VolumeSummary>` frame.
    ListVolumes,
    /// Like [`StreamRequest::ListVolumes`], for these volumes only.
    MeasureVolumes(Vec<bramble_core::model::VolumeId>),
    /// Like [`StreamRequest::Measure`], with at most this task.
    MeasureTask { task_id: TaskId, app: AppId, is_on_host: bool },
    /// The reply is followed by a `Vec<u64>` frame with the bytes that the node has of each layer for an image of this name.
    FindUploads { name: Option<String>, digests: Vec<String> },
    /// Like [`StreamRequest::LoadImage`], for the compressed rest of a layer to which a later archive refers.
    UploadLayer { name: Option<String>, digest: String, offset: u64 },
    /// The reply is followed by a [`crate::backup::FreeSpace`] frame, for a host path or else for the volumes.
    FreeSpace { path: Option<String> },
    /// Checks whether another node is reachable. The reply is followed by one `NodeProbeResult`
    /// frame.
    Probe(NodeObservation),
    /// A request about the system image from which the node runs; the reply is followed by one
    /// [`OsReply`] frame.
    Os(OsRequest),
    /// Like [`StreamRequest::LoadImage`], but uploads an OS update to the node's spare slot.
    StageOs,
    /// Like [`StreamRequest::LoadImage`], with fallback names for unnamed images: `name` from the
    /// user and `file` from the archive's file name.
    LoadNamed {
        name: Option<String>,
        file: Option<String>,
        /// The load fails if an image would get one of these names.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reserved: Vec<String>,
        /// An image that loses its name stays under its digest.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_replaced: bool,
    },
    /// Removes images by reference. The reply is followed by one `Vec<String>` frame with the
    /// references that existed.
    RemoveImages { references: Vec<String> },
    /// The reply is followed by one `UsageReport` frame.
    Measure,
    /// The reply is followed by one `Vec<UsageStep>` frame for an app or the node, newest step
    /// first.
    Usage { app: Option<AppId>, span: Span },
    /// Fetches a loaded image from peers, and replies when the fetch has finished.
    FetchImage {
        reference: String,
        /// Empty for an image from a registry, which is used if no node has it for this platform.
        digests: Vec<String>,
        /// The unpacked size on another node.
        #[serde(default)]
        size_bytes: u64,
        #[serde(default)]
        login: Option<(String, Secret)>,
    },
    /// Only for agents that registered with storage support.
    Volume { id: VolumeId, request: VolumeRequest },
    /// Read a file or a directory in a task's sandbox. The response is one
    /// [`crate::mesos::files::FileReply`].
    File { task_id: TaskId, path: String, request: crate::mesos::files::FileRequest },
    /// Gets an image as a task would, and replies when that has finished. A failure is
    /// [`StreamReply::NotFound`]. `login` is a secret's name and value.
    PullImage {
        reference: String,
        digests: Vec<String>,
        force_pull: bool,
        login: Option<(String, Secret)>,
    },
    /// The reply is followed by an image archive, like that of [`VolumeRequest::Export`].
    SaveImage { reference: String },
    /// Exports or lends a directory of the host, read-only.
    HostDirectory { path: String, request: VolumeRequest },
    /// Reads an image's digest and configuration from the node or else, without its layers, from its
    /// registry. With `refresh`, the registry decides what the tag means. The reply is followed by one
    /// [`crate::native::ResolvedImage`] frame.
    InspectImage { reference: String, refresh: bool, login: Option<(String, Secret)> },
    /// Replaces a host path. `grants` is set for a path that root had bound, and has those to add on this node.
    RestorePath {
        path: String,
        grants: Option<Vec<bramble_core::model::PathGrant>>,
        step: crate::backup::PathStep,
    },
    /// Like [`VolumeRequest::Lend`], for an empty directory that is deleted afterward.
    LendScratch,
    /// The reply is followed by [`crate::logs::LogFrame`]s.
    QueryLogs(crate::logs::LogQuery),
    /// The reply is followed by an `Option<FilesBase>` in chunked frames, for the lowest layer of a files image.
    DescribeFiles { reference: String },
    /// Tests settings against a registry, or the URL of a mirror. A failure is [`StreamReply::Failed`].
    CheckRegistry { server: String, access: Box<RegistryAccess> },
}

impl StreamRequest {
    /// Whether the agent sends data for as long as the reader accepts it.
    pub fn has_unbounded_response(&self) -> bool {
        matches!(
            self,
            Self::Logs { .. }
                | Self::QueryLogs(_)
                | Self::Exec { .. }
                | Self::Volume { .. }
                | Self::SaveImage { .. }
                | Self::HostDirectory { .. }
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamReply {
    Ready,
    /// The task or image does not exist on this node.
    NotFound(String),
    Failed(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadProgress {
    /// Bytes of the archive read so far.
    Read(u64),
    /// A user-facing progress message about unpacking.
    Note(String),
    Done(Vec<ImageSummary>),
    Failed(String),
}

/// A volume's directory on an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSummary {
    pub id: VolumeId,
    /// Disk usage of the volume's files.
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
    /// When the image was loaded or pulled, in Unix seconds. Images fetched from a peer keep the
    /// peer's timestamp.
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
            overlay: None,
        };
        let service =
            Arc::new(Service { ports: vec![], backends: (0..tasks).map(backend).collect() });
        let services = (0..apps).map(|app| (AppId::new(format!("/a{app}")), service.clone()));
        ServiceTable { services: services.collect(), ..ServiceTable::default() }
    }

    #[test]
    fn an_agent_with_a_digest_gets_the_nodes_and_the_parts_that_differ() {
        let with_leader = |name: &str, table| {
            let (name, ip) = (name.into(), [10, 0, 0, 1].into());
            let node = NodeAddress { name, ip, agent: true, master: true, is_leader: true };
            ServiceTable { nodes: vec![node].into(), ..table }
        };
        let held = with_leader("old", table(200, 2, 1));
        for (current, apps_sent) in [
            (with_leader("new", table(200, 2, 1)), 0..1),
            (with_leader("new", table(201, 2, 1)), 1..20),
            (with_leader("new", table(199, 2, 1)), 0..20),
            (with_leader("new", table(200, 2, 2)), 200..201),
            (ServiceTable::default(), 0..1),
        ] {
            let [ours, theirs] = [&current, &held].map(|table| TableDigest::of(table).unwrap());
            let updates = ours.differing_parts(&theirs).updates_to(&current);
            let sent: usize = updates.iter().map(|update| update.put.len()).sum();
            assert!(apps_sent.contains(&sent), "{sent} is not in {apps_sent:?}");
            let mut assembler = ServiceUpdateAssembler::default();
            let result = updates.into_iter().find_map(|update| assembler.push(&held, update));
            assert_eq!(result, Some(current));
        }
    }

    #[test]
    fn service_tables_are_replicated_by_deltas() {
        let (mut replica, mut assembler) = (table(3, 1, 7), ServiceUpdateAssembler::default());
        let mut last = None;
        let mut extended = table(20, 2, 1);
        extended
            .services
            .insert(AppId::new("/x"), table(1, 1, 9).services[&AppId::new("/a0")].clone());
        let steps = [
            table(20, 2, 1),
            extended,
            table(19, 2, 1),
            table(2_000, 5, 1),
            ServiceTable::default(),
        ];
        let messages = [1, 1, 1, 3, 1];
        for (table, messages) in steps.into_iter().zip(messages) {
            let updates = ServiceUpdate::between(last.as_ref(), &table);
            assert_eq!(updates.len(), messages);
            assert!(ServiceUpdate::between(Some(&table), &table).is_empty());
            for (number, updates) in updates.into_iter().enumerate() {
                match assembler.push(&replica, updates) {
                    Some(assembled) => replica = assembled,
                    None => assert!(number + 1 < messages),
                }
            }
            assert_eq!(replica, table);
            last = Some(table);
        }
        // When one app with five tasks changes, each agent receives only that app.
        let before = table(1000, 5, 31_000);
        let mut after = before.clone();
        let changed = table(1, 5, 31_001).services[&AppId::new("/a0")].clone();
        after.services.insert(AppId::new("/a0"), changed);
        let [updates] = &ServiceUpdate::between(Some(&before), &after)[..] else {
            panic!("one message")
        };
        let frame = crate::codec::to_frame(&ToAgent::Services(updates.clone())).expect("encodes");
        assert!(frame.len() < 1024, "{} bytes", frame.len());
        // An empty cluster also sends a table, which clears the agent's previous one.
        assert_eq!(ServiceUpdate::between(None, &ServiceTable::default()).len(), 1);
    }
}
