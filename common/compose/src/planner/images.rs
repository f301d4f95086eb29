//! Completes the definitions from their images.

use super::{Plan, Request};
use crate::cluster::Cluster;

use crate::error::Refusal;
use crate::resolve::image_volumes::add_image_volumes;
use crate::translate::Input;
use bramble_core::model::AppId;
use bramble_protocol::native::{PullPolicy, PullRequest};
use std::collections::BTreeSet;

/// The label with the digests of a built image. A new image changes it, which restarts the app.
pub(crate) const LABEL_IMAGE: &str = "com.docker.compose.image";
/// An image can expose a range of thousands.
const EXPOSED_PORTS_MAX: usize = 32;

pub(super) fn apply(
    plan: &mut Plan,
    request: Request<'_>,
    cluster: &Cluster,
) -> Result<(), Refusal> {
    if request.options.pulls_all {
        plan.always_pulled = plan.definitions().map(|app| app.image().into()).collect();
    }
    plan.always_pulled.retain(|image| plan.builds.iter().all(|build| build.image != *image));
    for app in &mut plan.apps {
        let Some(built) = cluster.storage.local.built.get(app.image()) else {
            continue;
        };
        app.container.docker.image.clone_from(&built.name);
        if plan.builds.iter().any(|build| build.app == app.id()) {
            app.labels.insert(LABEL_IMAGE.into(), built.version.clone());
        }
    }
    let mut warnings = BTreeSet::new();
    for app in plan.definitions() {
        let Some(found) = cluster.images.get(app.image()) else { continue };
        // A dry run has not built the image.
        let is_unbuilt =
            request.options.tolerates_unknown_images && app.label(LABEL_IMAGE).is_some();
        warnings.extend(found.warning().filter(|_| !is_unbuilt));
        let Some(error) = found.error.clone().filter(|_| !request.options.tolerates_unknown_images)
        else {
            continue;
        };
        let image = found.image.clone();
        if plan.always_pulled.contains(&image) {
            return Err(Refusal::PullFailed { image, error });
        }
        // A deployed app has its image's volumes, and only a deployed app's credentials serve a lookup.
        let is_deployed = cluster.app(app.id()).is_some_and(|old| old.image() == image);
        if !is_deployed && !app.has_pull_credentials() {
            return Err(Refusal::UnknownImage { image, error });
        }
    }
    plan.warnings.extend(warnings);
    for app in &plan.apps {
        let found = cluster.images.get(app.image()).filter(|found| found.error.is_none());
        if let Some((service, found)) = plan.spec.services.get_mut(&AppId::new(app.id())).zip(found)
        {
            service.exposed = found.ports.iter().copied().take(EXPOSED_PORTS_MAX).collect();
        }
    }
    // A run has no volumes of its own.
    if !matches!(request.input, Input::OneOff(_)) {
        for app in &mut plan.apps {
            let declared = cluster.images.get(app.image()).map_or(&[][..], |image| &image.volumes);
            add_image_volumes(app, declared, cluster.app(&app.id));
        }
    }
    Ok(())
}

impl Plan {
    /// Returns the lookups whose results belong in [`Cluster::images`].
    pub fn lookups(&self, dry_run: bool) -> Vec<PullRequest> {
        let images = BTreeSet::from_iter(self.definitions().map(|app| app.image().to_string()));
        let (always, missing): (Vec<_>, Vec<_>) =
            images.into_iter().partition(|image| self.always_pulled.contains(image));
        let requests = [(missing, PullPolicy::Missing), (always, PullPolicy::Always)]
            .map(|(images, policy)| PullRequest { images, policy, dry_run });
        requests.into_iter().filter(|request| !request.images.is_empty()).collect()
    }
}
