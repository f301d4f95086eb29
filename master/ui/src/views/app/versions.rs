//! An app's versions, each with its changes from the one before.

use crate::components::{Action, time};
use crate::context::Context;
use bramble_core::model::{App, AppRecord, Role};
use bramble_protocol::rest::app::differences;
use bramble_protocol::timestamp;
use maud::{Markup, html};
use serde_json::json;

pub fn render(context: &Context<'_>, record: &AppRecord) -> Markup {
    let (t, current) = (context.t, &*record.app);
    let all: Vec<&App> =
        record.versions.iter().map(|version| &**version).chain([current]).collect();
    let may_roll_back = !current.is_pod() && context.request.may(Role::Deploy, current.id.as_str());
    html! { ol.card.list { @for (index, app) in all.iter().enumerate().rev() {
        @let version = timestamp::format(app.version);
        @let changes = all[..index].last().map(|previous| differences(previous, app));
        li.row.spread data-key=(version) {
            div.title {
                p {
                    b { (time::clock(app.version)) } " "
                    @if app.version == current.version { span.badge.role { (t.current()) } }
                }
                @match changes {
                    None => small { (t.oldest_version()) },
                    Some(changes) if changes.is_empty() => small { (t.no_difference()) },
                    Some(changes) => ul.changes { @for change in changes { li { code { (change) } } } },
                }
            }
            @if may_roll_back && app.version != current.version {
                @let consequence = format!("{}\n{}", t.confirm_version(),
                    differences(current, app).join("\n"));
                (Action::new(t.roll_back(), super::update(current))
                    .body(&json!({"version": version}))
                    .confirm(current.id.as_str(), &consequence).button())
            }
        }
    } } }
}
