//! `rollback`: rolls an app back to an earlier version.

use super::deploy::{self, WaitArgs};
use crate::client::Client;
use crate::commands::workloads::why;
use crate::commands::{GlobalArgs, app_path, list};
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_protocol::native::{RollbackTargetView, Why};
use clap::Args;
use http::Method;
use serde_json::{Value, json};

#[derive(Args, Debug)]
pub struct RollbackArgs {
    /// App ID (the leading slash is optional)
    pub(crate) app: String,
    /// Version to roll back to [default: the previous working version]
    version: Option<String>,
    /// Override a deployment in progress
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: RollbackArgs) -> Result<u8> {
    let target = match args.version {
        Some(version) => RollbackTargetView { version, image: None },
        None => rollback_target(client, &args.app).await?,
    };
    let path = format!("{}?force={}", app_path(&args.app), args.force);
    let body = json!({ "version": target.version }).to_string();
    let response = client.call(Method::PUT, &path, Some(body.as_bytes())).await?;
    note!("{}", render(&args.app, &target));
    deploy::report(client, global, &response, &[&args.app], &args.wait).await
}

fn render(app: &str, target: &RollbackTargetView) -> String {
    let app = app.trim_matches('/');
    match &target.image {
        Some(image) => format!("rolling back {app} to {image} (version {})", target.version),
        None => format!("rolling back {app} to version {}", target.version),
    }
}

async fn rollback_target(client: &Client, app: &str) -> Result<RollbackTargetView> {
    let response = why::fetch(client, app).await?;
    if response.get("wayBack").is_none() {
        return previous_version(client, app).await;
    }
    let why: Why = serde_json::from_value(response).context("failed to parse the response")?;
    match why.way_back {
        Some(target) => Ok(target),
        None => bail!("{app} has no earlier working version. Specify a version to roll back to"),
    }
}

/// Returns the version before the current one. This is the fallback for older nodes, which do not
/// report which versions worked.
async fn previous_version(client: &Client, app: &str) -> Result<RollbackTargetView> {
    let response: Value = client.get(&format!("{}/versions", app_path(app))).await?;
    match list(&response, "versions").get(1).and_then(Value::as_str) {
        Some(version) => Ok(RollbackTargetView { version: version.into(), image: None }),
        None => bail!("{app} has no earlier version"),
    }
}
