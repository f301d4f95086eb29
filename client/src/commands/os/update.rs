//! Rolls out a new OS image to the cluster, one node at a time.

use super::file::{UpdateFile, lock_file};
use super::guard;
use super::node::{NodeUpdate, Stage};
use super::requests::{POLL_INTERVAL, RETRY_TIMEOUT, read, retry, with_timeout};
use crate::api::{Client, EXIT_REFUSED};
use crate::commands::args::GlobalArgs;
use crate::commands::args::seconds;
use crate::commands::terminal::confirm;
use crate::output::{note, print_best_effort, print_json};
use crate::platform::ignore_hangup;
use crate::signals::ShutdownSignals;
use anyhow::{Context, Result, bail};
use bramble_protocol::native::{LocalNode, OsView, Status};
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{IsTerminal, stdin};
use std::path::PathBuf;
use std::time::{Duration, Instant};

#[derive(Args, Debug)]
pub struct UpdateArgs {
    /// `.update` files from `bramble-image build`, one per board type
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Update only this node (repeatable)
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Maximum time for a node to come back after rebooting
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u64>, default_value_t = 300)]
    timeout: u64,
    /// Maximum time to drain a node
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u64>, default_value_t = 300)]
    drain_timeout: u64,
    /// Install an older version without asking
    #[arg(long)]
    yes: bool,
}

/// The planned action for a node.
#[derive(Debug, PartialEq, Eq)]
enum Plan<'a> {
    Update(&'a UpdateFile),
    /// The node already runs this version.
    Done(String),
    /// The node is skipped for the given reason.
    Skip(String),
}

/// The outcome of the update for each node.
#[derive(Default)]
struct Report {
    updated: Vec<String>,
    current: Vec<String>,
    skipped: BTreeMap<String, String>,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: UpdateArgs) -> Result<u8> {
    let (mut files, mut locks) = (Vec::new(), Vec::new());
    for path in &args.files {
        files.push(UpdateFile::open(path).await?);
        // The lock is held until the process exits.
        locks.push(lock_file(path)?);
    }
    let status: Status = read(client.call(op::GetStatus::new())).await?;
    let views: Vec<OsView> = read(client.call(op::ListOs::new())).await?;
    let local_id = local_node_id(global).await;
    let local_id = local_id.as_deref();
    let leader = status.leader.as_deref().and_then(|leader| leader.rsplit_once(':'));
    let order = ordered(views, leader.map(|(host, _)| host), local_id);
    if let Some(missing) =
        args.nodes.iter().find(|name| !order.iter().any(|v| matches_name(v, name)))
    {
        bail!("node '{missing}' not found. List nodes with `bramble os status`");
    }
    let is_selected =
        |view: &OsView| args.nodes.is_empty() || args.nodes.iter().any(|n| matches_name(view, n));
    check_downgrades(order.iter().filter(|view| is_selected(view)), &files, args.yes)?;
    let mut report = Report::default();
    // From here on, Ctrl-C stops the update gracefully and SIGHUP is ignored.
    let mut signals = ShutdownSignals::listen()?;
    ignore_hangup().context("failed to install the SIGHUP handler")?;
    for before in order.into_iter().filter(is_selected) {
        let Some(view) = or_interrupted(current_view(client, &before), &mut signals).await? else {
            report.skip(global, before.host, "no longer a cluster member".into());
            continue;
        };
        let host = before.host;
        let file = match plan(&view, &files) {
            Plan::Update(file) => file,
            Plan::Done(version) => {
                report.print_skipped(global, &host, &format!("already running {version}"));
                report.current.push(host);
                continue;
            }
            Plan::Skip(reason) => {
                report.skip(global, host, reason);
                continue;
            }
        };
        let stop_message =
            || format!("update stopped at {host}; the remaining nodes are unchanged");
        let check = guard::check(client, &view.agent_id);
        or_interrupted(check, &mut signals).await.with_context(stop_message)?;
        let node = NodeUpdate {
            client,
            is_local: local_id == Some(view.agent_id.as_str()),
            id: view.agent_id,
            master_only: view.master_only,
            host: host.clone(),
            slots: view.slots.unwrap_or_default(),
            file,
            drain: Duration::from_secs(args.drain_timeout),
            rejoin_timeout: Duration::from_secs(args.timeout),
            quiet: global.json,
            stage: Stage::default(),
        };
        update_interruptibly(&node, &mut signals).await.with_context(stop_message)?;
        report.updated.push(host);
    }
    if global.json {
        print_json(&json!({ "updated": report.updated, "left": report.skipped }))?;
    }
    // Fail if a named node was skipped or no node runs the new image.
    let skipped_requested = !args.nodes.is_empty() && !report.skipped.is_empty();
    let nothing_updated = report.updated.is_empty() && report.current.is_empty();
    Ok(if skipped_requested || nothing_updated { EXIT_REFUSED } else { 0 })
}

