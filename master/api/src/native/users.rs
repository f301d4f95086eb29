//! Manages API users and their tokens.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::login::{self, Authentication, Login};
use crate::transport::body;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::command::{Command, UserChange};
use bramble_core::date::Moment;
use bramble_core::model::DAY_MS;
use bramble_core::model::{
    GroupId, Permissions, Role, State, Time, User, UserToken, is_login, is_user_name, token_id,
};
use bramble_protocol::native::{
    FirstUser, NewToken, PasswordChange, TOKEN_DAYS_DEFAULT, TokenChange, TokenView, UserUpdate,
    UserView, Users, WhoAmI,
};
use bramble_protocol::secret::Secret;
use bramble_protocol::timestamp;
use http::StatusCode;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

/// Minimum password length in characters.
const PASSWORD_MIN: usize = 8;
/// Maximum password length in bytes, which bounds the hashing time.
const PASSWORD_BYTES_MAX: usize = 1024;
const USER_BODY_HINT: &str =
    r#"{"password": "...", "rights": {"/shop": "operate"}}, with view, deploy, operate or admin"#;
/// Maximum lifetime of a token.
const DAYS_MAX: u32 = 3650;

pub(crate) fn whoami(call: &RequestContext) -> Result<WhoAmI, ApiError> {
    let of = |login: &Login| WhoAmI {
        user: Some(login.name.clone()),
        rights: login.permissions.clone(),
    };
    Ok(call.principal.user().map(of).unwrap_or_default())
}

pub(crate) fn users(call: &RequestContext) -> Result<Users, ApiError> {
    let users = call.api().store.read(|state| state.users.iter().map(view).collect());
    Ok(Users { users })
}

