//! The requests that each kind of webhook expects.

use bramble_core::model::Time;
use bramble_protocol::native::AlertView;
use bramble_protocol::settings::WebhookFormat;
use reqwest::RequestBuilder;
use serde_json::{Value, json};

/// Maximum text length per request in UTF-16 code units. Discord rejects longer messages.
const TEXT_UNITS_MAX: usize = 2000;
/// ntfy turns more than 4,096 bytes into an attachment, and a code unit takes up to three.
const NTFY_UNITS_MAX: usize = 1300;

pub(super) struct Notice<'a> {
    pub cluster: Option<String>,
    pub alerts: &'a [AlertView],
    /// Set if the alerts have ended.
    pub ended_at: Option<Time>,
}

impl Notice<'_> {
    /// Completes a request to `url` with as many alerts as fit, and returns their number.
    pub fn fill(
        &self,
        request: RequestBuilder,
        format: WebhookFormat,
        url: &str,
    ) -> (RequestBuilder, usize) {
        let is_firing = self.ended_at.is_none();
        let line = |AlertView { subject, what, remedy, .. }: &AlertView| {
            if is_firing {
                format!("{subject}: {what} ({remedy})")
            } else {
                format!("Resolved: {subject}: {what}")
            }
        };
        let units_max = if format == WebhookFormat::Ntfy { NTFY_UNITS_MAX } else { TEXT_UNITS_MAX };
        let (text, count) = join_lines(self.alerts.iter().map(line), units_max);
        let alerts = &self.alerts[..count];
        let title = if is_firing { "bramble alert" } else { "bramble alert resolved" };
        let body = match format {
            WebhookFormat::Ntfy => {
                let tag = if is_firing { "warning" } else { "white_check_mark" };
                return (request.header("Title", title).header("Tags", tag).body(text), count);
            }
            WebhookFormat::Generic => {
                json!({"text": text, "content": text, "cluster": self.cluster, "problems": alerts})
            }
            WebhookFormat::Gotify => {
                json!({"title": title, "message": text, "priority": if is_firing { 8 } else { 4 }})
            }
            WebhookFormat::Slack => {
                json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")})
            }
            WebhookFormat::Discord => json!({"content": text, "allowed_mentions": {"parse": []}}),
            WebhookFormat::Telegram => {
                json!({"chat_id": query_value(url, "chat_id"), "text": text})
            }
            WebhookFormat::Alertmanager => {
                alerts.iter().map(|alert| self.for_alertmanager(alert)).collect()
            }
        };
        (request.header("Content-Type", "application/json").body(body.to_string()), count)
    }

    fn for_alertmanager(&self, AlertView { kind, subject, what, remedy, .. }: &AlertView) -> Value {
        let mut alert = json!({
            "labels": {"alertname": kind, "subject": subject, "cluster": self.cluster},
            "annotations": {"summary": format!("{subject}: {what}"), "description": remedy},
        });
        if let Some(time) = self.ended_at {
            alert["endsAt"] = time.to_timestamp().into();
        }
        alert
    }
}

fn query_value(url: &str, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(url.split_once('?')?.1.as_bytes());
    pairs.find(|(key, _)| key == name).map(|(_, value)| value.into())
}

/// Joins as many lines as fit into one request, and returns their number. A first line that is too
/// long by itself is truncated.
fn join_lines(lines: impl Iterator<Item = String>, units_max: usize) -> (String, usize) {
    let (mut text, mut count) = (String::new(), 0);
    for line in lines {
        let joined = if count == 0 { line } else { format!("{text}\n{line}") };
        let units: Vec<u16> = joined.encode_utf16().collect();
        match count {
            _ if units.len() <= units_max => (text, count) = (joined, count + 1),
            0 => return (String::from_utf16_lossy(&units[..units_max]), 1),
            _ => break,
        }
    }
    (text, count)
}

#[test]
fn long_texts_are_split_between_alerts() {
    let (text, count) = join_lines(std::iter::repeat_n("x".repeat(99), 50), TEXT_UNITS_MAX);
    assert_eq!((text.len(), count), (1999, 20));
    let (text, count) = join_lines(["🍇".repeat(1500), "next".into()].into_iter(), TEXT_UNITS_MAX);
    assert_eq!((text.encode_utf16().count(), count), (TEXT_UNITS_MAX, 1));
}
