//! Reads groups: current and earlier trees, their apps and their versions.

use crate::call::RequestContext;
use crate::error::ApiError;
use crate::marathon::apps::{AppInfo, Embed, app_info};
use crate::marathon::pods::current_status;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{App, Group, GroupId, State, Time};
use bramble_protocol::rest::app::canonical;
use bramble_protocol::rest::error::ErrorBody;
use bramble_protocol::rest::group::GroupJson;
use bramble_protocol::rest::pod::pod;
use bramble_protocol::timestamp;
use http::StatusCode;
use serde::Serialize;
use serde_json::Value;

/// The kinds of group members that a response includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct GroupEmbed {
    apps: bool,
    groups: bool,
    pods: bool,
}

impl GroupEmbed {
    /// Includes all kinds of members unless the client selects some. Requesting app details implies
    /// the apps themselves.
    fn of(values: &[String]) -> GroupEmbed {
        let mut embed = GroupEmbed { apps: false, groups: false, pods: false };
        let mut explicit = false;
        for value in values {
            match value.as_str() {
                "group.groups" => embed.groups = true,
                "group.apps" => embed.apps = true,
                "group.pods" => embed.pods = true,
                value if value.starts_with("group.apps.") => embed.apps = true,
                _ => continue,
            }
            explicit = true;
        }
        if explicit { embed } else { GroupEmbed { apps: true, groups: true, pods: true } }
    }
}

/// `GET /v2/groups/{id}?embed=`.
pub(crate) fn get(
    call: &RequestContext,
    id: &GroupId,
    embedded: &[String],
) -> Result<Reply, ApiError> {
    let (embed, now) = (Embed::of_list(embedded), call.api().store.now());
    let body = call.api().store.read(|state| {
        let root = existing(state, id)?;
        let info = |app: &App| state.apps.get(&app.id).map(|r| app_info(state, r, embed, now));
        let pods = |app: &App| to_json(current_status(state, state.apps.get(&app.id)?)?);
        Ok::<_, ApiError>(tree(&root, id, GroupEmbed::of(embedded), &info, &pods))
    })?;
    Ok(reply::json(StatusCode::OK, &body))
}

/// `GET /v2/groups/{id}/apps`: all apps below the group, in one list.
pub(crate) fn apps(
    call: &RequestContext,
    id: &GroupId,
    embedded: &[String],
) -> Result<Reply, ApiError> {
    let (embed, now) = (Embed::of_list(embedded), call.api().store.now());
    let apps: Vec<AppInfo> = call.api().store.read(|state| {
        state.group(id).ok_or_else(|| unknown(id))?;
        let descendants = state.apps_below(id);
        let apps = descendants.filter(|(_, record)| !record.app.is_pod());
        Ok::<_, ApiError>(apps.map(|(_, r)| app_info(state, r, embed, now)).collect())
    })?;
    Ok(reply::json(StatusCode::OK, &apps))
}

/// `GET /v2/groups/{id}/versions`: a plain list.
pub(crate) fn versions(call: &RequestContext, id: &GroupId) -> Result<Reply, ApiError> {
    let versions = call.api().store.read(|state| state.group_versions(id));
    if versions.is_empty() {
        return Err(unknown(id));
    }
    let list: Vec<String> = versions.into_iter().map(timestamp::format).collect();
    Ok(reply::json(StatusCode::OK, &list))
}

/// `GET /v2/groups/{id}/versions/{ts}`: the group at that version.
pub(crate) fn version(
    call: &RequestContext,
    id: &GroupId,
    at: &str,
    embedded: &[String],
) -> Result<Reply, ApiError> {
    let time = timestamp::parse(at)
        .ok_or_else(|| ApiError::Argument(ErrorBody::bad_timestamp(at).message))?;
    let root = require_version(&call.api().store.read(|state| state.root_at(time)), id, time)?;
    let group_embed = GroupEmbed::of(embedded);
    let (info, pods) = (|app: &App| Some(canonical(app)), |app: &App| to_json(pod(app)?));
    let body = tree(&root, id, group_embed, &info, &pods);
    Ok(reply::json(StatusCode::OK, &body))
}

/// Returns the root group at `version`, or an error if group `id` did not exist in that version.
pub(super) fn require_version(
    root: &Option<Group>,
    id: &GroupId,
    version: Time,
) -> Result<Group, ApiError> {
    let root = root.as_ref().filter(|root| root.groups.contains_key(id));
    root.cloned().ok_or_else(|| ApiError::GroupVersionUnknown(id.clone(), version))
}

pub(super) fn unknown(id: &GroupId) -> ApiError {
    ApiError::GroupUnknown(id.to_string())
}

pub(super) fn existing(state: &State, id: &GroupId) -> Result<Group, ApiError> {
    state.group(id).ok_or_else(|| unknown(id))?;
    Ok(state.root())
}

/// Builds the JSON tree of a group with the selected members. The id length limit bounds the
/// recursion depth.
fn tree<A: Serialize>(
    root: &Group,
    id: &GroupId,
    embed: GroupEmbed,
    info: &dyn Fn(&App) -> Option<A>,
    pods: &dyn Fn(&App) -> Option<Value>,
) -> GroupJson<A> {
    let record = root.groups.get(id).cloned().unwrap_or_default();
    let mut json = GroupJson::bare(id, &record);
    let members = || root.apps_below(id).filter(|(app, _)| is_direct(app.as_str(), id));
    if embed.apps {
        let apps = members().filter(|(_, app)| !app.is_pod());
        json.apps = Some(apps.filter_map(|(_, app)| info(app)).collect());
    }
    if embed.pods {
        json.pods =
            Some(members().filter(|(_, app)| app.is_pod()).filter_map(|(_, a)| pods(a)).collect());
    }
    if embed.groups {
        let direct = root.groups_below(id).filter(|(group, _)| is_direct(group.as_str(), id));
        json.groups = Some(direct.map(|(group, _)| tree(root, group, embed, info, pods)).collect());
    }
    json
}

fn to_json(pod: impl Serialize) -> Option<Value> {
    serde_json::to_value(pod).ok()
}

fn is_direct(path: &str, group: &GroupId) -> bool {
    GroupId::parent_of(path).as_ref() == Some(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embeds_choose_members() {
        let all = GroupEmbed { apps: true, groups: true, pods: true };
        let none = GroupEmbed { apps: false, groups: false, pods: false };
        let rows = [
            ("", all),
            ("embed=x&embed=tasks", all),
            ("embed=group.groups", GroupEmbed { groups: true, ..none }),
            ("embed=group.apps&embed=group.pods", GroupEmbed { groups: false, ..all }),
            ("embed=group.apps.tasks", GroupEmbed { apps: true, ..none }),
        ];
        for (query, expected) in rows {
            let query = Vec::from_iter(query.split('&').map(|pair| pair.replace("embed=", "")));
            assert_eq!(GroupEmbed::of(&query), expected);
        }
    }
}
