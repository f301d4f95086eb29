//! Authenticates requests: the client is either local, or a user with a password or token.
//!
//! The node that receives a request authenticates it. A node without the cluster state leaves that
//! to the master to which it forwards the request.

mod credentials;
mod passwords;
mod relayed;
pub(crate) mod revocation;
pub(crate) mod setup_code;
mod throttle;

pub(crate) use credentials::{SESSION_COOKIE, cookie, remove_credentials, token_hash};
pub(crate) use passwords::{hash, new_token};
pub(crate) use relayed::authenticate_relayed;

use super::access::{self, Channel, Peer};
use super::call::{Content, Shared};
use super::endpoint::RouteMatch;
use super::error::ApiError;
use super::transport::reply::Reply;
use super::{audit, endpoint, relay, transition};
use crate::call::RequestContext;
use bramble_core::model::{
    AgentId, GroupId, Permissions, Role, State, TaskId, Time, UserToken, token_id,
};
use bramble_master::masters::LeaderRoute;
use bramble_master::store::Store;
use bramble_protocol::native::{ErrorResponse, WhoAmI};
use bramble_protocol::operations::{self as op, Operation};
use bramble_protocol::secret::Secret;
use bramble_protocol::settings::ALLOW_HTTP_CREDENTIALS;
pub(crate) use credentials::Credentials;
use futures_util::future::BoxFuture;
use http::header::{ORIGIN, WWW_AUTHENTICATE};
use http::{HeaderMap, Method, Uri};
use http_body_util::BodyExt;
use passwords::Passwords;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};
use throttle::LoginThrottle;

/// The endpoint at which masters identify a client.
const WHOAMI_PATH: &str = op::GetCurrentUser::ENDPOINT.path;

/// The identity of a client for authorization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// The owner of this node's socket, or any client with `open-api`. Has full access to what this node serves.
    Trusted,
    /// Root or the node's user at a master's loopback address. Manages apps until an administrator can log in.
    Loopback,
    /// An agent, for a client without credentials.
    Agent(AgentId),
    User(Arc<Login>),
    /// A client with credentials that only a master can verify.
    Unverified,
    /// A client without access, on a path whose handler decides for itself. It has the client's task,
    /// if it is one on the node that it contacted.
    Guest(Option<TaskId>),
}

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) name: String,
    pub(crate) permissions: Permissions,
}

/// Authentication state shared by all requests.
#[derive(Default)]
pub(crate) struct Logins {
    passwords: Passwords,
    throttle: LoginThrottle,
    /// Held while changing users or generating the setup code for the first user.
    pub(crate) editing: tokio::sync::Mutex<()>,
}

impl Principal {
    pub(crate) fn user(&self) -> Option<&Login> {
        match self {
            Principal::User(login) => Some(login),
            _ => None,
        }
    }

    /// Returns the permissions that bound the client. Others have full access, or rules of their own.
    pub(crate) fn limits(&self) -> Option<&Login> {
        static OF_LOOPBACK: LazyLock<Login> = LazyLock::new(|| Login {
            name: "a client without credentials".into(),
            permissions: [(GroupId::root(), Role::Operate)].into(),
        });
        if *self == Principal::Loopback { Some(&OF_LOOPBACK) } else { self.user() }
    }

    pub(crate) fn agent(&self) -> Option<&AgentId> {
        match self {
            Principal::Agent(id) => Some(id),
            _ => None,
        }
    }
}

/// Authenticates a request that this node received directly from the client.
///
/// # Errors
/// The client may not use the API, or its credentials are invalid.
pub(crate) async fn authenticate(
    shared: &Arc<Shared>,
    peer: Peer,
    method: &Method,
    headers: &HeaderMap,
) -> Result<Principal, ApiError> {
    let credentials = Credentials::of(headers);
    access::check(peer, method, headers, shared.open_api, credentials.is_some())?;
    let implicit = implicit_principal(shared, peer);
    let Some(credentials) = credentials else { return implicit.ok_or(ApiError::LoginRequired) };
    // Browsers attach the cookie automatically, so require the Origin header to prevent CSRF.
    if access::is_mutating(method, headers)
        && credentials::cookie(headers).is_some()
        && !headers.contains_key(ORIGIN)
    {
        return Err(ApiError::ForeignOrigin { origin: "an unknown site".into() });
    }
    match implicit {
        _ if !shared.api.is_master() => Ok(implicit.unwrap_or(Principal::Unverified)),
        None => verify_current(shared, peer, headers).await,
        // A client that needs no credentials may send any. They cost no hashing if the user does not exist, and
        // never rate-limit others at its address.
        Some(implicit) if !shared.api.store.read(|state| credentials.could_match_user(state)) => {
            Ok(implicit)
        }
        Some(implicit) => {
            let limited_as = if implicit == Principal::Loopback { peer } else { Peer::Unix };
            Ok(verify(shared, limited_as, &credentials, false)
                .await
                .map_or(implicit, Principal::User))
        }
    }
}

