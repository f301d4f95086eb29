//! Messages printed when a node starts and stops.

use crate::config::NodeConfig;
use bramble_core::model::{HostAlert, NodeRole};
use bramble_master::server::Master;
use std::io::{IsTerminal, stdout};
use std::net::SocketAddr;

/// An example app that is short enough to fit on one command line.
const HELLO: &str = include_str!("../../../examples/hello.json").trim_ascii();

/// Returns the startup banner.
pub fn up(
    config: &NodeConfig,
    role: NodeRole,
    http: SocketAddr,
    master: Option<&Master>,
) -> String {
    if role == NodeRole::Agent {
        return agent(config, http);
    }
    let url = format!("http://{}", display_address(http));
    let api_line = if config.open_api {
        "API    unauthenticated (--open-api): anyone who can reach it can run code as root"
    } else {
        "API    open to this host; remote access requires a user (bramble user add)"
    };
    // The token is only printed to a terminal, because more people can read logs than may add
    // nodes. A master that has just joined receives the token a moment later.
    let join = match master.and_then(Master::token).filter(|_| stdout().is_terminal()) {
        Some(token) => format!("bramble up --token {token}"),
        None => "run `bramble token` as root to get the join token".into(),
    };
    format!(
        "bramble {version} is up: {url}\n{api_line}\nsocket {socket} (root only)\njoin   \
         {join}\ntry    curl -i -H 'Content-Type: application/json' -d '{HELLO}' \
         {url}/v2/apps\n",
        version = env!("CARGO_PKG_VERSION"),
        socket = config.run_dir.join("bramble.sock").display(),
    )
}

/// Returns the lines that the banner gets for a failure of the container check.
pub fn not_ready(failure: &HostAlert) -> String {
    format!("\nNOT READY: this node {}\n  {}\n", failure.describe(), failure.remedy())
}

/// Returns the startup banner of an agent-only node.
fn agent(config: &NodeConfig, http: SocketAddr) -> String {
    format!(
        "bramble agent {name} is up; check it with `bramble status`\nAPI    http://{url} \
         (proxied to the masters)\nsocket {socket} (root only)\n",
        name = config.name,
        url = display_address(http),
        socket = config.run_dir.join("bramble.sock").display(),
    )
}

/// Formats a listen address for display, using `localhost` for the wildcard address.
fn display_address(http: SocketAddr) -> String {
    if http.ip().is_unspecified() { format!("localhost:{}", http.port()) } else { http.to_string() }
}

/// Returns the shutdown message, with the number of tasks that keep running.
pub fn shutdown_message(tasks: usize) -> String {
    match tasks {
        0 => "bramble has stopped; no apps were running here\n".into(),
        1 => "bramble has stopped; 1 task keeps running. Run `bramble up` to manage it again \
             or `bramble down` to stop it\n"
            .into(),
        more => format!(
            "bramble has stopped; {more} tasks keep running. Run `bramble up` to manage \
             them again or `bramble down` to stop them\n"
        ),
    }
}

/// Returns the additional warning for tasks that must not run without a master.
pub fn lease_warning() -> String {
    let seconds = bramble_core::lease::GUARANTEED_RUNTIME_MS / 1000;
    format!(
        "tasks that hold a lease (MARATHON_SINGLE_INSTANCE_APP) stop in {seconds} s unless \
         bramble restarts and reaches a master\n"
    )
}
