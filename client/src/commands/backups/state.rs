//! Downloads the cluster's state and keys, and writes them to a single file.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{print, print_json};
use crate::private_file;
use anyhow::{Context, Result};
use bramble_io::SealingKey;
use bramble_io::backup::{self, BACKUP_BYTES_MAX, Backup};
use bramble_protocol::secret::Secret;
use bramble_protocol::timestamp;
use http_body_util::{BodyExt, Limited};
use std::path::Path;

pub(super) async fn download(client: &Client) -> Result<Backup> {
    // Over the network, a master sends only encrypted backups. The user's passphrase stays here.
    let transport = (!client.is_local())
        .then(SealingKey::generate)
        .transpose()?
        .map(|key| hex::encode(key.expose()));
    let limit = usize::try_from(BACKUP_BYTES_MAX).unwrap_or(usize::MAX);
    let body = Limited::new(client.download_state(transport.clone()).await?, limit).collect().await;
    let file =
        body.map_err(|error| anyhow::anyhow!("failed to download the backup: {error}"))?.to_bytes();
    Ok(backup::open(&file, transport.map(|text| Secret::new(text.into_bytes())).as_ref())?)
}

/// Returns the size of the file.
pub(super) fn write(path: &Path, state: &Backup, passphrase: Option<&Secret>) -> Result<usize> {
    let mut bytes = backup::write(state)?;
    if let Some(passphrase) = passphrase {
        bytes = backup::seal(&bytes, passphrase)?;
    }
    private_file::write(path, &bytes)
        .with_context(|| format!("failed to write {}", path.display()))?;
    Ok(bytes.len())
}

pub(super) async fn back_up(
    client: &Client,
    global: &GlobalArgs,
    file: &Path,
    passphrase: Option<&Secret>,
) -> Result<()> {
    let state = download(client).await?;
    let bytes = write(file, &state, passphrase)?;
    let (Backup { cluster_id, index, .. }, created_at) =
        (&state, timestamp::format(state.created_at));
    if global.json {
        return print_json(&serde_json::json!({
            "file": file, "cluster": cluster_id, "madeAt": created_at,
            "index": index, "bytes": bytes, "sealed": passphrase.is_some(),
        }));
    }
    print(&format!(
        "wrote {}: cluster {cluster_id} as of {created_at} (index {index}), {bytes} bytes\n",
        file.display()
    ))
}
