//! The owner of an instance, which decides what happens when a task exits.

use crate::model::{App, AppId, FrameworkRun, Run};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// An app, whose task is replaced.
    #[default]
    App,
    /// A job run, which either completes or is retried.
    Job(Arc<Run>),
    /// A framework, whose scheduler is told.
    Framework(Arc<FrameworkRun>),
}

/// Jobs and frameworks have paths that no app can have, so that all share the instance table.
pub(crate) const JOBS_PATH: &str = "/@jobs/";
pub(crate) const FRAMEWORKS_PATH: &str = "/@frameworks/";

/// The owner that a path names, for code that has no instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerId<'a> {
    App(&'a str),
    /// The name as it is escaped in the path.
    Job(&'a str),
    Framework(&'a str),
}

impl AppId {
    pub fn owner(&self) -> OwnerId<'_> {
        let path = self.as_str();
        let job = path.strip_prefix(JOBS_PATH).map(OwnerId::Job);
        job.or(path.strip_prefix(FRAMEWORKS_PATH).map(OwnerId::Framework))
            .unwrap_or(OwnerId::App(path))
    }
}

impl OwnerId<'_> {
    pub fn is_app(self) -> bool {
        matches!(self, Self::App(_))
    }

    pub fn is_job(self) -> bool {
        matches!(self, Self::Job(_))
    }
}

impl std::fmt::Display for OwnerId<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::App(path) => f.write_str(path),
            Self::Job(name) => {
                write!(f, "job {}", crate::model::JobName::unescaped(name))
            }
            Self::Framework(id) => write!(f, "framework {id}"),
        }
    }
}

impl Owner {
    pub fn is_app(&self) -> bool {
        *self == Owner::App
    }

    pub fn run(&self) -> Option<&Run> {
        match self {
            Owner::Job(run) => Some(run),
            _ => None,
        }
    }

    pub fn framework(&self) -> Option<&FrameworkRun> {
        match self {
            Owner::Framework(run) => Some(run),
            _ => None,
        }
    }

    /// Returns the instance's own definition. Those of an app are in its record instead.
    pub fn definition(&self) -> Option<&App> {
        match self {
            Owner::App => None,
            Owner::Job(run) => Some(&run.app),
            Owner::Framework(run) => Some(&run.app),
        }
    }
}
