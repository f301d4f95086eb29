//! `inspect`: prints the JSON of an app, pod, job, node or network.

use crate::api::{Client, ClientError};
use crate::commands::args::for_each;
use crate::commands::cluster::nodes;
use crate::commands::listings;
use crate::output::print_json;
use anyhow::{Result, bail};
use bramble_protocol::operations as op;
use clap::Args;
use http::StatusCode;
use serde_json::Value;

#[derive(Args, Debug)]
pub struct InspectArgs {
    /// Task ID, app ID, pod ID, job name, node name or ID, or network name, looked up in this order
    #[arg(value_parser = crate::commands::args::name)]
    name: String,
}

#[derive(Clone, Copy)]
enum Kind {
    App,
    Pod,
    Job,
}

pub async fn run(client: &Client, InspectArgs { name }: InspectArgs) -> Result<u8> {
    if name.contains(".instance-") {
        return task(client, &name).await;
    }
    let id = name.trim_matches('/');
    for kind in [Kind::App, Kind::Pod, Kind::Job] {
        match fetch(client, kind, id).await {
            Ok(Some(json)) => return print_json(&json).map(|()| 0),
            Ok(None) => {}
            // A name that is invalid for one kind of object may be valid for the next.
            Err(error) if error.status().is_some_and(is_no_match) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if let Some(node) = find_node(client, &name).await? {
        return print_json(&node).map(|()| 0);
    }
    if let Some(app) = super::names::container(client, &name).await {
        return print_json(&client.app(&app).await?.json["app"]).map(|()| 0);
    }
    match client.call(op::GetNetwork::new(&name)).await {
        Ok(network) => print_json(&network.json).map(|()| 0),
        Err(error) if error.status().is_some_and(is_no_match) => {
            let suggestion = listings::Kind::App.suggestion(client, &name).await;
            bail!("no app, pod, job, node or network is named {name}{suggestion}")
        }
        Err(error) => Err(error.into()),
    }
}

/// Prints a task of an app, or the pod to which a container belongs. The ID may be abbreviated.
async fn task(client: &Client, id: &str) -> Result<u8> {
    let response = client.tasks().await?;
    let tasks = response.parse()?.tasks;
    let matches = Vec::from_iter((0..tasks.len()).filter(|index| tasks[*index].id.starts_with(id)));
    match matches[..] {
        [index] => print_json(&response.json["tasks"][index])?,
        [] => {
            let exited = client.call(op::ListExitedTasks::new()).await?.parse()?;
            if let Some(exit) = exited.iter().find(|exit| exit.task_id == id) {
                return print_json(&serde_json::to_value(exit)?).map(|()| 0);
            }
            let container = super::pods::containers(client)
                .await?
                .into_iter()
                .find(|container| container.id == id);
            let Some(container) = container else { bail!("no task has the ID {id}") };
            print_json(&client.pod_status(&container.pod).await?.json)?;
        }
        _ => bail!("{id} matches several tasks. Use an ID from `bramble ps`"),
    }
    Ok(0)
}

pub async fn nodes(client: &Client, names: &[String]) -> Result<u8> {
    for_each(names, async |name| match find_node(client, name).await? {
        Some(node) => print_json(&node).map(|()| 0),
        None => {
            bail!("no node is named {name}{}", listings::Kind::Node.suggestion(client, name).await)
        }
    })
    .await
}

async fn find_node(client: &Client, name: &str) -> Result<Option<Value>> {
    let mut matches = nodes::fetch(client).await?;
    let is_name = matches.iter().any(|node| node.name == name);
    matches.retain(|node| if is_name { node.name == name } else { node.id.starts_with(name) });
    if matches.len() > 1 {
        bail!("{name} matches several nodes. Use an ID from `bramble node ls`");
    }
    Ok(matches.pop().map(serde_json::to_value).transpose()?)
}

async fn fetch(client: &Client, kind: Kind, id: &str) -> Result<Option<Value>, ClientError> {
    Ok(match kind {
        Kind::App => client.app(id).await?.json.get_mut("app").map(Value::take),
        Kind::Pod => Some(client.pod_status(id).await?.json),
        Kind::Job => Some(client.call(op::GetJob::new(id)).await?.json),
    })
}

fn is_no_match(status: StatusCode) -> bool {
    [StatusCode::NOT_FOUND, StatusCode::BAD_REQUEST, StatusCode::UNPROCESSABLE_ENTITY]
        .contains(&status)
}
