//! Loads image archives onto agents, and lists and removes images.
//!
//! The master never buffers or stores an archive. Each chunk is sent to every agent before the next
//! chunk is read, so the slowest agent limits the speed.

use super::{open, query_agent, stream_permit};
use crate::authorization::{is_below_admin, reserved_images};
use crate::call::{RequestContext, Shared};
use crate::change;
use crate::error::ApiError;
use crate::limits::{AGENT_CONNECT_TIMEOUT, AGENT_POLL_INTERVAL, LOAD_LINES_BUFFERED_MAX};
use crate::transport::body;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::level::Gate;
use bramble_core::model::{AgentId, App, State, pinned_reference, qualified_name};
use bramble_master::streams::AgentStream;
use bramble_net::read_frame;
use bramble_protocol::message::{ImageSummary, LoadProgress, StreamRequest};
use bramble_protocol::native::RemovedImages;
use bramble_protocol::native::{ImageView, LoadLine};
use bramble_protocol::operations as op;
use bramble_protocol::operations::content::Lines;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

/// QUIC error code for an aborted upload.
const ABORTED: u32 = 1;

/// `GET images`: the images of the connected agents. Agents that do not respond are omitted.
pub(crate) async fn list(call: &RequestContext) -> Result<Vec<ImageView>, ApiError> {
    Ok(all(call).await)
}

/// Returns the images on the connected agents.
pub(crate) async fn all(call: &RequestContext) -> Vec<ImageView> {
    let agents = call.api().streams.trusted();
    let agent_images =
        |agent| query_agent::<Vec<ImageSummary>>(call.api(), agent, StreamRequest::ListImages);
    let agent_images = join_all(agents.iter().map(agent_images)).await;
    let mut all = Vec::new();
    for (agent, agent_images) in agents.iter().zip(agent_images) {
        match agent_images {
            Ok(images) => all.extend(images.into_iter().map(|image| (agent.clone(), image))),
            Err(error) => {
                tracing::warn!(agent_id = %agent, %error, "failed to list images on agent")
            }
        }
    }
    merge(all)
}

/// Groups images by reference, digest and platform, listing the agents that have each image.
fn merge(agent_images: Vec<(AgentId, ImageSummary)>) -> Vec<ImageView> {
    let mut merged: BTreeMap<(String, String, String), ImageView> = BTreeMap::new();
    for (agent, image) in agent_images {
        let key = (image.reference.clone(), image.platform.clone(), image.digest.clone());
        let view = merged.entry(key).or_insert_with(|| ImageView {
            reference: image.reference,
            digest: image.digest,
            platform: image.platform,
            size_bytes: image.size_bytes,
            created_unix_s: image.created_unix_s,
            agents: Vec::new(),
        });
        view.created_unix_s = view.created_unix_s.min(image.created_unix_s);
        view.agents.push(agent.to_string());
    }
    merged.into_values().collect()
}

