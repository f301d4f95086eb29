//! The sections of the settings that grant access: to the host, and to what a restore has brought back.

use crate::components::{Action, Form, Input, Table, empty, facts, menu, opener, section};
use crate::context::Context;
use bramble_protocol::native::RestoredAccess;
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

pub(super) fn view(context: &Context<'_>) -> Markup {
    let t = context.t;
    let mut table = Table::new(&[t.grant(), t.group(), ""]);
    for (group, grants) in &context.state.grants {
        for grant in grants.iter().map(ToString::to_string) {
            let revoke = Action::delete(
                t.revoke(),
                op::ChangeGrants::new(),
                &grant,
                t.confirm_revoke_grant(),
            )
            .body(&json!({"group": group, "remove": [grant]}));
            let cells = [
                html! { code { (grant) } },
                html! { code { (group) } },
                menu(&t.actions_for(&grant), revoke.item()),
            ];
            table.row(&format!("{group} {grant}"), cells);
        }
    }
    let form = Form::new(
        t.add_grant(),
        op::ChangeGrants::new(),
        json!({"group": "{group}", "add": "{*add}"}),
    );
    let controls = html! { div {
        (opener("grant", "button", t.add_grant(), &Value::Null))
        (form.dialog(t, "grant", html! {
            (Input::required(t.group(), "group").example("/shop"))
            (Input { kind: "textarea", hint: t.one_per_line(), ..Input::required(t.grants(), "add").example("port:443") })
        }))
    } };
    section(
        t.grants(),
        controls,
        if table.is_empty() {
            empty(t.no_grants(), t.grants_hint(), html! {})
        } else {
            table.finish(t)
        },
    )
}

pub(super) fn restored(context: &Context<'_>) -> Markup {
    let (t, RestoredAccess { nodes, passwords, tokens }) =
        (context.t, RestoredAccess::waiting_in(context.state));
    let lists = [
        (t.nodes(), nodes.join(", ")),
        (t.users(), passwords.join(", ")),
        (t.tokens(), tokens.join(", ")),
    ];
    let named = lists.iter().filter(|(_, names)| !names.is_empty());
    let question = String::from_iter(named.map(|(label, names)| format!("\n{label}: {names}")));
    let confirm = Action::new(t.confirm_restore(), op::ConfirmRestore::new())
        .confirm("", &format!("{}{question}", t.restored_access_hint()));
    html! { @if !context.state.unconfirmed.is_empty() {
        (section(t.restore_unconfirmed(), confirm.primary(), html! {
            p.muted { (t.restored_access_hint()) }
            (facts(lists.map(|(label, names)| (label, html! { (names) }))))
        }))
    } }
}
