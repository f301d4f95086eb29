//! Tests of sections 1 and 2 of Marathon's API contract, with one test per endpoint and method.
//!
//! Each row of a table is sent to a new node in the state of [`seed`]. A failed test lists all
//! mismatches in its table.

mod apps;
mod definition;
mod deployments;
mod edge_cases;
mod forms;
mod groups;
mod mesos;
mod queue;
mod system;
mod tasks;
mod typed;

use crate::testing::client::TestResponse;
use crate::testing::{Node, Setup, state};
use bramble_core::model::*;
use serde_json::Value;

/// One table row: a request and its expected response.
struct Line {
    name: &'static str,
    before: Vec<(String, String)>,
    request: String,
    headers: Vec<(&'static str, &'static str)>,
    body: String,
    status: u16,
    expectations: Vec<Expectation>,
}

enum Expectation {
    /// The value at a JSON pointer.
    Is(&'static str, Value),
    Has(&'static str),
    Lacks(&'static str),
    /// Exactly these keys, in any order.
    Keys(&'static str, &'static str),
    Text(String),
    Part(&'static str),
    Header(&'static str, String),
}

/// `request` is `METHOD PATH`.
fn line(name: &'static str, request: impl Into<String>, status: u16) -> Line {
    Line {
        name,
        before: Vec::new(),
        request: request.into(),
        headers: Vec::new(),
        body: String::new(),
        status,
        expectations: Vec::new(),
    }
}

impl Line {
    fn body(mut self, body: impl ToString) -> Self {
        self.body = body.to_string();
        self
    }

    /// Adds a setup request that is sent first and must succeed.
    fn after(mut self, request: &str, body: impl ToString) -> Self {
        self.before.push((request.into(), body.to_string()));
        self
    }

    fn with(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.push((name, value));
        self
    }

    fn is(self, pointer: &'static str, value: impl Into<Value>) -> Self {
        self.want(Expectation::Is(pointer, value.into()))
    }

    fn has(self, pointer: &'static str) -> Self {
        self.want(Expectation::Has(pointer))
    }

    fn lacks(self, pointer: &'static str) -> Self {
        self.want(Expectation::Lacks(pointer))
    }

    fn keys(self, pointer: &'static str, keys: &'static str) -> Self {
        self.want(Expectation::Keys(pointer, keys))
    }

    fn text(self, text: impl Into<String>) -> Self {
        self.want(Expectation::Text(text.into()))
    }

    /// The whole body is `{"message":..}`.
    fn message(self, message: &str) -> Self {
        self.text(serde_json::json!({ "message": message }).to_string())
    }

    fn part(self, part: &'static str) -> Self {
        self.want(Expectation::Part(part))
    }

    fn header(self, name: &'static str, value: impl Into<String>) -> Self {
        self.want(Expectation::Header(name, value.into()))
    }

    /// Expects the body and header of a newly started deployment.
    fn deploys(self) -> Self {
        self.keys("", "deploymentId version").header("marathon-deployment-id", UUID)
    }

    fn want(mut self, expectation: Expectation) -> Self {
        self.expectations.push(expectation);
        self
    }
}

/// Matches any deployment id in [`Line::header`].
const UUID: &str = "a uuid";

/// Sends each row's request to a new node and checks the response.
async fn table(lines: impl IntoIterator<Item = Line>) {
    table_on(Setup::default, lines).await;
}

async fn table_on(setup: impl Fn() -> Setup, lines: impl IntoIterator<Item = Line>) {
    let mut failures = Vec::new();
    for line in lines {
        let node = Node::set_up(setup()).await;
        node.edit(seed);
        for (request, body) in &line.before {
            let response = send(&node, request, &[], body).await;
            assert!(response.status < 300, "{}: {request}: {}", line.name, response.text);
        }
        let response = send(&node, &line.request, &line.headers, &line.body).await;
        let mut report = |message: String| {
            failures.push(format!(
                "{} ({}): {message}\n    {}",
                line.name, line.request, response.text
            ));
        };
        if response.status != line.status {
            report(format!("status {} instead of {}", response.status, line.status));
            continue;
        }
        line.expectations
            .iter()
            .filter_map(|expectation| expectation.mismatch(&response))
            .for_each(&mut report);
    }
    assert!(failures.is_empty(), "{} wrong:\n{}", failures.len(), failures.join("\n"));
}

async fn send(node: &Node, request: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
    let (method, path) = request.split_once(' ').unwrap();
    let mut all = headers.to_vec();
    if !body.is_empty() && !headers.iter().any(|(name, _)| *name == "Content-Type") {
        all.push(("Content-Type", "application/json"));
    }
    // Loopback clients manage only apps.
    let mut client =
        if ["DELETE /v2/leader", "POST /logging"].iter().any(|start| request.starts_with(start)) {
            node.unix().await
        } else {
            node.tcp().await
        };
    client.request(method, path, &all, body.to_string()).await
}

impl Expectation {
    fn mismatch(&self, response: &TestResponse) -> Option<String> {
        let json = || serde_json::from_str::<Value>(&response.text).unwrap_or_default();
        match self {
            Expectation::Is(pointer, expected) => {
                let actual = json().pointer(pointer).cloned();
                let equal = match (actual.as_ref().and_then(Value::as_f64), expected.as_f64()) {
                    (Some(actual), Some(expected)) => actual == expected,
                    _ => actual.as_ref() == Some(expected),
                };
                (!equal).then(|| format!("{pointer} is {actual:?} instead of {expected}"))
            }
            Expectation::Has(pointer) => {
                json().pointer(pointer).is_none().then(|| format!("{pointer} is not there"))
            }
            Expectation::Lacks(pointer) => {
                json().pointer(pointer).is_some().then(|| format!("{pointer} is there"))
            }
            Expectation::Keys(pointer, expected) => {
                let json = json();
                let object = json.pointer(pointer).and_then(Value::as_object);
                let mut actual: Vec<&str> =
                    object.map(|o| o.keys().map(String::as_str).collect()).unwrap_or_default();
                let mut expected: Vec<&str> = expected.split_whitespace().collect();
                actual.sort_unstable();
                expected.sort_unstable();
                (actual != expected)
                    .then(|| format!("{pointer} has the keys {actual:?}, not {expected:?}"))
            }
            Expectation::Text(expected) => {
                (response.text != *expected).then(|| format!("the body is not {expected}"))
            }
            Expectation::Part(part) => {
                (!response.text.contains(part)).then(|| format!("{part:?} is not in the body"))
            }
            Expectation::Header(name, expected) => {
                let actual = response.header(name);
                let equal = if expected == UUID { actual.len() == 36 } else { actual == expected };
                (!equal).then(|| format!("the header {name} is {actual:?} instead of {expected:?}"))
            }
        }
    }
}

const WEB_ONE: &str = "web.instance-1._app.1";
const WEB_TWO: &str = "web.instance-2._app.1";

/// `/web` with two running tasks and an earlier failure, `/g/db` with one waiting instance,
/// `/g/h/idle` without any, and `/busy` with a deployment under way.
fn seed(all: &mut State) {
    all.now = Time(10_000);
    state::add_agent(all);
    for (id, instances) in [("/web", 2), ("/g/db", 2), ("/g/h/idle", 0), ("/busy", 1)] {
        state::add_app(all, id, instances);
    }
    let web = all.apps.get_mut(&AppId::new("/web")).unwrap().app_mut();
    web.cmd = Some("Serve --All".into());
    web.env = [("A".to_string(), EnvValue::Plain("1".into()))].into();
    web.labels = [("tier", "front"), ("env", "prod"), ("x.y", "a b")]
        .map(|(k, v)| (k.into(), v.into()))
        .into();
    web.port_definitions = vec![PortDefinition {
        port: 10_001,
        protocol: Protocol::Tcp,
        name: None,
        labels: <_>::default(),
    }];
    all.apps.get_mut(&AppId::new("/web")).unwrap().last_failure = Some(TaskFailure {
        task_id: TaskId::new("web.instance-0._app.1"),
        agent_id: AgentId::new(state::AGENT),
        host: "node1".into(),
        state: TaskState::Failed,
        message: "exit 1".into(),
        at: Time(5),
        version: Time(1000),
    });
    state::running(all, "/web", "1");
    state::running(all, "/web", "2");
    state::running(all, "/g/db", "3");
    state::waiting(all, "/g/db", "4");
    let busy = all.apps[&AppId::new("/busy")].app.clone();
    let group = Group { apps: [(busy.id.clone(), busy)].into(), ..Group::default() };
    let action =
        DeploymentAction { kind: ActionKind::Scale, app_id: AppId::new("/busy"), pod: false };
    let deployment = Deployment {
        id: DeploymentId::new(HELD),
        version: Time(2000),
        original: group.clone(),
        target: group,
        plan: Plan { steps: vec![Step { actions: vec![action] }] },
        current_step: 0,
        rollouts: Default::default(),
        image_waits: <_>::default(),
        rollback_of: None,
    };
    all.deployments.insert(deployment.id.clone(), deployment.into());
}

/// The deployment that locks `/busy`.
const HELD: &str = "11111111-2222-3333-4444-555555555555";
