//! Stores, lists and removes secrets. Responses never contain a value.

use crate::authorization;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::accept::has_json_content_type;
use crate::transport::body;
use crate::transport::response::Typed;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::{SecretRecord, State, secret_name};
use bramble_core::remedy::{Operation, Remedy};
use bramble_net::{HttpsCa, certificate_of};
use bramble_protocol::native::{HttpsCaResponse, SecretView, Secrets};
use bramble_protocol::secret::{SECRET_BYTES_MAX, Secret};
use bramble_protocol::settings;
use bramble_protocol::timestamp;
use bramble_protocol::{HTTPS_CA_SECRET, is_cluster_secret};
use http::StatusCode;
use serde_json::Value;

pub(crate) fn list(call: &RequestContext) -> Result<Secrets, ApiError> {
    Ok(call.api().store.read(|state| Secrets {
        secrets: state.listed_secrets().map(|(name, record)| view(state, name, record)).collect(),
    }))
}

/// `PUT secrets/{name}`: the body is the value, or `{"value": "..."}` if the content type is JSON.
pub(crate) async fn put(
    call: &RequestContext,
    name: &str,
    body: Body,
    if_changed: bool,
) -> Result<Typed<SecretView>, ApiError> {
    let name = validate_name(name)?;
    authorization::permit_name(call, name)?;
    let bytes = body::read(&call.headers, body).await?;
    let value = Secret::new(if has_json_content_type(&call.headers) {
        value_from_json(&bytes)?
    } else {
        bytes
    });
    if value.expose().is_empty() {
        return Err(ApiError::Argument("the value is empty. Send it as the request body".into()));
    }
    if value.expose().len() > SECRET_BYTES_MAX {
        return Err(ApiError::SecretTooLarge { limit: SECRET_BYTES_MAX });
    }
    let value = if name == HTTPS_CA_SECRET { cross_signed(call, value)? } else { value };
    let vault = &call.api().master()?.vault;
    let is_stored = |state: &State| {
        let stored = vault.open(state, name).ok().flatten();
        stored.is_some_and(|stored| stored.expose() == value.expose())
    };
    if !(if_changed && call.api().store.read(is_stored)) {
        change::with_propose_timeout(vault.put(name, &value)).await??;
        tracing::info!(name, "secret stored");
    }
    let view = call.api().store.read(|state| Some(view(state, name, state.secrets.get(name)?)));
    // Another request may have removed it already.
    let view = view.ok_or_else(|| ApiError::SecretUnknown(name.into()))?;
    let status = if view.version == 1 { StatusCode::CREATED } else { StatusCode::OK };
    Ok(Typed::json(status, &view))
}

/// Validates a new HTTPS CA and has the current CA cross-sign it, so that users need not log in
/// again.
fn cross_signed(call: &RequestContext, new_ca: Secret) -> Result<Secret, ApiError> {
    HttpsCa::open(&new_ca).map_err(|error| ApiError::Argument(error.to_string()))?;
    let api = call.api();
    let vault = &api.master()?.vault;
    let current_ca = api.store.read(|state| vault.open(state, HTTPS_CA_SECRET))?;
    let current_ca = current_ca.and_then(|current_ca| HttpsCa::open(&current_ca).ok());
    let signed = current_ca.map(|current_ca| current_ca.cross_sign(&new_ca));
    Ok(match signed {
        Some(Ok(signed)) if signed.expose().len() <= SECRET_BYTES_MAX => signed,
        Some(Err(error)) => {
            tracing::warn!(%error, "failed to cross-sign the new HTTPS CA, users must log in again");
            new_ca
        }
        _ => new_ca,
    })
}

/// `DELETE secrets/{name}`. Running tasks keep the secret; new tasks that need it stay pending.
pub(crate) async fn remove(
    call: &RequestContext,
    name: &str,
    force: bool,
) -> Result<SecretView, ApiError> {
    let name = validate_name(name)?;
    authorization::permit_name(call, name)?;
    let view = call.api().store.read(|state| Some(view(state, name, state.secrets.get(name)?)));
    let view = view.ok_or_else(|| ApiError::SecretUnknown(name.into()))?;
    if name == HTTPS_CA_SECRET && !force {
        return Err(ApiError::Forbidden(
            "this is the cluster's CA for HTTPS. Without it, every login and every client that trusts \
             it stops working. To remove it anyway, use --force (force=true)",
        ));
    }
    if let Some(setting) = name.strip_prefix(settings::SECRETS_PREFIX)
        && call.api().store.read(|state| state.settings.masters.contains_key(setting))
    {
        return Err(ApiError::Argument("this secret holds a setting".into())
            .with_remedy(Remedy::run("remove it", Operation::set(setting, "default"))));
    }
    change::commit(call, Command::RemoveSecret { name: name.into() }).await?;
    tracing::info!(name, "secret removed");
    Ok(view)
}

/// `GET https-authority`: the certificate of the HTTPS CA, for clients to trust.
pub(crate) fn get_https_ca(call: &RequestContext) -> Result<HttpsCaResponse, ApiError> {
    // The certificate belongs to no group, so read it from the unfiltered state.
    let api = &call.shared.api;
    let vault = &api.master()?.vault;
    let opened = api.store.read(|state| vault.open(state, HTTPS_CA_SECRET))?;
    let certificate =
        opened.and_then(|pem| certificate_of(std::str::from_utf8(pem.expose()).ok()?));
    let certificate = certificate.ok_or_else(|| ApiError::SecretUnknown(HTTPS_CA_SECRET.into()))?;
    Ok(HttpsCaResponse { certificate })
}

fn validate_name(name: &str) -> Result<&str, ApiError> {
    secret_name(name).ok_or_else(|| {
        ApiError::Argument(format!(
            "invalid secret name '{name}': use letters, digits and '._-' in segments \
             separated by '/', at most 255 bytes"
        ))
    })
}

/// Parses the JSON form of a value. Error messages never include any part of the body.
fn value_from_json(bytes: &[u8]) -> Result<Vec<u8>, ApiError> {
    let format_error = || {
        ApiError::Argument(
            "expected {\"value\": \"...\"}, or the raw bytes with another content type".into(),
        )
    };
    let Ok(Value::Object(mut object)) = serde_json::from_slice(bytes) else {
        return Err(format_error());
    };
    match (object.remove("value"), object.is_empty()) {
        (Some(Value::String(value)), true) => Ok(value.into_bytes()),
        _ => Err(format_error()),
    }
}

fn view(state: &State, name: &str, record: &SecretRecord) -> SecretView {
    let (apps, jobs) = state.secret_users(name);
    SecretView {
        name: name.into(),
        version: record.version,
        created_at: timestamp::format(record.created_at),
        changed_at: timestamp::format(record.changed_at),
        apps: apps.iter().map(ToString::to_string).collect(),
        jobs: jobs.iter().map(ToString::to_string).collect(),
        cluster: is_cluster_secret(name),
    }
}
