//! Admits the clients that 0.4.0 admitted until the feature level has risen, and lists them for `doctor`.

use super::call::{RequestContext, Shared};
use super::error::ApiError;
use super::login::Principal;
use bramble_core::level::Gate;
use std::net::IpAddr;

const CLIENTS_MAX: usize = 50;

/// Returns whether the closed defaults apply. They do on a node that does not know the feature level.
pub(crate) fn is_closed(shared: &Shared) -> bool {
    shared.api.store.read(|state| state.cluster.is_none() || state.supports(Gate::ClosedByDefault))
}

/// Returns the refusal of a client at `address` once the closed defaults apply, and records it until then.
pub(crate) fn refuse(
    shared: &Shared,
    address: Option<IpAddr>,
    refusal: ApiError,
) -> Result<(), ApiError> {
    if is_closed(shared) {
        return Err(refusal);
    }
    record(
        shared,
        address.map_or("a client".into(), |address| format!("a client at {address}")),
        &refusal,
    );
    Ok(())
}

/// Returns the call with the full rights that its client still has, and records the refusal that it will get.
pub(crate) fn with_old_rights(call: &RequestContext, refusal: Option<ApiError>) -> RequestContext {
    if let Some(refusal) = refusal {
        let client = match call.principal.agent() {
            Some(id) => {
                format!("a client on {}", call.shared.api.store.read(|state| state.agent_name(id)))
            }
            None => "a client of 127.0.0.1 on a master".into(),
        };
        record(&call.shared, format!("{client}, for {} {}", call.method, call.path), &refusal);
    }
    RequestContext { principal: Principal::Trusted, ..call.clone() }
}

fn record(shared: &Shared, client: String, refusal: &ApiError) {
    let leader_state = shared.api.leader_state();
    let mut clients = leader_state.closing_clients.lock();
    if clients.len() < CLIENTS_MAX {
        clients.insert(client, refusal.message());
    }
}
