//! The names and ports that are free for a group unless another group has them.

use super::Review;
use crate::model::{
    App, GrantKind as Kind, GroupId, SecretUse, default_network, is_default_network,
    project_of_image, repository_of,
};
use crate::services::hosts::hosts;

const UNPRIVILEGED_PORT_MIN: u16 = 1024;

impl Review<'_> {
    fn foreign_apps(&self) -> impl Iterator<Item = &App> {
        let apps = self.state.apps.values().map(|record| &*record.app);
        let jobs = self.state.jobs.values().map(|record| &*record.job.app);
        apps.chain(jobs).filter(|app| self.is_foreign(app.id.as_str()))
    }

    /// Whether Compose would give this name to a volume or a network of another project.
    fn has_foreign_prefix(&self, name: &str) -> bool {
        let name = format!("/{}", name.replace('_', "-"));
        let groups = self
            .state
            .projects
            .keys()
            .chain(self.permissions.keys())
            .filter(|id| name.starts_with(&format!("{id}-")));
        groups.max().is_some_and(|id| self.is_foreign(id.as_str()))
    }

    /// Whether other groups' containers would join this network without having named it.
    fn is_foreign_default(&self, name: &str) -> bool {
        let mut groups = GroupId::ancestors(self.path).filter(|group| !self.is_foreign(group));
        let as_compose = name.replace('_', "-");
        is_default_network(name) && !groups.any(|group| default_network(group) == as_compose)
    }

    /// Port 0 is chosen by the cluster.
    pub(super) fn port(&mut self, field: &'static str, port: u16) {
        let has_port = |app: &App| {
            app.service_ports().contains(&port)
                || app.port_mappings().iter().any(|mapping| mapping.host_port == Some(port))
        };
        if port != 0 && (port < UNPRIVILEGED_PORT_MIN || self.foreign_apps().any(has_port)) {
            self.need(field, Kind::Port.of(port));
        }
    }

    pub(super) fn network(&mut self, name: &str) {
        let members = self.state.network_users().remove(name).unwrap_or_default();
        let names_it =
            |app: &App| app.attachments().iter().any(|attachment| attachment.network == name);
        if members.iter().any(|id| self.is_foreign(id.as_str()))
            || self.foreign_apps().any(names_it)
            || (members.is_empty()
                && (self.has_foreign_prefix(name) || self.is_foreign_default(name)))
        {
            self.need("networks", Kind::Network.of(name));
        }
    }

    pub(super) fn named_volume(&mut self, name: &str) {
        let is_foreign = match self.state.volume_named(name) {
            Some((_, volume)) => self.is_foreign(&volume.scope),
            None => self.has_foreign_prefix(name),
        };
        if is_foreign {
            self.need("volumes", Kind::Volume.of(name));
        }
    }

    pub(super) fn secrets(&mut self, app: &App) {
        let sources = app.task_secrets().into_iter().map(|secret| secret.source);
        for name in sources.chain(app.policy().certificate().map(Into::into)) {
            if self.is_foreign(&name) {
                self.need("secrets", Kind::Secret.of(name));
            }
        }
    }

    pub(super) fn hostnames(&mut self, app: &App) {
        for host in hosts(app) {
            let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
            let is_taken = self
                .foreign_apps()
                .map(hosts)
                .any(|taken| taken.contains(&host) || taken.contains(&wildcard));
            if is_taken || host.starts_with('*') {
                self.need("a route's host", Kind::Hostname.of(host));
            }
        }
    }

    /// Nodes share what they have pulled, so an app's own login does not prove that it may have an image.
    pub(super) fn image(&mut self, image: &str) {
        let repository = repository_of(image);
        let registry = repository.split('/').next().unwrap_or_default();
        let mut logins = self.state.agents.values().flat_map(|agent| &agent.registry_logins);
        let pulls_with_login = |app: &App| {
            app.images().any(|other| repository_of(&other) == repository)
                && (!app.fetch.is_empty()
                    || app
                        .task_secrets()
                        .iter()
                        .any(|secret| secret.usage == SecretUse::PullConfig))
        };
        let is_private = match project_of_image(&repository) {
            Some(project) => self.is_foreign(project),
            None if repository.starts_with("docker.io/library/") => false,
            None => {
                logins.any(|login| login == registry)
                    || registry.parse().is_ok_and(|name| self.state.has_registry_login(&name))
                    || self.foreign_apps().any(pulls_with_login)
            }
        };
        if is_private {
            self.need("image", Kind::Image.of(repository));
        }
    }
}
