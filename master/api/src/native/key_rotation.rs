//! Rotates the cluster's keys, and replaces or lists what a lost node had.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use bramble_core::alerts::AlertSubject;
use bramble_core::command::Command;
use bramble_core::model::{NodeId, NodeRole, NodeTombstone, State, is_contents_secret};
use bramble_core::model::{REGISTRY_SECRETS_PREFIX, RegistryName};
use bramble_core::remedy::{Operation, Remedy};
use bramble_master::node_tls::replace_https_ca;
use bramble_protocol::native::RotatedKeys;
use bramble_protocol::settings::REGISTRY_PROXY;
use bramble_protocol::{
    ACME_ACCOUNT, ACME_CERTIFICATE_PREFIX, ACME_ORDERS, FIRST_USER_CODE, HTTPS_CA_SECRET,
    is_cluster_secret,
};
use std::time::Duration;

const ROTATION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long connected nodes have to confirm the new CA, and a request for the join token waits for a new one.
const SETTLING_TIMEOUT: Duration = Duration::from_secs(5);

async fn holds_within(
    call: &RequestContext,
    limit: Duration,
    condition: impl Fn(&State) -> bool,
) -> bool {
    let store = &call.api().store;
    let mut changes = store.watch();
    let wait = async { while !store.read(&condition) && changes.changed().await.is_ok() {} };
    tokio::time::timeout(limit, wait).await.is_ok()
}

/// Lets a rotation finish, which would invalidate the current join token at once.
pub(super) async fn settle(call: &RequestContext) {
    holds_within(call, SETTLING_TIMEOUT, |state| !state.is_rotation_due()).await;
}

pub(crate) async fn rotate_keys(
    call: &RequestContext,
    lost: Option<&str>,
) -> Result<RotatedKeys, ApiError> {
    let store = &call.api().store;
    let tombstone = |id| {
        store.read(|state| state.removed.get(&NodeId::new(id)).cloned()).ok_or_else(|| {
            ApiError::Argument("lost: give the ID of a node that has been removed".into())
        })
    };
    let (agent_id, lost) =
        (lost.map(bramble_core::model::AgentId::new), lost.map(tombstone).transpose()?);
    if let Some(agent_id) = agent_id.filter(|id| store.read(|state| state.disks.contains_key(id))) {
        change::commit(call, Command::ForgetDisk { agent_id }).await?;
    }
    // The removal of a master has already caused a rotation.
    if lost.as_ref().is_none_or(|node| !node.master)
        || store.read(|state| state.rotations.retired_cas.is_empty() && !state.is_rotation_due())
    {
        change::commit(call, Command::RequestRotation).await?;
    }
    if !holds_within(call, ROTATION_TIMEOUT, |state| !state.is_rotation_due()).await {
        let remedy = Remedy::run(
            "start or remove those that are down, and try again",
            Operation::ListMasters,
        );
        return Err(ApiError::Argument("the rotation waits for a majority of all masters".into())
            .with_remedy(remedy));
    }
    let mut report = match lost {
        Some(node) => {
            replace_https_keys(call, &store.read(|state| with_earlier_roles(state, node))).await?
        }
        None => RotatedKeys::default(),
    };
    let connected = call.api().streams.connected();
    // The agent of a master that has just started is not connected yet.
    let is_awaited = |state: &State, id: &NodeId| {
        connected.contains(&id.agent())
            || state.nodes.get(id).is_some_and(|node| node.role != NodeRole::Agent)
    };
    holds_within(call, SETTLING_TIMEOUT, |state| {
        !state.rotations.outdated.iter().any(|id| is_awaited(state, id))
    })
    .await;
    report.outdated_nodes = store.read(|state| {
        let name = |id: &NodeId| AlertSubject::node(state, &id.agent()).name().to_string();
        state.rotations.outdated.iter().map(name).collect()
    });
    Ok(report)
}

/// A host that has rejoined under its name, as a VPS does when it becomes restricted, may have lost its earlier keys too.
fn with_earlier_roles(state: &State, mut lost: NodeTombstone) -> NodeTombstone {
    for earlier in state.removed.values().filter(|earlier| earlier.name == lost.name) {
        lost.master |= earlier.master;
        lost.restricted &= earlier.restricted;
    }
    lost
}

/// An agent has no CA key, but its certificates stay valid for as long as clients trust their CA. A restricted
/// agent has no such certificate, and runs no jobs.
async fn replace_https_keys(
    call: &RequestContext,
    lost: &NodeTombstone,
) -> Result<RotatedKeys, ApiError> {
    let store = &call.api().store;
    let names = store.read(|state| Vec::from_iter(state.secrets.keys().cloned()));
    let (reordered, mut exposed): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| name.starts_with(ACME_CERTIFICATE_PREFIX));
    let account = lost.master.then(|| ACME_ACCOUNT.to_string());
    let secrets = reordered.iter().cloned().chain(account).collect();
    change::commit(call, Command::ExposeCertificates { secrets }).await?;
    let has_new_https_ca = !lost.restricted
        && replace_https_ca(store, &call.api().master()?.vault)
            .await
            .map_err(|error| ApiError::NoMaster(format!("cannot replace the HTTPS CA: {error}")))?;
    // The state has no record of the tasks that an agent ever ran, and those include the backup's.
    let is_for_job = |name: &str| {
        name == bramble_protocol::ACME_DNS
            || name.starts_with(bramble_protocol::backup::SECRETS_PREFIX)
    };
    exposed.retain(|name| match name.as_str() {
        HTTPS_CA_SECRET => !has_new_https_ca && !lost.restricted,
        ACME_ACCOUNT | ACME_ORDERS | FIRST_USER_CODE => false,
        name if is_contents_secret(name) => false,
        name if name.starts_with(REGISTRY_SECRETS_PREFIX) => {
            !lost.restricted
                && RegistryName::of_secret(name)
                    .is_some_and(|registry| name == registry.login_secret())
        }
        name if name == REGISTRY_PROXY.secret_name() => !lost.restricted,
        name if is_for_job(name) => !lost.restricted,
        name => lost.master || !is_cluster_secret(name),
    });
    let exposed_passwords = store.read(|state| {
        let users = state.users.iter().filter(|(_, user)| lost.master && user.password.is_some());
        users.map(|(name, _)| name.clone()).collect()
    });
    Ok(RotatedKeys {
        outdated_nodes: Vec::new(),
        has_new_https_ca,
        reordered_certificates: reordered,
        exposed_secrets: exposed,
        exposed_passwords,
    })
}
