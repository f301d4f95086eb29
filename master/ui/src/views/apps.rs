//! The list of apps and pods, by group.

use crate::components::{
    Action, Header, Table, Tone, badge, condition, empty, icon, menu, paginate, search, state, time,
};
use crate::context::{Context, View};
use crate::texts::Language;
use crate::{format, links};
use bramble_core::condition::Health;
use bramble_core::model::{App, Role};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use std::collections::{BTreeMap, BTreeSet};

const SORT_KEYS: [&str; 6] = ["name", "status", "instances", "cpu", "memory", "updated"];
/// With more apps than this, groups start collapsed.
const EXPANDED_APPS_MAX: usize = 100;
const IMAGE_CHARS_MAX: usize = 60;

enum Row<'a> {
    Group {
        path: &'a str,
        members: Vec<&'a Health<'a>>,
        is_open: bool,
    },
    /// An app, and whether it is listed below its group.
    App(&'a Health<'a>, bool),
}

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request) = (context.t, context.request);
    let (query, filter) = (request.get("q").to_lowercase(), request.get("status"));
    let is_selected = |health: &&Health<'_>| {
        let app = &health.record.app;
        matches_search(app, &query)
            && match filter {
                "problem" => health.problem.is_some(),
                "pod" => app.is_pod(),
                _ => true,
            }
    };
    let rows = arrange(context, context.apps.iter().filter(is_selected).collect());
    let (shown, pages) = paginate(request, &rows);
    let labels = [
        t.name(),
        t.status(),
        t.instances(),
        t.cpu_reserved(),
        t.memory_reserved(),
        t.changed(),
        "",
    ];
    let mut table = Table::new(&labels).sortable(request, &SORT_KEYS);
    for row in shown {
        match row {
            Row::Group { path, members, is_open } => {
                group_row(context, &mut table, path, members, *is_open)
            }
            Row::App(health, is_member) => app_row(context, &mut table, health, *is_member),
        }
    }
    let filters = html! { select name="status" aria-label=(t.show()) {
        @for (value, label) in [("", t.all_apps()), ("problem", t.attention()), ("pod", t.pods())] {
            option value=(value) selected[value == filter] { (label) }
        }
    } };
    let actions = html! {
        @if !context.apps.is_empty() {
            (search(request, t.search_apps(), filters)) (create_button(context))
        }
    };
    View::new(
        t.apps(),
        html! {
            (Header {
                title: t.apps(),
                subtitle: html! { (t.apps_hint()) },
                actions,
                ..Header::default()
            })
            @if context.apps.is_empty() {
                (empty(t.no_apps(), t.first_app_hint(), create_button(context)))
            }
            @else if table.is_empty() { (empty(t.none_found(), t.search_hint(), html! {})) }
            @else { (table.finish(t)) (pages) }
            (super::project::without_services(context))
        },
    )
}

pub(super) fn create_button(context: &Context<'_>) -> Markup {
    html! {
        @if context.request.is_operator() {
            a.button href="/ui/compose" { (context.t.create_project()) }
            a.button.primary href="/ui/create" { (icon("plus")) (context.t.create_app()) }
        }
    }
}

/// Says how many apps have each status.
pub(super) fn summary(
    t: Language,
    counts: &BTreeMap<Tone, usize>,
    includes_running: bool,
) -> Markup {
    html! { @for (tone, count) in counts.iter()
        .filter(|(tone, _)| includes_running || **tone != Tone::Ok) {
        (state(*tone, &match tone {
            Tone::Bad => t.count_failing(count),
            Tone::Warn => t.count_unhealthy(count),
            Tone::Busy => t.count_starting(count),
            Tone::Ok => t.count_running(count),
            Tone::Off => t.count_stopped(count),
        }))
    } }
}

/// Whether every term occurs in the app's ID, image or labels. A term that starts with `/` matches
/// the start of the ID.
fn matches_search(app: &App, query: &str) -> bool {
    query.split_whitespace().all(|term| {
        let has_term = |text: &str| text.to_lowercase().contains(term);
        if term.starts_with('/') {
            app.id.as_str().starts_with(term)
        } else {
            has_term(app.id.as_str())
                || format::image(app).is_some_and(has_term)
                || app.labels.iter().any(|(name, value)| has_term(&format!("{name}={value}")))
        }
    })
}

/// The groups that the user has expanded or collapsed, contrary to the default.
fn toggled<'a>(context: &Context<'a>) -> BTreeSet<&'a str> {
    context.request.get("toggle").split(',').filter(|path| !path.is_empty()).collect()
}