/// `POST images?agent=&name=&file=`: streams one JSON line per step while the archive is still
/// uploading. `name` names an image that has no name in its archive; `file` is the archive's file
/// name.
pub(crate) async fn load(
    call: &RequestContext,
    archive: Body,
    op: op::LoadImage,
) -> Result<Typed<Lines<LoadLine>>, ApiError> {
    if call.shared.is_trial {
        return Err(ApiError::Forbidden(
            "a node in trial mode (--isolation none) cannot run images",
        ));
    }
    let name = op.name.filter(|name| !name.is_empty());
    let file = op.file.filter(|file| !file.is_empty());
    let reserved = Vec::from_iter(reserved_images(call));
    let keeps_history = call.api().store.read(|state| state.supports(Gate::ProjectOperations));
    let keeps_replaced = keeps_history && call.principal.agent().is_none();
    let request = StreamRequest::LoadNamed { name, file, reserved, keeps_replaced };
    let (agents, all_agents) = match &op.agent {
        Some(agent) => (vec![find_agent(call, agent)?], false),
        None => (wait_for_agents(call).await?, true),
    };
    let mut opened = Vec::new();
    let mut unreachable = Vec::new();
    for agent in agents {
        match open(call.api(), &agent, request.clone()).await {
            Ok(stream) => opened.push((agent, stream)),
            // When the agent reconnects, it fetches images from the others on demand.
            Err(error) if all_agents => unreachable.push((agent, error)),
            Err(error) => return Err(error),
        }
    }
    if opened.is_empty() {
        return Err(unreachable.pop().map_or(ApiError::NoAgent, |(_, error)| error));
    }
    for (agent_id, error) in &unreachable {
        tracing::info!(%agent_id, %error, "skipping unavailable agent for image load");
    }
    let names = NameRecorder {
        shared: call.shared.clone(),
        by_operator: is_below_admin(call),
        keeps_history,
    };
    // An agent must not decide which image other nodes run under a name.
    start_upload(call, opened, archive, call.principal.agent().is_none().then_some(names))
}

struct NameRecorder {
    shared: Arc<Shared>,
    by_operator: bool,
    keeps_history: bool,
}

/// Records in the cluster state which digests the loaded names refer to from now on.
async fn record_names(recorder: &NameRecorder, images: &[ImageView]) {
    let api = &recorder.shared.api;
    if images.is_empty() {
        return;
    }
    let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for image in images {
        names.entry(image.reference.clone()).or_default().insert(image.digest.clone());
    }
    let (Ok(master), Ok(leader)) = (api.master(), api.leader()) else { return };
    let NameRecorder { by_operator, keeps_history, .. } = *recorder;
    let earlier = |state: &State| {
        let current = |name: &String| {
            Vec::from_iter(
                state
                    .image_digests(name)
                    .iter()
                    .map(|digest| qualified_name(&pinned_reference(name, digest))),
            )
        };
        Vec::from_iter(
            names.keys().flat_map(|name| [state.replaced_images_of(name), current(name)].concat()),
        )
    };
    let mut dropped = if keeps_history { api.store.read(earlier) } else { Vec::new() };
    let command = Command::NameImages { images: names.clone(), by_operator, keeps_history };
    if let Err(error) = change::with_propose_timeout(master.propose.propose(command)).await {
        tracing::warn!(%error, "failed to record image names, unreachable agents may keep using an older image");
    }
    let retained = api.store.read(earlier);
    dropped.retain(|reference| !retained.contains(reference));
    if let Err(error) = leader.remove_images(dropped).await {
        tracing::warn!(%error, "failed to remove replaced images");
    }
}

/// `DELETE images/{name}`: removes the image from every connected agent and responds with the
/// agents that had it.
pub(crate) async fn remove(
    call: &RequestContext,
    name: &str,
    force: bool,
) -> Result<RemovedImages, ApiError> {
    if reserved_images(call).contains(&qualified_name(name)) {
        return Err(ApiError::Forbidden(
            "this image runs with the cluster's own secrets, so only an administrator can remove it",
        ));
    }
    if !force {
        let reference = qualified_name(name);
        let user =
            call.api().store.read(|state| Some(state.image_users().get(&reference)?.id.clone()));
        if let Some(app) = user {
            return Err(ApiError::ImageInUse { name: name.into(), app });
        }
    }
    let images = call.api().leader()?.remove_images(vec![name.to_string()]).await?;
    if images.is_empty() {
        return Err(ApiError::ImageUnknown(name.into()));
    }
    Ok(images)
}

