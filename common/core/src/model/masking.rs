//! Hides commands and the values of environment variables from clients that may read a definition, but not change it.

use super::{
    App, AppRecord, Check, CheckProbe, Deployment, EnvValue, Owner, Permissions, PodCommand,
    PodProbe, Role, State, role_at,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Replaces a value. The API refuses a definition that has it.
pub const MASKED_VALUE: &str = "(hidden by bramble)";

/// Returns whether these permissions show the variables of the app, job or framework at `path`.
pub fn shows_variables(permissions: &Permissions, path: &str) -> bool {
    role_at(permissions, path) >= Some(Role::Deploy)
}

/// A part of a definition that can have the value of a variable.
enum Private<'a> {
    Text(&'a mut String),
    Words(&'a mut Vec<String>),
    /// `NAME=VALUE`.
    Assignment(&'a mut String),
}

impl Private<'_> {
    fn mask(self) {
        match self {
            Self::Text(text) => *text = MASKED_VALUE.into(),
            Self::Words(words) => *words = vec![MASKED_VALUE.into()],
            Self::Assignment(text) => {
                *text = format!("{}={MASKED_VALUE}", text.split('=').next().unwrap_or_default());
            }
        }
    }

    fn is_masked(&self) -> bool {
        match self {
            Self::Text(text) | Self::Assignment(text) => text.ends_with(MASKED_VALUE),
            Self::Words(words) => words.iter().any(|word| word == MASKED_VALUE),
        }
    }
}

impl<'a> From<&'a mut PodCommand> for Private<'a> {
    fn from(command: &'a mut PodCommand) -> Self {
        match command {
            PodCommand::Shell(text) => Self::Text(text),
            PodCommand::Argv(words) => Self::Words(words),
        }
    }
}

fn variables(env: &mut BTreeMap<String, EnvValue>) -> impl Iterator<Item = (String, Private<'_>)> {
    env.iter_mut().filter_map(|(name, value)| match value {
        EnvValue::Plain(value) => Some((format!("/env/{name}"), Private::Text(value))),
        EnvValue::Secret(_) => None,
    })
}

impl App {
    /// Returns the variables and the commands, into which Compose and shells substitute variables, each with its field.
    fn private_parts(&mut self) -> Vec<(String, Private<'_>)> {
        let mut parts = Vec::from_iter(variables(&mut self.env));
        parts.extend(self.cmd.iter_mut().map(|cmd| ("/cmd".into(), Private::Text(cmd))));
        let args = self.args.iter_mut().filter(|args| !args.is_empty());
        parts.extend(args.map(|args| ("/args".into(), Private::Words(args))));
        let checks = self.health_checks.iter_mut().flat_map(|check| &mut check.command);
        parts.extend(checks.map(|command| ("/healthChecks".into(), Private::Text(command))));
        if let Some(Check { probe: CheckProbe::Exec { command }, .. }) = &mut self.check {
            parts.push(("/check".into(), Private::Text(command)));
        }
        let images = self.container.iter_mut().flat_map(|container| &mut container.docker);
        for (key, value) in images.flat_map(|image| &mut image.parameters) {
            parts.extend(
                private_parameter(key, value)
                    .map(|part| ("/container/docker/parameters".into(), part)),
            );
        }
        for container in self.pod.iter_mut().flat_map(|pod| &mut pod.containers) {
            parts.extend(variables(&mut container.environment));
            let probes = container.health_check.iter_mut().map(|check| &mut check.probe);
            let probes = probes.chain(container.check.iter_mut().map(|check| &mut check.probe));
            let commands = probes.filter_map(|probe| match probe {
                PodProbe::Exec { command } => Some(command),
                PodProbe::Http { .. } | PodProbe::Tcp { .. } => None,
            });
            let commands = commands.chain(container.exec.iter_mut().map(|exec| &mut exec.command));
            parts.extend(commands.map(|command| ("/containers".into(), command.into())));
        }
        parts
    }

    /// Returns a field that was hidden from the client that read this definition.
    pub fn masked_field(&self) -> Option<String> {
        self.clone()
            .private_parts()
            .into_iter()
            .find(|(_, part)| part.is_masked())
            .map(|(field, _)| field)
    }
}

fn private_parameter<'a>(key: &str, value: &'a mut String) -> Option<Private<'a>> {
    match key.trim_start_matches('-') {
        "env" | "e" => Some(Private::Assignment(value)),
        "entrypoint" => Some(Private::Text(value)),
        _ => None,
    }
}

/// Hides the value of a Docker parameter, if it is a variable or a command.
pub fn mask_parameter(key: &str, value: &mut String) {
    private_parameter(key, value).into_iter().for_each(Private::mask);
}

fn mask_app(app: &mut Arc<App>, permissions: &Permissions) {
    if !shows_variables(permissions, app.id.as_str()) {
        Arc::make_mut(app).private_parts().into_iter().for_each(|(_, part)| part.mask());
    }
}

impl Deployment {
    pub fn mask_variables(&mut self, permissions: &Permissions) {
        let apps = self.original.apps.values_mut().chain(self.target.apps.values_mut());
        apps.for_each(|app| mask_app(app, permissions));
    }
}

impl State {
    /// Hides the values in every definition that these permissions do not let a user change.
    #[must_use]
    pub fn with_masked_variables(mut self, permissions: &Permissions) -> State {
        let mask = |app: &mut Arc<App>| mask_app(app, permissions);
        for AppRecord { app, versions, .. } in
            self.apps.values_mut().chain(self.terminating.values_mut())
        {
            versions.iter_mut().chain([app]).for_each(mask);
        }
        for deployment in self.deployments.values_mut() {
            Arc::make_mut(deployment).mask_variables(permissions);
        }
        let changes = self.group_history.iter_mut();
        changes.flat_map(|change| change.apps.values_mut().flatten()).for_each(mask);
        for record in self.jobs.values_mut() {
            if !shows_variables(permissions, record.job.app.id.as_str()) {
                let job = &mut Arc::make_mut(record).job;
                job.command = MASKED_VALUE.into();
                job.arguments.fill(MASKED_VALUE.into());
                mask(&mut job.app);
            }
        }
        for instance in self.instances.values_mut() {
            match &mut instance.owner {
                Owner::App => {}
                Owner::Job(run) => mask(&mut Arc::make_mut(run).app),
                Owner::Framework(run) => mask(&mut Arc::make_mut(run).app),
            }
        }
        self.instances.reindex();
        self
    }
}
