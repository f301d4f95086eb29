//! Waits for the restores that the leader completes by itself.

use crate::api::{Client, ClientError, with_retries};
use crate::commands::terminal::unless_interrupted;
use crate::output::note;
use anyhow::{Context, Result};
use bramble_protocol::native::{RestoreProgress, RestoreStatus};
use bramble_protocol::operations as op;
use http::StatusCode;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

async fn statuses(client: &Client) -> Result<Vec<RestoreStatus>> {
    let list = with_retries(|| client.call(op::ListDataItems::new())).await?.parse()?;
    Ok(list.restores)
}

/// Sends a request that starts restores and responds when they have ended. If its leader goes away, this follows the
/// next one, and returns the outcomes in place of the response.
pub(super) async fn follow<T>(
    client: &Client,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<Result<T, Vec<RestoreStatus>>> {
    let earlier = statuses(client).await?.iter().map(|status| status.id).max().unwrap_or(0);
    note!("the cluster continues the restore if this command is interrupted");
    let following = async {
        let error = match request.await {
            Ok(response) => return Ok(Ok(response)),
            Err(error) => error,
        };
        let is_lost =
            |status| matches!(status, StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE);
        if !error.status().is_none_or(is_lost) {
            return Err(error.into());
        }
        loop {
            let mut own =
                statuses(client).await.context("`bramble doctor` shows what still waits")?;
            own.retain(|status| status.id > earlier);
            if own.is_empty() {
                return Err(error.into());
            }
            if own.iter().all(|status| status.state != RestoreProgress::Pending) {
                return Ok(Err(own));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    unless_interrupted(following).await
}
