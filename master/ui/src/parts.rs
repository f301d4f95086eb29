//! HTML fragments whose data comes from agents and masters. The browser script loads them into
//! pages.

pub use crate::views::certificates::certificates;
pub use crate::views::node_loss::what_if;
pub use crate::views::stored_backups::stored_backups;
pub use crate::views::system::NodeSystem;

use crate::components::{Action, Chart, Input, Table, Tone, badge, checkbox, empty};
use crate::context::Request;
use crate::format::{self, document};
use crate::texts::Language;
use crate::views;
use bramble_core::model::{AppRecord, Limit, Resources};
use bramble_protocol::native::{ImageView, MasterView, VolumeView};
use bramble_protocol::operations as op;
use bramble_protocol::usage::{Span, UsageStep};
use maud::html;
use std::collections::BTreeMap;
use std::fmt::Write;

/// A master counts as offline after this many seconds of silence.
const SILENT_SECONDS: u64 = 5;
/// The width of the blank border that a QR code needs, in modules.
const QR_BORDER: usize = 4;

/// The app or the node whose usage is shown.
#[derive(Clone, Copy)]
pub enum UsageOf<'a> {
    App(&'a AppRecord),
    Node(Resources),
}

/// Renders usage charts. Steps are ordered newest first.
pub fn usage(t: Language, of: UsageOf<'_>, span: Span, steps: &[UsageStep], now_s: u64) -> String {
    if steps.is_empty() {
        return document(empty(t.no_usage(), t.no_usage_hint(), html! {}));
    }
    let (cpu_limit, memory_limit) = match of {
        UsageOf::Node(total) => ((t.capacity(), total.cpus_milli), (t.capacity(), total.mem_bytes)),
        UsageOf::App(AppRecord { app, .. }) => {
            let (limits, instances) = (app.resource_limits.as_ref(), u64::from(app.instances));
            let line = |limit: Option<Limit>, default, reserved: u64| match limit {
                Some(Limit::At(limit)) => (t.limit(), limit.saturating_mul(instances)),
                Some(Limit::Unlimited) => (t.reserved(), reserved.saturating_mul(instances)),
                None => (default, reserved.saturating_mul(instances)),
            };
            (
                line(limits.and_then(|limits| limits.cpus), t.reserved(), app.resources.cpus_milli),
                line(limits.and_then(|limits| limits.mem), t.limit(), app.resources.mem_bytes),
            )
        }
    };
    let peak = steps.iter().map(|step| u64::from(step.memory_kib) << 10).max().unwrap_or_default();
    let (unit_bytes, memory_unit) = format::unit_of(peak.max(memory_limit.1));
    let chart =
        |name, unit, limit: Option<(&'static str, f64)>, value: &dyn Fn(&UsageStep) -> f64| {
            let sample = |step: &UsageStep| (*step != UsageStep::default()).then(|| value(step));
            let values = steps.iter().map(sample).collect();
            let limit = limit.filter(|limit| limit.1 > 0.0);
            Chart { t, name, unit, values, limit, span, now_s }
        };
    let rate = |count: u32| f64::from(count) / span.step_s() as f64;
    let (cpu_limit, memory_limit) = (
        (cpu_limit.0, cpu_limit.1 as f64 / 1000.0),
        (memory_limit.0, memory_limit.1 as f64 / unit_bytes),
    );
    document(html! { div.grid.charts {
        (chart(t.cpu(), t.cores_unit(), Some(cpu_limit), &|step| f64::from(step.cpu_milli) / 1000.0))
        (chart(t.memory(), memory_unit, Some(memory_limit),
            &|step| f64::from(step.memory_kib) * 1024.0 / unit_bytes))
        @if steps.iter().any(|step| step.requests > 0) {
            (chart(t.requests(), t.per_second(), None, &|step| rate(step.requests)))
            (chart(t.errors(), t.per_second(), None, &|step| rate(step.errors)))
            (chart(t.latency(), "ms", None, &|step| f64::from(step.latency_ms)))
        }
    } })
}

