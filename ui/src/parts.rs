//! HTML fragments whose data comes from agents and masters. The browser script loads them into
//! views.

use crate::apps::cores;
use crate::chart::{Line, line};
use crate::html::{Action, TABLE_END, TableHead, Text, add, size};
use crate::texts::Texts;
use bramble_protocol::native::MasterView;
use bramble_protocol::usage::{Span, UsageStep};

pub use crate::images::list as images;
pub use crate::volumes::list as volumes;

/// Renders usage charts for an app or a node. Steps are ordered newest first.
pub fn usage(texts: &Texts, hour: &[UsageStep], day: &[UsageStep], now_s: u64) -> String {
    if hour.is_empty() && day.is_empty() {
        return format!("<p>{}</p>", Text(texts.no_usage));
    }
    let mut html = charts(texts, Span::Hour, hour, now_s);
    if !day.is_empty() {
        add!(
            html,
            "<details><summary>{}</summary>{}</details>",
            Text(texts.last_day),
            charts(texts, Span::Day, day, now_s)
        );
    }
    html
}

fn charts(texts: &Texts, span: Span, steps: &[UsageStep], now_s: u64) -> String {
    let step_s = span.step_s();
    let begin = now_s.saturating_sub(step_s * span.steps() as u64);
    let mut html = String::from("<div class=\"charts\">");
    let mut chart = |name: &str,
                     format_value: fn(f64) -> String,
                     value: &dyn Fn(&UsageStep) -> f64| {
        let at = |index: usize| now_s.saturating_sub(index as u64 * step_s);
        let points = steps.iter().enumerate().rev().map(|(index, step)| (at(index), value(step)));
        let points: Vec<(u64, f64)> = points.collect();
        html += &line(&Line { name, points: &points, format_value }, begin, now_s, step_s * 2);
    };
    let rate = |count: u32| f64::from(count) / step_s as f64;
    chart(texts.cpus, |value| cores(value as u64), &|step| f64::from(step.cpu_milli));
    chart(texts.memory, |value| size(value as u64 * 1024), &|step| f64::from(step.memory_kib));
    if steps.iter().any(|step| step.requests > 0) {
        let per_second = |value: f64| format!("{value:.1}/s");
        chart(texts.requests, per_second, &|step| rate(step.requests));
        chart(texts.errors, per_second, &|step| rate(step.errors));
        let ms = |value: f64| format!("{value:.0} ms");
        chart(texts.latency, ms, &|step| f64::from(step.latency_ms));
    }
    html + "</div>"
}

/// Renders the masters and their Raft roles.
pub fn masters(texts: &Texts, masters: &[MasterView]) -> String {
    let mut html = TableHead(&[texts.node, texts.status, texts.address]).to_string();
    for master in masters {
        let status = match (master.leader, master.standing.as_str()) {
            (true, _) => texts.leader,
            (false, "voter") => texts.voter,
            _ => texts.learner,
        };
        // The responding master has no last-contact time for itself.
        let unreachable =
            master.heard_seconds_ago.is_none_or(|seconds| seconds > 5) && !master.answers;
        add!(
            html,
            "<tr><th scope=\"row\">{}</th><td>{}{}</td><td>{}</td></tr>",
            Text(&master.name),
            Text(status),
            if unreachable { format!(", {}", Text(texts.node_unreachable)) } else { String::new() },
            Text(master.addresses.first().map_or("", String::as_str))
        );
    }
    html + TABLE_END
}

/// Renders the instructions for joining a node, with the token as text and as a QR code.
pub fn join(texts: &Texts, token: &str, qr_modules: &[Vec<bool>]) -> String {
    let mut html = format!(
        "<p>{}</p><pre tabindex=\"0\">bramble up --token {}</pre><p>{}</p>\
         <pre tabindex=\"0\">bramble-image flash pi.img /dev/sdX --token {}</pre>",
        Text(texts.join_hint),
        Text(token),
        Text(texts.join_card_hint),
        Text(token)
    );
    let side = qr_modules.len() + 8;
    add!(
        html,
        "<svg class=\"qr\" viewBox=\"0 0 {side} {side}\" role=\"img\" aria-label=\"{}\">\
         <path class=\"ground\" d=\"M0 0h{side}v{side}H0z\"/><path d=\"",
        Text(texts.token)
    );
    for (y, row) in qr_modules.iter().enumerate() {
        for (x, _) in row.iter().enumerate().filter(|(_, dark)| **dark) {
            add!(html, "M{} {}h1v1h-1z", x + 4, y + 4);
        }
    }
    let rotate = Action {
        label: texts.new_token,
        method: "POST",
        path: "/v1/bramble/token/rotate".into(),
        body: String::new(),
        confirm: Some(texts.confirm_rotate_token.into()),
    };
    add!(html, "\"/></svg><p>{rotate}</p>");
    html
}
