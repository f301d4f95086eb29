//! The load generator of the benchmarks.

mod agent;
mod container;
mod session;

use agent::{Counters, SimulatedAgent};
use anyhow::Result;
use bramble_net::JoinToken;
use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Barrier, Semaphore};
use tokio::task::JoinSet;

/// Maximum number of concurrent joins, which is below a master's limit.
const JOINS_MAX: usize = 16;
const REPORT_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Parser)]
enum Command {
    /// Join simulated agents to a cluster. They speak the real protocol, but run no containers.
    ///
    /// Prints a line of JSON with counters whenever they change.
    Agents {
        /// The cluster port of a master; repeat for each master
        #[arg(long, required = true)]
        master: Vec<SocketAddr>,
        #[arg(long, env = "BRAMBLE_JOIN_TOKEN")]
        token: JoinToken,
        #[arg(long)]
        count: u32,
        /// The number of agents that receive the service table [default: all]
        #[arg(long)]
        gateways: Option<u32>,
    },
    /// Start containers with libcontainer alone, and print the milliseconds that each start took.
    Containers {
        /// A directory whose `rootfs` contains /bin/sleep
        bundle: PathBuf,
        /// The cgroup of the containers
        #[arg(long)]
        cgroup: PathBuf,
        #[arg(long)]
        count: u32,
    },
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Containers { bundle, cgroup, count } => {
            container::time_starts(&bundle, &cgroup, count)
        }
        Command::Agents { master, token, count, gateways } => {
            // Each agent has its own socket.
            let (_, limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
            setrlimit(Resource::RLIMIT_NOFILE, limit, limit)?;
            // One thread leaves the other cores to the masters.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(run_agents(
                master.into(),
                token.into(),
                count,
                gateways.unwrap_or(count),
            ))
        }
    }
}

async fn run_agents(
    masters: Arc<[SocketAddr]>,
    token: Arc<JoinToken>,
    count: u32,
    gateways: u32,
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
    let (mut reports, mut printed) = (tokio::time::interval(REPORT_INTERVAL), String::new());
    loop {
        tokio::select! {
            Some(ended) = agents.join_next() => match ended?? {},
            _ = reports.tick() => {
                let report = counters.to_json();
                if report != printed {
                    println!("{report}");
                    printed = report;
                }
            }
        }
    }
}
