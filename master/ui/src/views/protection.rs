//! The dialog that replicates the volumes of an app or a project.

use crate::components::{Form, Table, opener, part_on_request};
use crate::format;
use crate::reasons::untranslated;
use crate::texts::Language;
use bramble_protocol::native::{ProtectionPlan, Target};
use bramble_protocol::operations::{self as op, Operation};
use maud::{Markup, html};
use serde_json::{Value, json};

pub(super) fn item(t: Language) -> Markup {
    opener("protect", "", t.protect(), &Value::Null)
}

pub(super) fn dialog(t: Language, name: &str, target: &Target) -> Markup {
    let title = format!("{}: {name}", t.protect());
    let form = Form {
        submit: t.protect(),
        ..Form::new(&title, op::ProtectServices::new(), json!(target))
    };
    form.dialog(
        t,
        "protect",
        html! {
            p { (t.protect_hint()) }
            (part_on_request(&op::UiProtection::new(name).route().uri, t.loading()))
        },
    )
}

pub fn plan(t: Language, plan: &ProtectionPlan) -> String {
    let mut table = Table::new(&[t.name(), t.usage(), t.disk_per_copy(), t.failover()]);
    for volume in &plan.volumes {
        table.row(
            &volume.id,
            [
                html! { (volume.name) },
                html! { (format::size(volume.used_bytes)) },
                html! { (format::size(volume.copy_bytes)) },
                html! { @if volume.is_automatic { (t.automatic()) } @else { (t.manual()) } },
            ],
        );
    }
    format::document(html! { div.stack {
        @if table.is_empty() { p.muted { (t.no_volumes()) } } @else { (table.finish(t)) }
        @for warning in &plan.warnings { p.banner.warn { (untranslated(warning)) } }
        @for note in &plan.notes { p.muted { (untranslated(note)) } }
    } })
}
