//! The CLI commands that a node's PID 1 runs. A test checks them against the CLI's grammar.

use crate::layout::BRAMBLE;

/// Loads an image archive into one agent, or into all.
pub fn load(archive: &str, agent: Option<&str>) -> Vec<String> {
    let command = [BRAMBLE, "load", archive].map(String::from).into_iter();
    command.chain(agent.map(|agent| format!("--agent={agent}"))).collect()
}

pub fn undrain(agent: &str) -> Vec<String> {
    [BRAMBLE, "node", "undrain", agent].map(String::from).to_vec()
}
