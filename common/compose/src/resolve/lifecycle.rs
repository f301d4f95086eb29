//! Translates restart policies, `depends_on` conditions and `mode: global` into labels.

use crate::cluster::Cluster;
use crate::draft::app::{AppDraft, Lifecycle};
use bramble_core::model::{
    LABEL_GLOBAL, LABEL_READY_WHEN, LABEL_RESTART, LABEL_RESTART_ATTEMPTS, ReadyWhen,
};
use std::collections::BTreeMap;

const ATTEMPTS_MAX: u32 = 10_000;

pub(crate) fn apply(drafts: &mut [AppDraft], is_project: bool, cluster: &Cluster) {
    let mut conditions: BTreeMap<String, ReadyWhen> = BTreeMap::new();
    for (id, condition) in drafts.iter().flat_map(|draft| draft.lifecycle.conditions.clone()) {
        conditions
            .entry(id)
            .and_modify(|strongest| *strongest = condition.max(*strongest))
            .or_insert(condition);
    }
    for draft in drafts {
        let Lifecycle { finishes, always_restarts, global, restart_attempts, .. } =
            draft.lifecycle.clone();
        let condition = conditions.get(&draft.id()).copied();
        // Compose never restarts a service that has no policy.
        let completes = finishes.is_some() || (is_project && !always_restarts);
        let policy = if draft.lifecycle.never_restarts { "never" } else { "on-failure" };
        let attempts = restart_attempts.min(ATTEMPTS_MAX).to_string();
        // A master of the previous release would restart the tasks for this label.
        let is_limited = restart_attempts > 0 && !cluster.projects.is_upgrading;
        let labels = [
            is_limited.then_some((LABEL_RESTART_ATTEMPTS, &*attempts)),
            completes.then_some((LABEL_RESTART, policy)),
            global.map(|_| (LABEL_GLOBAL, "true")),
            condition
                .filter(|condition| *condition != ReadyWhen::Healthy)
                .map(|condition| (LABEL_READY_WHEN, condition.as_str())),
        ];
        for (label, value) in labels.into_iter().flatten() {
            draft.labels.entry(label.into()).or_insert(value.into());
        }
    }
}
