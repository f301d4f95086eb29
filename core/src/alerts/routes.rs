//! Alerts about HTTP routes.

use super::{Alert, AlertKind, AlertSubject};
use crate::model::State;

pub(super) fn alerts(state: &State) -> Vec<Alert> {
    let shadowed = state.shadowed_routes().into_iter().map(|route| {
        AlertSubject::App(route.app.clone()).alert(
            AlertKind::RouteConflict,
            format!(
                "it gets no requests for {}, because {} has the same route",
                route.url, route.owner
            ),
            "change the host or the path of one of the apps",
        )
    });
    shadowed.collect()
}
