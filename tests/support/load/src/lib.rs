//! Simulated agents, which speak the real protocol but run no containers.

mod agent;
mod session;
mod shared_table;

use agent::{Counters, SimulatedAgent};
use anyhow::Result;
use bramble_net::JoinToken;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Barrier, Semaphore};
use tokio::task::JoinSet;

/// Maximum number of concurrent joins, which is below a master's limit.
const JOINS_MAX: usize = 16;
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

/// Joins `count` agents to a cluster, of which `gateways` receive the service table. Passes their
/// counters to `report` as JSON whenever they change, and returns only after an error.
pub fn simulate_agents(
    masters: Vec<SocketAddr>,
    token: JoinToken,
    count: u32,
    gateways: u32,
    report: impl FnMut(&str),
) -> Result<()> {
    // Each agent has its own socket.
    let (_, limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, limit, limit)?;
    // One thread leaves the other cores to the masters.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run_agents(masters.into(), token.into(), count, gateways, report))
}

async fn run_agents(
    masters: Arc<[SocketAddr]>,
    token: Arc<JoinToken>,
    count: u32,
    gateways: u32,
    mut report: impl FnMut(&str),
) -> Result<()> {
    let (counters, joins) = (Arc::new(Counters::default()), Arc::new(Semaphore::new(JOINS_MAX)));
    // Joining takes far longer while the agents that have already joined are connected.
    let all_joined = Arc::new(Barrier::new(count as usize));
    let mut agents = JoinSet::new();
    for number in 0..count {
        let (masters, token) = (masters.clone(), token.clone());
        let (counters, joins, all_joined) = (counters.clone(), joins.clone(), all_joined.clone());
        agents.spawn(async move {
            let permit = joins.acquire().await?;
            let (endpoint, id) = session::join(masters[0], &token, number).await?;
            drop(permit);
            all_joined.wait().await;
            let agent = SimulatedAgent::new(id, number, number < gateways, counters);
            session::maintain(&endpoint, &masters, agent).await
        });
    }
    let (mut reports, mut reported) = (tokio::time::interval(REPORT_INTERVAL), String::new());
    loop {
        tokio::select! {
            Some(ended) = agents.join_next() => match ended?? {},
            _ = reports.tick() => {
                let current = counters.to_json();
                if current != reported {
                    report(&current);
                    reported = current;
                }
            }
        }
    }
}
