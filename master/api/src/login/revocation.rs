//! Terminates a user's open requests and streams when their credential or permissions are revoked.

use super::credentials::Credentials;
use super::{Login, Principal, verify_on_master};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::reply::Reply;
use axum::body::{Body, HttpBody};
use bramble_core::date::Moment;
use bramble_core::model::{Permissions, State, role_at};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Interval between checks of an open request. Polling also catches tokens that expire.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time for a request that revokes its own credential, such as a logout, to get its response.
const GRACE: Duration = Duration::from_secs(1);

/// Tracks whether a request is still authorized. The checks continue for as long as a clone exists.
#[derive(Clone, Default)]
pub(crate) struct Access {
    /// Cancelled when access is revoked or the node shuts down. Upgraded connections must hold this
    /// `Access` and close when the token is cancelled.
    pub(crate) revoked: CancellationToken,
    watcher: Arc<OnceLock<AbortOnDropHandle<()>>>,
}

impl Access {
    pub(crate) fn new(shutdown: &CancellationToken) -> Self {
        Self { revoked: shutdown.child_token(), watcher: Arc::default() }
    }

    /// Keeps the checks running until the response body has been sent.
    pub(crate) fn attach(self, reply: Reply) -> Reply {
        match self.watcher.get() {
            Some(_) => reply.map(|body| Body::new(Watched { body, _access: self })),
            None => reply,
        }
    }
}

/// Starts periodic access checks if the request belongs to a user.
pub(crate) fn watch(call: &RequestContext) {
    let Principal::User(login) = call.principal.clone() else { return };
    let (access, hangup) = (call.access.clone(), call.hangup.clone());
    let revoked = access.revoked.clone();
    // The watcher must not keep itself alive.
    let call = RequestContext {
        access: Access::default(),
        principal: Principal::Unverified,
        ..call.clone()
    };
    let credential = call.shared.api.store.read(|state| CredentialHash::of(state, &login, &call));
    let watcher = async move {
        loop {
            sleep(CHECK_INTERVAL).await;
            if !is_granted(&call, &login, &credential).await {
                break;
            }
        }
        sleep(GRACE).await;
        tracing::info!(
            user = login.name,
            path = call.path,
            "access revoked, closing the connection"
        );
        revoked.cancel();
        hangup.cancel();
    };
    access.watcher.get_or_init(|| AbortOnDropHandle::new(tokio::spawn(watcher)));
}

async fn is_granted(call: &RequestContext, login: &Login, credential: &CredentialHash) -> bool {
    let api = &call.shared.api;
    if api.is_master() {
        let now = api.store.clock().moment();
        return api.store.read(|state| credential.holds(state, login, now));
    }
    match verify_on_master(call).await {
        Ok(principal) => {
            principal.user().is_some_and(|user| covers(&user.permissions, &login.permissions))
        }
        // Nothing can be revoked while no master responds.
        Err(error) => !matches!(error, ApiError::RefusedByMaster { .. }),
    }
}

/// The stored hash of the credential that a request was admitted with.
enum CredentialHash {
    Password(Option<String>),
    Token(String),
}

impl CredentialHash {
    fn of(state: &State, login: &Login, call: &RequestContext) -> Self {
        match Credentials::of(&call.headers).and_then(|credentials| credentials.token_hash()) {
            Some(hash) => CredentialHash::Token(hash),
            None => CredentialHash::Password(
                state.users.get(&login.name).and_then(|u| u.password.clone()),
            ),
        }
    }

    fn holds(&self, state: &State, login: &Login, now: Moment) -> bool {
        let Some(user) = state.users.get(&login.name) else { return false };
        let valid = match self {
            CredentialHash::Password(hash) => user.password == *hash,
            CredentialHash::Token(hash) => {
                user.tokens.values().any(|token| token.sha256 == *hash && token.is_valid_at(now))
            }
        };
        valid && covers(&user.permissions, &login.permissions)
    }
}

fn covers(current: &Permissions, before: &Permissions) -> bool {
    before.iter().all(|(group, role)| role_at(current, group.as_str()) >= Some(*role))
}

struct Watched {
    body: Body,
    _access: Access,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
