//! Authenticates requests: the client is either local, or a user with a password or token.
//!
//! The node that receives a request authenticates it. A node without the cluster state leaves that
//! to the master to which it forwards the request.

mod credentials;
pub(crate) mod first;
mod passwords;
pub(crate) mod revocation;
mod tries;

pub(crate) use credentials::{SESSION_COOKIE, cookie, token_hash};
pub(crate) use passwords::{hash, new_token};

use super::access::{self, Peer};
use super::call::{Content, Shared};
use super::endpoint::Matched;
use super::error::ApiError;
use super::query::Query;
use super::reply::Reply;
use super::{endpoint, relay};
use crate::api::call::Call;
use crate::store::Store;
use bramble_core::model::{Rights, State, Time};
use bramble_protocol::native::WhoAmI;
use bramble_protocol::secret::Secret;
use credentials::Credentials;
use futures_util::future::BoxFuture;
use http::header::ORIGIN;
use http::{HeaderMap, Method, Uri};
use http_body_util::BodyExt;
use passwords::Passwords;
use std::net::IpAddr;
use std::sync::Arc;
use tries::Tries;

/// The endpoint at which masters identify a client.
const WHO_PATH: &str = "/v1/bramble/whoami";

/// The identity of a client for authorization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Who {
    /// A trusted local client, or any client with `open-api`. Has full access.
    Machine,
    User(Arc<Login>),
    /// A client with credentials that only a master can verify.
    Unchecked,
}

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) name: String,
    pub(crate) rights: Rights,
}

/// Authentication state shared by all requests.
#[derive(Default)]
pub(crate) struct Logins {
    passwords: Passwords,
    tries: Tries,
    /// Held while users are changed, or the code for the first one is created.
    pub(crate) editing: tokio::sync::Mutex<()>,
}

impl Who {
    pub(crate) fn user(&self) -> Option<&Login> {
        match self {
            Who::User(login) => Some(login),
            Who::Machine | Who::Unchecked => None,
        }
    }
}

/// Authenticates a request that this node received directly from the client.
///
/// # Errors
/// The client may not use the API, or its credentials are invalid.
pub(crate) async fn admit(
    shared: &Arc<Shared>,
    peer: Peer,
    method: &Method,
    headers: &HeaderMap,
) -> Result<Who, ApiError> {
    let credentials = Credentials::of(headers);
    access::check(peer, method, headers, shared.open_api, credentials.is_some())?;
    let Some(credentials) = credentials else { return Ok(Who::Machine) };
    // Browsers attach the cookie automatically, so require the Origin header to prevent CSRF.
    if access::acts(method, headers)
        && credentials::cookie(headers).is_some()
        && !headers.contains_key(ORIGIN)
    {
        return Err(ApiError::ForeignOrigin { origin: "an unknown site".into() });
    }
    // Trusted clients had full access before users existed, and keep it whatever credentials they
    // send.
    let trusted = shared.open_api || access::check(peer, method, headers, false, false).is_ok();
    match (shared.api.has_state, trusted) {
        (false, true) => Ok(Who::Machine),
        (false, false) => Ok(Who::Unchecked),
        (true, false) => match verify(shared, peer, &credentials).await {
            // A follower may not have applied a new token or password yet.
            Err(ApiError::WrongLogin) => {
                let question = question(shared, peer, headers);
                let answer = relay::ask_leader(&whoami()?, &question).await;
                identity(answer.ok_or(ApiError::WrongLogin)?)
                    .await
                    .map_err(|_| ApiError::WrongLogin)
            }
            verified => verified.map(Who::User),
        },
        // Invalid credentials of a trusted client cost no hashing if the user does not exist, and
        // never rate-limit others at its address.
        (true, true) if !shared.api.store.read(|state| credentials.could_be_of(state)) => {
            Ok(Who::Machine)
        }
        (true, true) => {
            Ok(verify(shared, Peer::Unix, &credentials).await.map_or(Who::Machine, Who::User))
        }
    }
}

/// Authenticates a forwarded request by the user name that the forwarding node sent. Without a
/// name, that node has verified that the client has full access.
///
/// # Errors
/// The credentials are invalid, or the user no longer exists.
pub(crate) async fn passed_on(
    shared: &Shared,
    peer: Peer,
    user: Option<&str>,
    headers: &HeaderMap,
) -> Result<Who, ApiError> {
    match user {
        None => Ok(Who::Machine),
        Some(relay::UNCHECKED) => {
            let credentials = Credentials::of(headers).ok_or(ApiError::WrongLogin)?;
            verify(shared, peer, &credentials).await.map(Who::User)
        }
        Some(name) => {
            let login = shared.api.store.read(|state| login(state, name));
            login.map(Who::User).ok_or(ApiError::WrongLogin)
        }
    }
}

/// Returns whether the request carries a valid token of this user. The forwarding node's claim
/// alone is not enough.
pub(crate) fn proves(call: &Call, name: &str) -> bool {
    let store = &call.shared.api.store;
    match Credentials::of(&call.headers) {
        Some(Credentials::Token(token)) => passwords::is_of(store, &token, name),
        _ => false,
    }
}

/// How a user's request was authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authentication {
    Password,
    Token { expires_at: Option<Time> },
}

impl Authentication {
    /// The expiry of a new token, which must not outlast the token that creates it.
    pub(crate) fn limit(self, wanted: Option<Time>) -> Option<Time> {
        match self {
            Authentication::Password => wanted,
            Authentication::Token { expires_at } => wanted.into_iter().chain(expires_at).min(),
        }
    }
}

/// # Errors
/// The request's token has been removed meanwhile.
pub(crate) fn authentication(call: &Call, login: &Login) -> Result<Authentication, ApiError> {
    kind_of(&call.shared, login, Credentials::of(&call.headers))
}

