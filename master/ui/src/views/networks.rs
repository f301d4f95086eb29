//! Networks and their members.

use crate::components::{
    Action, Form, Header, Input, Table, checkbox, empty, menu, opener, paginate, time,
};
use crate::context::{Context, View};
use crate::links;
use bramble_core::model::Role;
use bramble_protocol::operations as op;
use maud::html;
use serde_json::{Value, json};

const MEMBERS_MAX: usize = 10;

pub(crate) fn view(context: &Context<'_>) -> View {
    let t = context.t;
    let may_change = context.request.may(Role::Operate, "/");
    let (shown, pages) = paginate(context.request, context.snapshot.networks);
    let mut table = Table::new(&[t.name(), t.members(), t.outbound(), t.created(), ""]);
    for network in shown {
        let apps = network.apps.iter().chain(&network.pods).map(|id| links::app(id));
        let mut members: Vec<_> =
            apps.chain(network.jobs.iter().map(|name| links::job(name))).collect();
        let others = members.split_off(members.len().min(MEMBERS_MAX)).len();
        members.extend((others > 0).then(|| html! { (t.more(others)) }));
        let items = html! {
            @if may_change && members.is_empty() {
                (Action::delete(t.delete(), op::RemoveNetwork::new(&network.name), &network.name, t.confirm_delete_network()).item())
            }
        };
        table.row(
            &network.name,
            [
                html! {
                    (network.name)
                    @if network.project.is_some() { " " span.badge.role { (t.compose_project()) } }
                },
                if members.is_empty() {
                    html! { span.muted { (t.unused()) } }
                } else {
                    links::list(members)
                },
                html! { @if network.internal { (t.blocked()) } @else { (t.allowed()) } },
                time::ago_text(&network.created_at),
                menu(&t.actions_for(&network.name), items),
            ],
        );
    }
    let body = json!({"name": "{name}", "internal": "{?internal}"});
    let form = Form {
        submit: t.create(),
        ..Form::new(t.create_network(), op::CreateNetwork::new(), body)
    };
    let actions = html! { @if may_change {
        (opener("network", "button primary", t.create_network(), &Value::Null))
        (form.dialog(t, "network", html! {
            (Input::required(t.name(), "name").example("backend"))
            (checkbox(t.internal_network(), "internal"))
        }))
    } };
    View::new(
        t.networks(),
        html! {
            (Header {
                title: t.networks(),
                subtitle: html! { (t.networks_hint()) },
                actions,
                ..Header::default()
            })
            @if table.is_empty() {
                (empty(t.no_networks(), t.no_networks_hint(), html! {}))
            } @else { (table.finish(t)) (pages) }
        },
    )
}