/// Returns the rights that a client of this node has without credentials.
fn implicit_principal(shared: &Shared, peer: Peer) -> Option<Principal> {
    match peer {
        _ if shared.open_api || peer == Peer::Unix => Some(Principal::Trusted),
        _ if !peer.is_local() => None,
        _ if !shared.api.is_master() => Some(Principal::Unverified),
        _ if transition::is_closed(shared) && shared.api.store.read(State::has_administrator) => {
            None
        }
        // Tasks run as the node's user, who has the socket too.
        _ if shared.is_trial => Some(Principal::Trusted),
        _ => Some(Principal::Loopback),
    }
}

/// Verifies a request's credentials on a master. A follower asks the leader, because it may not have applied a
/// new token or password yet.
async fn verify_current(
    shared: &Arc<Shared>,
    peer: Peer,
    headers: &HeaderMap,
) -> Result<Principal, ApiError> {
    let credentials = Credentials::of(headers).ok_or(ApiError::InvalidCredentials)?;
    let is_follower = matches!(*shared.api.masters.leader_route().borrow(), LeaderRoute::Remote(_));
    match verify(shared, peer, &credentials, !is_follower).await {
        Err(ApiError::InvalidCredentials) => {
            // A local address would make the leader take the client for a trusted one.
            let peer =
                Peer::remote((peer.address().unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0).into());
            let response =
                relay::query_leader(&whoami()?, &whoami_request(shared, peer, headers)).await;
            let principal = identity(response.ok_or(ApiError::InvalidCredentials)?).await;
            principal
                .ok()
                .filter(|principal| principal.user().is_some())
                .ok_or(ApiError::InvalidCredentials)
        }
        verified => verified.map(Principal::User),
    }
}

/// Returns whether this master takes credentials that have arrived on `channel`.
pub(crate) fn accepts_credentials(shared: &Shared, channel: Channel) -> bool {
    channel != Channel::Plain || shared.open_api || shared.api.store.setting(ALLOW_HTTP_CREDENTIALS)
}

/// Checks the channel of a request that has credentials.
///
/// # Errors
/// They have crossed the network in plain text.
pub(crate) fn check_channel(shared: &Shared, peer: Peer, channel: Channel) -> Result<(), ApiError> {
    if accepts_credentials(shared, channel) {
        return Ok(());
    }
    transition::refuse(shared, peer.address(), ApiError::PlainCredentials)
}

/// Returns whether the request carries a valid token of this user. The forwarding node's claim
/// alone is not enough.
pub(crate) fn has_token_of(call: &RequestContext, name: &str) -> bool {
    let store = &call.shared.api.store;
    match Credentials::of(&call.headers) {
        Some(Credentials::Token(token)) => passwords::token_belongs_to(store, &token, name),
        _ => false,
    }
}

/// Returns the name of the token with which a user's request was made.
pub(crate) fn token_name(call: &RequestContext) -> Option<String> {
    let login = call.principal.user()?;
    let hash = Credentials::of(&call.headers)?.token_hash()?;
    call.shared.api.store.read(|state| {
        let mut tokens = state.users.get(&login.name)?.tokens.iter();
        tokens.find(|(_, token)| token.sha256 == hash).map(|(name, _)| name.clone())
    })
}

/// How a user's request was authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Authentication {
    Password,
    Token { id: String, expires_at: Option<Time> },
}

impl Authentication {
    /// Returns the record of a new token, which cannot outlive the token that was used to create it.
    pub(crate) fn derive(
        self,
        token: &Secret,
        created_at: Time,
        expiry: Option<Time>,
    ) -> UserToken {
        let (ancestors, limit) = match self {
            Authentication::Password => ([].into(), None),
            Authentication::Token { id, expires_at } => ([id].into(), expires_at),
        };
        let expires_at = expiry.into_iter().chain(limit).min();
        UserToken { sha256: token_hash(token), created_at, expires_at, ancestors }
    }
}

/// Returns how a user's request was authenticated.
///
/// # Errors
/// The request's token has since been revoked.
pub(crate) fn authentication(
    call: &RequestContext,
    login: &Login,
) -> Result<Authentication, ApiError> {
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
        let mut tokens = state.users.get(&login.name).into_iter().flat_map(|u| &u.tokens);
        let (name, token) =
            tokens.find(|(_, token)| token.sha256 == hash).ok_or(ApiError::InvalidCredentials)?;
        Ok(Authentication::Token { id: token_id(&login.name, name), expires_at: token.expires_at })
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
        let Logins { passwords, throttle, .. } = self;
        // Tokens cannot be guessed, so only passwords are rate-limited.
        let throttle_address =
            address.filter(|_| matches!(credentials, Credentials::Password { .. }));
        let check_throttle =
            || match throttle_address.and_then(|address| throttle.retry_after(address)) {
                Some(seconds) => Err(ApiError::TooManyLogins { seconds }),
                None => Ok(()),
            };
        check_throttle()?;
        let _permit = match credentials {
            Credentials::Token(_) => None,
            Credentials::Password { .. } => {
                let permit =
                    passwords.acquire().await.ok_or(ApiError::TooManyLogins { seconds: 1 })?;
                // While this check was queued, the same credentials may have been verified, or
                // other attempts from the address may have failed.
                if let Some(cached) = passwords.cached_user(store, credentials) {
                    return Ok(Some(cached));
                }
                check_throttle()?;
                Some(permit)
            }
        };
        let name = passwords.check(store, credentials).await;
        if let Some(address) = throttle_address {
            throttle.record(address, name.is_some());
        }
        Ok(name)
    }
}