/// Renders the masters and their Raft roles.
pub fn masters(t: Language, masters: &[MasterView]) -> String {
    let mut table = Table::new(&[t.node(), t.status(), t.role(), t.address()]);
    let mut masters: Vec<&MasterView> = masters.iter().collect();
    masters.sort_by_key(|master| &master.name);
    for master in masters {
        let role = match (master.leader, master.standing.as_str()) {
            (true, _) => t.leader(),
            (false, "voter") => t.voter(),
            _ => t.learner(),
        };
        // The responding master has no last-contact time for itself.
        let is_online = master.answers
            || master.heard_seconds_ago.is_some_and(|seconds| seconds <= SILENT_SECONDS);
        table.row(
            &master.id,
            [
                html! { (master.name) },
                if is_online { badge(Tone::Ok, t.online()) } else { badge(Tone::Bad, t.offline()) },
                html! { (role) },
                html! { code.address { (master.addresses.first().map_or("", String::as_str)) } },
            ],
        );
    }
    document(table.finish(t))
}

/// Renders the instructions for joining a node, with the token as text and as a QR code.
pub fn join(t: Language, (token, is_agent): (&str, bool), qr_modules: &[Vec<bool>]) -> String {
    let side = qr_modules.len() + 2 * QR_BORDER;
    let mut path = String::new();
    for (y, row) in qr_modules.iter().enumerate() {
        for (x, _) in row.iter().enumerate().filter(|(_, dark)| **dark) {
            let _ = write!(path, "M{} {}h1v1h-1z", x + QR_BORDER, y + QR_BORDER);
        }
    }
    let rotate = Action::new(t.new_token(), op::RotateJoinToken::new());
    document(html! { div.stack {
        p.muted { @if is_agent { (t.add_agent_hint()) } @else { (t.add_master_hint()) } }
        p { (t.join_settings_hint()) }
        pre tabindex="0" { "token = \"" (token) "\"" }
        p { (t.join_cloud_init_hint()) }
        form.stack method="get" action="/ui/vendor-data" data-download="vendor-data" {
            (Input { hint: t.release_url_hint(), ..Input::new(t.release_url(), "from") })
            (Input { hint: t.release_checksum_hint(), ..Input::new(t.release_checksum(), "checksum") })
            input type="hidden" name="agent" value=(is_agent);
            (checkbox(t.never_expires(), "lasting"))
            div { button.button { (t.download_vendor_data()) } }
        }
        p { (t.join_hint()) }
        pre tabindex="0" { "bramble up --token " (token) }
        div.row.spread {
            svg.qr viewBox={ "0 0 " (side) " " (side) }
            role="img" aria-label=(t.token()) { path d=(path) {} }
            (rotate.confirm("", t.confirm_rotate_token()).button())
        }
    } })
}

pub use crate::views::node_loss::drain;
pub use crate::views::protection::plan as protection;

/// Renders the buttons for the remedy of a refusal.
pub fn remedy(
    request: Request<'_>,
    state: &bramble_core::model::State,
    remedy: &bramble_core::remedy::Remedy,
) -> String {
    crate::remedies::buttons(request, state, remedy).into_string()
}

/// Renders the OS and the disks of a node.
pub fn system(request: Request<'_>, system: &NodeSystem<'_>) -> String {
    document(system.render(request))
}

pub fn system_log(t: Language, text: &str) -> String {
    document(html! {
        @if text.is_empty() { p.muted { (t.no_saved_logs()) } }
        // The reversed flex container starts at the end of its text.
        @else { div.system-log tabindex="0" { pre { (text) } } }
    })
}

/// Renders the image list. `names` maps node IDs to names.
pub fn images(
    request: Request<'_>,
    images: &[ImageView],
    names: &BTreeMap<String, String>,
) -> String {
    document(views::images::list(request, images, names))
}

/// Renders the volume list, or only the usage of the volume that the `id` parameter names.
pub fn volumes(request: Request<'_>, volumes: &[VolumeView]) -> String {
    document(match volumes.iter().find(|volume| volume.id == request.get("id")) {
        Some(volume) => views::volumes::usage(request.language, volume),
        None if request.get("id").is_empty() => views::volumes::list(request, volumes),
        None => html! {},
    })
}
