//! Tests and stores the cluster's logins, CAs, mirrors and proxy for registries.

use super::{invalid, parse};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::{RegistryName, State};
use bramble_core::remedy::{Operation, Remedy};
use bramble_master::registries::{access, check};
use bramble_master::vault::Vault;
use bramble_protocol::message::RegistryAccess;
use bramble_protocol::native::{RegistryChange, RegistryView};
use bramble_protocol::secret::{SECRET_BYTES_MAX, Secret};
use bramble_protocol::settings::{REGISTRY_MIRRORS, REGISTRY_NO_PROXY, REGISTRY_PROXY, stored};
use futures_util::future::try_join_all;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

pub(crate) fn list(call: &RequestContext) -> Result<Vec<RegistryView>, ApiError> {
    let vault = &call.api().master()?.vault;
    call.api().store.read(|state| {
        state.registries().iter().map(|registry| view(state, vault, registry)).collect()
    })
}

fn view(state: &State, vault: &Vault, registry: &RegistryName) -> Result<RegistryView, ApiError> {
    let username = vault.open(state, &registry.login_secret())?.map(|login| {
        String::from_utf8_lossy(login.expose()).split_once(':').unwrap_or_default().0.to_string()
    });
    let has_ca = state.secrets.contains_key(&registry.ca_secret());
    Ok(RegistryView { name: registry.to_string(), username, has_ca })
}

fn name(text: &str) -> Result<RegistryName, ApiError> {
    text.parse().map_err(|rule| invalid("registry", rule))
}

pub(crate) async fn put(
    call: &RequestContext,
    registry: &str,
    body: Body,
    force: bool,
) -> Result<RegistryView, ApiError> {
    let RegistryChange { username, password, ca } = parse(call, body).await?;
    let registry = name(registry)?;
    let (login, ca) = (login(username.trim(), &password)?, certificates(&ca)?);
    if login.is_none() && ca.is_none() {
        return Err(invalid("username", "is required, unless the request has a ca"));
    }
    let (store, vault) = (&call.api().store, &call.api().master()?.vault);
    if !force {
        let mut access = store.read(|state| access(state, &state.settings, vault))?;
        // An expired login must not prevent a new CA.
        access.logins.remove(registry.as_str());
        access.logins.extend(login.clone().map(|login| (registry.to_string(), login)));
        access.cas.extend(ca.clone().map(|ca| (registry.to_string(), ca)));
        test(call, &access, [server(&access, &registry)].into()).await?;
    }
    // The CA is stored first, because it is of use without the login.
    for (name, value) in [(registry.ca_secret(), ca), (registry.login_secret(), login)] {
        if let Some(value) = value {
            change::with_propose_timeout(vault.put(&name, &value)).await??;
        }
    }
    store.read(|state| view(state, vault, &registry))
}

fn login(username: &str, password: &str) -> Result<Option<Secret>, ApiError> {
    match (username, password) {
        ("", "") => Ok(None),
        ("", _) => Err(invalid("username", "is required with a password")),
        (_, "") => Err(invalid("password", "is required with a username")),
        _ if username.contains(|c: char| c == ':' || c.is_control()) => {
            Err(invalid("username", "must not contain a colon or a control character"))
        }
        _ => bounded("password", format!("{username}:{password}")),
    }
}

/// Keeps only the certificates, in case the file also has a private key.
fn certificates(pem: &str) -> Result<Option<Secret>, ApiError> {
    if pem.trim().is_empty() {
        return Ok(None);
    }
    let found = bramble_net::ca_certificates(pem.as_bytes());
    if found.is_empty() {
        return Err(invalid(
            "ca",
            "must contain a PEM certificate, which starts with -----BEGIN CERTIFICATE-----",
        ));
    }
    bounded("ca", found.iter().map(|der| bramble_net::certificate_pem(der)).collect())
}

fn bounded(field: &str, text: String) -> Result<Option<Secret>, ApiError> {
    if text.len() > SECRET_BYTES_MAX {
        return Err(invalid(field, format!("must have at most {SECRET_BYTES_MAX} bytes")));
    }
    Ok(Some(Secret::new(text.into_bytes())))
}

pub(crate) async fn remove(
    call: &RequestContext,
    registry: &str,
    keep_ca: bool,
) -> Result<(), ApiError> {
    let registry = name(registry)?;
    let mut names = vec![registry.login_secret()];
    names.extend((!keep_ca).then(|| registry.ca_secret()));
    call.api().store.read(|state| names.retain(|name| state.secrets.contains_key(name)));
    if names.is_empty() {
        let what = if keep_ca { "login" } else { "login or CA" };
        let error = ApiError::Argument(format!("the cluster has no {what} for {registry}"));
        return Err(
            error.with_remedy(Remedy::run("list the registries", Operation::ListRegistries))
        );
    }
    for name in names {
        change::commit(call, Command::RemoveSecret { name }).await?;
    }
    Ok(())
}

/// Tests new mirrors, or a new proxy with all known servers. Invalid values are left to the caller.
pub(super) async fn test_settings(
    call: &RequestContext,
    changes: &Map<String, Value>,
) -> Result<(), ApiError> {
    let text = |name: &str| changes.get(name)?.as_str().map(str::trim);
    let all =
        [REGISTRY_MIRRORS.declaration, REGISTRY_PROXY.declaration, REGISTRY_NO_PROXY.declaration];
    if all.iter().all(|setting| text(setting.name).is_none()) {
        return Ok(());
    }
    let (store, vault) = (&call.api().store, &call.api().master()?.vault);
    let (mut settings, mut new_proxy) = (store.read(|state| state.settings.clone()), None);
    for (setting, text) in
        all.into_iter().filter_map(|setting| Some((setting, text(setting.name)?)))
    {
        let Ok(secret) = stored::set(&mut settings, None, setting, text) else { return Ok(()) };
        new_proxy = new_proxy.or(secret);
    }
    let old = store.read(|state| access(state, &state.settings, vault))?;
    let mut new = store.read(|state| access(state, &settings, vault))?;
    new.proxy = new_proxy.map(|url| Secret::new(url.into_bytes())).or(new.proxy);
    let has_new_proxy =
        new.proxy.is_some() && (&new.proxy, &new.no_proxy) != (&old.proxy, &old.no_proxy);
    let mirrors =
        new.mirrors.iter().filter(|mirror| has_new_proxy || !old.mirrors.contains(mirror));
    let mut servers: BTreeSet<String> = mirrors.map(|(_, url)| url.clone()).collect();
    if has_new_proxy {
        servers.extend(store.read(State::registries).iter().map(|registry| server(&new, registry)));
        if servers.is_empty() {
            servers.insert(RegistryName::docker_hub().to_string());
        }
    }
    test(call, &new, servers).await
}

/// Returns a mirror's URL instead of its name, because only the URL says whether it uses HTTPS.
fn server(access: &RegistryAccess, registry: &RegistryName) -> String {
    let mut urls = access.mirrors.iter().map(|(_, url)| url);
    let mirror = urls.find(|url| url.split('/').nth(2) == Some(registry.as_str()));
    mirror.map_or_else(|| registry.to_string(), String::clone)
}

async fn test(
    call: &RequestContext,
    access: &RegistryAccess,
    servers: BTreeSet<String>,
) -> Result<(), ApiError> {
    let leader = call.api().leader()?;
    let checks = Vec::from_iter(servers.into_iter().map(|server| check(&leader, access, server)));
    try_join_all(checks).await.map(drop).map_err(|error| ApiError::TestFailed(error.to_string()))
}
