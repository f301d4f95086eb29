//! The journal, with its filters.

use crate::activity;
use crate::components::{Header, paginate, search};
use crate::context::{Context, View};
use maud::html;

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request) = (context.t, context.request);
    let (shown, pages) = paginate(request, context.snapshot.events);
    let severities = [
        ("", t.all_severities()),
        ("warning", t.warnings_and_errors()),
        ("error", t.errors_only()),
    ];
    let filters = html! {
        input type="search" name="user" value=(request.get("user")) placeholder=(t.username()) aria-label=(t.username());
        select name="node" aria-label=(t.node()) {
            option value="" { (t.every_node()) }
            @for agent in context.nodes() { option selected[request.get("node") == agent.name] { (agent.name) } }
        }
        @for (name, label) in [("since", t.logs_since()), ("until", t.logs_until())] {
            label.check { (label) input type="datetime-local" name=(name) value=(request.get(name)); }
        }
        select name="severity" aria-label=(t.severity()) {
            @for (value, label) in severities { option value=(value) selected[request.get("severity") == value] { (label) } }
        }
    };
    View::new(
        t.events(),
        html! {
            (Header {
                title: t.events(),
                subtitle: html! { (t.events_hint()) },
                actions: search(request, t.search_events(), filters),
                ..Header::default()
            })
            (activity::list(context, shown)) (pages)
        },
    )
}