/// `DELETE images`: removes all images that no version of any app uses.
pub(crate) async fn prune(call: &RequestContext) -> Result<RemovedImages, ApiError> {
    let agents = call.api().streams.trusted();
    let agent_images =
        |agent| query_agent::<Vec<ImageSummary>>(call.api(), agent, StreamRequest::ListImages);
    let agent_images =
        join_all(agents.iter().map(agent_images)).await.into_iter().flatten().flatten();
    let agent_images: BTreeSet<String> = agent_images.map(|image| image.reference).collect();
    let referenced = call.api().store.read(referenced_images);
    let unused: Vec<String> =
        agent_images.into_iter().filter(|name| !referenced.contains(name)).collect();
    Ok(call.api().leader()?.remove_images(unused).await?)
}

/// Returns the fully qualified image names used by any job, stored project, or version of an app or pod.
fn referenced_images(state: &State) -> BTreeSet<String> {
    let records = state.apps.values().chain(state.terminating.values());
    let versions = records.flat_map(|record| record.versions.iter().chain([&record.app]));
    let pinned = |app: &App, image: &String| qualified_name(&state.reference_to_run(app, image));
    versions
        .flat_map(|app| app.images().flat_map(move |image| [pinned(app, &image), image]))
        .chain(state.image_users().into_keys())
        .chain(state.images_of_stored_projects().chain(state.images_of_revisions()).cloned())
        .chain(state.replaced_images())
        .collect()
}

/// Sends an archive to agents and streams their progress to the client line by line.
pub(super) async fn upload(
    call: &RequestContext,
    agents: Vec<AgentId>,
    request: StreamRequest,
    archive: Body,
) -> Result<Typed<Lines<LoadLine>>, ApiError> {
    let mut opened = Vec::new();
    for agent in agents {
        let stream = open(call.api(), &agent, request.clone()).await?;
        opened.push((agent, stream));
    }
    start_upload(call, opened, archive, None)
}

/// Starts the upload. If `names` is set, the loaded image names are recorded in the cluster state.
fn start_upload(
    call: &RequestContext,
    agents: Vec<(AgentId, AgentStream)>,
    archive: Body,
    names: Option<NameRecorder>,
) -> Result<Typed<Lines<LoadLine>>, ApiError> {
    let permit = stream_permit(&call.shared)?;
    let (mut upload, mut receivers) = (Upload::default(), Vec::new());
    for (agent, AgentStream { send, receive }) in agents {
        upload.0.push(send);
        receivers.push((agent, receive));
    }
    let (lines, output) = mpsc::channel(LOAD_LINES_BUFFERED_MAX);
    let stop = call.shared.shutdown.clone();
    tokio::spawn(async move {
        let _permit = permit;
        tokio::select! {
            () = stop.cancelled() => {}
            // The client has disconnected, so the rest of the archive will not arrive.
            () = lines.closed() => {}
            () = relay(archive, upload, receivers, &lines, names.as_ref()) => {}
        }
    });
    let body = futures_util::stream::unfold(output, |mut output| async {
        let line: LoadLine = output.recv().await?;
        let mut text = serde_json::to_vec(&line).unwrap_or_default();
        text.push(b'\n');
        Some((Ok::<_, Infallible>(Bytes::from(text)), output))
    });
    Ok(Typed::stream(Body::from_stream(body)))
}

