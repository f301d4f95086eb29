//! Recent events of the whole cluster.

use crate::activity;
use crate::components::{Header, paginate, search};
use crate::context::{Context, View};
use maud::html;

const EVENTS_MAX: usize = 1000;

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request) = (context.t, context.request);
    let query = request.get("q").to_lowercase();
    let events = activity::recent(context, EVENTS_MAX, |entry| {
        query.is_empty() || activity::subject_name(context, entry).to_lowercase().contains(&query)
    });
    let (shown, pages) = paginate(request, &events);
    View::new(
        t.events(),
        html! {
            (Header {
                title: t.events(),
                subtitle: html! { (t.events_hint()) },
                actions: search(request, t.search_events(), html! {}),
                ..Header::default()
            })
            (activity::list(context, shown)) (pages)
        },
    )
}
