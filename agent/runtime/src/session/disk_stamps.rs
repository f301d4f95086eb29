//! Renews the stamp of the disk while tasks run, so that the cluster recognises an image of the running node as older.

use super::SessionError;
use super::messages::MessageContext;
use bramble_core::model::Resources;
use bramble_protocol::message::ToMaster;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, sleep_until};

/// The delay before each attempt. The leader has then recorded the stamp of the hello, which would otherwise look older.
const RENEWAL_DELAY: Duration = Duration::from_mins(10);

pub(super) async fn renew(
    context: MessageContext<'_>,
    messages: mpsc::Sender<Box<ToMaster>>,
) -> SessionError {
    let Some(disk) = context.disk else { return std::future::pending().await };
    loop {
        sleep(RENEWAL_DELAY).await;
        sleep_until(disk.renewal_due()).await;
        if context.reconciling.allocated.borrow().used == Resources::default() {
            continue;
        }
        let disk = disk.clone();
        match tokio::task::spawn_blocking(move || disk.renew()).await {
            Ok(Ok(stamp)) => {
                if messages.send(ToMaster::Disk(stamp).into()).await.is_err() {
                    return SessionError::Ended;
                }
            }
            Ok(Err(error)) => tracing::warn!(%error, "failed to renew the stamp of the disk"),
            Err(_shutting_down) => return SessionError::Ended,
        }
    }
}
