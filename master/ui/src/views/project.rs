//! One Compose project: its services, logs and revisions.

use super::{app, apps, jobs};
use crate::components::{
    Action, Header, Table, Tone, badge, condition, empty, facts, log_viewer, menu, section, tabs,
    time,
};
use crate::context::{Context, View};
use crate::{alerts, format, links};
use bramble_core::alerts::AlertSubject;
use bramble_core::condition::Health;
use bramble_core::model::{
    AppId, AppRecord, GroupId, JobRecord, ProjectRecord, RevisionCause, Role,
};
use bramble_protocol::native::{ControlAction, ControlRequest, ProjectSelector, Target};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

struct Project<'a> {
    /// The name of the group.
    id: &'a str,
    /// `None` until a project of an earlier version is deployed again.
    record: Option<&'a ProjectRecord>,
    services: Vec<&'a Health<'a>>,
    /// The services that have a schedule.
    jobs: Vec<&'a JobRecord>,
    may_operate: bool,
}

pub(crate) fn view(context: &Context<'_>, id: &str) -> Option<View> {
    let Context { t, request, state, .. } = *context;
    let group = GroupId::new(format!("/{id}"));
    let record = state.projects.get(&group).map(|record| &**record);
    let name = record
        .map(|record| record.spec.name.as_str())
        .or_else(|| state.services_of(&group).find_map(|app| app.policy().project()))?;
    let services = state.services_of(&group).filter_map(|app| context.health(&app.id)).collect();
    let jobs = state.scheduled_services(&group).collect();
    let project =
        Project { id, record, services, jobs, may_operate: request.may(Role::Deploy, id) };
    let mut counts = BTreeMap::new();
    for health in &project.services {
        *counts.entry(condition(t, health.condition).0).or_default() += 1;
    }
    let header = Header {
        title: name,
        parents: vec![(t.apps(), "/ui/apps".into())],
        badges: html! { span.badge.role { (t.compose_project()) } (apps::summary(t, &counts, true)) },
        actions: html! { @if project.may_operate { (actions(context, &project)) } },
        ..Header::default()
    };
    let spec = record.map(|record| record.spec.clone()).unwrap_or_default();
    let summary = facts([
        (t.home_node(), html! { (spec.home.unwrap_or_default()) }),
        (t.directory(), html! { @if let Some(path) = spec.directory { code { (path) } } }),
    ]);
    let logs = log_viewer(request, t.logs(), &AppId::new(group.as_str()), &[], None);
    let content = html! {
        div.stack {
            (header)
            @if let Some(failure) = state.last_failure_of(&group) {
                p #failure .banner.warn { b { (t.last_deployment_failed()) } " " span lang="en" { (failure) } }
            }
            (summary)
        }
        (tabs(request, name, &[("", t.overview()), ("logs", t.logs()), ("revisions", t.revisions())]))
        @match request.get("tab") {
            "logs" => (logs),
            "revisions" => (revisions(context, &project)),
            _ if project.services.is_empty() && !project.jobs.is_empty() => (overview(context, &project)),
            _ if project.services.is_empty() => (empty(t.no_services(), t.no_services_hint(), html! {})),
            _ => { (overview(context, &project)) (logs) },
        }
    };
    Some(View::new(name, content))
}

fn actions(context: &Context<'_>, Project { id, services, jobs, .. }: &Project<'_>) -> Markup {
    let t = context.t;
    let (stopped, running): (Vec<&AppRecord>, Vec<_>) = services
        .iter()
        .map(|health| health.record)
        .partition(|record| record.app.instances == 0 && !record.scaled_to_zero);
    let selector = ProjectSelector { name: Some(id.to_string()), ..ProjectSelector::default() };
    let target = Target::Project(Box::new(selector));
    let control = |label, action| {
        let request = ControlRequest { target: target.clone(), action };
        Action::new(label, op::ControlServices::new()).body(&json!(request))
    };

    let update = Action::new(t.update_images(), op::UpdateAppImages::new(id).pull(true))
        .confirm(id, t.confirm_update_project());
    let removal = match services.len() + jobs.len() {
        0 => Action::delete(t.delete(), op::RemoveProject::new(id), id, t.confirm_forget()),
        count => control(
            t.remove_services(),
            ControlAction::Down { volumes: false, remove_orphans: true },
        )
        .confirm(id, &t.confirm_delete_group(count))
        .destructive(),
    };
    html! {
        @if !stopped.is_empty() || jobs.iter().any(|record| record.job.disabled) { (control(t.start(), ControlAction::Start).button()) }
        @if !running.is_empty() || jobs.iter().any(|record| !record.job.disabled) {
            (control(t.stop(), ControlAction::Stop).confirm(id, t.confirm_stop_project()).button())
        }
        @if !running.is_empty() { (update.button()) }
        a.button.primary href={ "/ui/compose/" (id) } { (t.edit()) }
        (menu(t.more_actions(), html! { @if !services.is_empty() { (super::protection::item(t)) } (removal.then("/ui/apps").item()) }))
        (super::protection::dialog(t, id, &target))
    }
}