pub(crate) async fn put_user(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<Typed<UserView>, ApiError> {
    let name = validate_name(name)?;
    let bytes = body::read(&call.headers, body).await?;
    let UserUpdate { password, current_password, create, rights: permissions, grant, revoke } =
        read(&bytes, USER_BODY_HINT)?;
    let current_permissions =
        call.api().store.read(|state| Some(state.users.get(name)?.permissions.clone()));
    let exists = current_permissions.is_some();
    if exists && create {
        return Err(ApiError::Argument(format!("user '{name}' already exists")));
    }
    if password.is_some() && call.principal.user().is_some_and(|login| login.name == name) {
        require_password(call, current_password).await?;
    }
    if !exists && !grant.is_empty() && password.is_none() {
        return Err(ApiError::Argument("a new user needs a password".into()));
    }
    let password = match password {
        // An empty password removes it, leaving the user with tokens only.
        Some(password) if password.is_empty() => Some(password),
        Some(password) => Some(hash_password(password).await?),
        None => None,
    };
    if !exists && grant.is_empty() && permissions.as_ref().is_none_or(BTreeMap::is_empty) {
        let text = "a new user needs a role, for example {\"rights\": {\"/\": \"view\"}}";
        return Err(ApiError::Argument(text.into()));
    }
    let mut permissions = permissions.map(groups).transpose()?;
    if !grant.is_empty() || !revoke.is_empty() {
        let changed = permissions.get_or_insert(current_permissions.unwrap_or_default());
        let revoked = groups(revoke.into_iter().map(|group| (group, Role::View)).collect())?;
        changed.retain(|group, _| !revoked.contains_key(group));
        changed.extend(groups(grant)?);
    }
    if let Some(permissions) = &permissions {
        check_deploy_role(permissions)?;
    }
    commit(call, name, UserChange::Put { password, permissions }).await?;
    let status = if exists { StatusCode::OK } else { StatusCode::CREATED };
    user_response(call, name, status)
}

/// Creates the first user, an administrator of the whole cluster.
pub(crate) async fn put_administrator(
    call: &RequestContext,
    name: &str,
    password: &str,
) -> Result<(), ApiError> {
    let name = validate_name(name.trim())?;
    let (password, permissions) =
        (hash_password(password.to_string()).await?, (GroupId::root(), Role::Admin));
    let permissions = Some([permissions].into());
    commit(call, name, UserChange::Put { password: Some(password), permissions }).await?;
    Ok(())
}

/// `POST first-user`: returns the setup code for creating the first user in the web UI.
pub(crate) async fn first_user_code(call: &RequestContext) -> Result<FirstUser, ApiError> {
    let code = login::setup_code::code(call).await?;
    Ok(FirstUser { code })
}

pub(crate) async fn remove_user(call: &RequestContext, name: &str) -> Result<(), ApiError> {
    commit(call, validate_name(name)?, UserChange::Remove).await?;
    Ok(())
}

/// `PUT users/{user}/tokens/{token}`: creates a token. Only this response contains its value.
pub(crate) async fn put_token(
    call: &RequestContext,
    (user, name): (&str, &str),
    body: Body,
) -> Result<NewToken, ApiError> {
    let (user, name) = (validate_name(user)?, validate_name(name)?);
    let bytes = body::read(&call.headers, body).await?;
    let TokenChange { days, permanent, current_password } =
        if bytes.is_empty() { TokenChange::default() } else { read(&bytes, r#"{"days": 30}"#)? };
    if days.is_some_and(|days| permanent || !(1..=DAYS_MAX).contains(&days)) {
        let text = format!(
            "days must be between 1 and {DAYS_MAX}. For a token that never expires, set permanent instead"
        );
        return Err(ApiError::Argument(text));
    }
    if call
        .api()
        .store
        .read(|state| state.users.get(user).is_some_and(|user| user.tokens.contains_key(name)))
    {
        return Err(ApiError::TokenExists { user: user.into(), name: name.into() });
    }
    let created_at = call.api().store.date();
    let days = (!permanent).then(|| days.unwrap_or(TOKEN_DAYS_DEFAULT));
    let expires_at = days.map(|days| Time(created_at.0 + u64::from(days) * DAY_MS));
    let token = login::new_token();
    let stored =
        authentication_of(call, current_password).await?.derive(&token, created_at, expires_at);
    let expires_at = stored.expires_at;
    commit(call, user, UserChange::PutToken { name: name.into(), token: stored }).await?;
    Ok(NewToken {
        user: user.into(),
        name: name.into(),
        token: String::from_utf8_lossy(token.expose()).into_owned(),
        created_at: Some(timestamp::format(created_at)),
        expires_at: expires_at.map(timestamp::format),
    })
}

pub(crate) async fn remove_token(
    call: &RequestContext,
    (user, name): (&str, &str),
    derived: bool,
) -> Result<(), ApiError> {
    let change = UserChange::RemoveToken { name: validate_name(name)?.into(), derived };
    commit(call, validate_name(user)?, change).await?;
    Ok(())
}

/// `PUT whoami`: changes the requesting user's password.
pub(crate) async fn put_own_password(call: &RequestContext, body: Body) -> Result<(), ApiError> {
    let bytes = body::read(&call.headers, body).await?;
    let hint = r#"{"password": "...", "currentPassword": "..."}"#;
    let PasswordChange { password, current_password } = read(&bytes, hint)?;
    require_password(call, current_password).await?;
    let change =
        UserChange::Put { password: Some(hash_password(password).await?), permissions: None };
    commit(call, current_user(call)?, change).await?;
    Ok(())
}

/// `GET whoami/tokens`: the requesting user, with their tokens.
pub(crate) fn own_tokens(call: &RequestContext) -> Result<Typed<UserView>, ApiError> {
    user_response(call, current_user(call)?, StatusCode::OK)
}

/// `PUT whoami/tokens/{token}`: creates a token for the requesting user.
pub(crate) async fn put_own_token(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<NewToken, ApiError> {
    put_token(call, (current_user(call)?, name), body).await
}

pub(crate) async fn remove_own_token(
    call: &RequestContext,
    name: &str,
    derived: bool,
) -> Result<(), ApiError> {
    remove_token(call, (current_user(call)?, name), derived).await
}

/// Returns how the client authenticated, taking into account a password in the request body.
async fn authentication_of(
    call: &RequestContext,
    password: Option<String>,
) -> Result<Authentication, ApiError> {
    match (call.principal.user(), password) {
        (None, _) => Ok(Authentication::Password),
        (Some(user), None) => login::authentication(call, user),
        (Some(user), Some(password)) => {
            match login::verify_submitted(call, &user.name, &password).await {
                Ok((_, authentication)) => Ok(authentication),
                Err(ApiError::InvalidCredentials) => {
                    Err(ApiError::Forbidden("the current password is wrong"))
                }
                Err(error) => Err(error),
            }
        }
    }
}

/// Requires password authentication, so that a stolen token is not enough to take over an account.
async fn require_password(call: &RequestContext, password: Option<String>) -> Result<(), ApiError> {
    match authentication_of(call, password).await? {
        Authentication::Password => Ok(()),
        Authentication::Token { .. } => Err(ApiError::Forbidden(
            "changing your own password requires the current one in \"currentPassword\"",
        )),
    }
}

/// Returns whether a change would leave no administrator who can log in.
fn removes_last_admin(state: &State, name: &str, change: &UserChange, now: Moment) -> bool {
    let is_admin = |user: &User| {
        user.permissions.get(&GroupId::root()) == Some(&Role::Admin)
            && (user.password.is_some()
                || user.tokens.iter().any(|(name, t)| t.is_valid_at(now) && !is_login(name, t)))
    };
    let stays_admin = |(user_name, user): (&String, &User)| {
        let mut user = user.clone();
        if let UserChange::RemoveToken { name: token, derived: true } = change {
            user.tokens.retain(|_, other| !other.ancestors.contains(&token_id(name, token)));
        }
        match change.clone() {
            _ if user_name != name => {}
            UserChange::Remove => user.permissions.clear(),
            UserChange::RemoveToken { name, .. } => _ = user.tokens.remove(&name),
            UserChange::PutToken { .. } => {}
            UserChange::Put { password, permissions } => {
                user.permissions = permissions.unwrap_or(user.permissions);
                user.password = password.or(user.password).filter(|password| !password.is_empty());
            }
        }
        is_admin(&user)
    };
    state.users.values().any(is_admin) && !state.users.iter().any(stays_admin)
}

fn current_user(call: &RequestContext) -> Result<&str, ApiError> {
    let message = "you are not logged in as a user. Send a user name and password";
    call.principal
        .user()
        .map(|login| login.name.as_str())
        .ok_or_else(|| ApiError::Argument(message.into()))
}

async fn commit(call: &RequestContext, name: &str, change: UserChange) -> Result<(), ApiError> {
    // Two administrators must not remove each other at the same time.
    let _editing = call.shared.logins.editing.lock().await;
    let (store, now) = (&call.api().store, call.api().store.clock().moment());
    if call.principal.user().is_some()
        && store.read(|state| removes_last_admin(state, name, &change, now))
    {
        return Err(ApiError::Forbidden(
            "this would lock out the last administrator. Add another one first, or run the command \
             as root on a master",
        ));
    }
    change::commit(call, Command::ChangeUser { name: name.into(), change }).await.map(drop)
}

/// Parses a request body that should look like `hint`. Errors never quote the body, which may
/// contain a password.
fn read<T: DeserializeOwned>(bytes: &[u8], hint: &str) -> Result<T, ApiError> {
    serde_json::from_slice(bytes).map_err(|error| {
        ApiError::Argument(format!(
            "invalid request body: expected {hint} (line {}, column {})",
            error.line(),
            error.column()
        ))
    })
}

fn validate_name(name: &str) -> Result<&str, ApiError> {
    is_user_name(name).then_some(name).ok_or_else(|| {
        ApiError::Argument(format!(
            "invalid name '{name}': use letters, digits and '._-@', at most 64 bytes"
        ))
    })
}

async fn hash_password(password: String) -> Result<String, ApiError> {
    if password.chars().count() < PASSWORD_MIN || password.len() > PASSWORD_BYTES_MAX {
        return Err(ApiError::Argument(format!(
            "the password must have at least {PASSWORD_MIN} characters and at most \
             {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    let hash = login::hash(Secret::new(password.into_bytes())).await;
    hash.ok_or(ApiError::TooManyRequests)
}

fn groups(permissions: BTreeMap<String, Role>) -> Result<Permissions, ApiError> {
    permissions.into_iter().map(|(path, role)| Ok((group(&path)?, role))).collect()
}

pub(super) fn group(path: &str) -> Result<GroupId, ApiError> {
    let inner = path.trim_matches('/');
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | '/');
    if !inner.chars().all(is_allowed) || inner.contains("//") {
        let text = format!(
            "invalid group '{path}': use a path such as /shop, or / for the whole \
                     cluster"
        );
        return Err(ApiError::Argument(text));
    }
    Ok(GroupId::new(format!("/{inner}")))
}

fn check_deploy_role(permissions: &Permissions) -> Result<(), ApiError> {
    if permissions.get(&GroupId::root()) == Some(&Role::Deploy) {
        return Err(ApiError::Argument("the role deploy needs a group, as in deploy:/shop".into()));
    }
    Ok(())
}

fn user_response(
    call: &RequestContext,
    name: &str,
    status: StatusCode,
) -> Result<Typed<UserView>, ApiError> {
    let view = call.api().store.read(|state| state.users.get_key_value(name).map(view));
    // Another request may have removed it already.
    view.map_or_else(
        || Ok(Typed::empty(StatusCode::NO_CONTENT)),
        |view| Ok(Typed::json(status, &view)),
    )
}

fn view((name, user): (&String, &User)) -> UserView {
    let token = |(name, token): (&String, &UserToken)| TokenView {
        name: name.clone(),
        created_at: timestamp::format(token.created_at),
        expires_at: token.expires_at.map(timestamp::format),
        derived_from: token.ancestors.iter().cloned().collect(),
    };
    UserView {
        name: name.clone(),
        rights: user.permissions.clone(),
        has_password: user.password.is_some(),
        tokens: user.tokens.iter().map(token).collect(),
        created_at: timestamp::format(user.created_at),
    }
}
