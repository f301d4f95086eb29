//! Compares a project's local paths with their images, volumes and bound directories, and decides what is sent.

mod update;

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::failures::volume_failure;
use crate::native::{all_images, invalid, open};
use bramble_compose::{Cluster, Identity, Plan, PlannedVolume, Source};
use bramble_core::level::Gate;
use bramble_core::model::{AgentId, FILE_VOLUME_ENTRY, FILES_REPOSITORY, PendingFiles, VolumeId};
use bramble_core::units::format_size;
use bramble_net::{read_chunked, write_chunked};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::native::{
    CopiedFiles, FileList, FilesBase, FilesSource, HashedFiles, ImageView, LocalFiles, PathKind,
    UpRequest, Upload, VolumeFiles,
};
use bramble_protocol::volume::VolumeRequest;
use std::collections::{BTreeMap, BTreeSet};
use update::Update;

/// Maximum size of a copied path whose files each revision retains for a rollback.
pub(super) const RETAINED_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of paths in a message.
const PATHS_SHOWN_MAX: usize = 20;

/// Marks a volume that began as a copy of a bound directory. Its list has the app's own files, which a checkout
/// lacks, so no deployment deletes from it.
pub(super) const VOLUME_LABEL_WAS_BOUND: &str = "bramble.was-bound";

pub(super) struct Files<'a> {
    pub call: &'a RequestContext,
    pub identity: &'a Identity,
    pub request: &'a UpRequest,
    /// The files of the current revision.
    pub previous: Option<&'a LocalFiles>,
    /// Whether the paths are bound on a node other than the client's.
    pub is_remote: bool,
}

#[derive(Default)]
pub(super) struct Sent {
    /// The lists that the client must compare its files with. The other fields are incomplete until it has.
    pub differences: Vec<(FilesSource, FileList)>,
    pub uploads: Vec<Upload>,
    /// The images with which new volumes start, and their sizes. This and the next two maps are by volume name.
    pub seeds: BTreeMap<String, (String, u64)>,
    pub copied: BTreeMap<String, CopiedFiles>,
    pub pending: BTreeMap<String, Option<PendingFiles>>,
    pub warnings: Vec<String>,
    /// The volumes that need only a new list.
    lists: Vec<(AgentId, VolumeId, FileList)>,
    descriptions: BTreeSet<String>,
    images: Vec<ImageView>,
}

impl Sent {
    /// Returns the notes of a dry run.
    pub fn describe(&self) -> impl Iterator<Item = String> {
        self.descriptions.iter().map(|what| format!("the deployment sends {what}"))
    }

    fn holder(&self, image: &str) -> Option<AgentId> {
        Some(AgentId::new(self.images.iter().find(|view| view.reference == image)?.agents.first()?))
    }
}

fn mounted_source(source: &Source) -> FilesSource {
    match source {
        Source::Path(path) => FilesSource::Mounted(path.clone()),
        Source::Text(text) => FilesSource::Text(text.clone()),
    }
}

fn copied_paths(plan: &Plan) -> impl Iterator<Item = (&String, &PlannedVolume, &String)> {
    let volumes = plan.resources.volumes.iter().filter(|(_, volume)| volume.from.is_none());
    volumes.filter_map(|(name, volume)| Some((name, volume, volume.seed.as_ref()?)))
}

