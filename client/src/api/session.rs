//! The use of a login during one command: which node serves it, and when its node list is refreshed.

use super::error::ClientError;
use super::failover::{self, NodeConnection};
use super::login::{KnownNodes, Login, Logins};
use super::nodes;
use crate::output::note;
use http::Method;
use parking_lot::Mutex;
use serde_json::Value;
use std::io::{IsTerminal, stderr};

/// Shared by the clones of a client.
#[derive(Debug, Default)]
pub(super) struct Session(Mutex<Option<Current>>);

/// The login in use, and the node that was last connected to.
#[derive(Clone, Debug)]
struct Current {
    login: Login,
    address: String,
}

impl Session {
    /// Connects to any node of a login's cluster.
    pub async fn connect_any(&self, login: &Login) -> Result<NodeConnection, ClientError> {
        let current = self.0.lock().clone();
        let login = current.as_ref().map_or(login, |current| &current.login);
        let last_used = current.as_ref().map(|current| current.address.as_str());
        let connection = failover::connect_any(login, last_used).await?;
        let expected = last_used.unwrap_or(&login.address);
        if connection.address != expected && stderr().is_terminal() {
            note!("{expected} is unavailable; using {}", connection.address);
        }
        *self.0.lock() =
            Some(Current { login: login.clone(), address: connection.address.clone() });
        Ok(connection)
    }

    /// Connects to one node, and returns the token of the login whose cluster it belongs to.
    pub async fn connect_to(
        &self,
        address: &str,
        logins: &[Login],
    ) -> Result<(NodeConnection, String), ClientError> {
        let current = self.0.lock().clone().map(|current| vec![current.login]);
        for mut login in current.unwrap_or_else(|| logins.to_vec()) {
            let mut outcome = failover::connect(&login, address).await;
            // The CA matches, so the node may have joined since the list was refreshed.
            if matches!(outcome, Err(ClientError::UnknownNode { .. }))
                && let Ok(known) = failover::connect_any(&login, None).await
                && let Some(nodes) = refresh(&login, &known.address, &bearer(&login.token)).await
            {
                login.nodes = nodes;
                outcome = failover::connect(&login, address).await;
            }
            match outcome {
                Ok(connection) => {
                    let token = login.token.clone();
                    *self.0.lock() = Some(Current { login, address: address.into() });
                    return Ok((connection, token));
                }
                Err(error @ ClientError::Unreachable { .. }) => return Err(error),
                Err(_) => {}
            }
        }
        Err(ClientError::UnknownNode { address: address.into() })
    }

    /// Refreshes the node list after a successful request, if it is out of date. `authorization`
    /// replaces the login's token.
    pub async fn observe(
        &self,
        request: (&Method, &str),
        response: &Value,
        authorization: Option<&str>,
    ) {
        let now = nodes::now();
        let stale = self.0.lock().as_mut().and_then(|current| {
            let known = &mut current.login.nodes;
            nodes::is_stale(known, request, response, now).then(|| known.refreshed_at = now)?;
            Some(current.clone())
        });
        let Some(Current { login, address }) = stale else { return };
        // The time is saved first, so that a refresh that fails or cannot be saved does not delay
        // every command.
        if !Logins::update(&login, |saved| saved.nodes.refreshed_at = now).unwrap_or(false) {
            return;
        }
        let authorization = authorization.map_or_else(|| bearer(&login.token), str::to_string);
        if let Some(nodes) = Box::pin(refresh(&login, &address, &authorization)).await
            && let Some(current) = self.0.lock().as_mut()
        {
            current.login.nodes = nodes;
        }
    }
}

/// Returns the `Authorization` header for a token.
pub(super) fn bearer(token: &str) -> String {
    format!("Bearer {token}")
}

/// Fetches and saves the node list.
async fn refresh(login: &Login, address: &str, authorization: &str) -> Option<KnownNodes> {
    let nodes = nodes::fetch(login, address, authorization).await?;
    // If saving fails, the list still serves this command.
    let _save_result = Logins::update(login, |saved| saved.nodes = nodes.clone());
    Some(nodes)
}
