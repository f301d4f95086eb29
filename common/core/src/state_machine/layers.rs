//! Decides whether an instance's next task continues with the writable layer of its last one.

use crate::command::InstancePlacement;
use crate::model::{AppId, GroupId, Instance, State, Task, Time, WritableLayer};

/// Returns the layer of an instance's new task, or `None` if its files end with it.
pub(super) fn for_task(
    state: &State,
    placed: &InstancePlacement,
    task: &Task,
) -> Option<WritableLayer> {
    let instance = state.instances.get(&placed.instance_id)?;
    let app = state.app_to_place(instance)?;
    let keeps_files = placed.retains_layer && instance.owner.is_app() && !app.is_pod();
    keeps_files.then(|| match instance.retained_layer() {
        Some(layer) if layer.agent_id == task.agent_id => layer.clone(),
        _ => WritableLayer {
            id: task.id.clone(),
            agent_id: task.agent_id.clone(),
            is_discarded: false,
        },
    })
}

/// Recreates the container of an instance that continues with another definition.
pub(super) fn follow_version(state: &State, instance: &mut Instance, version: Time) {
    let Some(layer) = &mut instance.layer else { return };
    let definition = |version| state.definition(&instance.app_id, version);
    let is_same = definition(version)
        .zip(definition(instance.version))
        .is_some_and(|(next, last)| next.keeps_tasks_of(last, state.level));
    layer.is_discarded |= !is_same;
}

/// Lets a project's services move to its new home node, although they have files elsewhere.
pub(super) fn follow_home(state: &mut State, project: &GroupId, home: &str) {
    let is_away = |instance: &Instance| {
        instance.retained_layer().is_some_and(|layer| state.agent_name(&layer.agent_id) != home)
    };
    let moving = state
        .services_of(project)
        .filter(|app| app.confined_node().is_none() && state.instances_of(&app.id).any(is_away));
    for app_id in Vec::from_iter(moving.map(|app| app.id.clone())) {
        discard(state, &app_id);
    }
}

/// Recreates an app's containers at their next start.
pub(super) fn discard(state: &mut State, app_id: &AppId) {
    let ids = Vec::from_iter(state.instances_of(app_id).map(|instance| instance.id.clone()));
    for id in ids {
        if let Some(Instance { layer: Some(layer), .. }) = state.instances.get_mut(&id) {
            layer.is_discarded = true;
        }
    }
}
