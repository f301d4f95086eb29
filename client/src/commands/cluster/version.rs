//! `version`: the versions of this program and of the node that it talks to.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{print, print_json};
use crate::program::VERSION;
use anyhow::Result;
use bramble_protocol::operations as op;
use serde_json::json;

/// As in Docker, the client's version is printed even if no node responds.
pub async fn run(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let response = client.call(op::GetLocalNode::new()).await;
    let node = response.as_ref().ok().and_then(|response| response.parse().ok());
    if global.json {
        print_json(&json!({ "client": VERSION, "node": node }))?;
    } else {
        print(&format!("Client: {VERSION}\n"))?;
        if let Some(node) = node {
            print(&format!(
                "Node:   {} ({})\n",
                node.version.as_deref().unwrap_or("before 0.4.0"),
                node.name
            ))?;
        }
    }
    Ok(response.map(|_| 0)?)
}
