//! One app or pod: its status and actions, and tabs for the details.

mod configuration;
mod instances;
mod versions;

use super::deployments;
use crate::components::{
    Action, Form, Header, Input, badge, condition, facts, log_viewer, menu, opener, tabs,
    usage_section,
};
use crate::context::{Context, View};
use crate::texts::Language;
use crate::{activity, alerts, format, links};
use bramble_core::alerts::{Alert, AlertKind, AlertSubject};
use bramble_core::condition::Health;
use bramble_core::model::{App, AppId, AppRecord, InstanceId, Protocol, Role};
use bramble_core::services::{self, PortExposure};
use bramble_protocol::native::Target;
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::json;

const COMMAND_CHARS_MAX: usize = 80;

pub(crate) fn view(context: &Context<'_>, id: &AppId) -> Option<View> {
    let (t, request, health) = (context.t, context.request, context.health(id)?);
    let record = health.record;
    let tab_names = [
        ("", t.overview()),
        ("logs", t.logs()),
        ("configuration", t.configuration()),
        ("versions", t.versions()),
        ("events", t.events()),
    ];
    let content = match request.get("tab") {
        "logs" => logs(context, record),
        "configuration" => configuration::render(context, &record.app),
        "versions" => versions::render(context, record),
        "events" => activity::list(context, context.snapshot.events),
        _ => overview(context, health),
    };
    Some(View::new(
        id.as_str(),
        html! {
            div.stack { (header(context, health)) (summary(context, health)) }
            (tabs(request, id.as_str(), &tab_names))
            (content)
        },
    ))
}

fn overview(context: &Context<'_>, health: &Health<'_>) -> Markup {
    let (record, id) = (health.record, &health.record.app.id);
    // The deployment's own card offers the promotion.
    let is_shown = |alert: &&Alert| match &alert.subject {
        AlertSubject::App(own) => own == id && alert.kind != AlertKind::AwaitingPromotion,
        subject @ AlertSubject::Host(_) => subject.concerns(context.state, &record.app),
        _ => false,
    };
    let alerts: Vec<&Alert> = alerts::all(context).into_iter().filter(is_shown).collect();
    html! {
        @if !alerts.is_empty() { (alerts::list(context, &alerts)) }
        @for deployment in context.state.deployments_touching(id) {
            (deployments::progress(context, deployment, record))
        }
        (instances::table(context, record))
        (instances::exits(context, record))
        (usage_section(context.request, context.t.usage_of_all(),
            format!("/ui/part/usage/apps{}", links::encode(id.as_str()))))
        (logs(context, record))
    }
}

fn logs(context: &Context<'_>, record: &AppRecord) -> Markup {
    let (id, selected) = (&record.app.id, InstanceId::new(context.request.get("instance")));
    let selected = Some(&selected).filter(|id| !id.as_str().is_empty());
    let mut choices: Vec<&InstanceId> =
        instances::listed(context, record).map(|instance| &instance.id).collect();
    choices.extend(selected.filter(|id| !choices.contains(id)));
    log_viewer(context.request, context.t.logs(), id, &choices, selected)
}

fn by_kind(app: &App, for_app: impl Into<op::Route>, for_pod: impl Into<op::Route>) -> op::Route {
    if app.is_pod() { for_pod.into() } else { for_app.into() }
}

fn update(app: &App) -> op::Route {
    by_kind(app, op::PutApp::new(app.id.as_str()), op::PutPod::new(app.id.as_str()))
}

fn header(context: &Context<'_>, health: &Health<'_>) -> Markup {
    let (t, app) = (context.t, &health.record.app);
    let (id, (tone, label)) = (app.id.as_str(), context.current(condition(t, health.condition)));
    let mut parents = vec![(t.apps(), "/ui/apps".to_string())];
    let ends = id.match_indices('/').map(|(index, _)| index).skip(1);
    parents.extend(app.id.segments().zip(ends).map(|(name, end)| {
        match context.state.project_of(&app.id) {
            Some(_) => (name, links::app_url(&id[..end])),
            None => (name, links::with_query("/ui/apps".into(), [("q", &id[..=end])])),
        }
    }));
    let may_operate = context.request.may(Role::Deploy, id);
    let has_data = app.is_resident()
        || app.named_mounts().next().is_some()
        || app.written_paths().next().is_some();
    let scale = Form {
        submit: t.scale(),
        ..Form::new(t.scale_app(), update(app), json!({"instances": "{+instances}"}))
    };
    let actions = html! {
        @if may_operate {
            @if !app.is_pod() {
                @if app.instances == 0 { (resume(t, health.record).button()) }
                (opener("scale", "button", t.scale(), &json!({"instances": app.instances})))
                @if app.instances > 0 { (restart(t, app).button()) }
                (scale.dialog(t, "scale", html! {
                    (Input { required: true, ..Input::count(t.instances(), "instances") })
                }))
            }
            a.button.primary href=(links::edit_url(id)) { (t.edit()) }
        }
        (menu(t.more_actions(), html! {
            a href=(links::api(by_kind(app, op::GetApp::new(app.id.as_str()), op::GetPod::new(app.id.as_str()))))
            download={ (app.id.safe()) ".json" } { (t.download_json()) }
            @if may_operate && has_data { (super::protection::item(t)) }
            @if may_operate && app.tagged_images().next().is_some() { (super::images::update(t, app).item()) }
            @if may_operate { (lifecycle_items(t, health.record)) }
        }))
        @if may_operate && has_data { (super::protection::dialog(t, id, &Target::Apps([app.id.clone()].into()))) }
    };
    let badges = html! { (badge(tone, label)) @if app.is_pod() { span.badge.off { (t.pod()) } } };
    html! { (Header { title: id, parents, badges, actions, ..Header::default() }) }
}

