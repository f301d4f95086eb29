//! Read-only app endpoints: filtered lists, single apps and their versions.

use super::embed::{AppInfo, Embed, app_info};
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::marathon::selector::Selector;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{App, AppId, GroupId, Network, State};
use bramble_protocol::operations as op;
use bramble_protocol::rest::app::canonical;
use bramble_protocol::rest::error::ErrorBody;
use bramble_protocol::rest::version as rest;
use bramble_protocol::timestamp;
use http::StatusCode;
use serde::Serialize;

// These are structs because `json!` builds a map, which would sort the apps' keys.
#[derive(Serialize)]
struct Apps {
    apps: Vec<AppInfo>,
}

#[derive(Serialize)]
struct GroupApps {
    #[serde(rename = "*")]
    apps: Vec<AppInfo>,
}

#[derive(Serialize)]
struct SingleApp {
    app: AppInfo,
}

/// `GET /v2/apps?cmd=&id=&label=&name=&embed=`.
pub(crate) fn list(call: &RequestContext, op: &op::ListApps) -> Result<Reply, ApiError> {
    let filter = Filter::of(op)?;
    let (embed, now) = (Embed::of_list(&op.embed), call.api().store.now());
    let body = call.api().store.read(|state| {
        let matching = state.only_apps().filter(|record| filter.matches(&record.app));
        let apps: Vec<_> = matching.map(|r| app_info(state, r, embed, now)).collect();
        Apps { apps }
    });
    Ok(reply::json(StatusCode::OK, &body))
}

/// `GET /v2/apps/{group}/*`: always includes tasks and last failures.
pub(crate) fn below(
    call: &RequestContext,
    prefix: &str,
    embed: &[String],
) -> Result<Reply, ApiError> {
    let (embed, now) = (Embed::of_one(embed), call.api().store.now());
    let body = call.api().store.read(|state| {
        group_exists(state, prefix)?;
        let matching = state.only_apps().filter(|r| r.app.id.as_str().starts_with(prefix));
        let apps: Vec<_> = matching.map(|r| app_info(state, r, embed, now)).collect();
        Ok::<_, ApiError>(GroupApps { apps })
    })?;
    Ok(reply::json(StatusCode::OK, &body))
}

/// Fails if the group does not exist. `prefix` is the group's id with a trailing slash.
pub(crate) fn group_exists(state: &State, prefix: &str) -> Result<(), ApiError> {
    let path = prefix.trim_end_matches('/');
    let group = if path.is_empty() { GroupId::root() } else { GroupId::new(path) };
    match state.group(&group) {
        Some(_) => Ok(()),
        None => Err(ApiError::GroupUnknown(group.to_string())),
    }
}

/// `GET /v2/apps/{id}?embed=`.
pub(crate) fn get(call: &RequestContext, id: &AppId, embed: &[String]) -> Result<Reply, ApiError> {
    let (embed, now) = (Embed::of_one(embed), call.api().store.now());
    let body = call.api().store.read(|state| {
        let record = state.app(id).ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
        Ok::<_, ApiError>(SingleApp { app: app_info(state, record, embed, now) })
    })?;
    Ok(reply::json(StatusCode::OK, &body))
}

/// `GET /v2/apps/{id}/versions`.
pub(crate) fn versions(call: &RequestContext, id: &AppId) -> Result<Reply, ApiError> {
    let list = call.api().store.read(|state| {
        let record = state.app(id).ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
        let all = record.versions.iter().chain([&record.app]).map(|app| app.version);
        Ok::<_, ApiError>(rest::versions(all))
    })?;
    Ok(reply::json(StatusCode::OK, &list))
}

/// `GET /v2/apps/{id}/versions/{ts}`: the definition only, without embedded data.
pub(crate) fn version(call: &RequestContext, id: &AppId, at: &str) -> Result<Reply, ApiError> {
    let time = timestamp::parse(at)
        .ok_or_else(|| ApiError::Argument(ErrorBody::bad_timestamp(at).message))?;
    let app = call.api().store.read(|state| {
        let record = state.app(id).ok_or_else(|| ApiError::AppUnknown(id.clone()))?;
        let app = record.at_version(time);
        app.map(canonical).ok_or_else(|| ApiError::VersionUnknown(id.clone(), time))
    })?;
    Ok(reply::json(StatusCode::OK, &app))
}

/// Filter for an app list. An app must match every condition.
struct Filter {
    /// Lower-case.
    cmd: Option<String>,
    /// Lower-case.
    id: Option<String>,
    labels: Vec<Selector>,
    name: Option<String>,
}

impl Filter {
    fn of(op: &op::ListApps) -> Result<Filter, ApiError> {
        let text = |value: &Option<String>| {
            value.as_deref().filter(|v| !v.is_empty()).map(str::to_lowercase)
        };
        let labels = op.label.iter().filter(|v| !v.is_empty()).map(|v| Selector::parse(v));
        Ok(Filter {
            cmd: text(&op.cmd),
            id: text(&op.id),
            labels: labels.collect::<Result<_, _>>()?,
            name: op.name.clone(),
        })
    }

    fn matches(&self, app: &App) -> bool {
        let contains = |text: Option<&str>, part: &Option<String>| {
            part.as_ref().is_none_or(|p| text.is_some_and(|t| t.to_lowercase().contains(p)))
        };
        let has_name = |name: &str| {
            let networks = app
                .networks
                .iter()
                .filter_map(|network| match network {
                    Network::Container { labels, .. } => Some(labels),
                    Network::Host | Network::Bridge => None,
                })
                .collect();
            bramble_compose::AppNames { id: app.id.as_str(), labels: &app.labels, networks }
                .contains(name)
        };
        self.name.as_deref().is_none_or(has_name)
            && contains(app.cmd.as_deref(), &self.cmd)
            && contains(Some(app.id.as_str()), &self.id)
            && self.labels.iter().all(|selector| selector.selects(&app.labels))
    }
}