/// Warns about nodes that would get an older version, and asks on a terminal.
fn check_downgrades<'a>(
    views: impl Iterator<Item = &'a OsView>,
    files: &[UpdateFile],
    yes: bool,
) -> Result<()> {
    let mut has_downgrade = false;
    for view in views {
        if let (Plan::Update(file), Some(slots)) = (plan(view, files), &view.slots)
            && is_downgrade(&slots.version, &file.version)
        {
            note!(
                "warning: {} is older than {} on {}, and may be unable to read the node's data",
                file.version,
                slots.version,
                view.host
            );
            has_downgrade = true;
        }
    }
    if has_downgrade && !yes && stdin().is_terminal() && !confirm("Downgrade?")? {
        bail!("nothing was changed");
    }
    Ok(())
}

/// Compares the numbers of two versions. The suffix is a digest or a user's own name, and has no order.
fn is_downgrade(from: &str, to: &str) -> bool {
    let numbers = |version: &str| -> Option<Vec<u64>> {
        let release = version.split(['-', '+', '~', '_']).next()?;
        release.split('.').map(|number| number.parse().ok()).collect()
    };
    numbers(to).zip(numbers(from)).is_some_and(|(to, from)| to < from)
}

impl Report {
    fn print_skipped(&self, global: &GlobalArgs, host: &str, reason: &str) {
        if !global.json {
            print_best_effort(&format!("{host}: skipped: {reason}\n"));
        }
    }

    fn skip(&mut self, global: &GlobalArgs, host: String, reason: String) {
        self.print_skipped(global, &host, &reason);
        self.skipped.insert(host, reason);
    }
}

