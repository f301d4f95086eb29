//! `inspect`: prints the JSON of an app, pod, job, node or network.

use crate::api::{Client, ClientError};
use crate::commands::cluster::nodes;
use crate::output::print_json;
use anyhow::{Result, bail};
use bramble_protocol::operations as op;
use clap::Args;
use http::StatusCode;
use serde_json::Value;

#[derive(Args, Debug)]
pub struct InspectArgs {
    /// App ID, pod ID, job name, node name or ID, or network name, looked up in this order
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
    let is_named = |node: &nodes::Node| node.name == name || node.id.starts_with(&name);
    let mut matches: Vec<_> = nodes::fetch(client).await?.into_iter().filter(is_named).collect();
    if matches.iter().any(|node| node.name == name) {
        matches.retain(|node| node.name == name);
    }
    match matches.as_slice() {
        [node] => print_json(&serde_json::to_value(node)?).map(|()| 0),
        [] => match client.call(op::GetNetwork::new(&name)).await {
            Ok(network) => print_json(&network.json).map(|()| 0),
            Err(error) if error.status().is_some_and(is_no_match) => {
                bail!("no app, pod, job, node or network is named {name}")
            }
            Err(error) => Err(error.into()),
        },
        _ => bail!("{name} matches several nodes. Use an ID from `bramble nodes`"),
    }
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
