//! The requests that a restricted agent may send, whatever it says about their client.

use super::{Decision, target_path};
use crate::endpoint;
use crate::error::ApiError;
use bramble_core::model::{AgentId, AppId, State};
use bramble_protocol::operations::{self as op, Endpoint, Operation};
use http::Method;

/// Marks the requests on this agent's links.
#[derive(Clone)]
pub(crate) struct RestrictedAgent(pub AgentId);

pub(super) fn decide(endpoint: &Endpoint) -> Decision {
    match endpoint.path {
        "/ping" => Decision::Allowed,
        _ if endpoint.name == op::WakeApp::ENDPOINT.name => Decision::ByCommand,
        _ => Decision::RootOnly,
    }
}

impl RestrictedAgent {
    pub(crate) fn check(&self, state: &State, method: &Method, path: &str) -> Result<(), ApiError> {
        let is_allowed = endpoint::find(method, path).is_some_and(|target| {
            let endpoint =
                target.resource.endpoints.iter().find(|endpoint| endpoint.method == method);
            match endpoint.copied().map(decide) {
                Some(Decision::ByCommand) => {
                    state.is_restricted(&self.0)
                        && state.is_concerned(&self.0, &AppId::new(target_path(&target)))
                }
                decision => decision == Some(Decision::Allowed),
            }
        });
        is_allowed.then_some(()).ok_or(ApiError::Forbidden("this node is connected as a restricted agent, which has no access to the API. Run the command on another node"))
    }
}
