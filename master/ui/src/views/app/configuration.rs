//! An app's definition.

use crate::components::{Table, facts, section};
use crate::context::Context;
use crate::{format, links};
use bramble_core::model::{App, EnvValue};
use bramble_core::services::name_of;
use bramble_protocol::rest::{app::canonical, pod::pod};
use maud::{Markup, html};

pub fn render(context: &Context<'_>, app: &App) -> Markup {
    let (t, state) = (context.t, context.state);
    let json = if app.is_pod() {
        serde_json::to_string_pretty(&pod(app))
    } else {
        serde_json::to_string_pretty(&canonical(app))
    };
    let command = app.cmd.clone().or_else(|| Some(app.args.as_ref()?.join(" ")));
    let networks = state
        .attachments_of(app)
        .into_iter()
        .map(|attachment| html! { a href="/ui/networks" { (attachment.network) } });
    let named = app
        .named_mounts()
        .map(|mount| html! { a href=(links::volume_url(mount.name)) { (mount.name) } });
    let persistent =
        app.local_volumes().map(|(path, bytes)| html! { (path) " (" (format::size(bytes)) ")" });
    let (mut environment, mut labels) =
        (Table::new(&[t.name(), t.value()]), Table::new(&[t.name(), t.value()]));
    for (name, value) in &app.env {
        environment.row(
            name,
            [
                html! { code { (name) } },
                html! { @match value {
                    EnvValue::Plain(text) => code { (text) },
                    EnvValue::Secret(key) => {
                        span.badge.role { (t.secret()) } " " (app.secrets.get(key).unwrap_or(key))
                    },
                } },
            ],
        );
    }
    for (name, value) in &app.labels {
        let url = links::with_query("/ui/apps".into(), [("q", format!("{name}={value}").as_str())]);
        labels.row(name, [html! { a href=(url) { code { (name) } } }, html! { code { (value) } }]);
    }
    html! {
        div.card.pad { (facts([
            (t.dns_name(), html! { code { (name_of(&app.id)) } }),
            (t.command(), html! { @if let Some(command) = command { code { (command) } } }),
            (t.networks(), links::list(networks)),
            (t.volumes(), links::list(named.chain(persistent))),
            (t.dependencies(), links::list(app.dependencies.iter().map(|id| links::app(id.as_str())))),
        ])) }
        @if !environment.is_empty() { (section(t.environment(), html! {}, environment.finish(t))) }
        @if !labels.is_empty() { (section(t.labels(), html! {}, labels.finish(t))) }
        (section(t.definition(), html! {}, html! {
            pre.card tabindex="0" { (format::json(&json.unwrap_or_default())) }
        }))
    }
}
