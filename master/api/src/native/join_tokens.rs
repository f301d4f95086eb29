//! Issues and revokes the tokens with which nodes join.

use super::restrictions::parse_address;
use super::{invalid, key_rotation, parse};
use crate::call::RequestContext;
use crate::change::{self, with_propose_timeout};
use crate::error::ApiError;
use crate::transition;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::{
    DAY_MS, IssuedToken, JOIN_TOKENS_MAX, OverlayTransport, RestrictionChange, TokenRole,
};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::units::parse_duration;
use bramble_net::JoinToken;
use bramble_protocol::native::{AgentTokenRequest, JoinTokenRequest, NEVER_EXPIRES, Token};

const TTL_MS_MAX: u64 = 365 * DAY_MS;

/// `GET token`.
pub(crate) async fn default_token(call: &RequestContext) -> Result<Token, ApiError> {
    issue(call, TokenRole::Master, None).await
}

/// `POST token`.
pub(crate) async fn create(call: &RequestContext, body: Body) -> Result<Token, ApiError> {
    let JoinTokenRequest { role, ttl } = parse(call, body).await?;
    match role.unwrap_or(TokenRole::Master) {
        TokenRole::Restricted => Err(invalid(
            "role",
            "must be master or agent. For a restricted agent, use token/agents",
        )),
        role => issue(call, role, ttl.as_deref()).await,
    }
}

/// `POST token/agents`.
pub(crate) async fn create_restricted(
    call: &RequestContext,
    body: Body,
) -> Result<Token, ApiError> {
    let AgentTokenRequest { ttl, address } = parse(call, body).await?;
    let (ttl_ms, address) =
        (parse_ttl(ttl.as_deref())?, parse_address(&address.unwrap_or_default())?);
    if call
        .api()
        .store
        .read(|state| state.settings.network_transport == Some(OverlayTransport::Plain))
    {
        return Err(ApiError::Argument(
            "a restricted agent needs network-transport=wireguard".into(),
        ));
    }
    commit(call, TokenRole::Restricted, Some(ttl_ms), address).await
}

/// `POST token/rotate`: revokes all tokens, and issues a new one.
pub(crate) async fn rotate(call: &RequestContext) -> Result<Token, ApiError> {
    with_propose_timeout(call.api().master()?.administration.rotate_token()).await??;
    default_token(call).await
}

/// Issues a token for masters or for agents. It admits any number of nodes.
pub(crate) async fn issue(
    call: &RequestContext,
    role: TokenRole,
    ttl: Option<&str>,
) -> Result<Token, ApiError> {
    if call.shared.is_trial {
        return Err(ApiError::Forbidden(
            "no node can join a node in trial mode (--isolation none). Start a cluster with `sudo bramble up`",
        ));
    }
    let ttl_ms = if ttl == Some(NEVER_EXPIRES) { None } else { Some(parse_ttl(ttl)?) };
    if !transition::is_closed(&call.shared) {
        // The other masters know only the cluster's own token.
        if role != TokenRole::Master || (ttl.is_some() && ttl_ms.is_some()) {
            return Err(ApiError::UpgradeFirst("tokens with a role or an expiry"));
        }
        key_rotation::settle(call).await;
        return Ok(Token {
            token: (call.api().master()?.token)().ok_or(ApiError::NoToken)?,
            expires_at: None,
        });
    }
    if ttl_ms.is_none()
        && call.api().store.read(|state| state.lasting_tokens(role)) >= JOIN_TOKENS_MAX
    {
        let error = ApiError::Argument(format!("{JOIN_TOKENS_MAX} tokens never expire already"));
        return Err(
            error.with_remedy(Remedy::run("reuse one, or revoke all", Operation::RotateJoinToken))
        );
    }
    commit(call, role, ttl_ms, None).await
}

fn parse_ttl(ttl: Option<&str>) -> Result<u64, ApiError> {
    ttl.map_or(Some(DAY_MS), |text| u64::try_from(parse_duration(text)?.as_millis()).ok())
        .filter(|ms| (1000..=TTL_MS_MAX).contains(ms))
        .ok_or_else(|| invalid("ttl", "must be a duration from 1s to 365d"))
}

async fn commit(
    call: &RequestContext,
    role: TokenRole,
    ttl_ms: Option<u64>,
    address: Option<String>,
) -> Result<Token, ApiError> {
    key_rotation::settle(call).await;
    let store = &call.api().store;
    let generated =
        store.read(|state| JoinToken::generate(&state.cluster.as_ref()?.ca_certificate).ok());
    let secret = JoinToken { role, ..generated.ok_or(ApiError::NoToken)? };
    let expires_at = ttl_ms.map(|ms| store.date().plus_ms(ms));
    let token = IssuedToken { expires_at, address, used_by: None, role };
    let change = RestrictionChange::CreateToken { sha256: secret.secret_sha256(), token };
    change::commit(call, Command::Restrict(change.into())).await?;
    Ok(Token { token: secret.to_string(), expires_at: expires_at.map(|date| date.to_timestamp()) })
}
