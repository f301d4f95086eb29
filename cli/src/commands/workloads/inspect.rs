//! `inspect`: prints the JSON of an app, pod, job or node.

use crate::client::Client;
use crate::commands::cluster::nodes;
use crate::commands::{app_path, encode};
use crate::output::print_json;
use anyhow::{Result, bail};
use clap::Args;
use http::StatusCode;

#[derive(Args, Debug)]
pub struct InspectArgs {
    /// App ID, pod ID, job name, or node name or ID, looked up in this order
    #[arg(value_parser = crate::commands::name)]
    name: String,
}

pub async fn run(client: &Client, InspectArgs { name }: InspectArgs) -> Result<u8> {
    let id = encode(name.trim_matches('/'));
    let sources = [
        (app_path(&name), "/app"),
        (format!("/v2/pods/{id}::status"), ""),
        (format!("/v1/bramble/jobs/{id}"), ""),
    ];
    for (path, pointer) in sources {
        match client.get(&path).await {
            Ok(response) => {
                if let Some(found) = response.pointer(pointer) {
                    return print_json(found).map(|()| 0);
                }
            }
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
        [] => bail!("no app, pod, job or node is named {name}"),
        _ => bail!("{name} matches several nodes. Use an ID from `bramble nodes`"),
    }
}

fn is_no_match(status: StatusCode) -> bool {
    [StatusCode::NOT_FOUND, StatusCode::BAD_REQUEST, StatusCode::UNPROCESSABLE_ENTITY]
        .contains(&status)
}
