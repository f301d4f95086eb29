//! All alerts, for clusters that have more than the overview shows.

use crate::alerts;
use crate::components::{Header, empty, paginate};
use crate::context::{Context, View};
use maud::html;

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, all) = (context.t, alerts::all(context));
    let (shown, pages) = paginate(context.request, &all);
    View::new(
        t.attention(),
        html! {
            (Header {
                title: t.attention(),
                parents: vec![(t.overview(), "/ui/".into())],
                ..Header::default()
            })
            @if all.is_empty() { (empty(t.no_alerts(), "", html! {})) } @else {
                (alerts::list(context, shown)) (pages)
            }
        },
    )
}
