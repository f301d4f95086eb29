//! The settings that the cluster stores, with dialogs that change them.

use crate::components::{Action, Form, Input, Select, Table, opener, section, template};
use crate::context::Context;
use bramble_protocol::operations as op;
use bramble_protocol::settings::stored::{self, DEFAULT};
use bramble_protocol::settings::{self, API_PORT, Declaration, Scope};
use maud::{Markup, html};
use serde_json::{Value, json};

/// The body of a form that has a field for each setting.
fn body(settings: &[&Declaration]) -> Value {
    settings.iter().map(|setting| (setting.name, format!("{{{}}}", setting.name))).collect()
}

fn field(setting: &Declaration, hint: &str) -> Markup {
    let name = setting.name;
    let options = &[(DEFAULT, DEFAULT), ("true", "true"), ("false", "false")];
    html! {
        @if setting.default.parse::<bool>().is_ok() { (Select { label: name, name, options }) }
        @else { (Input { hint, ..Input::required(name, name) }) }
    }
}

pub(super) fn cluster(context: &Context<'_>) -> Markup {
    let t = context.t;
    let mut table = Table::new(&[t.name(), t.value(), ""]);
    let mut dialogs = Vec::new();
    for setting in settings::of_cluster().filter(|setting| setting.scope != Scope::EachNode) {
        let name = setting.name;
        let id = format!("setting-{name}");
        let value = stored::show(&context.state.settings, None, setting);
        let edit = opener(&id, "button", t.edit(), &json!({ name: value }));
        table.row(name, [html! { (name) }, html! { code { (value) } }, edit]);
        let form = Form {
            submit: t.save(),
            ..Form::new(name, op::ChangeSettings::new(), body(&[setting]))
        };
        let fields = html! { p.muted lang="en" { (setting.help().replace('`', "")) } (field(setting, t.setting_hint())) };
        dialogs.push(form.dialog(t, &id, fields));
    }
    section(
        t.cluster_settings(),
        html! { div {
            (Action::new(t.test_notifications(), op::TestNotifications::new()).button())
            @for dialog in dialogs { (dialog) }
        } },
        table.finish(t),
    )
}

/// Shows the values for all nodes, and for each.
pub(super) fn nodes(context: &Context<'_>) -> Markup {
    let t = context.t;
    let cluster = &context.state.settings;
    let all = Vec::from_iter(settings::in_scope(Scope::EachNode));
    let head = [t.node()].into_iter().chain(all.iter().map(|setting| setting.name)).chain([""]);
    let mut table = Table::new(&Vec::from_iter(head));
    let mut names = Vec::from_iter(context.state.nodes.values().map(|node| &*node.name));
    names.sort_unstable();
    let each = names
        .into_iter()
        .map(|name| (name, name, cluster.nodes.get(name).copied().unwrap_or_default()));
    for (name, label, own) in [("", t.every_node(), cluster.all_nodes)].into_iter().chain(each) {
        let mut cells = vec![html! { (label) }];
        let mut values = json!({ "node": name });
        for setting in &all {
            let value = stored::get(cluster, own, setting).unwrap_or(DEFAULT.into());
            cells.push(html! { (value) });
            values[setting.name] = value.into();
        }
        cells.push(opener("node-settings", "button", t.edit(), &values));
        table.row(name, cells);
    }
    let route = template(op::ChangeSettings::new().node(Some("{node}")));
    let form = Form { submit: t.save(), ..Form::new(t.node_settings(), route, body(&all)) };
    let fields = html! {
        (Input { readonly: true, ..Input::new(t.node(), "node").example(t.every_node()) })
        p.muted { (t.node_settings_hint()) }
        @for setting in all { (field(setting, if setting.name == API_PORT.name { t.api_port_hint() } else { "" })) }
    };
    section(
        t.node_settings(),
        html! { div { (form.dialog(t, "node-settings", fields)) } },
        table.finish(t),
    )
}
