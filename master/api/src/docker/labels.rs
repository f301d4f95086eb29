//! The labels of a container, without the credentials that labels often hold.

use super::container::Container;
use bramble_core::redaction;
use std::collections::BTreeMap;

pub(super) fn of(container: &Container<'_>) -> BTreeMap<String, String> {
    let (app, own) = (container.app, container.member.iter().flat_map(|member| &member.labels));
    let mut labels = redaction::public_labels(app.labels.iter().chain(own));
    if app.policy().project().is_some() {
        let service = app.id.segments().next_back().unwrap_or_default();
        labels.insert("com.docker.compose.service".into(), service.into());
        labels.insert("com.docker.compose.oneoff".into(), "False".into());
    }
    labels.insert("bramble.app".into(), app.id.to_string());
    labels.extend(container.task().map(|task| ("bramble.node".into(), task.host.clone())));
    labels
}
