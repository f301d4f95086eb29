//! `compose down` and `compose rm`.

use super::compose_services::{find, selector};
use super::project_args::SourceArgs;
use crate::api::Client;
use crate::commands::terminal::confirm;
use crate::commands::wait::{Until, WaitArgs};
use crate::commands::workloads::{groups, ps};
use crate::output::note;
use anyhow::{Result, ensure};
use bramble_protocol::native::{ControlAction, ControlRequest, ProjectPatch, Target};
use bramble_protocol::operations as op;
use clap::Args;
use std::io::{IsTerminal, stdin};

#[derive(Args, Debug)]
pub(super) struct RemoveArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    force: bool,
    /// Also remove services that are running
    #[arg(short, long)]
    stop: bool,
    /// Also delete the anonymous volumes of the services
    #[arg(short, long)]
    volumes: bool,
    /// [default: all services]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn remove(client: &Client, source: &SourceArgs, args: RemoveArgs) -> Result<u8> {
    let mut services = find(client, source, &args.services).await?.services;
    let deployed = Vec::from_iter(services.iter().map(|service| service.id.to_string()));
    let request = op::ListContainers::new().prefix(Some(ps::common_prefix(&deployed)));
    let containers = client.call(request).await?.parse()?;
    services.retain(|service| {
        let mut own = containers.iter().filter(|it| it.app == service.id.as_str()).peekable();
        let has_exited = (service.instances == 0 || own.peek().is_some())
            && own.all(|container| container.state == "exited");
        service.is_selected && (args.stop || (has_exited && !service.is_idle))
    });
    let ids = Vec::from_iter(services.iter().map(|service| service.id.to_string()));
    if ids.is_empty() {
        note!("no stopped services");
        return Ok(0);
    }
    ensure!(
        args.force || (stdin().is_terminal() && confirm(&format!("Remove {}?", ids.join(", ")))?),
        "nothing was removed. Add --force to skip the question"
    );
    let action = ControlAction::Down { volumes: args.volumes, remove_orphans: false };
    let request = ControlRequest { target: groups::target(ids.clone()), action };
    let response = groups::request(client, &request, true).await?;
    groups::follow(client, &response, &WaitArgs::until(Until::Stopped)).await?;
    ids.iter().for_each(|id| note!("removed {id}"));
    Ok(0)
}

/// The leader completes the removal even if this client ends.
pub(super) async fn down(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
    action: ControlAction,
) -> Result<u8> {
    let target = Target::Project(Box::new(selector(client, source, services)?));
    let response = groups::request(client, &ControlRequest { target, action }, false).await?;
    groups::follow(client, &response, &WaitArgs::until(Until::Stopped)).await?;
    if response.unbinds && client.is_local() {
        // A node without an agent has no binds.
        let _nothing_bound =
            client.send(op::BindPaths::new(&response.group), &<_>::default()).await;
        if !response.bound_nodes.is_empty()
            && response
                .bound_nodes
                .contains(&client.call(op::GetLocalNode::new()).await?.parse()?.name)
        {
            client.send(op::ChangeProject::new(&response.group), &ProjectPatch::Unbind {}).await?;
        }
    }
    Ok(0)
}
