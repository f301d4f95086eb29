//! Simulated framework schedulers. They use the real calls and event streams of whichever master
//! accepts their subscription, reuse offers, and often disconnect with events still unread.

use crate::executor;
use crate::host::SimulatedHost;
use bramble_core::level;
use bramble_core::model::FrameworkId;
use bramble_master::frameworks::{CallError, Calls, Outbox};
use bramble_protocol::mesos::call::{self, SchedulerRequest};
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The id and role of each framework.
const NAMES: [&str; 2] = ["batch", "build"];
/// Durations in milliseconds: of a subscription, between two, of an event's handling and of a task.
const SESSION_MS: Range<u64> = 300..5_000;
const RECONNECT_MS: Range<u64> = 100..600;
const HANDLING_MS: Range<u64> = 0..150;
const TASK_MS: Range<u64> = 10..1_500;
/// Every offer has the memory for a task, but not always this many CPUs.
const TASK_CPUS: f64 = 0.1;
/// The states that do not end a task.
const ACTIVE: [&str; 2] = ["TASK_RUNNING", "TASK_UNREACHABLE"];

/// What the schedulers know. It survives all faults.
#[derive(Default)]
pub struct Record {
    /// Set when fault injection ends, so that the cluster can converge.
    pub is_finishing: bool,
    /// The id of the offer with which each task was submitted.
    pub offer_of: BTreeMap<String, String>,
    /// The state of each task for which a terminal update has arrived that asked for an acknowledgement.
    pub ended: BTreeMap<String, String>,
    /// The hosts on which executors run.
    pub hosts: Vec<SimulatedHost>,
    accepted_offers: Vec<Value>,
}

#[derive(Clone, Default)]
pub struct Schedulers(Arc<Mutex<Record>>);

impl Schedulers {
    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.0.lock()
    }

    /// Connects every scheduler and executor to this master whenever it leads.
    pub fn spawn(&self, calls: &Calls) {
        for name in NAMES {
            tokio::spawn(Scheduler { all: self.clone(), calls: calls.clone(), name }.run());
        }
        for host in &self.record().hosts {
            tokio::spawn(executor::connect(host.clone(), calls.clone()));
        }
    }
}

struct Scheduler {
    all: Schedulers,
    calls: Calls,
    name: &'static str,
}

fn random(milliseconds: Range<u64>) -> Duration {
    Duration::from_millis(rand::rng().random_range(milliseconds))
}

fn text(id: &Value) -> String {
    id["value"].as_str().expect("an id has a value").into()
}

impl Scheduler {
    async fn run(self) {
        let Calls { store, frameworks, .. } = &self.calls;
        loop {
            sleep(random(RECONNECT_MS)).await;
            if store.read(|state| state.level >= level::PREVIOUS_LEVEL) {
                let outbox = Arc::new(Outbox::default());
                let result = timeout(random(SESSION_MS), self.session(&outbox)).await;
                tracing::debug!(self.name, ?result, "subscription ended");
                store.read(|state| frameworks.disconnect(state, &outbox, 0));
            }
        }
    }

    async fn session(&self, outbox: &Arc<Outbox>) -> Result<(), CallError> {
        let info = json!({ "name": self.name, "role": self.name, "failover_timeout": 3600 });
        let body = json!({ "type": "SUBSCRIBE", "subscribe": { "framework_info": info } });
        let Ok(SchedulerRequest::Subscribe(subscription)) = call::scheduler(&body) else {
            panic!("the subscription is valid");
        };
        let suppressed = Vec::from_iter(self.all.record().is_finishing.then(|| self.name.into()));
        let framework = (&FrameworkId::new(self.name), subscription.info);
        let stream = (self.name.to_string(), outbox.clone());
        self.calls.subscribe(framework, &suppressed, stream, Value::Null).await?;
        while let Some(record) = outbox.next().await {
            sleep(random(HANDLING_MS)).await;
            let json = record.splitn(2, |byte| *byte == b'\n').last().unwrap_or_default();
            let event: Value = serde_json::from_slice(json).expect("an event is JSON");
            for offer in event["offers"]["offers"].as_array().into_iter().flatten() {
                self.handle_offer(offer).await?;
            }
            self.handle_update(&event["update"]["status"]).await?;
        }
        Ok(())
    }

    async fn handle_offer(&self, offer: &Value) -> Result<(), CallError> {
        if self.all.record().is_finishing {
            self.call("SUPPRESS", json!({})).await?;
        }
        let mut resources = offer["resources"].as_array().into_iter().flatten();
        let has_cpus = resources.any(|resource| {
            resource["name"] == "cpus" && resource["scalar"]["value"].as_f64() >= Some(TASK_CPUS)
        });
        if self.all.record().is_finishing || !has_cpus || rand::rng().random_ratio(1, 2) {
            let filters = json!({ "refuse_seconds": 1 });
            let decline = json!({ "offer_ids": [offer["id"]], "filters": filters });
            return self.call("DECLINE", decline).await;
        }
        // The second call races with the first, or uses an offer of any earlier call.
        let earlier = self.all.record().accepted_offers.choose(&mut rand::rng()).cloned();
        let reused = earlier.filter(|_| rand::rng().random()).unwrap_or_else(|| offer.clone());
        self.all.record().accepted_offers.push(offer.clone());
        let (first, second) = tokio::join!(self.accept(offer), self.accept(&reused));
        first.and(second)
    }

    async fn accept(&self, offer: &Value) -> Result<(), CallError> {
        let task_id = format!("task-{}", self.all.record().offer_of.len());
        self.all.record().offer_of.insert(task_id.clone(), text(&offer["id"]));
        let scalar =
            |name, value| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value } });
        let mut task = json!({
            "name": task_id,
            "task_id": { "value": task_id },
            "agent_id": offer["agent_id"],
            "resources": [scalar("cpus", TASK_CPUS), scalar("mem", 32.0)],
            "command": { "value": format!("run {} ms", random(TASK_MS).as_millis()) },
        });
        if rand::rng().random_ratio(1, 3) {
            task["command"] = Value::Null;
            task["executor"] = json!({ "executor_id": { "value": executor::ID }, "command": { "value": executor::COMMAND } });
        }
        let operations = json!([{ "type": "LAUNCH", "launch": { "task_infos": [task] } }]);
        let filters = json!({ "refuse_seconds": 1 });
        let accept =
            json!({ "offer_ids": [offer["id"]], "operations": operations, "filters": filters });
        self.call("ACCEPT", accept).await
    }

    async fn handle_update(&self, status: &Value) -> Result<(), CallError> {
        assert!(status["state"] != "TASK_ERROR", "a valid task was refused: {status}");
        if status["uuid"].is_null() {
            return Ok(());
        }
        if !ACTIVE.iter().any(|state| status["state"] == *state) {
            self.all.record().ended.insert(
                text(&status["task_id"]),
                status["state"].as_str().unwrap_or_default().into(),
            );
        }
        self.call("ACKNOWLEDGE", status.clone()).await
    }

    async fn call(&self, kind: &str, body: Value) -> Result<(), CallError> {
        let framework_id = json!({ "value": self.name });
        let body = json!({ "type": kind, "framework_id": framework_id, kind.to_lowercase(): body });
        let Ok(SchedulerRequest::Call(id, call)) = call::scheduler(&body) else {
            panic!("the call is valid: {body}");
        };
        self.calls.scheduler(&id, self.name, call).await
    }
}
