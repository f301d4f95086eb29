//! Warnings about labels, and their reference page.

use crate::testing::Node;
use bramble_core::model::{LABELS, LabelTopic};
use serde_json::json;
use std::fmt::Write;

#[tokio::test]
async fn a_warning_is_one_line_of_ascii_whatever_the_label_is_called() {
    let node = Node::start().await;
    let app = json!({"id": "/a", "cmd": "true", "labels": {"BRAMBLE_\"\r\né": "1"}});
    let response = node.request("POST", "/v2/apps", &app.to_string()).await;
    assert_eq!(response.status, 201, "{}", response.text);
    let expected = r#"299 - "/a: unknown label BRAMBLE_\"\r\n\u{e9}"#;
    assert!(response.header("warning").starts_with(expected), "{:?}", response.headers);
}

const INTRODUCTION: &str = r#"# Labels

<!-- Generated from common/core/src/model/policy/table.rs by a test. -->

Labels in an app or pod definition enable features that have no Marathon field:

```json
"labels": {"BRAMBLE_CANARY": "10%"}
```

Durations use the units `s`, `m`, `h` and `d`. An invalid value is rejected with status 422, or it has no effect and gets a
warning: `bramble deploy` prints it, and the API sends it in a `Warning` header.

Changing a label that is not listed here restarts the app's tasks, as in Marathon. The exceptions are all other labels that
begin with `HAPROXY_`, and a port's `VIP_` labels. A change without a restart applies at once, even to an app with a canary
or blue/green label. Running tasks keep their `MARATHON_APP_LABEL_*` variables.
"#;

fn heading(topic: LabelTopic) -> &'static str {
    match topic {
        LabelTopic::Deployment => "Deployments\n\nSee [Deployments](../guides/deployments.md).",
        LabelTopic::Lifecycle => "Lifecycle",
        LabelTopic::Task => "Tasks and volumes",
        LabelTopic::Placement => "Placement",
        LabelTopic::ServicePort => {
            "Service ports\n\nYou can also set these labels on a port. An app on a network restarts if a \
             label here or of a route\n[opens or closes a host port](../guides/service-discovery.md#restrict-access)."
        }
        LabelTopic::Routing => "All routes of an app",
        LabelTopic::Route => {
            "Routes\n\nSee [HTTP routing](../guides/http.md). The number in a label is the zero-based index of \
             the app's port. You can write\n`true` as `t`, `yes` or `y`."
        }
        LabelTopic::Autoscaling => "Autoscaling\n\nSee [Autoscaling](../guides/autoscaling.md).",
        LabelTopic::Compose => "Compose",
    }
}

#[test]
fn the_reference_is_current() {
    let mut page = INTRODUCTION.to_string();
    for labels in LABELS.chunk_by(|first, second| first.topic == second.topic) {
        let columns = "| Label | Values | Description | Restarts tasks |\n|---|---|---|---|";
        writeln!(page, "\n## {}\n\n{columns}", heading(labels[0].topic)).unwrap();
        for label in labels {
            let prefix = if label.topic == LabelTopic::Route { "HAPROXY_0_" } else { "" };
            let restarts = if label.restarts_tasks() { "Yes" } else { "No" };
            let (name, values, description) = (label.name, label.values, label.description);
            writeln!(page, "| `{prefix}{name}` | {values} |{description} | {restarts} |").unwrap();
        }
    }
    bramble_golden::check_generated("docs/reference/labels.md", &page);
}
