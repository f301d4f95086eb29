//! The allowlist of the role `deploy`: which parts of a definition need a grant.
//!
//! Every pattern names all fields, and `_` marks one as harmless. A new field does not compile until it has a decision.

mod container;
mod labels;
mod shared;

use crate::model::{
    App, Check, CheckProbe, Fetch, Grant, GrantKind as Kind, HealthCheck, HealthCheckKind, Network,
    Permissions, PortDefinition, ROLE_ANY, ReadinessCheck, Role, State, role_at,
};

/// A field, and the grant that it lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingGrant {
    pub field: &'static str,
    pub grant: Grant,
}

pub fn review_app(state: &State, permissions: &Permissions, app: &App) -> Vec<MissingGrant> {
    let scope = crate::model::job_scope(app.id.as_str());
    let path = scope.as_deref().unwrap_or(app.id.as_str());
    let mut review = Review { state, permissions, path, missing: Vec::new() };
    review.app(app);
    review.missing
}

/// Reviews an image that is looked up, or that fills a volume, for the group at `path`.
pub fn review_image(
    state: &State,
    permissions: &Permissions,
    path: &str,
    image: &str,
) -> Vec<MissingGrant> {
    let mut review = Review { state, permissions, path, missing: Vec::new() };
    review.image(image);
    review.missing
}

struct Review<'a> {
    state: &'a State,
    permissions: &'a Permissions,
    path: &'a str,
    missing: Vec<MissingGrant>,
}

impl Review<'_> {
    fn need(&mut self, field: &'static str, grant: Grant) {
        if !self.state.is_granted(self.path, &grant)
            && self.missing.iter().all(|other| other.grant != grant)
        {
            self.missing.push(MissingGrant { field, grant });
        }
    }

    fn need_if(&mut self, condition: bool, field: &'static str, kind: Kind) {
        if condition {
            self.need(field, kind.of(""));
        }
    }

    fn is_foreign(&self, path: &str) -> bool {
        role_at(self.permissions, path) < Some(Role::Deploy)
    }

    fn app(&mut self, app: &App) {
        let App {
            id,
            cmd: _,
            args: _,
            user: _,
            env: _,
            instances: _,
            resources: _,
            resource_limits: _,
            executor,
            executor_resources: _,
            constraints: _,
            fetch,
            store_urls,
            container,
            networks,
            port_definitions,
            require_ports: _,
            health_checks,
            check,
            readiness_checks,
            dependencies: _,
            backoff: _,
            upgrade: _,
            labels,
            accepted_resource_roles,
            role,
            kill_selection: _,
            unreachable: _,
            kill_grace_ms: _,
            secrets: _,
            residency: _,
            tty: _,
            version: _,
            last_scaling: _,
            last_config_change: _,
            pod,
            last_restart: _,
            image_digests: _,
        } = app;
        self.need_if(!matches!(executor.as_str(), "" | "//cmd"), "executor", Kind::Privileged);
        // Without an image, a task sees the host's file system.
        let has_image = container.as_ref().is_some_and(|container| container.docker.is_some());
        self.need_if(!has_image && pod.is_none(), "cmd without an image", Kind::Privileged);
        self.fetch("fetch", fetch);
        self.need_if(!store_urls.is_empty(), "storeUrls", Kind::Fetch);
        container.iter().for_each(|container| self.container(container));
        pod.iter().for_each(|pod| self.pod(pod));
        self.networks(app, networks);
        for PortDefinition { port, protocol: _, name: _, labels } in port_definitions {
            self.port("portDefinitions", *port);
            self.labels(labels);
        }
        self.checks(health_checks, check.as_ref(), readiness_checks);
        self.labels(labels);
        let top_group = id.as_str().split('/').nth(1);
        let other_role = role.iter().filter(|role| Some(role.as_str()) != top_group);
        for role in accepted_resource_roles
            .iter()
            .flatten()
            .chain(other_role)
            .filter(|role| *role != ROLE_ANY)
        {
            self.need("role or acceptedResourceRoles", Kind::ResourceRole.of(role));
        }
        for device in app.policy().devices() {
            self.need("labels.BRAMBLE_DEVICES", Kind::Device.of(device.id));
        }
        app.images().for_each(|image| self.image(&image));
        self.secrets(app);
        self.hostnames(app);
    }

    /// The agent downloads as root, and from the host's network.
    fn fetch(&mut self, field: &'static str, files: &[Fetch]) {
        for Fetch { uri, extract: _, executable: _, cache: _, dest_path: _ } in files {
            let is_download = uri.starts_with("http://") || uri.starts_with("https://");
            self.need(field, if is_download { Kind::Fetch } else { Kind::Privileged }.of(""));
        }
    }

    fn networks(&mut self, app: &App, networks: &[Network]) {
        let options = app.docker_parameters().networks;
        let has_mode = |mode: &str| options.iter().any(|option| option.name == mode);
        let is_host = |network: &Network| match network {
            Network::Host => true,
            Network::Bridge | Network::Container { name: _, labels: _ } => false,
        };
        let is_on_host = networks.is_empty() || networks.iter().any(is_host) || has_mode("host");
        self.need_if(is_on_host, "networks", Kind::HostNetwork);
        let has_none = !options.is_empty() && options.iter().all(|option| option.name == "none");
        // All groups share the bridge of a node.
        if !is_on_host
            && !has_none
            && app.policy().network_owner().is_none()
            && !app.joins_networks()
        {
            self.need("networks (without a named network)", Kind::Network.of("bridge"));
        }
        app.attachments().iter().for_each(|attachment| self.network(&attachment.network));
    }

    fn checks(
        &mut self,
        health: &[HealthCheck],
        check: Option<&Check>,
        readiness: &[ReadinessCheck],
    ) {
        use HealthCheckKind::{Command, Http, Https, MesosHttp, MesosHttps, MesosTcp, Tcp};
        for HealthCheck {
            kind,
            path: _,
            port_index: _,
            port,
            command: _,
            grace_ms: _,
            interval_ms: _,
            timeout_ms: _,
            max_consecutive_failures: _,
            delay_ms: _,
            ignore_http_1xx: _,
            ip_protocol: _,
        } in health
        {
            let may_reach_host = match kind {
                Http | Https | Tcp => port.is_some(),
                Command | MesosHttp | MesosHttps | MesosTcp => false,
            };
            self.need_if(may_reach_host, "healthChecks.port", Kind::Fetch);
        }
        if let Some(Check { probe, delay_ms: _, interval_ms: _, timeout_ms: _ }) = check {
            let (CheckProbe::Exec { command: _ }
            | CheckProbe::Http { path: _, port_index: _, port: _, https: _ }
            | CheckProbe::Tcp { port_index: _, port: _ }) = probe;
        }
        for ReadinessCheck {
            name: _,
            https: _,
            path: _,
            port_name: _,
            interval_ms: _,
            timeout_ms: _,
            ready_status_codes: _,
            preserve_last_response: _,
        } in readiness
        {}
    }
}
