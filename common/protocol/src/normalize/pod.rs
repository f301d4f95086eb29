//! Normalizes pod definitions.
//!
//! A pod is stored as an `App`, and the fields that pods share with apps are normalized in the same
//! way. A pod's ports and containers are in the app's `pod` field, not in the app's own fields.

use super::{defaults, normalize};
use crate::rest::error::FieldError;
use crate::rest::pod::PodUpdate;
use bramble_core::model::{App, AppId, BYTES_PER_MIB, Network, Pod, Resources, Time};
use bramble_core::validate::{self, Violation};

/// Marathon's default resources for a pod's executor, in addition to its containers. They are
/// reported but not reserved, because bramble's executor needs less than one megabyte.
const EXECUTOR_RESOURCES: Resources = Resources {
    cpus_milli: 100,
    mem_bytes: 32 * BYTES_PER_MIB,
    disk_bytes: 10 * BYTES_PER_MIB,
    gpus: 0,
};

/// Builds a pod from `update`, which is always a complete definition.
///
/// # Errors
/// All invalid combinations of keys, by path.
pub fn normalize_pod(update: &PodUpdate, id: AppId, now: Time) -> Result<App, Vec<FieldError>> {
    let common = normalize(&update.common, id, None, now)?;
    let mut app = App {
        resources: update.pod.resources(),
        // `normalize` adds a container for ports to apps on other networks, and a port to apps on
        // the host network; a pod needs neither.
        container: None,
        port_definitions: Vec::new(),
        executor_resources: common.executor_resources.or(Some(EXECUTOR_RESOURCES)),
        pod: Some(with_host_ports(update.pod.clone(), &common.networks)),
        ..common
    };
    defaults::for_kind(&update.common, None, &mut app);
    Ok(app)
}

/// Requests a dynamic host port for each endpoint that has none, except on container networks,
/// where containers have their own routable addresses.
fn with_host_ports(mut pod: Pod, networks: &[Network]) -> Pod {
    if !networks.iter().any(|network| matches!(network, Network::Container { .. })) {
        for endpoint in pod.containers.iter_mut().flat_map(|c| &mut c.endpoints) {
            endpoint.host_port = endpoint.host_port.or(Some(0));
        }
    }
    pod
}

/// Returns all validation errors for a pod, including those that apply when updating an existing
/// pod.
pub fn pod_violations(app: &App, old: Option<&App>) -> Vec<Violation> {
    let mut violations = validate::validate(app);
    violations.extend(validate::validate_new(old, app));
    if let Some(old) = old.filter(|old| old.is_pod()) {
        violations.extend(validate::validate_change(old, app));
    }
    violations
}
