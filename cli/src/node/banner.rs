//! What a node prints once it runs.

use crate::config::NodeConfig;
use bramble_core::model::NodeRole;
use bramble_master::server::Master;
use std::io::{IsTerminal, stdout};
use std::net::SocketAddr;

/// A first app, short enough to type in one line.
const HELLO: &str = include_str!("../../../examples/hello.json").trim_ascii();

/// The text for a node that runs.
pub fn up(
    config: &NodeConfig,
    role: NodeRole,
    http: SocketAddr,
    master: Option<&Master>,
) -> String {
    if role == NodeRole::Agent {
        return agent(config, http);
    }
    let url = format!("http://{}", shown(http));
    let open = if config.open_api {
        "API    open to other machines (--open-api): whoever reaches it can run code as root here"
    } else {
        "API    open to this machine, and to users (bramble user add)"
    };
    // The token lets machines join the cluster, and more people can read logs than may do that. A
    // master that has just joined gets the token a moment later.
    let join = match master.and_then(Master::token).filter(|_| stdout().is_terminal()) {
        Some(token) => format!("bramble up --token {token}"),
        None => "`bramble token`, as root, tells what other machines join with".into(),
    };
    format!(
        "bramble {version} is up: {url}\n\
         {open}\n\
         socket {socket}, for root on this machine\n\
         join   {join}\n\
         try    curl -i -H 'Content-Type: application/json' -d '{HELLO}' {url}/v2/apps\n",
        version = env!("CARGO_PKG_VERSION"),
        socket = config.run_dir.join("bramble.sock").display(),
    )
}

/// The text for a node that runs only an agent.
fn agent(config: &NodeConfig, http: SocketAddr) -> String {
    format!(
        "bramble agent {name} is up; its cluster's nodes show it in `bramble status`\n\
         API    http://{url}, answered by the cluster's masters\n\
         socket {socket}, for root on this machine\n",
        name = config.name,
        url = shown(http),
        socket = config.run_dir.join("bramble.sock").display(),
    )
}

/// A bound address in the form in which users type it.
fn shown(http: SocketAddr) -> String {
    if http.ip().is_unspecified() { format!("localhost:{}", http.port()) } else { http.to_string() }
}

/// The last line, with the number of tasks that continue to run.
pub fn left_running(tasks: usize) -> String {
    match tasks {
        0 => "bramble has stopped; no apps were running here\n".into(),
        1 => "bramble has stopped; 1 task keeps running. `bramble up` takes it back, \
            `bramble down` stops it\n"
            .into(),
        more => format!(
            "bramble has stopped; {more} tasks keep running. `bramble up` takes them back, \
             `bramble down` stops them\n"
        ),
    }
}

/// Printed too if some of the tasks must not run without a master.
pub fn left_leased() -> String {
    let seconds = bramble_core::lease::SURELY_RUNS_MS / 1000;
    format!(
        "tasks that hold a lease (MARATHON_SINGLE_INSTANCE_APP) stop in {seconds} s, unless \
         bramble is back and reaches a master by then\n"
    )
}
