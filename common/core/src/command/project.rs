//! The commands that change a Compose project's record.

use crate::model::{
    AppId, DeploymentId, DeploymentOutcome, DesiredState, Job, JobName, PendingFiles, ProjectSpec,
    RevisionCause, Sealed, Time,
};
use crate::remedy::{Operation, Remedy};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// The part of a project's deployment that is committed together with its apps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectCommit {
    /// The [`crate::model::State::project_basis`] for which the plan was made.
    pub basis: String,
    pub spec: ProjectSpec,
    pub cause: RevisionCause,
    pub user: Option<String>,
    /// The revision whose contents are deployed again. Otherwise, `secrets` may have new contents.
    pub repeats: Option<u64>,
    pub is_edited: bool,
    pub digests: BTreeMap<AppId, String>,
    /// The other apps that may write to the volumes of the deployed ones. `None` allows all.
    pub accepted_writers: Option<BTreeSet<AppId>>,
    /// The data key with which `secrets` are encrypted.
    pub key_id: String,
    /// The project's secrets, with their values if those change.
    pub secrets: BTreeMap<String, Option<Sealed>>,
    /// The services whose containers start from their images, even if nothing else has changed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub recreated: BTreeSet<AppId>,
    /// The services that restart with other files or secrets, which is a new version for a rollout.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub with_new_inputs: BTreeSet<AppId>,
    /// [`crate::model::Revision::files`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<BTreeSet<String>>,
    /// By volume name. `None` cancels an update that has not been applied.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pending_files: BTreeMap<String, Option<PendingFiles>>,
}

/// The desired state that a change of a project's group records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationStart {
    pub desired: DesiredState,
    pub services: BTreeSet<AppId>,
    /// The jobs of the scheduled services that change.
    pub jobs: Vec<PlannedJob>,
    pub removed_jobs: Vec<JobName>,
    /// [`crate::model::ProjectOperation::fallback`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedJob {
    pub job: Job,
    pub next: Option<Time>,
    pub left: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationChange {
    /// Stops or removes the next services.
    Stop { deployment_id: DeploymentId, apps: BTreeSet<AppId> },
    /// Records the outcome. A `down` deletes its data only now.
    Conclude(DeploymentOutcome),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProjectChange {
    /// Sets the home node. With `unpin`, the services that use a host are pinned anew.
    Move { home: String, unpin: bool },
    /// Lets the next deployment give these services the images that were pulled last.
    ReleaseImages(BTreeSet<AppId>),
    /// Records that root has withdrawn the permission for the bound paths.
    Unbind,
    /// Removes the project's secrets that nothing uses.
    RemoveSecrets,
    /// Removes them and the record.
    Remove,
}

#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ProjectRejection {
    #[error("the project {0} does not exist")]
    Unknown(String),
    #[error("the project has changed since this plan was made. Nothing was applied. Try again")]
    Stale,
    #[error("the project {0} has services")]
    HasServices(String),
    #[error("{app} would write to the volume {volume} while {other} still does")]
    SecondWriter { app: AppId, volume: String, other: AppId },
}

impl ProjectRejection {
    pub(super) fn remedy(&self) -> Remedy {
        match self {
            Self::HasServices(project) => Remedy::run(
                "remove them first",
                Operation::ProjectDown { project: project.clone() },
            ),
            Self::Unknown(_) => Remedy::run("list the projects", Operation::ListProjects),
            Self::SecondWriter { other, .. } => {
                Remedy::run("stop it first", Operation::Stop { app: other.to_string() })
                    .and(Remedy::outside("if both are meant to run, add --force"))
            }
            Self::Stale => Remedy::default(),
        }
    }
}
