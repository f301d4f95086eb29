//! A Mesos scheduler that a test drives by hand, with curl.

use crate::{EVENTUALLY_TIMEOUT, Node, succeed};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

pub struct Scheduler {
    pub id: String,
    pub stream_id: String,
    /// The network and the URL of the node that it talks to.
    place: (u32, String, Option<String>),
    curl: Child,
    events: Receiver<Value>,
    /// Events that no call of [`Scheduler::event`] has asked for yet.
    skipped: Vec<Value>,
}

fn curl((network, url, token): &(u32, String, Option<String>), body: &Value) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{network}/ns/net"));
    command.args([
        "curl",
        "-sSN",
        "--noproxy",
        "*",
        "-H",
        "Content-Type: application/json",
        "-H",
        "Expect:",
    ]);
    command.args(token.iter().flat_map(|token| ["--oauth2-bearer", token]));
    let socket = url.strip_prefix("unix:");
    command.args(socket.iter().flat_map(|path| ["--unix-socket", path]));
    let url = if socket.is_some() { "http://localhost" } else { url };
    command.args(["-d", &body.to_string(), &format!("{url}/api/v1/scheduler")]);
    command
}

/// Builds a task that runs a shell command.
pub fn shell_task(offer: &Value, id: &str, command: &str, cpus: f64) -> Value {
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    json!({
        "task_id": {"value": id}, "name": id, "agent_id": offer["agent_id"],
        "resources": [scalar("cpus", cpus), scalar("mem", 32.0)], "command": {"value": command},
    })
}

impl Scheduler {
    /// Subscribes as root on a node, and waits for the framework's id.
    pub fn subscribe(node: &Node, info: Value) -> Self {
        Self::try_subscribe(node, "http://localhost:8080", json!({"framework_info": info}))
            .expect("a subscription")
    }

    /// Like [`Scheduler::subscribe`], in a cluster that has an administrator.
    pub fn subscribe_at_socket(node: &Node, info: Value) -> Self {
        let url = format!("unix:{}", node.socket().display());
        Self::try_subscribe(node, &url, json!({"framework_info": info})).expect("a subscription")
    }

    /// # Errors
    /// The response has another status than 200, or its first event is an error.
    pub fn try_subscribe(node: &Node, url: &str, subscribe: Value) -> Result<Self, String> {
        Self::try_subscribe_with(node, url, node.api_token(), subscribe)
    }

    /// Like [`Scheduler::try_subscribe`], with a user's token.
    ///
    /// # Errors
    /// The subscription is refused.
    pub fn try_subscribe_with(
        node: &Node,
        url: &str,
        token: Option<String>,
        subscribe: Value,
    ) -> Result<Self, String> {
        let place = (node.network_pid(), url.to_string(), token);
        let mut command = curl(&place, &json!({"type": "SUBSCRIBE", "subscribe": subscribe}));
        let mut curl =
            command.args(["-D", "-"]).stdout(Stdio::piped()).spawn().expect("curl starts");
        let mut output = BufReader::new(curl.stdout.take().expect("a pipe"));
        let head: Vec<String> = output
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let stream_id =
            head.iter().find_map(|line| line.strip_prefix("Mesos-Stream-Id: ")).map(String::from);
        let (sender, events) = channel();
        let mut scheduler = Self {
            id: String::new(),
            stream_id: String::new(),
            place,
            curl,
            events,
            skipped: Vec::new(),
        };
        scheduler.stream_id = stream_id.ok_or_else(|| head.join("\n"))?;
        std::thread::spawn(move || -> Option<()> {
            loop {
                let length = output.by_ref().lines().next()?.ok()?.parse().expect("a length");
                let mut record = vec![0; length];
                output.read_exact(&mut record).ok()?;
                sender.send(serde_json::from_slice(&record).expect("JSON")).ok()?;
            }
        });
        let first = scheduler.event("the first event", |_| true);
        scheduler.id =
            first["subscribed"]["framework_id"]["value"].as_str().ok_or(first.to_string())?.into();
        Ok(scheduler)
    }

    /// Returns the status and the body of the response.
    pub fn try_call(&self, kind: &str, body: Value) -> (u16, String) {
        let body =
            json!({"type": kind, "framework_id": {"value": self.id}, kind.to_lowercase(): body});
        let mut command = curl(&self.place, &body);
        command.args(["-w", "%{http_code}", "-H", &format!("Mesos-Stream-Id: {}", self.stream_id)]);
        let mut output = succeed(command);
        (output.split_off(output.len() - 3).parse().expect("a status"), output)
    }

    pub fn call(&self, kind: &str, body: Value) {
        assert_eq!(self.try_call(kind, body), (202, String::new()));
    }

    /// Waits for the first matching event that has not been returned yet.
    pub fn event(&mut self, description: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + EVENTUALLY_TIMEOUT;
        loop {
            if let Some(index) = self.skipped.iter().position(&is_wanted) {
                return self.skipped.remove(index);
            }
            match self.events.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(event) if event["type"] == "HEARTBEAT" => {}
                Ok(event) => self.skipped.push(event),
                Err(error) => panic!("no {description} ({error}) among {}", json!(self.skipped)),
            }
        }
    }

    /// Waits until the master has closed the stream.
    pub fn wait_for_end(&mut self) {
        crate::eventually("the end of the stream", || self.curl.try_wait().expect("a child"));
    }

    /// Returns the offers of the next event.
    pub fn offers(&mut self) -> Vec<Value> {
        let event = self.event("offers", |event| event["type"] == "OFFERS");
        event["offers"]["offers"].as_array().expect("a list").clone()
    }

    /// Accepts an offer, and asks for its rest at once.
    pub fn launch(&self, offer: &Value, tasks: &[Value]) {
        let operation = json!({"type": "LAUNCH", "launch": {"task_infos": tasks}});
        self.call("ACCEPT", json!({"offer_ids": [offer["id"]], "operations": [operation], "filters": {"refuse_seconds": 0}}));
    }

    /// Returns a task's next status without acknowledging it.
    pub fn peek(&mut self, task: &str) -> Value {
        let is_of_task = |event: &Value| event["update"]["status"]["task_id"]["value"] == task;
        self.event(&format!("update of {task}"), is_of_task)["update"]["status"].take()
    }

    /// Acknowledges a task's updates until it has this state, and returns that status.
    pub fn until(&mut self, task: &str, state: &str) -> Value {
        loop {
            let status = self.peek(task);
            if status["uuid"].is_string() {
                self.call("ACKNOWLEDGE", status.clone());
            }
            if status["state"] == state {
                return status;
            }
            assert_eq!(status["state"], "TASK_RUNNING", "expected {state}: {status}");
        }
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        let _has_exited = self.curl.kill();
        let _reaped = self.curl.wait();
    }
}
