//! Starts in-place resizes of running tasks, and records the results that agents report.

use crate::command::Rejection;
use crate::event::Event;
use crate::model::{AppId, Instance, InstanceId, Resize, SizeReport, State};
use std::collections::BTreeSet;

/// Starts resizing instances to their app's size. The capacity is reserved immediately, so that no
/// other task takes it. Instances that can no longer be resized are skipped and rechecked later.
pub(super) fn begin(
    state: &mut State,
    app_id: &AppId,
    ids: &[InstanceId],
) -> Result<Vec<Event>, Rejection> {
    let app = state.apps.get(app_id).ok_or_else(|| Rejection::AppUnknown(app_id.clone()))?;
    let (version, resources) = (app.app.version, app.app.resources);
    let results = state.resizable(app_id).into_iter();
    let resizable: BTreeSet<InstanceId> =
        results.filter(|(_, result)| result.is_ok()).map(|(id, _)| id).collect();
    let mut events = Vec::new();
    for id in ids.iter().filter(|id| resizable.contains(id)) {
        let task = state.instances.get_mut(id).and_then(|i| i.task.as_mut());
        let Some(task) = task else { continue };
        let before = task.resizing().map_or(task.resources, |in_progress| in_progress.before);
        task.resources = task.resources.covering(&resources);
        task.resize = Some(Resize { version, resources, before, refused: None });
        let (task_id, app_id) = (task.id.clone(), app_id.clone());
        events.push(Event::TaskResizing { task_id, app_id, version });
    }
    Ok(events)
}

/// Records an agent's resize report. A report for a different version belongs to an earlier resize
/// and is ignored.
pub(super) fn settle(instance: &mut Instance, report: &SizeReport) {
    let Some(task) = instance.task.as_mut() else { return };
    let Some(resize) = task.resize.as_mut() else { return };
    if resize.version != report.version || resize.refused.is_some() {
        return;
    }
    match &report.refused {
        None => {
            instance.version = resize.version;
            task.resources = resize.resources;
            task.resize = None;
        }
        Some(why) => {
            resize.refused = Some(why.clone());
            task.resources = resize.before;
        }
    }
}
