//! The log viewer. The script fills it with the lines of all selected instances, in time order.

use super::document::icon;
use super::layout::section;
use crate::context::Request;
use crate::{format, links};
use bramble_core::model::{AppId, InstanceId};
use maud::{Markup, html};

/// The number of instance colours in the stylesheet.
pub const COLOURS: usize = 5;

/// `instances` lists the choices in the order of their colours. With `selected`, only the output
/// of that instance is shown.
pub fn log_viewer(
    request: Request<'_>,
    title: &str,
    owner: &AppId,
    instances: &[&InstanceId],
    selected: Option<&InstanceId>,
) -> Markup {
    let t = request.language;
    let url = format!("/ui/logs{}", links::encode(owner.as_str()));
    let source = selected.map_or(("task", request.get("task")), |id| ("instance", id.as_str()));
    let url = links::with_query(url, Some(source).filter(|(_, id)| !id.is_empty()));
    let follow = html! { label.check { input #follow type="checkbox" checked; (t.follow()) } };
    section(
        title,
        follow,
        html! { div #logs .card.list data-log=(url) data-name=(owner.segments().next_back()
            .unwrap_or_default()) {
            div.row.toolbar {
                input #log-filter type="search" placeholder=(t.filter_logs()) aria-label=(t.filter_logs());
                @if !instances.is_empty() { form data-filter {
                    select name="instance" aria-label=(t.instance()) {
                        option value="" { (t.all_instances()) }
                        @for (index, id) in instances.iter().enumerate() {
                            option value=(id) data-key=(id) data-colour=(index % COLOURS + 1) selected[selected == Some(id)] { (format::instance(id)) }
                        }
                    }
                } }
                select #log-stream aria-label=(t.stream()) {
                    option value="" { (t.all_streams()) } option { "stdout" } option { "stderr" }
                }
                label.check { (t.logs_since()) input #log-since type="datetime-local"; }
                label.check { (t.logs_until()) input #log-until type="datetime-local"; }
                button #log-download .button type="button" data-failure=(t.download_interrupted()) { (icon("download")) (t.download()) }
            }
            ol.log tabindex="0" aria-label=(t.log_lines()) data-empty=(t.no_output()) data-keep {}
        } },
    )
}
