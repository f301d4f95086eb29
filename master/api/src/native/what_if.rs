//! Describes what the loss of a node would cost, with a remedy for each risk.

use super::{agents, members, stream_permit};
use crate::call::RequestContext;
use crate::error::ApiError;
use bramble_core::autopilot::RaftRole;
use bramble_core::model::{
    AppId, DataItem, FAILOVER_VOTERS_MIN, GroupId, NodeId, SkippedPath, State, Time,
};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::units::format_age;
use bramble_core::what_if::{AppOutcome, BestCopy, Facts, Risk, loss_of};
use bramble_protocol::native::{AppFate, AppLossView, CopyKind, DataLossView, NodeLossView};
use std::collections::BTreeMap;

/// Each node takes a copy of the state.
const NODES_MAX: usize = 100;
/// The number of nodes whose reasons against an app are listed.
const BLOCKERS_MAX: usize = 3;
const BACKGROUND_NICE: i32 = 10;

pub(crate) async fn losses(
    call: &RequestContext,
    node: Option<&str>,
) -> Result<Vec<NodeLossView>, ApiError> {
    // Only the leader has the offers and reports.
    let (api, permit) = (call.api(), stream_permit(&call.shared)?);
    let roster = api.roster().filter(|_| call.shared.is_leader()).ok_or(ApiError::NoLeader)?;
    let (masters, state) = (members::views(call)?, api.store.read(State::clone));
    let responds = |id: &NodeId| {
        masters.iter().any(|master| master.id == id.as_str() && members::is_responsive(master))
    };
    let voters = roster
        .membership
        .members()
        .into_iter()
        .filter(|member| member.raft_role == RaftRole::Voter);
    let voters: BTreeMap<NodeId, bool> =
        voters.map(|member| (member.id.clone(), responds(&member.id))).collect();
    let nodes = select(&state, node)?;
    let (offers, holdings) =
        (api.leader_state().offers.current(), api.leader_state().images.holdings());
    let (reports, date) = (api.leader_state().volumes.read(Clone::clone), api.store.date());
    let predict = move || {
        let _permit = permit;
        let facts = Facts {
            state: &state,
            offers: &offers,
            reports: &reports,
            holdings: &holdings,
            voters: &voters,
        };
        nodes.into_iter().map(|(name, id)| loss_view(&facts, name, &id, date)).collect()
    };
    in_background(predict).await.ok_or(ApiError::NoLeader)
}

/// Runs `work` at a low CPU priority. That applies to a thread, so it must not be one of the pool.
async fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    let run = move || {
        let _not_allowed = rustix::process::setpriority_process(None, BACKGROUND_NICE);
        let _client_is_gone = sender.send(work());
    };
    std::thread::Builder::new().name("what-if".into()).spawn(run).ok()?;
    result.await.ok()
}

/// Returns the names and IDs of one node or of all.
fn select(state: &State, wanted: Option<&str>) -> Result<Vec<(String, NodeId)>, ApiError> {
    let masters = state.nodes.values().filter(|node| !state.agents.contains_key(&node.id.agent()));
    let mut nodes: Vec<_> = masters.map(|node| (node.name.clone(), node.id.clone())).collect();
    nodes.retain(|(name, id)| wanted.is_none_or(|wanted| name == wanted || id.as_str() == wanted));
    let agents = match wanted {
        Some(_) if !nodes.is_empty() => Vec::new(),
        Some(name) => vec![agents::find_current(state, name)?],
        None => state.agents.values().collect(),
    };
    nodes.extend(
        agents.into_iter().map(|agent| (agent.name.clone(), NodeId::new(agent.id.as_str()))),
    );
    nodes.sort();
    if nodes.len() > NODES_MAX {
        return Err(ApiError::Argument(format!(
            "name a node, because the cluster has more than {NODES_MAX}"
        )));
    }
    Ok(nodes)
}

