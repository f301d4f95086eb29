//! The names and users of secrets. Values are never shown.

use crate::components::{
    Action, Form, Header, Input, Table, empty, menu, opener, paginate, template, time,
};
use crate::context::{Context, View};
use crate::links;
use bramble_core::model::Role;
use bramble_protocol::is_cluster_secret;
use bramble_protocol::operations as op;
use maud::html;
use serde_json::{Value, json};

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request) = (context.t, context.request);
    let all: Vec<_> = context.state.listed_secrets().collect();
    let (shown, pages) = paginate(request, &all);
    let mut table = Table::new(&[t.name(), t.used_by(), t.changed(), ""]);
    for (name, record) in shown {
        let (apps, jobs) = context.state.secret_users(name);
        let mut users: Vec<_> = apps.iter().map(|id| links::app(id.as_str())).collect();
        users.extend(jobs.iter().map(|job| links::job(job.as_str())));
        users.extend(is_cluster_secret(name).then(|| html! { (t.cluster_secret()) }));
        let items = html! { @if request.may(Role::Deploy, name) && !is_cluster_secret(name) {
            (opener("secret", "", t.replace_value(), &json!({"name": name})))
            (Action::delete(t.delete(), op::RemoveSecret::new(name), name, t.confirm_remove_secret()).item())
        } };
        table.row(
            name,
            [
                html! { (name) },
                if users.is_empty() {
                    html! { span.muted { (t.unused()) } }
                } else {
                    links::list(users)
                },
                time::ago(record.changed_at),
                menu(&t.actions_for(name), items),
            ],
        );
    }
    let form = Form {
        submit: t.save(),
        ..Form::new(t.secret(), template(op::PutSecret::new("{name}")), json!({"value": "{value}"}))
    };
    let actions = html! { @if request.is_operator() {
        (opener("secret", "button primary", t.add_secret(), &Value::Null))
        (form.dialog(t, "secret", html! {
            (Input::required(t.name(), "name").example("shop/password"))
            (Input { kind: "textarea", hint: t.secret_hint(), ..Input::required(t.value(), "value") })
        }))
    } };
    View::new(
        t.secrets(),
        html! {
            (Header {
                title: t.secrets(),
                subtitle: html! { (t.secrets_hint()) },
                actions,
                ..Header::default()
            })
            @if table.is_empty() {
                (empty(t.no_secrets(), t.use_secrets(), html! {}))
            } @else { (table.finish(t)) (pages) }
        },
    )
}
