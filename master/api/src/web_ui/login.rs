//! Web UI login: the form, the first user of a new cluster, and the session cookie.

use super::{language, page};
use crate::access::{Channel, Peer, ProxyEvidence};
use crate::call::{RequestContext, Shared};
use crate::change;
use crate::error::ApiError;
use crate::login::{self, SESSION_COOKIE, setup_code};
use crate::native;
use crate::relay::Origin;
use crate::transport::accept::{self, HTML, JSON};
use crate::transport::body;
use crate::transport::query::Query;
use crate::transport::reply::{self, Reply};
use axum::body::Body;
use bramble_core::command::{Command, UserChange};
use bramble_core::model::DAY_MS;
use bramble_core::model::{State, Time};

use bramble_protocol::operations as op;
use bramble_protocol::secret::Secret;
use bramble_ui::{Language, LoginError, LoginForm, LoginStage};
use http::header::{HOST, LOCATION, ORIGIN, REFERER, SET_COOKIE};
use http::{HeaderValue, Method, Request, StatusCode};

/// Lifetime of a web UI session in days.
const LOGIN_DAYS: u64 = 30;

fn redirect(path: &str) -> Option<Reply> {
    let mut response = reply::empty(StatusCode::SEE_OTHER);
    response.headers_mut().insert(LOCATION, HeaderValue::from_str(path).ok()?);
    Some(response)
}

/// Returns whether a browser is requesting an HTML page of the web UI.
fn is_page_request(request: &Request<Body>) -> bool {
    request.method() == Method::GET && is_navigation(request)
}

fn is_navigation(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let is_page = path == "/" || path == "/ui" || path.starts_with("/ui/");
    is_page && accept::negotiate(request.headers(), &[JSON, HTML]) == Some(HTML)
}

/// Returns the language of a browser that has submitted a form, and so shows the response as a page.
pub(crate) fn form_language(request: &Request<Body>) -> Option<Language> {
    (request.method() == Method::POST && is_navigation(request))
        .then(|| language(request.headers()))
}

/// Shows the login form in response to a form that the cluster cannot serve.
pub(crate) fn unavailable(language: Language, error: &ApiError, is_rejected: bool) -> Reply {
    let stage = if is_rejected { LoginStage::Rejected } else { LoginStage::NoLeader };
    let message = error.message();
    let shown = Some((LoginError::Invalid(&message), ""));
    let form = LoginForm { next: "/ui/", error: shown, stage };
    page(error.status(), bramble_ui::login(language, form))
}

/// Redirects an unauthenticated browser to the login form.
pub(crate) fn redirect_to_login(request: &Request<Body>) -> Option<Reply> {
    let path = request.uri().path();
    let next = if path.starts_with("/ui/") { path } else { "/ui/" };
    is_page_request(request).then(|| redirect(&format!("/ui/login?next={next}")))?
}

/// Redirects a remote browser to HTTPS, so that it does not send passwords in clear text.
///
/// A browser that comes from one of this node's HTTP pages gets a link instead. It may be following
/// the redirect of a form, and `form-action 'self'` would silently block a change of the scheme.
pub(crate) fn redirect_to_https(
    shared: &Shared,
    origin: &Origin,
    request: &Request<Body>,
) -> Option<Reply> {
    let is_remote_plaintext = match origin.forward_target {
        None => origin.channel != Channel::Tls && !origin.peer.is_local(),
        // An agent without a certificate leaves this to the master.
        Some(_) => origin.agent.is_some() && origin.channel == Channel::Plain,
    };
    if !is_remote_plaintext || shared.open_api || !is_page_request(request) {
        return None;
    }
    // An HTTP proxy terminates TLS itself, so a redirect would loop or name a port without TLS.
    if matches!(origin.peer, Peer::Proxied(_, ProxyEvidence::Header(_)))
        || request.headers().get("x-forwarded-proto").is_some_and(|scheme| scheme == "https")
    {
        return None;
    }
    (shared.api.tls)(None)?;
    let host = request.headers().get(HOST)?.to_str().ok()?;
    let url = format!("https://{host}{}", request.uri().path_and_query()?);
    let referer = request.headers().get(REFERER).and_then(|referer| referer.to_str().ok());
    if referer.is_some_and(|referer| referer.starts_with(&format!("http://{host}/"))) {
        let html = bramble_ui::continue_to_https(language(request.headers()), &url);
        return Some(page(StatusCode::OK, html));
    }
    redirect(&url)
}

/// Returns the form for a visitor. One who `wants_setup` gets that of the first administrator even if there are other users.
fn stage(shared: &Shared, wants_setup: bool) -> Result<LoginStage, ApiError> {
    let (has_users, has_administrator) =
        shared.api.store.read(|state| (!state.users.is_empty(), state.has_administrator()));
    Ok(match () {
        () if has_administrator || (has_users && !wants_setup) => LoginStage::HasUsers,
        () if shared.setup_code.is_some() || setup_code::stored_code(shared)?.is_some() => {
            LoginStage::FirstUser
        }
        () => LoginStage::NoUsers,
    })
}

