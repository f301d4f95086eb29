//! Messages printed when a node starts and stops.

use crate::config::NodeConfig;
use bramble_client::api::{Client, Target};
use bramble_core::model::{HostAlert, NodeRole};
use bramble_protocol::operations as op;
use std::io::{IsTerminal, stdout};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// An example app that is short enough to fit on one command line.
const HELLO: &str = include_str!("../../../examples/hello.json").trim_ascii();

/// How long the banner waits for a leader to issue the join token and the setup code.
const SECRETS_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the startup banner.
pub async fn up(config: &NodeConfig, role: NodeRole, http: SocketAddr) -> String {
    if super::restricted::is_restricted(config) {
        return format!(
            "bramble restricted agent {} is up; check it with `bramble node ls` on another node\n",
            config.name
        );
    }
    if role == NodeRole::Agent {
        return agent(config, http);
    }
    let url = format!("http://{}", display_address(http));
    let example = format!("curl -i -H 'Content-Type: application/json' -d '{HELLO}' {url}/v2/apps");
    // Secrets are only printed to a terminal, because more people can read logs than may administer the cluster.
    let client = if stdout().is_terminal() {
        Target::socket(&config.run_dir).map(Client::new)
    } else {
        None
    };
    let code = async {
        Some(client.as_ref()?.call(op::GetSetupCode::new()).await.ok()?.parse().ok()?.code)
    };
    let token = async {
        Some(client.as_ref()?.call(op::GetJoinToken::new()).await.ok()?.parse().ok()?.token)
    };
    let (code, token) =
        timeout(SECRETS_TIMEOUT, async { tokio::join!(code, token) }).await.unwrap_or_default();
    let setup = code.map(|code| {
        format!("setup  {code} creates the first administrator at {url}/ui/login?setup=true\n")
    });
    let setup = setup.unwrap_or_default();
    if !config.isolation.has_containers() {
        return trial(config, &url, &example) + &setup;
    }
    let api_line = if config.open_api {
        "API    unauthenticated (--open-api): anyone who can reach it can run code as root"
    } else {
        "API    root on this host manages apps until an administrator exists; others log in over HTTPS"
    };
    let join = match token {
        Some(token) => format!("within 24 hours: bramble up --token {token}"),
        None => "run `bramble token` as root to get a join token".into(),
    };
    format!(
        "bramble {version} is up: {url}\n{api_line}\nsocket {socket} (root only)\njoin   \
         {join}\ntry    {example}\n{setup}",
        version = env!("CARGO_PKG_VERSION"),
        socket = config.run_dir.join("bramble.sock").display(),
    )
}

/// Returns the startup banner in trial mode, in which the binary is usually not installed.
fn trial(config: &NodeConfig, url: &str, example: &str) -> String {
    format!(
        "bramble {version} is up in TRIAL MODE: {url}\n\
         tasks  plain processes of this user, without isolation or limits; apps with images wait\n\
         API    open to this user on this host until an administrator exists; no node can join\n\
         data   {data}\n\
         try    {example}\n\
         logs   {program} --run-dir {run} logs hello\n\
         stop   {program} down --isolation none --data-dir {data}\n",
        version = env!("CARGO_PKG_VERSION"),
        data = config.data_dir.display(),
        run = config.run_dir.display(),
        program = std::env::current_exe().unwrap_or_else(|_| "bramble".into()).display(),
    )
}

/// Returns a command for this node in backticks, such as `bramble up`.
pub fn command(config: &NodeConfig, subcommand: &str) -> String {
    let flag = if config.isolation.has_containers() { "" } else { " --isolation none" };
    format!("`bramble {subcommand}{flag}`")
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
pub fn shutdown_message(config: &NodeConfig, tasks: usize) -> String {
    let (running, pronoun) = match tasks {
        0 => return "bramble has stopped; no apps were running here\n".into(),
        1 => ("1 task keeps running".into(), "it"),
        more => (format!("{more} tasks keep running"), "them"),
    };
    format!(
        "bramble has stopped; {running}. Run {} to manage {pronoun} again or {} to stop {pronoun}\n",
        command(config, super::joining::restart_command(config)),
        command(config, "down"),
    )
}

/// Returns the additional warning for tasks that must not run without a master.
pub fn lease_warning() -> String {
    let seconds = bramble_core::lease::GUARANTEED_RUNTIME_MS / 1000;
    format!(
        "tasks that hold a lease (MARATHON_SINGLE_INSTANCE_APP) stop in {seconds} s unless \
         bramble restarts and reaches a master\n"
    )
}
