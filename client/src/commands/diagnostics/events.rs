//! `events`: streams cluster events, one per line.

use crate::api::{Client, ClientError, full_body, with_retries};
use crate::commands::args::GlobalArgs;
use crate::output::{escape_line, note, write};
use anyhow::Result;
use bramble_protocol::operations as op;
use clap::Args;
use http::Response;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;

/// JSON pointers to the subject of each event type.
const SUBJECTS: [&str; 7] =
    ["/job", "/appId", "/appDefinition/id", "/groupId", "/id", "/plan/id", "/clientIp"];

#[derive(Args, Clone, Debug)]
pub struct EventsArgs {
    /// Only show events for this app. The journal also accepts a group or a job
    app: Option<String>,
    #[command(flatten)]
    journal: Option<super::journal::JournalArgs>,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: EventsArgs) -> Result<u8> {
    if let Some(filters) = args.journal {
        return super::journal::run(client, global, args.app, filters).await;
    }
    let mut response = open(client).await?;
    loop {
        if !print_events(response, global, &args).await? {
            return Ok(0);
        }
        // The leader changed or the node is restarting.
        note!("connection lost; some events may be missing");
        response = with_retries(|| open(client)).await?;
    }
}

async fn open(client: &Client) -> Result<Response<Incoming>, ClientError> {
    let headers = [("Accept", "text/event-stream")];
    client.stream(op::StreamEvents::new().own(true), &headers, full_body(&[])).await
}

/// Prints events until the connection is lost. Returns `false` if standard output is closed.
async fn print_events(
    response: Response<Incoming>,
    global: &GlobalArgs,
    args: &EventsArgs,
) -> Result<bool> {
    let (mut body, mut buffer) = (response.into_body(), Vec::new());
    while let Some(Ok(frame)) = body.frame().await {
        let Ok(data) = frame.into_data() else { continue };
        buffer.extend_from_slice(&data);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = buffer.drain(..=end).collect();
            let Some(event) = event(&line, args.app.as_deref()) else { continue };
            let line = if global.json { event.to_string() } else { render(&event) };
            if !write(format!("{}\n", escape_line(&line)).as_bytes())? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Parses a line of the stream and returns its event if it matches the filter.
fn event(line: &[u8], app: Option<&str>) -> Option<Value> {
    let event: Value = serde_json::from_slice(line.strip_prefix(b"data:")?).ok()?;
    let mentions_app = |app: &str| {
        // This also matches the last segment of a longer ID.
        let suffix = format!("/{}\"", app.trim_matches('/'));
        event.to_string().contains(&suffix)
    };
    app.is_none_or(mentions_app).then_some(event)
}

fn render(event: &Value) -> String {
    let subject = SUBJECTS.iter().find_map(|pointer| event.pointer(pointer)?.as_str());
    let details = ["taskStatus", "state", "host", "alive", "reason", "message"].map(|key| {
        match event.get(key) {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Bool(alive)) => if *alive { "healthy" } else { "unhealthy" }.into(),
            _ => String::new(),
        }
    });
    let field = |key: &str| event[key].as_str().unwrap_or_default();
    let first = [field("timestamp"), field("eventType"), subject.unwrap_or_default()];
    let all = first.into_iter().chain(details.iter().map(String::as_str));
    all.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("  ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_have_a_line_each() {
        let line = br#"data: {"eventType":"status_update_event","timestamp":"T","appId":"/web","taskStatus":"TASK_RUNNING","host":"pi-1","message":""}"#;
        let event = event(line, Some("web")).expect("an event");
        assert_eq!(render(&event), "T  status_update_event  /web  TASK_RUNNING  pi-1");
        assert_eq!(super::event(line, Some("we")), None);
        assert_eq!(super::event(b"event: x", None), None);
    }
}
