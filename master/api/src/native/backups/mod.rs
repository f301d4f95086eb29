//! The endpoints for backups and restores.

mod confirmation;
mod data;
mod item_restores;
mod items;
mod repository;
mod restore;
mod schedule;
mod state;

pub(crate) use confirmation::{confirm_restore, unconfirmed_access};
pub(crate) use data::{replace_path, send_data};
pub(crate) use item_restores::{
    check_successor_space, restore_item, restore_items, restore_lost, stored_backups,
    verify_backups,
};
pub(crate) use items::{list_items, record_backup, skip_restore};
pub(crate) use repository::use_repository;
pub(crate) use restore::restore;
pub(crate) use schedule::{
    change_schedule, get_schedule, omitted, remove_schedule, request_backup,
};
pub(crate) use state::{backup, encrypted_backup, sealed_backup};

use super::stream_permit;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::model::{BackupOptions, State};
use bramble_master::backup::FullBackupError;
use bramble_master::leader::Leader;
use bramble_protocol::backup::{BackupContents, BackupFrame};
use bramble_protocol::codec;
use bramble_protocol::operations::content::Binary;
use std::time::Duration;
use tokio::sync::mpsc;

/// The number of frames that wait for the client.
const FRAMES_MAX: usize = 4;

/// A client that reads nothing for this long loses its backup, so that paused apps start again.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Sends frames to the client.
struct FrameSender(mpsc::Sender<BackupFrame>);

impl FrameSender {
    async fn send(&self, frame: BackupFrame) -> Result<(), FullBackupError> {
        self.0.send_timeout(frame, STALL_TIMEOUT).await.map_err(|_| FullBackupError::ClientStalled)
    }
}

/// Responds with the frames that `work` sends, and then its result. The work is cancelled if the client
/// disconnects.
fn respond_with_frames<
    F: Future<Output = Result<BackupContents, FullBackupError>> + Send + 'static,
>(
    call: &RequestContext,
    work: impl FnOnce(FrameSender) -> F,
) -> Result<Typed<Binary>, ApiError> {
    let (permit, stop) = (stream_permit(&call.shared)?, call.shared.shutdown.clone());
    let (sender, mut frames) = mpsc::channel(FRAMES_MAX);
    let work = work(FrameSender(sender.clone()));
    tokio::spawn(async move {
        let _permit = permit;
        let last = tokio::select! {
            () = stop.cancelled() => return,
            () = sender.closed() => return,
            result = work => result.map_or_else(|error| BackupFrame::Failed(error.to_string()), BackupFrame::Done),
        };
        let _disconnected = sender.send(last).await;
    });
    let body = futures_util::stream::poll_fn(move |context| {
        frames.poll_recv(context).map(|frame| frame.map(|frame| codec::to_frame(&frame)))
    });
    Ok(Typed::stream(Body::from_stream(body)))
}

fn leader(call: &RequestContext) -> Result<Leader, ApiError> {
    call.api().leader()
}

/// Checks the options that a user has just entered, and replaces the IDs of volumes with their names.
/// Stored options may name volumes that are gone.
fn resolve_options(state: &State, options: BackupOptions) -> Result<BackupOptions, ApiError> {
    options.host_directories.iter().try_for_each(|directory| check_host_path(&directory.path))?;
    let is_excluded = |text: &String| {
        state
            .backups
            .as_ref()
            .is_some_and(|backups| backups.settings.options.exclude.contains(text))
    };
    let resolve = |text: String| match state.find_volume(&text) {
        Some((_, volume)) => Ok(volume.name.clone()),
        None if text.starts_with('/') => {
            let items = state.all_data_items();
            let mut paths = items.iter().filter_map(|item| item.path().map(|it| &it.path));
            let is_below = |path: &String| std::path::Path::new(path).starts_with(&text);
            if paths.any(is_below) || is_excluded(&text) {
                return Ok(text);
            }
            Err(ApiError::Argument(format!(
                "exclude: no app keeps data in or below '{text}'. `bramble node what-if` lists the paths"
            )))
        }
        None => Err(ApiError::VolumeUnknown(text)),
    };
    let exclude = options.exclude.into_iter().map(resolve).collect::<Result<_, _>>()?;
    Ok(BackupOptions { exclude, ..options })
}

fn check_host_path(path: &str) -> Result<(), ApiError> {
    let is_plain = path
        .strip_prefix('/')
        .is_some_and(|rest| rest.split('/').all(|part| !matches!(part, "" | "." | "..")));
    let message = || {
        format!("the host directory '{path}' must be an absolute path below /, such as /srv/media")
    };
    is_plain.then_some(()).ok_or_else(|| ApiError::Argument(message()))
}
