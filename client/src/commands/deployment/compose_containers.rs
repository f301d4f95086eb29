//! `compose ps`, `images` and `port`.

use super::compose_services::{app_ids, find};
use super::project_args::SourceArgs;
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::workloads::ps::{self, PsArgs};
use crate::output::{print, print_json};
use crate::table::{Table, short_digest};
use anyhow::{Context, Result};

use bramble_protocol::native::ContainerView;
use bramble_protocol::operations as op;
use clap::Args;

#[derive(Args, Debug)]
pub(super) struct PortArgs {
    service: String,
    /// The port in the container
    port: u16,
    /// The port's protocol
    #[arg(long, default_value = "tcp", value_parser = ["tcp", "udp"])]
    protocol: String,
    /// The replica to use, counted from 1
    #[arg(long, value_name = "N", default_value_t = 1)]
    index: usize,
}

pub(super) async fn ps(
    client: &Client,
    global: &GlobalArgs,
    source: &SourceArgs,
    args: PsArgs,
    only_names: bool,
) -> Result<u8> {
    let selected = async {
        let mut services = find(client, source, &args.names).await?.services;
        services.retain(|service| service.is_selected || args.names.is_empty());
        anyhow::Ok(services)
    };
    if !only_names {
        let ids = async { Ok(Some(selected.await?.iter().map(|it| it.id.to_string()).collect())) };
        return ps::list(client, global.json, &args, ids).await;
    }
    let mut services = selected.await?;
    if args.has_filters() {
        let ids = Vec::from_iter(services.iter().map(|service| service.id.to_string()));
        let matching = ps::containers(client, &args, Some(ps::common_prefix(&ids))).await?;
        services.retain(|service| {
            matching.iter().any(|container| container.app == service.id.as_str())
        });
    } else {
        services.retain(|service| args.all || !service.running.is_empty());
    }
    let names = services.iter().map(|service| &service.name);
    print(&String::from_iter(names.map(|name| format!("{name}\n")))).map(|()| 0)
}

async fn containers(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
) -> Result<Vec<ContainerView>> {
    let ids = app_ids(client, source, services).await?;
    let mut all = client
        .call(op::ListContainers::new().prefix(Some(ps::common_prefix(&ids))))
        .await?
        .parse()?;
    all.retain(|container| ids.contains(&container.app));
    Ok(all)
}

pub(super) async fn images(
    client: &Client,
    global: &GlobalArgs,
    source: &SourceArgs,
    services: &[String],
) -> Result<u8> {
    let all = containers(client, source, services).await?;
    if global.json {
        return print_json(&serde_json::to_value(all)?).map(|()| 0);
    }
    let mut table = Table::new(&["CONTAINER", "IMAGE", "IMAGE ID"]);
    for ContainerView { name, image, image_id, .. } in all {
        table.row(vec![name, image, short_digest(Some(&image_id))]);
    }
    table.print().map(|()| 0)
}

pub(super) async fn port(
    client: &Client,
    source: &SourceArgs,
    PortArgs { service, port, protocol, index }: PortArgs,
) -> Result<u8> {
    let mut all = containers(client, source, std::slice::from_ref(&service)).await?;
    all.retain(|container| container.state == "running");
    let container = all
        .get(index.wrapping_sub(1))
        .with_context(|| format!("service {service:?} has {} running task(s)", all.len()))?;
    let mut matching =
        container.ports.iter().filter(|found| found.port == port && found.protocol == protocol);
    let address =
        matching.find_map(|found| Some(format!("{}:{}\n", found.address, found.published?)));
    print(
        &address
            .with_context(|| format!("{} does not publish {port}/{protocol}", container.name))?,
    )
    .map(|()| 0)
}
