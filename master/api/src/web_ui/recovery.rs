//! Lets an administrator make a surviving master the only one, as `bramble recover` does.

use super::{language, page};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::login;
use crate::transport::reply::Reply;
use axum::body::Body;
use bramble_core::model::{Role, role_at};

use bramble_ui::RecoveryStage;
use http::StatusCode;
use std::time::Duration;

/// How long a master must have no leader before it is recovered. An election takes much less.
pub const LEADERLESS_MIN: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn show(call: &RequestContext, status: StatusCode, stage: RecoveryStage<'_>) -> Reply {
    page(status, bramble_ui::recovery(language(&call.headers), &call.shared.hostname, stage))
}

/// A master that the cluster has rejected has old data, and would compete with the leader that has rejected it.
fn ineligible(call: &RequestContext, status: StatusCode) -> Option<Reply> {
    if !call.api().is_master() {
        return Some(show(call, status, RecoveryStage::NotMaster));
    }
    let reason = call.api().dismissal()?.message();
    Some(show(call, status, RecoveryStage::Rejected(&reason)))
}

/// `GET /ui/recover`.
pub(crate) fn form(call: &RequestContext) -> Result<Reply, ApiError> {
    if let Some(refusal) = ineligible(call, StatusCode::OK) {
        return Ok(refusal);
    }
    let stage = if call.api().lacks_leader() {
        RecoveryStage::Form(call.shared.recovery.failure.as_deref())
    } else {
        RecoveryStage::HasLeader
    };
    Ok(show(call, StatusCode::OK, stage))
}

/// `POST /ui/recover`.
pub(crate) async fn recover(call: &RequestContext, body: Body) -> Result<Reply, ApiError> {
    if let Some(refusal) = ineligible(call, StatusCode::CONFLICT) {
        return Ok(refusal);
    }
    let form = super::login::fields(call, body).await?;
    let field = |name| form.get(name).unwrap_or_default();
    let refuse = |status, message: &str| Ok(show(call, status, RecoveryStage::Form(Some(message))));
    let user = match login::verify_submitted(call, field("user"), field("password")).await {
        Ok((login, _)) if role_at(&login.permissions, "/") == Some(Role::Admin) => {
            login.name.clone()
        }
        Ok(_) => {
            return refuse(StatusCode::FORBIDDEN, "only an administrator can recover the cluster");
        }
        Err(error) => return refuse(StatusCode::FORBIDDEN, &error.message()),
    };
    // A cluster address may have moved to another master since the form was shown.
    if field("node") != call.shared.hostname {
        return refuse(StatusCode::CONFLICT, "confirm that the other masters are lost");
    }
    let elected = async {
        while call.api().lacks_leader() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(LEADERLESS_MIN, elected).await.is_ok() {
        return Ok(show(call, StatusCode::CONFLICT, RecoveryStage::Unneeded));
    }
    // The rejection may have arrived during the wait.
    if let Some(refusal) = ineligible(call, StatusCode::CONFLICT) {
        return Ok(refusal);
    }
    tracing::warn!(user, "recovering the cluster from this master");
    crate::audit::record_recovery(call, user);
    call.shared.recovery.requested.cancel();
    Ok(show(call, StatusCode::ACCEPTED, RecoveryStage::Restarting))
}