/// Waits until at least one agent is connected, and returns the connected agents.
pub(super) async fn wait_for_agents(call: &RequestContext) -> Result<Vec<AgentId>, ApiError> {
    let polling = async {
        loop {
            let agents = call.api().streams.trusted();
            if !agents.is_empty() {
                return agents;
            }
            tokio::time::sleep(AGENT_POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(AGENT_CONNECT_TIMEOUT, polling).await.map_err(|_| ApiError::NoAgent)
}

/// Finds an agent by id or node name.
pub(super) fn find_agent(call: &RequestContext, name: &str) -> Result<AgentId, ApiError> {
    let found = call.api().store.read(|state| {
        let mut agents = state.agents.values();
        agents.find(|a| a.id.as_str() == name || a.name == name).map(|a| a.id.clone())
    });
    found.ok_or_else(|| ApiError::Argument(format!("agent '{name}' does not exist")))
}

/// Copies the archive to every agent while relaying their progress. The last line reports the
/// result.
async fn relay(
    mut archive: Body,
    mut upload: Upload,
    receivers: Vec<(AgentId, bramble_net::RecvStream)>,
    lines: &mpsc::Sender<LoadLine>,
    names: Option<&NameRecorder>,
) {
    let progress = Progress::new(receivers.len(), lines);
    let results =
        join_all(receivers.into_iter().enumerate().map(|(agent_index, (agent, receive))| {
            let progress = &progress;
            async move { (agent, follow_progress(agent_index, receive, progress).await) }
        }));
    let mut results = std::pin::pin!(results);
    // An agent that rejects the archive responds before it has read all of it.
    let (sent, results) = tokio::select! {
        results = results.as_mut() => (Ok(()), results),
        sent = upload.copy(&mut archive) => {
            if sent.is_err() {
                upload.abort();
            }
            (sent, results.await)
        }
    };
    let last = match sent {
        Ok(()) => combine_results(results),
        Err(reason) => LoadLine::Failed(reason),
    };
    drop(archive);
    if let (LoadLine::Done(images), Some(recorder)) = (&last, names) {
        record_names(recorder, images).await;
    }
    let _ = lines.send(last).await;
}

/// The send streams of an upload. Unfinished streams are reset on drop, because they would be
/// finished normally and a truncated archive would look complete.
#[derive(Default)]
struct Upload(Vec<bramble_net::SendStream>);

impl Upload {
    /// Sends the whole archive to every agent and finishes the streams.
    async fn copy(&mut self, archive: &mut Body) -> Result<(), String> {
        while let Some(chunk) = body::next(archive).await.map_err(|error| error.to_string())? {
            let writes = self.0.iter_mut().map(|send| send.write_all(&chunk));
            for result in join_all(writes).await {
                // An agent that stops reading sends the reason in its last frame.
                if let Err(error) = result {
                    tracing::debug!(%error, "agent stopped reading the archive");
                }
            }
        }
        for mut send in self.0.drain(..) {
            send.finish();
        }
        Ok(())
    }

    fn abort(&mut self) {
        for mut send in self.0.drain(..) {
            send.reset(ABORTED);
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.abort();
    }
}

/// The kind of output line for an agent's failure to load an archive, and the reason.
type LoadFailure = (fn(String) -> LoadLine, String);

/// Relays an agent's progress until it reports a result.
async fn follow_progress(
    agent_index: usize,
    mut receive: bramble_net::RecvStream,
    progress: &Progress<'_>,
) -> Result<Vec<ImageSummary>, LoadFailure> {
    loop {
        match read_frame(&mut receive).await {
            Ok(Some(LoadProgress::Read(bytes))) => progress.read(agent_index, bytes),
            Ok(Some(LoadProgress::Note(note))) => progress.report(LoadLine::Note(note)),
            Ok(Some(LoadProgress::Done(images))) => return Ok(images),
            Ok(Some(LoadProgress::Failed(reason))) => return Err((LoadLine::Failed, reason)),
            Ok(None) => {
                return Err((
                    LoadLine::Lost,
                    "the agent closed the stream without a result".into(),
                ));
            }
            Err(error) => {
                return Err((LoadLine::Lost, format!("lost connection to the agent: {error}")));
            }
        }
    }
}

/// Combines the agents' results. An agent that disconnected during the upload fetches the image
/// from its peers later, so it counts as a failure only if no agent has the image.
fn combine_results(
    mut results: Vec<(AgentId, Result<Vec<ImageSummary>, LoadFailure>)>,
) -> LoadLine {
    if results.iter().any(|(_, result)| result.is_ok()) {
        let is_lost =
            |line: &fn(String) -> LoadLine| matches!(line(String::new()), LoadLine::Lost(_));
        results.retain(|(_, result)| !matches!(result, Err((line, _)) if is_lost(line)));
    }
    let single_agent = results.len() == 1;
    let mut all = Vec::new();
    for (agent, result) in results {
        match result {
            Ok(images) => all.extend(images.into_iter().map(|image| (agent.clone(), image))),
            Err((line, reason)) if single_agent => return line(reason),
            Err((line, reason)) => return line(format!("agent {agent}: {reason}")),
        }
    }
    LoadLine::Done(merge(all))
}

/// Combined progress of all agents. Lines are dropped if the reader is slow, so that they never
/// stall the upload.
struct Progress<'a> {
    read: Mutex<Vec<u64>>,
    lines: &'a mpsc::Sender<LoadLine>,
}

impl<'a> Progress<'a> {
    fn new(agents: usize, lines: &'a mpsc::Sender<LoadLine>) -> Self {
        Self { read: Mutex::new(vec![0; agents]), lines }
    }

    fn read(&self, agent_index: usize, bytes: u64) {
        let (before, after) = {
            let mut positions = self.read.lock();
            let before = positions.iter().copied().min();
            positions[agent_index] = bytes;
            (before, positions.iter().copied().min())
        };
        if let Some(slowest) = after.filter(|_| after > before) {
            self.report(LoadLine::Read(slowest));
        }
    }

    fn report(&self, line: LoadLine) {
        let _ = self.lines.try_send(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(reference: &str, created: u64) -> ImageSummary {
        ImageSummary {
            reference: reference.into(),
            digest: "sha256:1".into(),
            platform: "linux/amd64".into(),
            size_bytes: 7,
            created_unix_s: created,
        }
    }

    #[test]
    fn an_image_on_several_agents_is_listed_once() {
        let (a, b) = (AgentId::new("a"), AgentId::new("b"));
        let merged = merge(vec![
            (a.clone(), image("y", 9)),
            (a.clone(), image("x", 5)),
            (b.clone(), image("x", 4)),
        ]);
        let actual: Vec<_> = merged
            .iter()
            .map(|i| (i.reference.as_str(), i.created_unix_s, i.agents.join(",")))
            .collect();
        assert_eq!(actual, [("x", 4, "a,b".to_string()), ("y", 9, "a".to_string())]);
    }

    #[test]
    fn one_failure_fails_the_load_and_names_the_agent_among_several() {
        let (a, b) = (AgentId::new("a"), AgentId::new("b"));
        let failed = || Err((LoadLine::Failed as fn(String) -> LoadLine, "truncated".to_string()));
        assert_eq!(
            combine_results(vec![(a.clone(), failed())]),
            LoadLine::Failed("truncated".into())
        );
        let outcome = combine_results(vec![(a, Ok(vec![image("x", 1)])), (b, failed())]);
        assert_eq!(outcome, LoadLine::Failed("agent b: truncated".into()));
        let lost = || Err((LoadLine::Lost as fn(String) -> LoadLine, "gone".to_string()));
        let (a, b) = (AgentId::new("a"), AgentId::new("b"));
        let combined =
            combine_results(vec![(a.clone(), Ok(vec![image("x", 1)])), (b.clone(), lost())]);
        assert!(matches!(combined, LoadLine::Done(images) if images[0].agents == ["a"]));
        assert_eq!(
            combine_results(vec![(a, lost()), (b, lost())]),
            LoadLine::Lost("agent a: gone".into())
        );
    }

    #[test]
    fn progress_tracks_the_slowest_agent_and_never_blocks() {
        let (lines, mut output) = mpsc::channel(2);
        let progress = Progress::new(2, &lines);
        progress.read(0, 10);
        progress.read(1, 4);
        progress.read(0, 20);
        progress.read(1, 12);
        progress.report(LoadLine::Note("dropped".into()));
        assert_eq!(output.try_recv(), Ok(LoadLine::Read(4)));
        assert_eq!(output.try_recv(), Ok(LoadLine::Read(12)));
        assert!(output.try_recv().is_err());
    }
}
