//! `support-bundle`: writes an archive of diagnostics.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use anyhow::{Context, Result};
use bramble_io::support_bundle;
use bramble_protocol::operations as op;
use clap::Args;
use http_body_util::BodyExt;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Args, Clone, Debug)]
pub struct SupportArgs {
    /// Output file [default: bramble-support-TIME.tar.gz]
    file: Option<PathBuf>,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: SupportArgs) -> Result<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let path = args.file.unwrap_or_else(|| format!("bramble-support-{now}.tar.gz").into());
    // Fail early if the node is unreachable, instead of writing an empty bundle.
    client.call(op::GetLocalNode::new()).await?;
    let get = |route| async move {
        anyhow::Ok(client.download(route).await?.collect().await?.to_bytes().into())
    };
    let archive = support_bundle::collect(now, get).await?;
    std::fs::write(&path, archive)
        .with_context(|| format!("failed to write {}", path.display()))?;
    if !global.json {
        print(&format!(
            "wrote {}. It excludes app commands, environment variables and labels. It \
             includes node, app, image and user names, addresses and bramble's log\n",
            path.display()
        ))?;
    }
    Ok(0)
}
