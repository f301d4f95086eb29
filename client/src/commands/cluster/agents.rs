//! `agents`: lists agents, and sets their attributes (for constraints) and roles (which apps may
//! use them).

use crate::api::{ApiResponse, Client};
use crate::commands::args::GlobalArgs;
use crate::table::Table;
use anyhow::{Result, bail};
use bramble_core::model::BYTES_PER_MIB;
use bramble_core::units::format_size;
use bramble_protocol::native::{AgentPatch, AgentView, RestrictionView};
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};

#[derive(Subcommand, Debug)]
pub enum AgentsCommand {
    /// List the resources, attributes and roles of agents
    Resources,
    /// Set an agent's attributes and roles
    ///
    /// Example: `bramble node set pi-1 rack=r1`
    ///
    /// These values override the agent's startup settings and persist across restarts. Tasks whose
    /// constraints are no longer met are migrated, one per app at a time.
    Set(SetArgs),
    /// List devices and the tasks that use them
    ///
    /// Apps request devices with the BRAMBLE_DEVICES label.
    Devices(DevicesArgs),
    /// Remove attributes, including those set at agent startup
    Unset(UnsetArgs),
}

#[derive(Args, Debug)]
pub struct SetArgs {
    /// Agent name, ID or ID prefix
    #[arg(value_parser = crate::commands::args::name)]
    agent: String,
    /// Attributes to set, as NAME=VALUE
    #[arg(value_parser = attribute)]
    attributes: Vec<(String, String)>,
    /// Reserve the agent for apps that have or accept this resource role (repeatable). `*` allows
    /// all apps
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
    /// For a restricted agent: all apps and groups that it may run (repeatable)
    #[arg(long, value_name = "APP", value_delimiter = ',')]
    run: Option<Vec<String>>,
    /// For a restricted agent: all hostnames of routes and all service ports that it serves (repeatable)
    #[arg(long, value_name = "HOST|PORT", value_delimiter = ',')]
    publish: Option<Vec<String>>,
    /// For a restricted agent: where a leader behind NAT contacts it
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
}

#[derive(Args, Debug)]
pub struct UnsetArgs {
    /// Agent name, ID or ID prefix
    #[arg(value_parser = crate::commands::args::name)]
    agent: String,
    /// Names of the attributes to remove
    attributes: Vec<String>,
    /// Remove all role restrictions
    #[arg(long)]
    roles: bool,
    /// Let a restricted agent run no app
    #[arg(long)]
    run: bool,
    /// Let a restricted agent serve no route or port
    #[arg(long)]
    publish: bool,
}

#[derive(Args, Debug)]
pub struct DevicesArgs {
    /// Agent name, ID or ID prefix [default: all agents]
    #[arg(value_parser = crate::commands::args::name)]
    agent: Option<String>,
}

fn attribute(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.into(), value.into())),
        _ => Err("expected NAME=VALUE".into()),
    }
}

pub async fn run(client: &Client, global: &GlobalArgs, command: AgentsCommand) -> Result<u8> {
    let (agent, mut patch) = match command {
        AgentsCommand::Resources => return list(client, global).await,
        AgentsCommand::Devices(args) => return devices(client, global, args.agent).await,
        AgentsCommand::Set(args) => {
            let attributes = args.attributes.into_iter().map(|(name, value)| (name, Some(value)));
            let roles = (!args.roles.is_empty()).then_some(args.roles);
            let restriction = Some(RestrictionView {
                run: args.run,
                publish: args.publish,
                address: args.address,
            });
            (args.agent, AgentPatch { attributes: attributes.collect(), roles, restriction })
        }
        AgentsCommand::Unset(args) => {
            let attributes = args.attributes.into_iter().map(|name| (name, None));
            let roles = args.roles.then(Vec::new);
            let restriction = Some(RestrictionView {
                run: args.run.then(Vec::new),
                publish: args.publish.then(Vec::new),
                address: None,
            });
            (args.agent, AgentPatch { attributes: attributes.collect(), roles, restriction })
        }
    };
    patch.restriction.take_if(|restriction| *restriction == RestrictionView::default());
    if patch == AgentPatch::default() {
        bail!("nothing to change: specify attributes or roles");
    }
    show(global, client.send(op::ChangeAgent::new(&agent), &patch).await?.into_list())
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    show(global, client.call(op::ListAgents::new()).await?)
}

async fn devices(client: &Client, global: &GlobalArgs, agent: Option<String>) -> Result<u8> {
    let response = match agent {
        None => client.call(op::ListAgents::new()).await?,
        Some(agent) => client.call(op::GetAgent::new(&agent)).await?.into_list(),
    };
    let Some(agents) = global.print_or_parse(response)? else { return Ok(0) };
    for agent in agents.iter().filter(|agent| !agent.connected) {
        crate::output::note!(
            "{} is not connected to a leader, so its devices are unknown",
            agent.name
        );
    }
    let mut table = Table::new(&["AGENT", "DEVICE", "ALIASES", "TASKS"]);
    for (agent, device) in agents.iter().flat_map(|a| a.devices.iter().map(move |d| (a, d))) {
        let (first, aliases) =
            device.ids.split_first().map_or(("", &[][..]), |(f, a)| (f.as_str(), a));
        let tasks = if device.tasks.is_empty() { "-".into() } else { device.tasks.join(" ") };
        table.row(vec![agent.name.clone(), first.to_string(), aliases.join(" "), tasks]);
    }
    table.sorted().print()?;
    Ok(0)
}

