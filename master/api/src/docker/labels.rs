//! The labels of a container, without the credentials that labels often hold.

use super::container::{Container, hash};
use bramble_core::model::LABEL_PROJECT;
use bramble_core::redaction;
use std::collections::BTreeMap;

pub(super) fn of(container: &Container<'_>) -> BTreeMap<String, String> {
    let (app, own) = (container.app, container.member.iter().flat_map(|member| &member.labels));
    let mut labels = redaction::public_labels(app.labels.iter().chain(own));
    if app.policy().project().is_some() {
        let service = app.id.segments().next_back().unwrap_or_default();
        labels.insert("com.docker.compose.service".into(), service.into());
        // Docker Compose lists only the containers that have these.
        let index = container
            .state
            .instances_of(&app.id)
            .position(|instance| instance.id == container.instance.id);
        labels.insert(
            "com.docker.compose.container-number".into(),
            index.map_or(1, |index| index + 1).to_string(),
        );
        labels.insert(
            "com.docker.compose.config-hash".into(),
            hash(&app.last_config_change.to_timestamp()),
        );
        labels.insert("com.docker.compose.oneoff".into(), "False".into());
    }
    if let Some((project, service)) = container.state.compose_names(app) {
        labels.insert(LABEL_PROJECT.into(), project);
        labels.insert("com.docker.compose.service".into(), service.into());
    }
    labels.insert("bramble.app".into(), app.id.to_string());
    labels.extend(container.task().map(|task| ("bramble.node".into(), task.host.clone())));
    labels
}
