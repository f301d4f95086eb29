//! Reserves for administrators the workloads that get the cluster's own secrets, and the images that they run.

use super::affected::chosen_code;
use crate::error::ApiError;
use bramble_core::command::Command;
use bramble_core::model::{App, State, qualified_name};
use bramble_protocol::backup::DEFAULT_IMAGE;
use bramble_protocol::is_admin_secret;
use std::collections::BTreeSet;

/// Returns the secrets that reserve a workload for administrators, even if it already has them.
pub(super) fn admin_secrets(app: &App) -> impl Iterator<Item = String> + use<> {
    app.task_secrets().into_iter().map(|secret| secret.source).filter(|name| is_admin_secret(name))
}

pub(super) fn images(state: &State) -> BTreeSet<String> {
    let jobs = state.jobs.values().map(|record| &*record.job.app);
    let all = state.apps.values().map(|record| &*record.app).chain(jobs);
    let in_use = all.filter(|app| admin_secrets(app).next().is_some()).flat_map(App::images);
    let of_backups = state.backups.iter().map(|backups| &*backups.settings.repository.image);
    in_use.chain(of_backups.chain([DEFAULT_IMAGE]).map(qualified_name)).collect()
}

/// Checks the images of the system workloads that a command defines, whoever sends it.
pub(super) fn check_images(state: &State, command: &Command) -> Result<(), ApiError> {
    let apps = chosen_code(state, command).into_iter();
    let system = apps.filter(|app| admin_secrets(app).next().is_some());
    for app in system {
        for image in app.images() {
            check_image_origin(state, &image)?;
            let earlier = state.image_names.get(&image).zip(app.image_digests.get(&image));
            if earlier.and_then(|(loaded, id)| loaded.find(id)).is_some_and(|it| it.by_operator) {
                return Err(ApiError::UntrustedImage { name: image });
            }
        }
    }
    Ok(())
}

/// A name is reserved only once a system workload uses it, so an operator may have loaded it before.
pub(crate) fn check_image_origin(state: &State, image: &str) -> Result<(), ApiError> {
    let loaded = state.image_names.get(&qualified_name(image));
    if loaded.is_some_and(|loaded| loaded.by_operator) {
        return Err(ApiError::UntrustedImage { name: image.into() });
    }
    Ok(())
}
