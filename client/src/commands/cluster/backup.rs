//! `backup`: writes the complete cluster state to a single encrypted file.

use super::passphrase;
use crate::api::{Client, full_body, response_error};
use crate::commands::args::GlobalArgs;
use crate::output::{note, print, print_json};
use crate::private_file;
use anyhow::{Context, Result, bail};
use bramble_portable::backup::{BACKUP_BYTES_MAX, Header, is_sealed, seal};
use bramble_protocol::timestamp;
use clap::Args;
use http::Method;
use http_body_util::{BodyExt, Limited};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct BackupArgs {
    /// Output file (mode 0600); overwritten if it exists
    file: PathBuf,
    /// Read the encryption passphrase from a file instead of prompting
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Do not encrypt the backup, which contains all cluster keys
    #[arg(long, conflicts_with = "passphrase_file")]
    unencrypted: bool,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: BackupArgs) -> Result<u8> {
    let parent = args.file.parent().filter(|dir| !dir.as_os_str().is_empty());
    if let Some(dir) = parent.filter(|dir| !dir.is_dir()) {
        bail!("{} is not a directory. Create it or choose another path", dir.display());
    }
    // Get the passphrase first, because the download would be wasted without it.
    let passphrase = if args.unencrypted {
        None
    } else {
        let Some(entered) = passphrase::read(args.passphrase_file.as_deref(), true).await? else {
            bail!(
                "a backup contains all cluster keys. Provide a passphrase with \
                 --passphrase-file FILE, or use --unencrypted"
            );
        };
        Some(entered)
    };
    let response = client.open(Method::GET, "/v1/bramble/backup", &[], full_body(b"")).await?;
    if !response.status().is_success() {
        return Err(response_error(response).await.into());
    }
    let limit = usize::try_from(BACKUP_BYTES_MAX).unwrap_or(usize::MAX);
    let body = Limited::new(response.into_body(), limit).collect().await;
    let plaintext =
        body.map_err(|error| anyhow::anyhow!("failed to download the backup: {error}"))?.to_bytes();
    let bytes = match &passphrase {
        Some(passphrase) => seal(&plaintext, passphrase)?,
        None => plaintext.to_vec(),
    };
    let (header, sealed) = is_sealed(&bytes)?;
    private_file::write(&args.file, &bytes)
        .with_context(|| format!("failed to write {}", args.file.display()))?;
    print_summary(global, &args, &header, sealed, bytes.len())?;
    Ok(0)
}

fn print_summary(
    global: &GlobalArgs,
    args: &BackupArgs,
    header: &Header,
    sealed: bool,
    bytes: usize,
) -> Result<()> {
    let created_at = timestamp::format(header.created_at);
    if global.json {
        return print_json(&serde_json::json!({
            "file": args.file, "cluster": header.cluster_id, "madeAt": created_at,
            "index": header.index, "bytes": bytes, "sealed": sealed,
        }));
    }
    print(&format!(
        "wrote {}: cluster {} as of {created_at} (index {}), {bytes} bytes\n",
        args.file.display(),
        header.cluster_id,
        header.index
    ))?;
    if !sealed {
        note!(
            "bramble: warning: the backup is not encrypted. Anyone who can read it has full \
             access to the cluster and its secrets"
        );
    }
    Ok(())
}