/// `is_final` says whether a failure refuses the client, which the journal then records.
async fn verify(
    shared: &Shared,
    peer: Peer,
    credentials: &Credentials,
    is_final: bool,
) -> Result<Arc<Login>, ApiError> {
    let (logins, store) = (shared.logins.clone(), shared.api.store.clone());
    let mut name = logins.passwords.cached_user(&store, credentials);
    if name.is_none() {
        let (address, owned_credentials) = (peer.address(), credentials.clone());
        // The check continues if the client disconnects. If it takes longer than the client's
        // timeout, the retry finds the cached result.
        let check =
            tokio::spawn(async move { logins.check(&store, address, &owned_credentials).await });
        name = check.await.map_err(|_| ApiError::TooManyRequests)??;
    }
    let login = name.and_then(|name| shared.api.store.read(|state| login(state, &name)));
    if login.is_none() && is_final {
        audit::record_refused_login(shared, peer, credentials);
    }
    login.ok_or(ApiError::InvalidCredentials)
}

/// Verifies a user name with a password or token from a form or request body.
///
/// # Errors
/// The credentials are invalid, or the client is rate-limited.
pub(crate) async fn verify_submitted(
    call: &RequestContext,
    name: &str,
    password: &str,
) -> Result<(Arc<Login>, Authentication), ApiError> {
    let (shared, peer) = (&call.shared, call.peer);
    check_channel(shared, peer, call.channel)?;
    let password = Secret::new(password.as_bytes().to_vec());
    let credentials = Credentials::Password { name: name.to_string(), password };
    let login = verify(shared, peer, &credentials, true).await?;
    let authentication = kind_of(shared, &login, Some(credentials))?;
    Ok((login, authentication))
}

fn login(state: &State, name: &str) -> Option<Arc<Login>> {
    let permissions = state.users.get(name)?.permissions.clone();
    Some(Arc::new(Login { name: name.to_string(), permissions }))
}

/// Asks a master to authenticate a request that this node cannot verify.
///
/// # Errors
/// No master is reachable, or the credentials are invalid.
pub(crate) async fn verify_on_master(call: &RequestContext) -> Result<Principal, ApiError> {
    let request = RequestContext {
        forward_target: call.forward_target,
        channel: call.channel,
        ..whoami_request(&call.shared, call.peer, &call.headers)
    };
    let content = Content { body: axum::body::Body::empty(), upgrade: None };
    identity(route_boxed(whoami()?, &request, content).await?).await
}

/// Routes a request. The future is boxed because a handler may call [`verify_on_master`]
/// recursively.
fn route_boxed(
    target: RouteMatch,
    call: &RequestContext,
    content: Content,
) -> BoxFuture<'_, Result<Reply, ApiError>> {
    Box::pin(relay::route_request(target, call, content))
}

fn whoami() -> Result<RouteMatch, ApiError> {
    endpoint::find(&Method::GET, WHOAMI_PATH).ok_or(ApiError::NoRoute)
}

/// Builds a `whoami` request with a client's credentials for a master to verify.
fn whoami_request(shared: &Arc<Shared>, peer: Peer, headers: &HeaderMap) -> RequestContext {
    RequestContext {
        peer,
        principal: Principal::Unverified,
        headers: credentials::credential_headers(headers),
        ..RequestContext::internal(shared, Method::GET, Uri::from_static(WHOAMI_PATH))
    }
}

/// Parses the response to a [`whoami_request`].
async fn identity(response: Reply) -> Result<Principal, ApiError> {
    let unavailable =
        || ApiError::NoMaster("no master is available to verify the credentials".into());
    if response.status().is_server_error() {
        return Err(unavailable());
    }
    let (status, challenges) =
        (response.status(), response.headers().contains_key(WWW_AUTHENTICATE));
    let body = response.into_body().collect().await.map_err(|_| unavailable())?.to_bytes();
    if !status.is_success() {
        let ErrorResponse { message, .. } =
            serde_json::from_slice(&body).map_err(|_| unavailable())?;
        return Err(ApiError::RefusedByMaster { status, message, challenges });
    }
    let WhoAmI { user, rights: permissions } =
        serde_json::from_slice(&body).map_err(|_| unavailable())?;
    Ok(match user {
        Some(name) => Principal::User(Arc::new(Login { name, permissions })),
        None => Principal::Trusted,
    })
}
