//! Finds tasks that cannot stop, because their node is unreachable.

use crate::api::Client;
use crate::output::note;
use anyhow::Result;
use bramble_protocol::native::DeploymentView;
use bramble_protocol::operations as op;
use std::collections::BTreeSet;
use std::fmt;

/// A task on an unreachable node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stranded {
    app: String,
    node: String,
}

impl fmt::Display for Stranded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is on {}, which is unreachable", self.app, self.node)
    }
}

/// Returns an entry for each task. The apps may have been removed.
pub(crate) async fn of_apps(client: &Client, ids: &[impl AsRef<str>]) -> Result<Vec<Stranded>> {
    let mut agents = client.call(op::ListAgents::new()).await?.parse()?;
    agents.retain(|agent| !agent.reachable);
    let mut tasks = if agents.is_empty() { vec![] } else { client.tasks().await?.parse()?.tasks };
    tasks.retain(|task| ids.iter().any(|id| id.as_ref() == task.app_id));
    Ok(Vec::from_iter(tasks.into_iter().filter_map(|task| {
        let agent = agents.iter().find(|agent| agent.id == task.slave_id)?;
        Some(Stranded { app: task.app_id, node: agent.name.clone() })
    })))
}

/// Warns of the apps' tasks that cannot stop now, and returns whether there are any.
pub(crate) async fn warn(client: &Client, ids: &[impl AsRef<str>]) -> Result<bool> {
    let stranded = BTreeSet::from_iter(of_apps(client, ids).await?);
    for task in &stranded {
        note!("warning: {task}. It stops when that node returns");
    }
    Ok(!stranded.is_empty())
}

/// Returns the tasks that a deployment waits for, once all others have stopped.
pub(crate) async fn blocking(
    client: &Client,
    deployment: &DeploymentView,
) -> Result<BTreeSet<Stranded>> {
    let stopping = Vec::from_iter(deployment.apps.iter().filter(|rollout| rollout.stopping > 0));
    if stopping.is_empty() {
        return Ok(BTreeSet::new());
    }
    let ids = Vec::from_iter(stopping.iter().map(|rollout| &rollout.app));
    let stranded = of_apps(client, &ids).await?;
    let count = |app: &str| stranded.iter().filter(|task| task.app == app).count();
    let is_blocked =
        stopping.iter().all(|rollout| count(&rollout.app) >= rollout.stopping as usize);
    Ok(if is_blocked { BTreeSet::from_iter(stranded) } else { BTreeSet::new() })
}