fn loss_view(facts: &Facts<'_>, node: String, id: &NodeId, date: Time) -> NodeLossView {
    let (state, loss) = (facts.state, loss_of(facts, id));
    let remedy = if facts.voters.values().all(|responds| *responds) {
        "run at least three masters"
    } else {
        "start or replace the masters that are down"
    };
    NodeLossView {
        id: id.to_string(),
        quorum_holds: loss.has_quorum,
        quorum_remedy: (!loss.has_quorum).then(|| remedy.into()),
        apps: loss
            .apps
            .iter()
            .map(|(app, outcome)| app_view(facts, (&node, remedy), app, outcome))
            .collect(),
        data: loss
            .data
            .into_iter()
            .map(|(item, copy)| data_view(state, item, copy, date))
            .collect(),
        node,
    }
}

fn app_view(
    facts: &Facts<'_>,
    context: (&str, &str),
    app: &AppId,
    outcome: &AppOutcome,
) -> AppLossView {
    let moves_to: Vec<String> =
        outcome.moves_to.iter().map(|id| facts.state.agent_name(id)).collect();
    // The choice among several nodes depends on their load at that moment.
    let has_choice = !moves_to.is_empty()
        && facts.offers.len() > moves_to.len() + 1
        && facts.state.apps.get(app).is_some_and(|record| !record.app.has_local_data());
    let nodes = moves_to.join(", ") + if has_choice { " or another node that fits" } else { "" };
    let (fate, summary) = match (outcome.running, nodes, outcome.delay_ms / 1000) {
        (0, ..) => (AppFate::Down, "stays down".into()),
        (count, nodes, _) if nodes.is_empty() => {
            (AppFate::Continues, format!("continues with {count} of its tasks"))
        }
        (_, nodes, 0) => (AppFate::Moves, format!("moves to {nodes}")),
        (_, nodes, seconds) => {
            (AppFate::Moves, format!("moves to {nodes} after {}", format_age(seconds)))
        }
    };
    let (reason, steps) =
        outcome.risk.as_ref().map(|risk| describe(facts, context, app, risk)).unzip();
    let joint = if fate == AppFate::Moves { ", but" } else { ":" };
    let message = reason.map_or(summary.clone(), |reason| format!("{summary}{joint} {reason}"));
    let remedy = steps.as_ref().map(Remedy::to_string);
    AppLossView {
        app: app.to_string(),
        outcome: fate,
        moves_to,
        message,
        remedy,
        steps: steps.unwrap_or_default(),
    }
}