fn kind_of(
    shared: &Shared,
    login: &Login,
    credentials: Option<Credentials>,
) -> Result<Authentication, ApiError> {
    let hash = credentials.and_then(|credentials| credentials.token_hash());
    let Some(hash) = hash else { return Ok(Authentication::Password) };
    shared.api.store.read(|state| {
        let mut tokens = state.users.get(&login.name).into_iter().flat_map(|u| u.tokens.values());
        let token = tokens.find(|token| token.sha256 == hash).ok_or(ApiError::WrongLogin)?;
        Ok(Authentication::Token { expires_at: token.expires_at })
    })
}

impl Logins {
    /// Verifies credentials that are not cached and returns their user. Password checks are queued
    /// and rate-limited.
    async fn check(
        &self,
        store: &Store,
        address: Option<IpAddr>,
        credentials: &Credentials,
    ) -> Result<Option<String>, ApiError> {
        let Logins { passwords, tries, .. } = self;
        // Tokens cannot be guessed, so only passwords are rate-limited.
        let guesser = address.filter(|_| matches!(credentials, Credentials::Password { .. }));
        let waits = || match guesser.and_then(|address| tries.waits(address)) {
            Some(seconds) => Err(ApiError::TooManyLogins { seconds }),
            None => Ok(()),
        };
        waits()?;
        let _turn = match credentials {
            Credentials::Token(_) => None,
            Credentials::Password { .. } => {
                let turn = passwords.turn().await.ok_or(ApiError::TooManyLogins { seconds: 1 })?;
                // While this check was queued, the same credentials may have been verified, or
                // other attempts from the address may have failed.
                if let Some(known) = passwords.remembered(store, credentials) {
                    return Ok(Some(known));
                }
                waits()?;
                Some(turn)
            }
        };
        let name = passwords.check(store, credentials).await;
        guesser.into_iter().for_each(|address| tries.note(address, name.is_some()));
        Ok(name)
    }
}

async fn verify(
    shared: &Shared,
    peer: Peer,
    credentials: &Credentials,
) -> Result<Arc<Login>, ApiError> {
    let (logins, store) = (shared.logins.clone(), shared.api.store.clone());
    let mut name = logins.passwords.remembered(&store, credentials);
    if name.is_none() {
        let (address, own) = (peer.address(), credentials.clone());
        // The check continues if the client disconnects. If it takes longer than the client's
        // timeout, the retry finds the cached result.
        let check = tokio::spawn(async move { logins.check(&store, address, &own).await });
        name = check.await.map_err(|_| ApiError::TooManyRequests)??;
    }
    let login = name.and_then(|name| shared.api.store.read(|state| login(state, &name)));
    login.ok_or(ApiError::WrongLogin)
}

/// Verifies a user name with a password or token from a form or request body.
///
/// # Errors
/// The credentials are invalid, or the client is rate-limited.
pub(crate) async fn typed(
    shared: &Shared,
    peer: Peer,
    name: &str,
    password: &str,
) -> Result<(Arc<Login>, Authentication), ApiError> {
    let password = Secret::new(password.as_bytes().to_vec());
    let credentials = Credentials::Password { name: name.to_string(), password };
    let login = verify(shared, peer, &credentials).await?;
    let authentication = kind_of(shared, &login, Some(credentials))?;
    Ok((login, authentication))
}

fn login(state: &State, name: &str) -> Option<Arc<Login>> {
    let rights = state.users.get(name)?.rights.clone();
    Some(Arc::new(Login { name: name.to_string(), rights }))
}

/// Has a master authenticate a request that this node cannot verify.
///
/// # Errors
/// No master is reachable, or the credentials are invalid.
pub(crate) async fn ask(call: &Call) -> Result<Who, ApiError> {
    let question = Call { aim: call.aim, ..question(&call.shared, call.peer, &call.headers) };
    let content = Content { body: axum::body::Body::empty(), upgrade: None };
    identity(settle(whoami()?, &question, content).await?).await
}

/// Boxed, because a handler may call [`ask`] in turn.
fn settle(
    target: Matched,
    call: &Call,
    content: Content,
) -> BoxFuture<'_, Result<Reply, ApiError>> {
    Box::pin(relay::settle(target, call, content))
}

fn whoami() -> Result<Matched, ApiError> {
    endpoint::find(&Method::GET, WHO_PATH).ok_or(ApiError::NoRoute)
}

/// A `whoami` request with a client's credentials, for a master to check.
fn question(shared: &Arc<Shared>, peer: Peer, headers: &HeaderMap) -> Call {
    let uri = Uri::from_static(WHO_PATH);
    Call {
        shared: shared.clone(),
        apart: None,
        peer,
        who: Who::Unchecked,
        aim: None,
        method: Method::GET,
        headers: credentials::alone(headers),
        query: Query::of(&uri),
        uri,
        path: WHO_PATH.into(),
        hangup: <_>::default(),
        access: <_>::default(),
    }
}

/// Read the response to a [`question`].
async fn identity(answer: Reply) -> Result<Who, ApiError> {
    let unavailable =
        || ApiError::NoMaster("no master is available to verify the credentials".into());
    if answer.status().is_server_error() {
        return Err(unavailable());
    }
    let answers = answer.status().is_success();
    let body = answer.into_body().collect().await.map_err(|_| unavailable())?.to_bytes();
    let who = serde_json::from_slice(&body).ok().filter(|_| answers);
    let WhoAmI { user, rights } = who.ok_or(ApiError::WrongLogin)?;
    Ok(match user {
        Some(name) => Who::User(Arc::new(Login { name, rights })),
        None => Who::Machine,
    })
}
