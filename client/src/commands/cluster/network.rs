//! `network`: lists, creates, inspects and removes networks, and tests the tunnels between nodes.

use crate::api::{Client, ClientError};
use crate::commands::args::{self, GlobalArgs};
use crate::output::{note, print, print_json};
use crate::table::Table;
use anyhow::{Result, bail};
use bramble_core::model::{TunnelDevice, TunnelState};
use bramble_protocol::native::{NetworkMember, NetworkView, NewNetwork, TunnelNode, Tunnels};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};
use http::StatusCode;
use serde_json::Value;
use std::collections::BTreeMap;

/// Exit code when a check finds a problem, or one of several networks causes an error.
const EXIT_FAILED: u8 = 1;
/// Maximum number of names in a table cell.
const LISTED_MAX: usize = 4;

#[derive(Subcommand, Debug)]
pub enum NetworkCommand {
    /// List networks
    Ls {
        /// Print only the names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Create a network
    Create(CreateArgs),
    /// Print the JSON of networks, with the address and DNS names of each task
    Inspect(NamesArgs),
    /// Remove networks that no app, pod or job uses
    Rm {
        #[command(flatten)]
        networks: NamesArgs,
        /// Ignore networks that do not exist
        #[arg(short, long)]
        force: bool,
    },
    /// Test the tunnels between the nodes
    ///
    /// Takes up to 8 seconds. Exits with 1 if a problem is found.
    Check,
}

#[derive(Args, Debug)]
pub struct CreateArgs {
    /// Network name
    #[arg(value_parser = args::name)]
    name: String,
    /// Give the network no access to the outside
    #[arg(long)]
    internal: bool,
    /// Set a label (repeatable)
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Accepted for compatibility with Docker. Every network spans the cluster
    #[arg(short, long, value_parser = ["overlay", "bridge"])]
    driver: Option<String>,
    /// Accepted for compatibility with Docker. Every network is attachable
    #[arg(long)]
    attachable: bool,
    /// Docker's address options, which are declared only in order to reject them with advice.
    #[arg(long, hide = true, aliases = ["gateway", "ip-range", "aux-address"])]
    subnet: Vec<String>,
}

#[derive(Args, Debug)]
pub struct NamesArgs {
    /// Network names
    #[arg(required = true, value_name = "NAME", value_parser = args::name)]
    names: Vec<String>,
}

pub async fn run(client: &Client, global: &GlobalArgs, command: NetworkCommand) -> Result<u8> {
    match command {
        NetworkCommand::Ls { quiet } => list(client, global, quiet).await,
        NetworkCommand::Create(args) => create(client, global, args).await,
        NetworkCommand::Inspect(args) => inspect(client, &args.names).await,
        NetworkCommand::Rm { networks, force } => {
            remove(client, global, &networks.names, force).await
        }
        NetworkCommand::Check => check(client, global).await,
    }
}

/// Returns the apps and pods on networks, by id. The map is empty if the server has no networks or
/// no master responds.
pub(in crate::commands) async fn members(
    client: &Client,
    prefix: Option<&str>,
) -> BTreeMap<String, NetworkMember> {
    let Ok(response) = client.call(op::ListNetworks::new().members(true).prefix(prefix)).await
    else {
        return BTreeMap::new();
    };
    response.parse().unwrap_or_default().members
}

async fn list(client: &Client, global: &GlobalArgs, quiet: bool) -> Result<u8> {
    let Some(list) = global.print_or_parse(client.call(op::ListNetworks::new()).await?)? else {
        return Ok(0);
    };
    if quiet {
        print(&list.networks.iter().map(|network| network.name.clone() + "\n").collect::<String>())?
    } else {
        table(list.networks).print()?
    }
    Ok(0)
}

fn table(networks: Vec<NetworkView>) -> Table {
    let mut table = Table::new(&["NETWORK", "INTERNAL", "PROJECT", "USED BY"]);
    for NetworkView { name, internal, project, apps, pods, jobs, .. } in networks {
        let jobs = jobs.iter().map(|job| format!("job {job}"));
        let users: Vec<String> = apps.into_iter().chain(pods).chain(jobs).collect();
        let internal = if internal { "yes" } else { "no" };
        table.row(vec![
            name,
            internal.into(),
            project.unwrap_or_else(|| "-".into()),
            abbreviate(&users),
        ]);
    }
    table.sorted()
}

fn abbreviate(names: &[String]) -> String {
    match names.split_at_checked(LISTED_MAX) {
        _ if names.is_empty() => "-".into(),
        Some((listed, more @ [_, ..])) => format!("{} and {} more", listed.join(", "), more.len()),
        _ => names.join(", "),
    }
}

async fn create(client: &Client, global: &GlobalArgs, args: CreateArgs) -> Result<u8> {
    if !args.subnet.is_empty() {
        bail!(
            "a network has no subnet of its own, because all networks share the cluster range. \
             Remove the option, or change the range with `bramble settings network-range=CIDR`"
        );
    }
    let labels = args.labels.iter().map(|label| label.split_once('=').unwrap_or((label, "")));
    let labels = labels.map(|(key, value)| (key.into(), value.into())).collect();
    let network = NewNetwork { name: args.name, internal: args.internal, labels };
    if let Some(created) =
        global.print_or_parse(client.send(op::CreateNetwork::new(), &network).await?)?
    {
        print(&format!("{}\n", created.name))?;
    }
    Ok(0)
}

async fn inspect(client: &Client, names: &[String]) -> Result<u8> {
    let (mut found, mut code) = (Vec::new(), 0);
    for name in names {
        match client.call(op::GetNetwork::new(name)).await {
            Ok(response) => found.push(response.json),
            Err(error) => code = report(error)?,
        }
    }
    print_json(&Value::Array(found))?;
    Ok(code)
}

async fn remove(client: &Client, global: &GlobalArgs, names: &[String], force: bool) -> Result<u8> {
    let (mut removed, mut code) = (Vec::new(), 0);
    for name in names {
        match client.call(op::RemoveNetwork::new(name)).await {
            Ok(response) if global.json => removed.push(response.json),
            Ok(_) => print(&format!("{name}\n"))?,
            Err(error) if force && error.status() == Some(StatusCode::NOT_FOUND) => {}
            Err(error) => code = report(error)?,
        }
    }
    if global.json {
        print_json(&Value::Array(removed))?;
    }
    Ok(code)
}

/// Prints an error that concerns only one network, so that the command continues with the others,
/// and returns the exit code.
fn report(error: ClientError) -> Result<u8> {
    match error.status() {
        Some(StatusCode::NOT_FOUND | StatusCode::CONFLICT | StatusCode::FORBIDDEN) => {
            note!("bramble: {error}");
            Ok(EXIT_FAILED)
        }
        _ => Err(error.into()),
    }
}

async fn check(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let response = client.call(op::CheckTunnels::new()).await?;
    let tunnels = response.parse()?;
    if global.json {
        print_json(&response.json)?
    } else {
        print(&render_check(&tunnels))?
    }
    Ok(if tunnels.ok { 0 } else { EXIT_FAILED })
}

fn render_check(tunnels: &Tunnels) -> String {
    let mut table = Table::new(&["NODE", "SUBNET", "DEVICE", "DIRECT", "RELAYED", "DOWN"]);
    for TunnelNode { name, subnet, device, peers } in &tunnels.nodes {
        let with = |state: TunnelState| -> Vec<String> {
            peers.iter().filter(|(_, peer)| **peer == state).map(|(peer, _)| peer.clone()).collect()
        };
        let device = match device {
            Some(TunnelDevice::Kernel) => "kernel",
            Some(TunnelDevice::Userspace) => "userspace",
            Some(TunnelDevice::Plain) => "plain",
            None => "-",
        };
        table.row(vec![
            name.clone(),
            subnet.clone().unwrap_or_else(|| "-".into()),
            device.into(),
            format!("{}/{}", with(TunnelState::Direct).len(), peers.len()),
            abbreviate(&with(TunnelState::Relayed)),
            abbreviate(&with(TunnelState::Down)),
        ]);
    }
    let range = tunnels.range.as_deref().unwrap_or("not chosen yet");
    let table = table.sorted().render();
    let mut text = format!("range: {range}\ntransport: {}\n\n{table}\n", tunnels.transport);
    text.extend(
        tunnels
            .problems
            .iter()
            .map(|problem| format!("{}: {}\n  {}\n", problem.node, problem.message, problem.fix)),
    );
    if tunnels.ok {
        text += "no problems found\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::json;

    #[test]
    fn a_check_shows_each_node_and_the_fixes() {
        let tunnels = fixture(json!({
            "range": "10.176.0.0/12", "transport": "wireguard",
            "problems": [{ "node": "a", "message": "its tunnel is down", "fix": "open the port" }],
            "nodes": [
                { "name": "a", "subnet": "10.176.0.0/22", "device": "kernel",
                  "peers": { "b": "direct", "c": "relayed", "d": "down" } },
                { "name": "old" },
            ],
        }));
        let expected = "\
range: 10.176.0.0/12
transport: wireguard

NODE   SUBNET          DEVICE   DIRECT   RELAYED   DOWN
a      10.176.0.0/22   kernel   1/3      c         d
old    -               -        0/0      -         -

a: its tunnel is down
  open the port
";
        assert_eq!(render_check(&tunnels), expected);
    }

    #[test]
    fn long_lists_are_abbreviated() {
        let names = ["a", "b", "c", "d", "e"].map(String::from);
        assert_eq!(abbreviate(&names[..4]), "a, b, c, d");
        assert_eq!(abbreviate(&names), "a, b, c, d and 1 more");
    }
}
