//! The HTTPS certificates of routes.

use crate::components::{Table, Tone, badge, empty, time};
use crate::format::document;
use crate::reasons::untranslated;
use crate::texts::Language;
use bramble_protocol::native::HostCertificate;
use bramble_protocol::timestamp;
use maud::html;

pub fn certificates(t: Language, all: &[HostCertificate]) -> String {
    let mut table = Table::new(&[t.host_name(), t.certificate_source(), t.expires(), t.status()]);
    for HostCertificate { host, origin, secret, valid_until, problem, remedy, .. } in all {
        let status = if remedy.is_some() {
            badge(Tone::Warn, t.certificate_faulty())
        } else {
            badge(Tone::Ok, t.certificate_valid())
        };
        table.row(host, [
            html! { (host) },
            html! { code { (origin) } @if let Some(name) = secret { small.line { (name) } } },
            html! { @if let Some(expiry) = valid_until.as_deref().and_then(timestamp::parse) { (time::until(expiry)) } },
            html! { (status) @for text in problem.iter().chain(remedy) { small.line { (untranslated(text)) } } },
        ]);
    }
    document(if table.is_empty() {
        empty(t.no_certificates(), "", html! {})
    } else {
        table.finish(t)
    })
}