/// Groups the apps if they are sorted by name, and sorts them across groups otherwise.
fn arrange<'a>(context: &Context<'a>, mut apps: Vec<&'a Health<'a>>) -> Vec<Row<'a>> {
    let sort = context.request.get("sort");
    let total =
        |health: &Health<'_>, each: u64| each.saturating_mul(health.record.app.instances.into());
    match sort.trim_start_matches('-') {
        "status" => apps.sort_by_key(|health| health.condition),
        "instances" => apps.sort_by_key(|health| health.record.app.instances),
        "cpu" => apps.sort_by_key(|health| total(health, health.record.app.resources.cpus_milli)),
        "memory" => apps.sort_by_key(|health| total(health, health.record.app.resources.mem_bytes)),
        "updated" => apps.sort_by_key(|health| health.record.app.version),
        _ => {}
    }
    if sort.starts_with('-') {
        apps.reverse();
    }
    if !matches!(sort, "" | "name") {
        return apps.into_iter().map(|health| Row::App(health, false)).collect();
    }
    let (toggled, opens) = (toggled(context), apps.len() <= EXPANDED_APPS_MAX);
    let mut groups: BTreeMap<&str, Vec<&Health<'_>>> = BTreeMap::new();
    for health in apps {
        let id = health.record.app.id.as_str();
        groups.entry(id.rsplit_once('/').map_or("", |(group, _)| group)).or_default().push(health);
    }
    let ungrouped = groups.remove("").unwrap_or_default();
    let mut rows = Vec::new();
    for (path, members) in groups {
        let is_open = opens != toggled.contains(path);
        rows.push(Row::Group { path, members: members.clone(), is_open });
        rows.extend(members.into_iter().filter(|_| is_open).map(|health| Row::App(health, true)));
    }
    rows.extend(ungrouped.into_iter().map(|health| Row::App(health, false)));
    rows
}

fn group_row(
    context: &Context<'_>,
    table: &mut Table<'_>,
    path: &str,
    members: &[&Health<'_>],
    is_open: bool,
) {
    let (t, request) = (context.t, context.request);
    let toggled: Vec<&str> = (&toggled(context) ^ &BTreeSet::from([path])).into_iter().collect();
    let url = links::with_query(
        request.url_with("toggle", &toggled.join(",")),
        [("page", request.get("page"))],
    );
    let mut counts = BTreeMap::new();
    for health in members {
        *counts.entry(condition(t, health.condition).0).or_default() += 1;
    }
    let is_project = members.iter().any(|health| health.record.app.policy().project().is_some());
    let title = html! { div.row.spread {
        div.row {
            a.state.toggle href=(url) data-replace aria-expanded=(is_open) { (icon("chevron")) (path) }
            @if is_project { a.badge.role href=(links::app_url(path)) { (t.compose_project()) } }
        }
        div.row.legend { (summary(t, &counts, true)) }
    } };
    let items = html! { @if request.may(Role::Deploy, path) {
        @if is_project { a href={ "/ui/compose" (path) } { (t.edit()) } }
        @let prefix = format!("{path}/");
        @let count = context.apps.iter().filter(|health| health.record.app.id.as_str().starts_with(&prefix))
            .count();
        (Action::delete(t.delete_group(), op::RemoveGroup::new(path), path,
            &t.confirm_delete_group(count)).item())
    } };
    table.group(&format!("{path}/"), title, menu(&t.actions_for(path), items));
}

fn app_row(context: &Context<'_>, table: &mut Table<'_>, health: &Health<'_>, is_member: bool) {
    let (t, app) = (context.t, &health.record.app);
    let (id, instances) = (app.id.as_str(), u64::from(app.instances));
    let (tone, label) = context.current(condition(t, health.condition));
    let name = if is_member { app.id.segments().next_back().unwrap_or(id) } else { id };
    let items = html! {
        a href=(links::logs_url(id, "")) { (t.view_logs()) }
        @if context.request.may(Role::Deploy, id) {
            a href=(links::edit_url(id)) { (t.edit()) }
            (super::app::lifecycle_items(t, health.record))
        }
    };
    table.row_with_class(
        id,
        Some(if is_member { "brief member" } else { "brief" }),
        [
            html! {
                a href=(links::app_url(id)) { (name) }
                @if app.is_pod() { " " span.badge.off { (t.pod()) } }
                @if let Some(what) = format::image(app).or(app.cmd.as_deref()) {
                    small.line { (format::truncate(what, IMAGE_CHARS_MAX)) }
                }
            },
            badge(tone, label),
            html! { (t.count_of(health.ready, instances)) },
            html! { (t.cores(format::cores(app.resources.cpus_milli.saturating_mul(instances)))) },
            html! { (format::size(app.resources.mem_bytes.saturating_mul(instances))) },
            time::ago(app.version),
            menu(&t.actions_for(id), items),
        ],
    );
}
