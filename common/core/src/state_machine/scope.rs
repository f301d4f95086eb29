//! Selects the apps that are needed to plan a change. Apps that are neither changed nor part of a
//! dependency are not copied, since there may be thousands of them.

use super::draft::Draft;
use crate::model::{App, AppId, Group, GroupId, State};
use std::collections::BTreeSet;

/// Returns the current root group without the apps that the draft does not change and that have no
/// dependencies in either direction.
pub(super) fn of(state: &State, draft: &Draft) -> Group {
    let existing = state.apps.values().map(|record| &record.app);
    let apps = existing.chain(draft.apps.values().flatten());
    let drafted = draft.groups.iter().filter_map(|(id, group)| Some((id, group.as_ref()?)));
    // Apps and groups that something depends on, and groups that depend on something.
    let mut links: BTreeSet<&str> =
        apps.flat_map(|app| &app.dependencies).map(AppId::as_str).collect();
    for (id, group) in state.groups.iter().chain(drafted) {
        if !group.dependencies.is_empty() {
            links.insert(id.as_str());
            links.extend(group.dependencies.iter().map(AppId::as_str));
        }
    }
    let linked = |app: &App| {
        let paths = || GroupId::ancestors(app.id.as_str()).chain([app.id.as_str()]);
        !app.dependencies.is_empty()
            || (!links.is_empty() && paths().any(|path| links.contains(path)))
    };
    let involved =
        state.apps.iter().filter(|(id, r)| draft.apps.contains_key(*id) || linked(&r.app));
    let mut root = Group {
        apps: involved.map(|(id, record)| (id.clone(), record.app.clone())).collect(),
        groups: state.groups.clone(),
    };
    // Groups that exist only through the paths of apps are needed only if the draft changes them.
    for id in draft.groups.keys().filter(|id| !state.groups.contains_key(*id)) {
        root.groups.extend(state.group(id).map(|record| (id.clone(), record)));
    }
    root
}