fn restart(t: Language, app: &App) -> Action<'static> {
    Action::new(t.restart(), op::RestartApp::new(app.id.as_str()))
        .confirm(app.id.as_str(), t.confirm_restart())
}

/// Restores the instance count that the app had before it was suspended.
fn resume(t: Language, record: &AppRecord) -> Action<'static> {
    let instances = record.last_count();
    Action::new(t.resume(), update(&record.app)).body(&json!({"instances": instances}))
}

/// The menu entries that restart, suspend and delete an app.
pub(super) fn lifecycle_items(t: Language, record: &AppRecord) -> Markup {
    let app = &record.app;
    let id = app.id.as_str();
    let data = match (app.is_resident(), app.named_mounts().next()) {
        (true, _) => t.persistent_volumes_retained(),
        (_, Some(_)) => t.named_volumes_kept(),
        _ => t.container_files_lost(),
    };
    html! {
        @if !app.is_pod() {
            @if app.instances == 0 { (resume(t, record).item()) } @else { (restart(t, app).item()) }
            @if app.instances > 0 || record.scaled_to_zero {
                (Action::new(t.suspend(), update(app)).body(&json!({"instances": 0}))
                    .confirm(id, t.confirm_suspend()).item())
            }
        }
        (Action::delete(t.delete(), by_kind(app, op::RemoveApp::new(id), op::RemovePod::new(id)), id, &format!("{} {data}", t.confirm_delete_app()))
            .then("/ui/apps").item())
    }
}

fn summary(context: &Context<'_>, health: &Health<'_>) -> Markup {
    let (t, app) = (context.t, &health.record.app);
    let containers = app.pod.iter().flat_map(|pod| &pod.containers);
    let images = format::image(app)
        .into_iter()
        .chain(containers.filter_map(|container| Some(container.image.as_ref()?.id.as_str())));
    let command = app.cmd.as_ref().filter(|_| format::image(app).is_none());
    facts([
        (t.image(), links::list(images.map(|image| html! { code { (image) } }))),
        (
            t.command(),
            html! {
                @if let Some(command) = command {
                    code { (format::truncate(command, COMMAND_CHARS_MAX)) }
                }
            },
        ),
        ("URL", links::list(addresses(context, &app.id))),
        (t.instances(), html! { (t.count_ready(health.ready, app.instances)) }),
        (
            t.per_instance(),
            html! {
                (t.cores(format::exact_cores(app.resources.cpus_milli))) ", "
                (format::size(app.resources.mem_bytes))
            },
        ),
    ])
}

/// Returns the app's virtual hosts and published service ports.
pub(super) fn addresses(context: &Context<'_>, id: &AppId) -> Vec<Markup> {
    let link = |url: String| html! { a.address href=(url) rel="noreferrer" { (url) } };
    let mut all = Vec::new();
    for port in services::ports_of(context.state, id) {
        if let Some(route) = &port.http {
            let scheme = if route.to_https { "https" } else { "http" };
            all.extend(route.hosts.iter().map(|host| link(format!("{scheme}://{host}"))));
        }
        let is_served = |number: &u16| {
            port.options.open_to == PortExposure::Network && !port.conflicts.contains_key(number)
        };
        all.extend(port.numbers().filter(is_served).map(|number| match port.protocol {
            Protocol::Udp => {
                html! { code.address { "udp://" (context.request.host) ":" (number) } }
            }
            _ => link(format!("http://{}:{number}", context.request.host)),
        }));
    }
    all
}