/// Returns a risk and its remedy.
fn describe(
    Facts { state, voters, .. }: &Facts<'_>,
    (node, quorum_remedy): (&str, &str),
    app: &AppId,
    risk: &Risk,
) -> (String, Remedy) {
    let mut masters = Remedy::default();
    if voters.len() < FAILOVER_VOTERS_MIN {
        masters = Remedy::outside("first run at least three masters");
    }
    let project =
        GroupId::parent_of(app.as_str()).filter(|group| state.projects.contains_key(group));
    let name = project.as_ref().map_or(app.as_str(), GroupId::as_str).trim_start_matches('/');
    let protect = Operation::Protect { name: name.into() };
    match risk {
        Risk::NoQuorum => ("the masters have no quorum".into(), Remedy::outside(quorum_remedy)),
        Risk::SingleCopy { volume } => {
            (format!("volume {volume} has no replica"), masters.and_run("protect it", protect))
        }
        Risk::ManualFailover { volume } => (
            format!("volume {volume} waits for a manual failover"),
            masters.and_run("make it automatic", protect),
        ),
        Risk::FailoverBlocked { volume, obstacle } => (
            format!("volume {volume} cannot fail over, because {obstacle}"),
            Remedy::run(
                "remove that obstacle; see",
                Operation::InspectVolume { volume: volume.to_string() },
            ),
        ),
        Risk::Pinned
            if state.apps.get(app).is_some_and(|it| it.app.bound_paths().next().is_some()) =>
        {
            (
                format!("it binds paths on {node}"),
                masters
                    .and_run("on that node, in the project's directory", Operation::ProtectProject),
            )
        }
        Risk::Pinned => (
            format!("it is pinned to {node}"),
            Remedy::run("after the loss", Operation::replace_node(node)),
        ),
        Risk::NeverReplaced => (
            "its unreachableStrategy is disabled".into(),
            Remedy::edit("set an unreachableStrategy with a time"),
        ),
        Risk::Deploying => (
            "its deployment has not finished".into(),
            Operation::Why { app: app.to_string() }.into(),
        ),
        Risk::NoNodeFits(blockers) => {
            let reasons = blockers.iter().filter_map(|(id, reasons)| {
                Some(format!("; {}: {}", state.agent_name(id), reasons.first()?.describe()))
            });
            let reasons: String = reasons.take(BLOCKERS_MAX).collect();
            (
                format!("a task fits no other node{reasons}"),
                Remedy::edit("add a node that fits, or lower the app's requirements"),
            )
        }
        Risk::ImageLost { image } => (
            format!("no other node has the image {image}"),
            Remedy::run("load it onto another node", Operation::LoadImage),
        ),
        Risk::NeedsRegistry { image } => (
            format!("only if its registry still serves {image}"),
            Remedy::outside(
                "wait for its spare copy, which needs the setting spare-images and free disk space",
            ),
        ),
        Risk::NeedsDownload => (
            "only if its fetch URIs can be downloaded".into(),
            Remedy::edit("put those files into its image"),
        ),
        Risk::HostPath { path } => (
            format!("without the files in {node}:{path}"),
            Remedy::run("for the steps that move its data into a replicated volume", protect),
        ),
    }
}

pub(super) fn data_view(state: &State, item: DataItem, best: BestCopy, date: Time) -> DataLossView {
    let seconds = |at: Time| date.since_ms(at) / 1000;
    let age = |at: Time| format_age(seconds(at));
    let view = |copy, at: Option<Time>, message: String, remedy: Option<Remedy>| DataLossView {
        item: item.clone(),
        copy,
        age_seconds: at.map(seconds),
        directory: None,
        message,
        remedy: remedy.as_ref().map(Remedy::to_string),
        steps: remedy.unwrap_or_default(),
    };
    match best {
        BestCopy::Replica { agent_id, taken_at } => {
            let message = format!(
                "has a replica on {}, whose snapshot is {} old",
                state.agent_name(&agent_id),
                age(taken_at)
            );
            view(CopyKind::Replica, Some(taken_at), message, None)
        }
        BestCopy::Backup { started_at, directory } => {
            let message = format!(
                "has a backup in {}, which is {} old",
                directory.as_deref().unwrap_or("the repository"),
                age(started_at)
            );
            let is_damaged = directory.is_none() && state.is_repository_damaged();
            let remedy = is_damaged.then(|| {
                Remedy::run("repair the repository, which is damaged; see", Operation::Doctor)
            });
            DataLossView { directory, ..view(CopyKind::Backup, Some(started_at), message, remedy) }
        }
        BestCopy::BackupOnNode { started_at } => {
            let message =
                format!("has its only backup on the same node, which is {} old", age(started_at));
            view(
                CopyKind::None,
                Some(started_at),
                message,
                Some(Remedy::outside("keep the repository on a separate disk, or off-site")),
            )
        }
        BestCopy::None => {
            let is_large = |path| state.skipped_path(path) == Some(SkippedPath::Large);
            let remedy = if item.path().is_some_and(is_large) {
                Remedy::outside(
                    "it has more than 10 GB, so a backup needs --host-dir with its name",
                )
            } else if state.backups.is_some() {
                Remedy::run("do not exclude it, and back it up", Operation::RunBackup)
            } else {
                Operation::ScheduleBackups.into()
            };
            view(
                CopyKind::None,
                None,
                "is lost: it has no replica and no known backup".into(),
                Some(remedy),
            )
        }
    }
}
