//! Exports the cluster's data and keys for `bramble backup create`.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::parse;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_io::backup;
use bramble_master::backup::BackupError;
use bramble_protocol::native::BackupPassphrase;
use bramble_protocol::operations::content::Binary;
use bramble_protocol::secret::Secret;

/// Minimum passphrase length in characters.
const PASSPHRASE_MIN: usize = 8;

/// `GET backup`. The response contains every key unencrypted; the client encrypts it.
pub(crate) async fn backup(call: &RequestContext) -> Result<Typed<Binary>, ApiError> {
    Ok(Typed::stream(create(call, None).await?))
}

pub(crate) async fn sealed_backup(
    call: &RequestContext,
    body: Body,
) -> Result<Typed<Binary>, ApiError> {
    let BackupPassphrase { passphrase } = parse(call, body).await?;
    Ok(Typed::stream(encrypted_backup(call, &passphrase).await?))
}

pub(super) fn check_passphrase(passphrase: &str) -> Result<(), ApiError> {
    let text = || format!("the passphrase must have at least {PASSPHRASE_MIN} characters");
    (passphrase.chars().count() >= PASSPHRASE_MIN)
        .then_some(())
        .ok_or_else(|| ApiError::Argument(text()))
}

/// Creates a backup that is encrypted with `passphrase`.
///
/// # Errors
/// The passphrase is too short, or the backup failed.
pub(crate) async fn encrypted_backup(
    call: &RequestContext,
    passphrase: &str,
) -> Result<Vec<u8>, ApiError> {
    check_passphrase(passphrase)?;
    create(call, Some(Secret::new(passphrase.as_bytes().to_vec()))).await
}

async fn create(call: &RequestContext, passphrase: Option<Secret>) -> Result<Vec<u8>, ApiError> {
    let no_master = |_| ApiError::Backup(BackupError::NoMaster.to_string());
    let source = call.api().master().map_err(no_master)?.backup.clone();
    // Encoding a large state takes a while.
    let export = move || {
        let plaintext = source()?;
        let Some(passphrase) = passphrase else { return Ok(plaintext) };
        backup::seal(&plaintext, &passphrase).map_err(BackupError::File)
    };
    let export = tokio::task::spawn_blocking(export).await;
    let failed =
        |error: &dyn std::error::Error| ApiError::Backup(bramble_core::error_chain::chain(error));
    export.map_err(|e| failed(&e))?.map_err(|e| failed(&e))
}
