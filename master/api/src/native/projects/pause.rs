//! Keeps the services that write to bound paths stopped while a client copies those paths into volumes. They start
//! again if the client or the leader fails.

use super::group_of;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::stream_permit;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{AppId, GroupId, PAUSE_LIMIT_DEFAULT_MS};
use bramble_master::backup::FullBackupError;
use bramble_master::leader::Leader;
use bramble_protocol::native::PauseLine;
use bramble_protocol::operations::content::Lines;
use serde_json::json;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;

/// A relaying node notices a closed connection when it writes to it.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn pause(
    call: &RequestContext,
    project: &str,
) -> Result<Typed<Lines<PauseLine>>, ApiError> {
    let (leader, group) = (call.api().leader()?, group_of(project));
    let (permit, stop) = (stream_permit(&call.shared)?, call.shared.shutdown.clone());
    let (sender, mut lines) = mpsc::channel(1);
    tokio::spawn(async move {
        let _permit = permit;
        tokio::select! {
            () = stop.cancelled() => {}
            () = sender.closed() => {}
            () = tokio::time::sleep(Duration::from_millis(PAUSE_LIMIT_DEFAULT_MS)) => {}
            Err(error) = hold(&leader, &group, &sender) => {
                let _disconnected = sender.send(PauseLine::Failed(error.to_string())).await;
            }
        }
    });
    let body = futures_util::stream::poll_fn(move |context| {
        let encode = |line| Ok::<_, Infallible>(format!("{}\n", json!(line)));
        lines.poll_recv(context).map(|line| line.map(encode))
    });
    Ok(Typed::stream(Body::from_stream(body)))
}

async fn hold(
    leader: &Leader,
    group: &GroupId,
    lines: &mpsc::Sender<PauseLine>,
) -> Result<(), FullBackupError> {
    // The state has one set of paused apps, which backups also use.
    let activity = leader.leader_state.backup.begin().ok_or(FullBackupError::Busy)?;
    activity.update(|running| running.progress = format!("copying the bound paths of {group}"));
    let writers: BTreeSet<AppId> = leader.store.read(|state| {
        let jobs = state.scheduled_services(group).map(|record| &*record.job.app);
        let all = state.services_of(group).chain(jobs);
        all.filter(|app| app.written_bound_paths().next().is_some())
            .map(|app| app.id.clone())
            .collect()
    });
    let _pause = leader.pause_apps(&writers).await?;
    while lines.send(PauseLine::Paused).await.is_ok() {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
    }
    Ok(())
}