/// Fetches a node's current state, because updating the previous nodes took minutes. If the node
/// reported its slots before, waits until it does so again: a new leader may not know its agents
/// yet.
async fn current_view(client: &Client, before: &OsView) -> Result<Option<OsView>> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let views: Vec<OsView> = retry(|| read(client.call(op::ListOs::new()))).await?;
        let view = views.into_iter().find(|view| view.agent_id == before.agent_id);
        let unreachable =
            view.as_ref().filter(|view| view.slots.is_none() && before.slots.is_some());
        match unreachable {
            None => return Ok(view),
            Some(view) if Instant::now() >= deadline => {
                let reason = view.message.as_deref().unwrap_or("no response");
                bail!("update stopped at {}, which became unreachable: {reason}", view.host);
            }
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

async fn or_interrupted<T>(
    request: impl Future<Output = Result<T>>,
    signals: &mut ShutdownSignals,
) -> Result<T> {
    tokio::select! {
        response = request => response,
        () = signals.received() => bail!("interrupted"),
    }
}

/// Updates a node. Ctrl-C leaves the node unchanged, or waits for it if it is already rebooting.
async fn update_interruptibly(node: &NodeUpdate<'_>, signals: &mut ShutdownSignals) -> Result<()> {
    let update = node.update();
    tokio::pin!(update);
    let mut interrupted = false;
    loop {
        tokio::select! {
            done = &mut update => {
                done?;
                if interrupted { bail!("interrupted") } else { return Ok(()) }
            }
            () = signals.received() => {}
        }
        if !node.restarts() {
            let result = or_interrupted(node.undrain(), signals).await;
            result.with_context(|| format!("interrupted{}", node.stays_drained()))?;
            bail!("interrupted; {} keeps its old image", node.host);
        }
        if interrupted {
            bail!("interrupted while waiting for {}; {}", node.host, node.unattended_outcome());
        }
        interrupted = true;
        let host = &node.host;
        let text = format!("waiting for {host}; press Ctrl-C again to stop waiting");
        note!("{text}");
    }
}

/// Returns the ID of the node on this host, if any. Rebooting that node terminates this process.
async fn local_node_id(global: &GlobalArgs) -> Option<String> {
    let node: LocalNode =
        with_timeout(read(global.local_client()?.call(op::GetLocalNode::new()))).await.ok()?;
    Some(node.id)
}

fn matches_name(view: &OsView, name: &str) -> bool {
    view.host == name || view.agent_id == name
}

/// Sorts nodes into update order. The leader comes after the other nodes, because its reboot causes
/// an election. The local node comes last, because its reboot terminates this process.
fn ordered(mut views: Vec<OsView>, leader: Option<&str>, local_id: Option<&str>) -> Vec<OsView> {
    views.sort_by_key(|view| {
        let host = Some(view.host.as_str());
        (Some(view.agent_id.as_str()) == local_id, host == leader, view.host.clone())
    });
    views
}

fn plan<'a>(view: &OsView, files: &'a [UpdateFile]) -> Plan<'a> {
    let Some(slots) = &view.slots else {
        return Plan::Skip(view.message.clone().unwrap_or_else(|| "no response".into()));
    };
    let Some(file) = files.iter().find(|file| file.board == slots.board) else {
        return Plan::Skip(format!("no update file for board {}", slots.board));
    };
    if slots.trial_seconds_left.is_some() {
        return Plan::Skip(
            "its image is unconfirmed; wait until it is confirmed or reverted".into(),
        );
    }
    if slots.version == file.version {
        return Plan::Done(file.version.clone());
    }
    Plan::Update(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::message::OsSlots;

    fn view(host: &str, board: &str, version: &str) -> OsView {
        let slots = OsSlots {
            board: board.into(),
            version: version.into(),
            slot: "a".into(),
            ..OsSlots::default()
        };
        OsView { agent_id: host.into(), host: host.into(), slots: Some(slots), ..OsView::default() }
    }

    #[test]
    fn only_a_lower_number_is_a_downgrade() {
        assert!(is_downgrade("0.10.0-aa", "0.9.1-ff") && is_downgrade("0.3.0", "0.0.1-homemade"));
        for (from, to) in
            [("0.3.0-ff", "0.3.0-aa"), ("0.9.0", "0.10.0"), ("0.3.0", "next"), ("next", "0.3.0")]
        {
            assert!(!is_downgrade(from, to), "{from} {to}");
        }
    }

    #[test]
    fn local_node_is_updated_last() {
        let views = ["a", "b", "c"].map(|host| view(host, "pi", "1")).to_vec();
        let hosts = |leader, local_id| -> Vec<String> {
            ordered(views.clone(), leader, local_id).into_iter().map(|view| view.host).collect()
        };
        assert_eq!(hosts(None, None), ["a", "b", "c"]);
        assert_eq!(hosts(Some("a"), None), ["b", "c", "a"]);
        assert_eq!(hosts(Some("a"), Some("b")), ["c", "a", "b"]);
        assert_eq!(hosts(Some("a"), Some("a")), ["b", "c", "a"]);
    }

    #[test]
    fn skips_nodes_that_need_no_update() {
        let file = |board: &str| UpdateFile {
            path: "x".into(),
            version: "2".into(),
            board: board.into(),
            bytes: 1,
        };
        let files = [file("x86"), file("pi")];
        assert_eq!(plan(&view("a", "pi", "1"), &files), Plan::Update(&files[1]));
        assert_eq!(plan(&view("a", "pi", "2"), &files), Plan::Done("2".into()));
        let mut unconfirmed = view("a", "pi", "1");
        if let Some(slots) = &mut unconfirmed.slots {
            slots.trial_seconds_left = Some(1);
        }
        let unreachable = OsView { message: Some("not connected".into()), ..OsView::default() };
        for (view, reason) in [
            (view("a", "arm64-uefi", "1"), "no update file for board arm64-uefi"),
            (unconfirmed, "its image is unconfirmed; wait until it is confirmed or reverted"),
            (unreachable, "not connected"),
        ] {
            assert_eq!(plan(&view, &files), Plan::Skip(reason.into()));
        }
    }
}
