//! The registries for which the cluster has a login or a CA.

use crate::components::{Action, Form, Input, Table, empty, menu, opener, section, template, time};
use crate::context::Context;
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

pub(super) fn view(context: &Context<'_>) -> Markup {
    let (t, state) = (context.t, context.state);
    let mut table = Table::new(&[t.registry(), t.registry_login(), t.registry_ca(), ""]);
    for registry in state.registries() {
        let name = registry.as_str();
        let stored = |secret: String| match state.secrets.get(&secret) {
            Some(record) => time::ago(record.changed_at),
            None => html! { span.muted { "–" } },
        };
        let items = html! {
            (opener("registry", "", t.edit(), &json!({"registry": name})))
            (Action::delete(t.remove(), op::RemoveRegistry::new(name), name, t.confirm_remove_registry()).item())
        };
        table.row(
            name,
            [
                html! { (name) },
                stored(registry.login_secret()),
                stored(registry.ca_secret()),
                menu(&t.actions_for(name), items),
            ],
        );
    }
    let body = json!({"username": "{username}", "password": "{password}", "ca": "{ca}"});
    let form = Form {
        submit: t.save(),
        ..Form::new(t.registry(), template(op::PutRegistry::new("{registry}")), body)
    };
    let controls = html! { div {
        (opener("registry", "button", t.add_registry(), &Value::Null))
        (form.dialog(t, "registry", html! {
            p.muted { (t.registry_hint()) }
            (Input { hint: t.registry_name_hint(), ..Input::required(t.registry(), "registry").example("ghcr.io") })
            (Input::new(t.username(), "username"))
            (Input { kind: "password", autocomplete: "new-password", ..Input::new(t.password(), "password") })
            (Input { kind: "textarea", hint: t.registry_ca_hint(), ..Input::new(t.registry_ca(), "ca") })
        }))
    } };
    section(
        t.registries(),
        controls,
        html! { @if table.is_empty() { (empty(t.no_registries(), "", html! {})) } @else { (table.finish(t)) } },
    )
}