fn show(global: &GlobalArgs, response: ApiResponse<Vec<AgentView>>) -> Result<u8> {
    let Some(agents) = global.print_or_parse(response)? else { return Ok(0) };
    table(&agents).print()?;
    let list = |items: &Option<Vec<String>>| {
        items
            .as_ref()
            .filter(|items| !items.is_empty())
            .map_or("nothing".into(), |items| items.join(", "))
    };
    for agent in &agents {
        if let Some(RestrictionView { run, publish, .. }) = &agent.restriction {
            crate::output::note!(
                "{} is restricted. It may run {}, and serves {}",
                agent.name,
                list(run),
                list(publish)
            );
        }
    }
    Ok(0)
}

fn table(agents: &[AgentView]) -> Table {
    let size = |mib: f64| format_size((mib * BYTES_PER_MIB as f64) as u64);
    let sizes = |part, total| format!("{} / {}", size(part), size(total));
    let headers =
        ["AGENT", "ID", "STATE", "CPUS", "MEMORY", "DISK", "TASKS", "ROLES", "TEMP", "ATTRIBUTES"];
    let mut table = Table::new(&headers);
    for agent in agents {
        let attributes: Vec<String> =
            agent.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
        table.row(vec![
            agent.name.clone(),
            agent.id.chars().take(ID_CHARS).collect(),
            state(agent),
            used(agent.used.cpus, agent.total.cpus),
            sizes(agent.used.mem, agent.total.mem),
            sizes(agent.used.disk, agent.total.disk),
            agent.tasks.to_string(),
            agent.roles.join(","),
            temperature(agent),
            attributes.join(" "),
        ]);
    }
    table.sorted()
}

fn temperature(agent: &AgentView) -> String {
    let degrees = agent.hardware.as_ref().and_then(|hardware| hardware.temperature);
    degrees.map_or_else(|| "-".into(), |degrees| format!("{degrees}C"))
}

/// Formats an agent's connection and drain state.
pub(crate) fn state(agent: &AgentView) -> String {
    match (agent.connected, agent.drain.as_deref()) {
        (true, None) => "connected".into(),
        (true, Some(drain)) => drain.to_uppercase(),
        (false, None) => "unreachable".into(),
        (false, Some(drain)) => format!("unreachable,{}", drain.to_uppercase()),
    }
}

/// Number of ID characters shown, which is enough to identify an agent.
const ID_CHARS: usize = 12;

pub(crate) fn used(used: f64, total: f64) -> String {
    format!("{}/{}", (used * 10.0).round() / 10.0, (total * 10.0).round() / 10.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_protocol::native::{Amounts, HardwareView};

    #[test]
    fn attributes_are_read_and_shown() {
        assert_eq!(attribute("rack=r1=a"), Ok(("rack".into(), "r1=a".into())));
        assert_eq!(attribute("rack="), Ok(("rack".into(), String::new())));
        for bad in ["rack", "=r1", ""] {
            assert!(attribute(bad).is_err(), "{bad:?}");
        }
        let agent = AgentView {
            restriction: None,
            version: None,
            named_volumes: true,
            host_volumes: false,
            privileged: false,
            feature_level: 0,
            id: "0123456789abcdef".into(),
            name: "pi-1".into(),
            reachable: true,
            connected: true,
            total: Amounts { cpus: 4.0, mem: 1000.0, disk: 0.0, gpus: 0 },
            used: Amounts { cpus: 0.1, ..Amounts::default() },
            tasks: 1,
            ports: vec![],
            attributes: [("a", "1"), ("rack", "r1")].map(|(k, v)| (k.into(), v.into())).into(),
            roles: vec!["gpu".into()],
            drain: None,
            hardware: Some(HardwareView { temperature: Some(61), ..HardwareView::default() }),
            devices: vec![],
            occupied_ports: vec![],
        };
        for (connected, drain, expected) in [
            (true, None, "connected"),
            (true, Some("draining"), "DRAINING"),
            (true, Some("drained"), "DRAINED"),
            (false, None, "unreachable"),
            (false, Some("drained"), "unreachable,DRAINED"),
        ] {
            let drain = drain.map(str::to_string);
            assert_eq!(state(&AgentView { connected, drain, ..agent.clone() }), expected);
        }
        let text = table(&[agent]).render();
        let row = text.lines().nth(1).expect("a row");
        let cells: Vec<&str> = row.split_whitespace().collect();
        let expected_cells = "0.1/4 0 B / 1000 MiB 0 B / 0 B 1 gpu 61C a=1 rack=r1";
        assert_eq!(cells[..3], ["pi-1", "0123456789ab", "connected"]);
        assert_eq!(cells[3..].join(" "), expected_cells);
    }
}
