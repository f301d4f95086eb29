//! `settings`: shows and changes cluster-wide settings.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{note, print};
use crate::table::Table;
use anyhow::Result;
use bramble_core::model::{DEFAULT_API_PORT, Ipv4Cidr};
use bramble_protocol::native::LocalNode;
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::Value;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long nodes may take to apply a permission, and to restart on another port.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub struct SettingsArgs {
    /// Settings to change
    #[arg(value_name = "NAME=VALUE", value_parser = assignment)]
    changes: Vec<(String, String)>,
    /// Show or change the settings of one node: allow-host-volumes, allow-privileged, api-port and forward-all
    #[arg(long, value_name = "NAME", value_parser = crate::commands::args::name)]
    node: Option<String>,
    /// Change network-range even though this restarts all tasks on networks, and store registry settings without a test
    #[arg(long)]
    force: bool,
}

pub fn long_help() -> String {
    let settings = bramble_protocol::settings::of_cluster()
        .map(|setting| format!("\n\n{}: {}", setting.name, setting.help()));
    "Show or change cluster-wide settings\n\nThe value `default` removes a setting. A value in a node's own configuration takes precedence.".to_string() + &String::from_iter(settings)
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').ok_or("expected NAME=VALUE, for example dropout-tolerance=30s")?;
    Ok((name.into(), value.into()))
}

/// Returns whether a range is outside those for private use, carrier-grade NAT and benchmarks.
fn is_public(range: Ipv4Cidr) -> bool {
    let private =
        ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "198.18.0.0/15"];
    !private.into_iter().filter_map(Ipv4Cidr::parse).any(|private| private.covers(range))
}

/// Returns whether the node that the client talks to is affected by `api-port`.
async fn follows_cluster_port(client: &Client, node: Option<&str>) -> bool {
    let (config, own) =
        tokio::join!(client.get(op::GetConfig::new()), client.call(op::GetLocalNode::new()));
    let Some(LocalNode { name, .. }) = own.ok().and_then(|own| own.parse().ok()) else {
        return false;
    };
    let port = async |node| {
        Some(client.call(op::GetSettings::new().node(node)).await.ok()?.json["api-port"].clone())
    };
    let is_named = match node {
        Some(node) => node == name,
        // A port that was set for this node takes precedence.
        None => port(Some(name.as_str())).await == port(None).await,
    };
    let has_own_address = config.is_ok_and(|config| {
        config["http"]["origin"].as_str().is_some_and(|origin| origin != "default")
    });
    !has_own_address && is_named
}

/// Waits until the nodes have a change, so that the next command can rely on it.
async fn wait_until_applied(
    client: &Client,
    node: Option<&str>,
    [volumes, privileged]: [Option<bool>; 2],
    port: Option<u16>,
) {
    let deadline = Instant::now() + if port.is_some() { RESTART_TIMEOUT } else { APPLY_TIMEOUT };
    let lacking = async || {
        // A remote client already uses the new port. `/v2/info` would have the leader's.
        if let Some(port) = port.filter(|_| client.is_local()) {
            bramble_io::connect(&format!("127.0.0.1:{port}")).await.ok()?;
        }
        let mut agents = client.call(op::ListAgents::new()).await.ok()?.parse().ok()?;
        agents.retain(|agent| agent.reachable && node.is_none_or(|name| name == agent.name));
        agents.retain(|agent| {
            agent.hardware.is_none()
                || volumes.is_some_and(|allowed| allowed != agent.host_volumes)
                || privileged.is_some_and(|allowed| allowed != agent.privileged)
        });
        Some(agents.into_iter().map(|agent| agent.name).collect::<Vec<_>>())
    };
    let mut is_pending = volumes.is_some() || privileged.is_some() || port.is_some();
    while is_pending {
        match lacking().await {
            Some(names) if names.is_empty() => is_pending = false,
            _ if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            names => {
                let names = names.map_or("the API's node".into(), |names| names.join(", "));
                return note!(
                    "warning: the change is not in effect on {names}. A node's own configuration takes precedence, \
                     and so does a value that was set with --node"
                );
            }
        }
    }
}

/// Names the permissions for which a node's own configuration replaces the values in `settings`.
async fn report_overrides(client: &Client, node: &str, settings: &Value) {
    let agents =
        client.call(op::ListAgents::new()).await.ok().and_then(|response| response.parse().ok());
    let mut agents = agents.iter().flatten();
    let Some(agent) = agents.find(|agent| agent.name == node && agent.hardware.is_some()) else {
        return;
    };
    for (name, own) in
        [("allow-host-volumes", agent.host_volumes), ("allow-privileged", agent.privileged)]
    {
        if settings[name].as_str().and_then(|value| value.parse().ok()) == Some(!own) {
            note!("note: the configuration of {node} sets {name}={own}, which takes precedence");
        }
    }
}

pub async fn run(client: &Client, global: &GlobalArgs, args: SettingsArgs) -> Result<u8> {
    let is_plain =
        |(name, value): &(String, String)| name == "network-transport" && value.trim() == "plain";
    let disables_encryption = args.changes.iter().any(is_plain);
    let public_range = args.changes.iter().find_map(|(name, value)| {
        Ipv4Cidr::parse(value).filter(|range| name == "network-range" && is_public(*range))
    });
    let (node, new_port) =
        (args.node.as_deref(), args.changes.iter().rfind(|(name, _)| name == "api-port"));
    let new_port = new_port.map(|(_, port)| port.trim().parse().unwrap_or(DEFAULT_API_PORT));
    let moves_api = match new_port {
        Some(_) => follows_cluster_port(client, node).await,
        None => false,
    };
    let allows = ["allow-host-volumes", "allow-privileged"].map(|setting| {
        args.changes.iter().rfind(|(name, _)| name == setting)?.1.trim().parse().ok()
    });
    let response = if args.changes.is_empty() {
        if let Some(node) = node {
            super::nodes::require_node(client, node).await?;
        }
        client.call(op::GetSettings::new().node(node)).await?
    } else {
        client
            .send(
                op::ChangeSettings::new().node(node).force(args.force),
                &args.changes.into_iter().collect(),
            )
            .await?
    };
    let moved = new_port.filter(|_| moves_api).map(|port| client.at_port(port));
    wait_until_applied(
        moved.as_ref().unwrap_or(client),
        node,
        allows,
        new_port.filter(|_| moves_api),
    )
    .await;
    if disables_encryption {
        note!(
            "warning: traffic between tasks on different nodes is now not encrypted. Any host on the \
             LAN can read it and forge its source addresses"
        );
    }
    if let Some(range) = public_range {
        note!("warning: {range} is not a private range. Nodes cannot reach the hosts that own it");
    }
    if let Some(node) = node.filter(|_| allows == [None; 2]) {
        report_overrides(client, node, &response.json).await;
    }
    for warning in response.warnings() {
        note!("note: {warning}");
    }
    if global.json {
        return crate::output::print_json(&response.json).map(|()| 0);
    }
    let mut table = Table::new(&["SETTING", "VALUE"]);
    // The JSON has the settings in the order of the reference.
    for (name, value) in response.json.as_object().into_iter().flatten() {
        table.row(vec![name.clone(), value.as_str().unwrap_or_default().into()]);
    }
    print(&table.render())?;
    Ok(0)
}
