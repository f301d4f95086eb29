//! `rollback`: rolls an app back to an earlier version.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{self, WaitArgs};
use crate::output::note;
use anyhow::{Result, bail};
use bramble_protocol::native::RollbackTargetView;
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::json;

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
    let update = json!({ "version": target.version });
    let response = client.update_app(&args.app, &update, args.force).await?;
    note!("{}", render(&args.app, &target));
    wait::report(
        client,
        global,
        &response,
        &[&args.app],
        &args.wait,
        &format!("rolling back {}", args.app),
    )
    .await
}

fn render(app: &str, target: &RollbackTargetView) -> String {
    let app = app.trim_matches('/');
    match &target.image {
        Some(image) => format!("rolling back {app} to {image} (version {})", target.version),
        None => format!("rolling back {app} to version {}", target.version),
    }
}

async fn rollback_target(client: &Client, app: &str) -> Result<RollbackTargetView> {
    let response = client.call(op::ExplainApp::new(app)).await?;
    if response.json.get("wayBack").is_none() {
        return previous_version(client, app).await;
    }
    match response.parse()?.way_back {
        Some(target) => Ok(target),
        None => bail!("{app} has no earlier working version. Specify a version to roll back to"),
    }
}

/// Returns the version before the current one. This is the fallback for older nodes, which do not
/// report which versions worked.
async fn previous_version(client: &Client, app: &str) -> Result<RollbackTargetView> {
    match client.app_versions(app).await?.parse()?.versions.into_iter().nth(1) {
        Some(version) => Ok(RollbackTargetView { version, image: None }),
        None => bail!("{app} has no earlier version"),
    }
}