fn overview(context: &Context<'_>, project: &Project<'_>) -> Markup {
    let Context { t, state, .. } = *context;
    let mut table = Table::new(&[t.name(), t.status(), t.instances(), t.node(), "URL", ""]);
    for health in &project.services {
        let service = &health.record.app;
        let id = service.id.as_str();
        let name = state
            .compose_names(service)
            .map(|(_, name)| name)
            .or(service.id.segments().next_back());
        let (tone, label) = context.current(condition(t, health.condition));
        let nodes = BTreeSet::from_iter(
            state
                .instances_of(&service.id)
                .filter_map(|instance| Some(&instance.task.as_ref()?.agent_id)),
        );
        let items = html! {
            a href=(links::logs_url(id, "")) { (t.view_logs()) }
            @if project.may_operate { (app::lifecycle_items(t, health.record)) }
        };
        table.row(
            id,
            [
                html! {
                    a href=(links::app_url(id)) { (name.unwrap_or(id)) }
                    small.line { (format::image(service).unwrap_or_default()) }
                },
                badge(tone, label),
                html! { (t.count_of(health.ready, service.instances)) },
                links::list(
                    nodes.into_iter().map(|agent| links::node(agent, &state.agent_name(agent))),
                ),
                links::list(app::addresses(context, &service.id)),
                menu(&t.actions_for(id), items),
            ],
        );
    }
    let mut alerts = alerts::all(context);
    alerts.retain(|alert| matches!(&alert.subject, AlertSubject::App(id) if id.segments().next() == Some(project.id)));
    html! {
        @if !alerts.is_empty() { (alerts::list(context, &alerts)) }
        @if !table.is_empty() { (section(t.services(), html! {}, table.finish(t))) }
        @if !project.jobs.is_empty() { (section(t.jobs(), html! {}, scheduled(context, project))) }
    }
}

fn scheduled(context: &Context<'_>, project: &Project<'_>) -> Markup {
    let t = context.t;
    let mut table = Table::new(&[t.name(), t.status(), t.schedule(), t.next_run()]);
    for record in &project.jobs {
        let (name, (tone, label)) = (record.job.name.as_str(), jobs::status(context, record));
        table.row(
            name,
            [links::job(name), badge(tone, label), jobs::trigger(t, record), jobs::next(record)],
        );
    }
    table.finish(t)
}

fn revisions(context: &Context<'_>, project: &Project<'_>) -> Markup {
    let t = context.t;
    let Some(record) = project.record else { return empty(t.revisions(), t.no_source(), html! {}) };
    let has_data = project.services.is_empty()
        || project.services.iter().any(|health| health.record.app.may_migrate_data());
    let consequence = if has_data {
        format!("{}\n{}", t.confirm_revision(), t.confirm_revision_data())
    } else {
        t.confirm_revision().into()
    };
    let group = GroupId::new(format!("/{}", project.id));
    let cause = |cause| match cause {
        RevisionCause::Files => t.cause_files(),
        RevisionCause::Browser => t.cause_browser(),
        RevisionCause::Update => t.cause_update(),
        RevisionCause::Rollback => t.cause_rollback(),
    };
    html! { ol.card.list { @for (age, revision) in record.revisions.iter().rev().enumerate() {
        @let title = t.revision(revision.number);
        @let route = op::RollBackProject::new(project.id).revision(Some(revision.number)).allow_volumes(has_data);
        li.row.spread data-key=(revision.number) {
            div.title {
                p {
                    b { (title) } " "
                    @if age == 0 { span.badge.role { (t.current()) } }
                    @if revision.is_undone { (badge(Tone::Off, t.rolled_back())) }
                }
                small { (cause(revision.cause)) ", " (time::ago(revision.at)) @if let Some(user) = context.state.user_of(&group, revision) { ", " (user) } }
            }
            @if project.may_operate && age > 0 && revision.contents.is_some() {
                (Action::new(t.roll_back(), route).confirm(&title, &consequence).button())
            }
        }
    } } }
}

/// Links to the projects that the list of apps cannot show.
pub(super) fn without_services(context: &Context<'_>) -> Markup {
    let projects = context
        .state
        .projects
        .iter()
        .filter(|(id, _)| context.state.services_of(id).next().is_none());
    let list =
        links::list(projects.map(
            |(id, record)| html! { a href=(links::app_url(id.as_str())) { (record.spec.name) } },
        ));
    html! { @if !list.0.is_empty() { (section(context.t.projects_without_services(), html! {}, html! { p { (list) } })) } }
}
