//! Finds the definitions that reference a secret.

use crate::model::{App, AppId, JobName, State};

impl State {
    /// Returns the apps (including pods) and the jobs that use a secret.
    pub fn secret_users(&self, name: &str) -> (Vec<&AppId>, Vec<&JobName>) {
        let uses_secret = |app: &App| {
            app.task_secrets().iter().any(|secret| secret.source == name)
                || app.policy().certificate() == Some(name)
        };
        let apps =
            self.apps.iter().filter(|(_, record)| uses_secret(&record.app)).map(|(id, _)| id);
        let jobs = self.jobs.iter().filter(|(_, record)| uses_secret(&record.job.app));
        (apps.collect(), jobs.map(|(name, _)| name).collect())
    }
}
