//! Changes to apps and groups.

use crate::level::Gate;
use crate::model::{App, AppId, GroupId, State, Time};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppChange {
    /// Create an app. Rejected if the id is in use.
    Create(App),
    /// Replace an app. Rejected if the app does not exist.
    Update(App),
    /// Like `Update`, but the app keeps the digests of the tags that it already has.
    Edit(App),
    Restart(AppId),
    Remove(AppId),
    /// Create or replace an app from a definition that is already in the state, which keeps the
    /// command small when a large group is scaled or rolled back.
    Reuse {
        id: AppId,
        version: Time,
        instances: u32,
    },
}

impl AppChange {
    /// Converts the change to [`AppChange::Reuse`] if its definition is already in the state.
    pub fn compact(self, state: &State) -> AppChange {
        let (AppChange::Create(app) | AppChange::Update(app)) = &self else { return self };
        let stored = state.definition(&app.id, app.version);
        let only_scaled = |stored: &App| App { instances: app.instances, ..stored.clone() } == *app;
        if !stored.is_some_and(only_scaled) {
            return self;
        }
        AppChange::Reuse { id: app.id.clone(), version: app.version, instances: app.instances }
    }

    /// Converts an [`AppChange::Update`] to an [`AppChange::Edit`], once all masters know it. After a load, an edit
    /// or a restart takes the new image.
    pub fn keeping_digests(self, state: &State) -> AppChange {
        let current = state.apps.get(self.app_id()).map(|record| &*record.app);
        if let Some(current) = current.filter(|app| state.has_untried_load(app)) {
            return match (self, state.updated_app(current)) {
                (AppChange::Restart(_), Some(updated)) => AppChange::Update(updated),
                (change, _) => change,
            };
        }
        match self {
            AppChange::Update(app)
                if state.supports(Gate::KeptDigests) && app.tagged_images().next().is_some() =>
            {
                AppChange::Edit(app)
            }
            other => other,
        }
    }

    pub fn app_id(&self) -> &AppId {
        match self {
            AppChange::Create(app) | AppChange::Update(app) | AppChange::Edit(app) => &app.id,
            AppChange::Restart(id) | AppChange::Remove(id) | AppChange::Reuse { id, .. } => id,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// Create a group. Rejected if a group or an app already has this path.
    Create { id: GroupId, dependencies: Vec<AppId> },
    /// Create a group, or set the dependencies of an existing group without changing its members.
    Put { id: GroupId, dependencies: Vec<AppId> },
    /// Remove a group and its contents. The root group is only emptied.
    Remove(GroupId),
}
