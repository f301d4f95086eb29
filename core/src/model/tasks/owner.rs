//! The owner of an instance, which decides what happens when a task exits.

use crate::model::{App, FrameworkRun, Run};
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