impl Files<'_> {
    fn supplied(&self, source: &FilesSource) -> Option<&HashedFiles> {
        self.request.supplied.files.iter().find(|files| files.source == *source)
    }

    fn hashed(&self, source: &FilesSource) -> Result<&HashedFiles, ApiError> {
        let is_hash =
            |text: &str| text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let hashed =
            self.supplied(source).filter(|files| is_hash(&files.tag) && is_hash(&files.list_id));
        hashed.ok_or_else(|| invalid("supplied/files", "each path needs hexadecimal hashes"))
    }

    pub fn unhashed(&self, draft: &Plan) -> Vec<FilesSource> {
        let mounted = draft.resources.files.iter().map(|files| mounted_source(&files.source));
        let copied = copied_paths(draft).map(|(_, _, path)| FilesSource::Copied(path.clone()));
        let all = BTreeSet::from_iter(mounted.chain(copied));
        all.into_iter().filter(|source| self.supplied(source).is_none()).collect()
    }

    /// Returns the images of the files that tasks mount, for [`LocalFiles::sent`].
    pub fn mounted(&self, draft: &Plan) -> Result<BTreeMap<String, String>, ApiError> {
        let image = |source: &Source| {
            let tag = &self.hashed(&mounted_source(source))?.tag;
            Ok((source.key(), format!("{FILES_REPOSITORY}/{}:{tag}", self.identity.group)))
        };
        draft.resources.files.iter().map(|files| image(&files.source)).collect()
    }

    fn has_operations(&self) -> bool {
        self.call.api().store.read(|state| state.supports(Gate::ProjectOperations))
    }

    /// # Errors
    /// A file has changed on both sides, or differs from the one that is bound.
    pub async fn compare(&self, plan: &Plan, cluster: &Cluster) -> Result<Sent, ApiError> {
        let mut sent = Sent::default();
        if !self.request.supplied.files.is_empty() {
            sent.images = all_images(self.call).await;
            self.call.api().store.read(|state| {
                sent.images.retain(|it| state.image_names.contains_key(&it.reference))
            });
        }
        let local = &cluster.storage.local;
        for source in BTreeSet::from_iter(plan.resources.files.iter().map(|files| &files.source)) {
            let (key, files) = (source.key(), mounted_source(source));
            let Some(image) = local.sent.get(&key).filter(|image| sent.holder(image).is_none())
            else {
                continue;
            };
            let is_written =
                plan.resources.files.iter().any(|it| it.source == *source && !it.read_only);
            let earlier = self.previous.and_then(|previous| previous.sent.get(&key));
            let base = if is_written { None } else { self.base(&sent, earlier).await };
            let hashed = self.hashed(&files)?;
            let what = if let Source::Path(path) = source { path } else { "a config" };
            sent.descriptions.insert(format!("{what} ({})", format_size(hashed.bytes)));
            self.upload(&mut sent, hashed, image, base)?;
        }
        for (name, volume, path) in copied_paths(plan) {
            let hashed = self.hashed(&FilesSource::Copied(path.clone()))?;
            let record =
                self.call.api().store.read(|state| {
                    state.volume_named(name).map(|(id, it)| (id.clone(), it.clone()))
                });
            match record {
                Some((id, record)) if volume.exists => {
                    crate::authorization::permit_scope(self.call, &record.scope)?;
                    let update = Update { files: self, id, volume: record, path, hashed };
                    update.plan(&mut sent, self.identity.has_moved(cluster)).await?;
                }
                _ => {
                    let image = self.copy_image(&hashed.tag);
                    sent.descriptions.insert(format!("{path} ({})", format_size(hashed.bytes)));
                    self.upload(&mut sent, hashed, &image, None)?;
                    sent.copied.insert(name.clone(), copied(path, hashed, &image));
                    sent.seeds.insert(name.clone(), (image, hashed.bytes));
                }
            }
        }
        if self.is_remote {
            self.compare_bound(plan, local, &mut sent).await?;
        }
        Ok(sent)
    }

    fn copy_image(&self, tag: &str) -> String {
        format!("{FILES_REPOSITORY}/{}/initial:{tag}", self.identity.group)
    }

    fn upload(
        &self,
        sent: &mut Sent,
        hashed: &HashedFiles,
        image: &str,
        base: Option<FilesBase>,
    ) -> Result<(), ApiError> {
        if sent.holder(image).is_some() || sent.uploads.iter().any(|upload| upload.image == image) {
            return Ok(());
        }
        if hashed.is_uploaded {
            return Err(ApiError::Project(format!(
                "no connected node has kept {image}. Nothing was changed. Try again"
            )));
        }
        sent.uploads.push(Upload {
            source: hashed.source.clone(),
            image: image.into(),
            base,
            kept: FileList::new(),
        });
        Ok(())
    }

    /// Returns the lowest layer of an earlier image, on which the next one can build.
    async fn base(&self, sent: &Sent, earlier: Option<&String>) -> Option<FilesBase> {
        let reference = earlier?.clone();
        let holder = sent.holder(&reference)?;
        let view = sent.images.iter().find(|view| view.reference == reference)?;
        let is_everywhere = self
            .call
            .api()
            .streams
            .trusted()
            .iter()
            .all(|id| view.agents.contains(&id.to_string()));
        if !is_everywhere || !self.has_operations() {
            return None;
        }
        let mut stream = open(self.call.api(), &holder, StreamRequest::DescribeFiles { reference })
            .await
            .ok()?;
        read_chunked(&mut stream.receive).await.ok()??
    }

    async fn inspect(
        &self,
        agent: &AgentId,
        request: StreamRequest,
        paths: Vec<&String>,
    ) -> Result<VolumeFiles, ApiError> {
        let mut stream = open(self.call.api(), agent, request).await?;
        let _failure_ends_the_response = write_chunked(&mut stream.send, &paths).await;
        let found: Option<Result<VolumeFiles, String>> =
            read_chunked(&mut stream.receive).await.ok().flatten();
        found
            .unwrap_or_else(|| Err("the connection to the node was lost".into()))
            .map_err(ApiError::Volume)
    }

    /// Fails if a file below a read-only bound path differs from the client's. Below a writable one, the app may have
    /// changed it.
    async fn compare_bound(
        &self,
        plan: &Plan,
        local: &LocalFiles,
        sent: &mut Sent,
    ) -> Result<(), ApiError> {
        let (Some(binding), Some(checkout)) = (&local.binding, &self.request.project.checkout)
        else {
            return Ok(());
        };
        let node = &binding.node;
        for (path, absolute) in &binding.paths {
            let Some(&is_writable) = plan.resources.binds.get(absolute) else { continue };
            let Some(kind) = checkout.source.local.paths.as_ref().and_then(|paths| paths.get(path))
            else {
                continue;
            };
            let source = FilesSource::Bound(path.clone());
            let Some(list) = self.supplied(&source).and_then(|files| files.differences.as_ref())
            else {
                sent.differences.push((source, FileList::new()));
                continue;
            };
            let agent =
                self.call.api().store.read(|state| Some(state.agent_named(node)?.id.clone()));
            let agent = agent.ok_or_else(|| {
                ApiError::Project(format!(
                    "the paths are bound on {node}, which is not in the cluster"
                ))
            })?;
            if !self.has_operations() {
                return Err(ApiError::UpgradeFirst("deployments of bound paths from another host"));
            }
            let request = StreamRequest::HostDirectory {
                path: absolute.clone(),
                request: VolumeRequest::InspectFiles,
            };
            let current = self.inspect(&agent, request, list.keys().collect()).await?.current;
            let differing = list
                .iter()
                .filter(|(name, file)| file.as_ref().map(|it| &it.content) != current.get(*name));
            let differing = Vec::from_iter(differing.map(|(name, _)| name));
            if is_writable && !differing.is_empty() {
                sent.warnings.push(format!(
                    "these files are not deployed, because their path is bound on {node}, where they differ: {}. Update them in \
                     {absolute} there, or change the project to --local-paths copy",
                    shown(path, *kind == PathKind::File, &differing)
                ));
            } else if !differing.is_empty() {
                return Err(ApiError::Project(format!(
                    "these files differ from those that are bound on {node}: {}. Nothing was changed. Update them in \
                     {absolute} there, or change the project to --local-paths copy",
                    shown(path, *kind == PathKind::File, &differing)
                )));
            }
        }
        Ok(())
    }

    pub async fn record_lists(&self, sent: &Sent) -> Result<(), ApiError> {
        for (agent, id, list) in &sent.lists {
            let request =
                StreamRequest::Volume { id: id.clone(), request: VolumeRequest::RecordFiles };
            let mut stream = open(self.call.api(), agent, request).await?;
            let _failure_is_in_the_outcome = write_chunked(&mut stream.send, list).await;
            stream.outcome().await.map_err(volume_failure)?;
        }
        Ok(())
    }
}

fn copied(path: &str, hashed: &HashedFiles, image: &str) -> CopiedFiles {
    let image = (hashed.bytes <= RETAINED_BYTES_MAX).then(|| image.to_string());
    CopiedFiles { path: path.into(), list_id: hashed.list_id.clone(), image }
}

fn shown(source: &str, is_file: bool, paths: &[&String]) -> String {
    let full = paths.iter().map(|path| {
        if is_file && *path == FILE_VOLUME_ENTRY {
            source.into()
        } else {
            format!("{}/{path}", source.trim_end_matches('/'))
        }
    });
    let more =
        paths.len().checked_sub(PATHS_SHOWN_MAX + 1).map(|more| format!("and {} more", more + 1));
    Vec::from_iter(full.take(PATHS_SHOWN_MAX).chain(more)).join(", ")
}
