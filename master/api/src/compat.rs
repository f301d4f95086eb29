//! Refuses the features that not all masters support yet.

use super::call::RequestContext;
use super::error::ApiError;
use bramble_core::docker::NetworkOption;
use bramble_core::level;
use bramble_core::model::{
    App, LABEL_REPLICATION, NETWORK_LABEL_ALIASES, NETWORK_LABEL_INTERNAL, Network, Operator, State,
};
use bramble_core::model::{LABEL_BIND, LABEL_FORWARD_AUTH, Label};
use bramble_core::pattern::needs_ascii_classes;
use bramble_protocol::rest::error::FieldError;
use bramble_protocol::settings::{DROPOUT_TOLERANCE, Declaration, Scope};

impl RequestContext {
    /// Fails below a feature level. `features` is a plural noun.
    pub(crate) fn require_level(
        &self,
        feature: level::Feature,
        features: &'static str,
    ) -> Result<(), ApiError> {
        let is_supported = self.api().store.read(|state| state.supports(feature));
        is_supported.then_some(()).ok_or(ApiError::UpgradeFirst(features))
    }
}

pub(super) fn check_setting(call: &RequestContext, setting: &Declaration) -> Result<(), ApiError> {
    match setting.scope {
        Scope::Masters => {
            call.require_level(level::MASTER_SETTINGS, "cluster-wide settings of masters")
        }
        Scope::EachNode => call.require_level(level::DOCKER_LIFECYCLE, "node settings"),
        _ if setting.name == DROPOUT_TOLERANCE.name => Ok(()),
        _ => call.require_level(level::NETWORKS, "network settings"),
    }
}

/// Refuses a definition that a master with an earlier version would reject or misread.
pub(super) fn check_definition(state: &State, app: &App) -> Result<(), ApiError> {
    if !state.supports(level::LARGE_INPUT) && has_new_pattern(app) {
        let message = "this pattern requires all masters to be upgraded; until then, write \
                       [a-zA-Z0-9_] for \\w";
        Err(ApiError::NotValid { details: vec![FieldError::new("/constraints", message)] })
    } else if !state.supports(level::NETWORKS) && needs_networks(app) {
        Err(ApiError::UpgradeFirst("networks"))
    } else if !state.supports(level::VOLUMES) && needs_volumes(state, app) {
        Err(ApiError::UpgradeFirst("these volume settings"))
    } else if !state.supports(level::DOCKER_LIFECYCLE) && app.bound_paths().next().is_some() {
        Err(ApiError::UpgradeFirst("bound paths"))
    } else if !state.supports(level::DOCKER_LIFECYCLE) && restricts_access(app) {
        Err(ApiError::UpgradeFirst("forward authentication and bound ports"))
    } else if app.mounts_docker_socket() && !state.all_nodes_support(level::DOCKER_LIFECYCLE) {
        let message = "the Docker socket requires all nodes to be upgraded";
        Err(ApiError::NotValid { details: vec![FieldError::new("/container/volumes", message)] })
    } else {
        Ok(())
    }
}

/// Returns whether a definition asks for a network in a way that earlier versions reject or
/// misread. They run an app in plain `container` mode on the bridge.
fn needs_networks(app: &App) -> bool {
    let parameters = app.docker_parameters();
    let has_labels = |network: &Network| match network {
        Network::Container { labels, .. } => {
            labels.contains_key(NETWORK_LABEL_ALIASES)
                || labels.contains_key(NETWORK_LABEL_INTERNAL)
        }
        _ => false,
    };
    (app.id.owner().is_job() && app.joins_networks())
        || parameters.networks.iter().any(NetworkOption::is_named)
        || !parameters.network_aliases.is_empty()
        || app.networks.iter().any(has_labels)
}

/// Returns whether a definition uses or changes volumes in a way that earlier versions reject.
fn needs_volumes(state: &State, app: &App) -> bool {
    let old = state.apps.get(&app.id).map(|record| &*record.app);
    let replicates = |app: &App| app.policy().has(LABEL_REPLICATION);
    let is_changed = |old: &App| {
        old.is_resident()
            && (old.resources != app.resources || old.local_volumes().ne(app.local_volumes()))
    };
    app.has_external_volumes()
        || (replicates(app) && !old.is_some_and(replicates))
        || old.is_some_and(is_changed)
}

/// Returns whether a label closes a port or a route, which an earlier leader would leave open.
fn restricts_access(app: &App) -> bool {
    let of_ports = app.port_mappings().iter().map(|port| &port.labels);
    let of_ports = of_ports.chain(app.port_definitions.iter().map(|port| &port.labels));
    let mut labels = of_ports
        .chain([&app.labels])
        .flat_map(|labels| labels.keys())
        .filter_map(|name| Label::named(name));
    labels.any(|label| [LABEL_BIND, LABEL_FORWARD_AUTH].contains(&label.name))
}

fn has_new_pattern(app: &App) -> bool {
    let patterns = app.constraints.iter();
    let patterns = patterns
        .filter(|constraint| matches!(constraint.operator, Operator::Like | Operator::Unlike));
    patterns.filter_map(|constraint| constraint.value.as_deref()).any(needs_ascii_classes)
}
