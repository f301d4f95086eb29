//! The load generator of the benchmarks.

use anyhow::Result;
use bramble_net::JoinToken;
use clap::Parser;
use std::net::SocketAddr;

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
}

fn main() -> Result<()> {
    let Command::Agents { master, token, count, gateways } = Command::parse();
    let print = |counters: &str| println!("{counters}");
    bramble_load::simulate_agents(master, token, count, gateways.unwrap_or(count), print)
}
