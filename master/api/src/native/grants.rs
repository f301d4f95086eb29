//! Lists and changes the grants of the role `deploy`.

use super::{invalid, parse, users};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::{GRANTS_MAX, Grant};
use bramble_core::remedy::{Operation, Remedy};
use bramble_protocol::journal::{Object, Verb};
use bramble_protocol::native::{GrantChange, GrantView};

pub(crate) fn list(call: &RequestContext) -> Result<Vec<GrantView>, ApiError> {
    let all = call.api().store.read(|state| state.grants.clone());
    let views = all.iter().flat_map(|(group, grants)| {
        grants.iter().map(|grant| GrantView { group: group.to_string(), grant: grant.to_string() })
    });
    Ok(Vec::from_iter(views))
}

pub(crate) async fn change(call: &RequestContext, body: Body) -> Result<(), ApiError> {
    let GrantChange { group, add, remove } = parse(call, body).await?;
    let grants = |field, texts: Vec<String>| {
        texts
            .iter()
            .map(|text| text.parse::<Grant>().map_err(|error| invalid(field, error)))
            .collect::<Result<Vec<_>, _>>()
    };
    if group.is_empty() {
        return Err(invalid("group", "must name a group, such as /shop"));
    }
    let (group, add, remove) =
        (users::group(&group)?, grants("add", add)?, grants("remove", remove)?);
    let all = call.api().store.read(|state| state.grants.clone());
    if let Some(absent) =
        remove.iter().find(|grant| all.get(&group).is_none_or(|own| !own.contains(grant)))
    {
        let error = ApiError::Argument(format!("{group} does not have the grant {absent}"));
        return Err(error.with_remedy(Remedy::run("list the grants", Operation::ListGrants)));
    }
    if !add.is_empty() && all.values().flatten().count() + add.len() > GRANTS_MAX {
        return Err(invalid("add", format!("a cluster has at most {GRANTS_MAX} grants")));
    }
    let added = add.iter().map(|grant| (Verb::Created, grant));
    let changes = added.chain(remove.iter().map(|grant| (Verb::Deleted, grant)));
    let changes = Vec::from_iter(changes.map(|(verb, grant)| (verb, format!("{grant} ({group})"))));
    change::commit(call, Command::ChangeGrants { group, add, remove }).await?;
    for (verb, name) in changes {
        crate::audit::record_change(call, verb, Object::Grant, name);
    }
    Ok(())
}
