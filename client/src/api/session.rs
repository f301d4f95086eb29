//! The use of a login during one command: which node serves it, and when its node list is refreshed.

use super::connection::Pool;
use super::discovery::find_cluster_of;
use super::error::ClientError;
use super::failover::{self, NodeConnection};
use super::login::{KnownNodes, Login, Logins};
use super::nodes;
use crate::output::note;
use bramble_core::model::{ALTERNATIVE_API_PORT, DEFAULT_API_PORT};
use bramble_protocol::operations::Route;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// How long the search for a moved API delays the error about a node that is not running.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(4);

/// Shared by the clones of a client.
#[derive(Debug, Default)]
pub(super) struct Session {
    current: Mutex<Option<Current>>,
    /// Whether this command has moved the API. A search would find the old port until the node restarts.
    has_moved_api: AtomicBool,
    pub idle: Pool,
    /// The addresses of nodes that their cluster has rejected.
    rejected: Mutex<BTreeSet<String>>,
    /// The CA that has the fingerprint of a client without a login. It stays valid if the keys are rotated meanwhile.
    pub pinned_ca: OnceLock<String>,
}

/// The login in use, and the node that was last connected to.
#[derive(Clone, Debug)]
struct Current {
    login: Login,
    address: String,
}

impl Session {
    /// Connects to any node of a login's cluster.
    pub async fn connect_any(&self, login: &Login) -> Result<NodeConnection, ClientError> {
        let current = self.current.lock().clone();
        let login = current.as_ref().map_or(login, |current| &current.login);
        let last_used = current.as_ref().map(|current| current.address.as_str());
        let rejected = self.rejected.lock().clone();
        let connection = match failover::connect_any(login, last_used, &rejected).await {
            Err(error) if is_vacated(&error) && !self.has_moved_api.load(Ordering::Relaxed) => {
                let (moved, connection) = Box::pin(find_moved(login)).await.ok_or(error)?;
                *self.current.lock() =
                    Some(Current { login: moved, address: connection.address.clone() });
                return Ok(connection);
            }
            connection => connection?,
        };
        let expected = last_used.unwrap_or(&login.address);
        let is_news =
            self.current.lock().as_ref().is_none_or(|now| now.address != connection.address);
        if connection.address != expected && is_news {
            note!("{expected} is unavailable; using {}", connection.address);
        }
        *self.current.lock() =
            Some(Current { login: login.clone(), address: connection.address.clone() });
        Ok(connection)
    }

    /// Makes later connections go to other nodes.
    pub fn avoid(&self, address: &str) {
        if self.rejected.lock().insert(address.into()) {
            note!("{address} was removed from its cluster");
        }
    }

    /// Uses another port from now on, because this client has moved the API there.
    pub fn move_to(&self, port: u16) {
        self.has_moved_api.store(true, Ordering::Relaxed);
        self.idle.clear();
        if let Some(current) = self.current.lock().as_mut() {
            current.login = save_port(&current.login, port);
            current.address.clone_from(&current.login.address);
        }
    }

    /// Connects to one node, and returns the token of the login whose cluster it belongs to. Only if the node is
    /// down, and exactly one login was made at its address, another node of that cluster takes its place.
    pub async fn connect_to(
        &self,
        address: &str,
        logins: &[Login],
    ) -> Result<(NodeConnection, String), ClientError> {
        let current = self.current.lock().clone();
        if let Some(Current { login, address: used }) = &current
            && (login.address == address || used != address)
        {
            return Ok((self.connect_any(login).await?, login.token.clone()));
        }
        let logins = current.map_or_else(|| logins.to_vec(), |current| vec![current.login]);
        let made_here = Vec::from_iter(logins.iter().filter(|login| login.address == address));
        let (mut opened, mut mismatch) = (None, None);
        let fallback = match made_here[..] {
            [only] => Some(only.clone()),
            _ => None,
        };
        if let Some(login) = &fallback {
            opened = failover::open_promptly(address).await;
            if opened.is_none() {
                return Ok((self.connect_any(login).await?, login.token.clone()));
            }
        }
        for mut login in logins {
            let mut outcome = match opened.take() {
                Some(stream) => failover::verify(&login, address, async { Ok(stream) }).await,
                None => failover::connect(&login, address).await,
            };
            // The CA matches, so the node may have joined since the list was refreshed.
            if matches!(outcome, Err(ClientError::UnknownNode { .. }))
                && let Ok(known) = failover::connect_any(&login, None, &BTreeSet::new()).await
                && let Some(nodes) = refresh(&login, &known.address, &bearer(&login.token)).await
            {
                login.nodes = nodes;
                outcome = failover::connect(&login, address).await;
            }
            match outcome {
                Ok(connection) => {
                    let token = login.token.clone();
                    *self.current.lock() = Some(Current { login, address: address.into() });
                    return Ok((connection, token));
                }
                Err(error @ ClientError::Unreachable { .. }) => {
                    let login = fallback.filter(|_| mismatch.is_none()).ok_or(error)?;
                    return Ok((self.connect_any(&login).await?, login.token));
                }
                Err(error) if login.address == address => mismatch = mismatch.or(Some(error)),
                Err(_) => {}
            }
        }
        Err(mismatch.unwrap_or_else(|| ClientError::UnknownNode { address: address.into() }))
    }

    /// Refreshes the node list after a successful request, if it is out of date. `authorization`
    /// replaces the login's token.
    pub async fn observe(&self, request: &Route, response: &Value, authorization: Option<&str>) {
        let now = nodes::now();
        let stale = self.current.lock().as_mut().and_then(|current| {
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
            && let Some(current) = self.current.lock().as_mut()
        {
            current.login.nodes = nodes;
        }
    }
}

/// Returns whether the host is up, but the port is closed or belongs to something else.
fn is_vacated(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable { source, .. }
        | ClientError::ClusterUnreachable { source, .. } => {
            matches!(source.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset)
        }
        other => matches!(other, ClientError::CaMismatch { .. }),
    }
}

/// Looks for the API on the usual ports, and then on those that nodes announce. The login's CA verifies it.
async fn find_moved(login: &Login) -> Option<(Login, NodeConnection)> {
    let connect = async |port| {
        let moved = login.at_port(port);
        let connection = failover::connect(&moved, &moved.address).await.ok()?;
        note!("note: the API has moved to {}", connection.address);
        Some((save_port(login, port), connection))
    };
    for port in [ALTERNATIVE_API_PORT, DEFAULT_API_PORT] {
        if let Some(found) = connect(port).await {
            return Some(found);
        }
    }
    let is_on_lan = !login.nodes.addresses.is_empty();
    let search = is_on_lan.then(|| find_cluster_of(&login.nodes.names))?;
    connect(timeout(SEARCH_TIMEOUT, search).await.ok()??.addresses.first()?.port()).await
}

fn save_port(login: &Login, port: u16) -> Login {
    // If saving fails, the next command searches again.
    let _save_result = Logins::update(login, |saved| *saved = saved.at_port(port));
    login.at_port(port)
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