/// Shows the form again with an error that the user can correct. Other errors are returned.
fn reject(
    call: &RequestContext,
    (next, wants_setup): (&str, bool),
    username: &str,
    error: ApiError,
) -> Result<Reply, ApiError> {
    let message = error.message();
    let (status, shown) = match &error {
        ApiError::InvalidCredentials => (StatusCode::FORBIDDEN, LoginError::Credentials),
        ApiError::HasUsers => (StatusCode::FORBIDDEN, LoginError::HasUsers),
        ApiError::Argument(message) => (StatusCode::FORBIDDEN, LoginError::Invalid(message)),
        ApiError::PlainCredentials => (error.status(), LoginError::Invalid(&message)),
        ApiError::TooManyLogins { seconds } => {
            (error.status(), LoginError::RateLimited { seconds: *seconds })
        }
        _ => return Err(error),
    };
    let form = LoginForm {
        next,
        error: Some((shown, username)),
        stage: stage(&call.shared, wants_setup)?,
    };
    Ok(page(status, bramble_ui::login(language(&call.headers), form)))
}

/// `GET /ui/login`.
pub(crate) fn login_form(call: &RequestContext, op: &op::UiLoginForm) -> Result<Reply, ApiError> {
    let next = op.next.as_deref().unwrap_or("/ui/");
    let stage = match stage(&call.shared, op.setup)? {
        _ if call.api().dismissal().is_some() => LoginStage::Rejected,
        LoginStage::HasUsers if call.api().lacks_leader() => LoginStage::NoLeader,
        LoginStage::HasUsers if op.created => LoginStage::UserCreated,
        stage => stage,
    };
    Ok(page(
        StatusCode::OK,
        bramble_ui::login(language(&call.headers), LoginForm { next, error: None, stage }),
    ))
}

pub(super) async fn fields(call: &RequestContext, body: Body) -> Result<Query, ApiError> {
    let bytes = body::read(&call.headers, body).await?;
    Ok(Query::from_form(&String::from_utf8_lossy(&bytes)))
}

/// `POST /ui/login`: verifies the login form and starts a session.
pub(crate) async fn log_in(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let form = fields(call, body).await?;
    let field = |name| form.get(name).unwrap_or_default();
    let next = field("next");
    let (login, authentication) =
        match login::verify_submitted(call, field("user"), field("password")).await {
            Ok(login) => login,
            Err(error) => return reject(call, (next, false), field("user"), error),
        };
    let (token, created_at) = (login::new_token(), call.api().store.date());
    let stored =
        authentication.derive(&token, created_at, Some(Time(created_at.0 + LOGIN_DAYS * DAY_MS)));
    let name = format!("page-{}", &stored.sha256[..8]);
    let change = UserChange::PutToken { name: name.clone(), token: stored };
    change::commit(call, Command::ChangeUser { name: login.name.clone(), change }).await?;
    crate::audit::record_login(call, &login.name, name);
    // Never redirect to another site.
    let next = if next.starts_with("/ui/") { next } else { "/ui/" };
    let mut response = redirect(next).ok_or(ApiError::NoRoute)?;
    let token = String::from_utf8_lossy(token.expose()).into_owned();
    set_session_cookie(call, &mut response, &token, LOGIN_DAYS * DAY_MS / 1000);
    Ok(response)
}

/// `POST /ui/first-user`: creates an administrator from the setup code, then redirects to the login
/// page, which confirms it.
pub(crate) async fn first_user(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    let form = fields(call, body).await?;
    let field = |name| form.get(name).unwrap_or_default();
    if let Err(error) = login::check_channel(&call.shared, call.peer, call.channel) {
        return reject(call, ("/ui/", true), field("user"), error);
    }
    if call.api().store.read(State::has_administrator) {
        return reject(call, ("/ui/", true), field("user"), ApiError::HasUsers);
    }
    let created = match setup_code::check(&call.shared, call.peer, field("code")).await {
        Ok(()) => native::put_administrator(call, field("user"), field("password")).await,
        Err(error) => Err(error),
    };
    match created {
        Ok(()) => {
            setup_code::delete_code(call).await?;
            redirect("/ui/login?created=true").ok_or(ApiError::NoRoute)
        }
        Err(error) => reject(call, ("/ui/", true), field("user"), error),
    }
}

/// `POST /ui/logout`.
pub(crate) async fn log_out(call: &RequestContext) -> Result<Reply, ApiError> {
    let hash = login::cookie(&call.headers)
        .map(|token| login::token_hash(&Secret::new(token.as_bytes().to_vec())));
    if let (Some(login), Some(hash)) = (call.principal.user(), hash) {
        let name = format!("page-{}", &hash[..8]);
        let change = UserChange::RemoveToken { name, derived: false };
        change::commit(call, Command::ChangeUser { name: login.name.clone(), change }).await?;
    }
    let mut response = redirect("/ui/login").ok_or(ApiError::NoRoute)?;
    set_session_cookie(call, &mut response, "", 0);
    Ok(response)
}

/// Sets the session cookie, which scripts and other sites cannot access.
fn set_session_cookie(call: &RequestContext, response: &mut Reply, token: &str, seconds: u64) {
    // The request may have been forwarded, so only the Origin header shows whether the browser used
    // HTTPS.
    let origin = call.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok());
    let secure = if origin.is_some_and(|o| o.starts_with("https://")) { "; Secure" } else { "" };
    let cookie = format!(
        "{SESSION_COOKIE}={token}; Path=/ui; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}"
    );
    if let Ok(cookie) = HeaderValue::from_str(&cookie) {
        response.headers_mut().insert(SET_COOKIE, cookie);
    }
}
