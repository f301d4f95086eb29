//! What machines and tasks use, as their agents measure it. Never in the replicated state.

use bramble_core::model::{AppId, TaskId, Vitals};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What has been used so far. All counters begin with the machine, the task or the gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Measured {
    pub machine: MachineUse,
    pub tasks: Vec<TaskUse>,
    /// What tasks had used that ended since the agent started.
    #[serde(default)]
    pub ended_busy_ms: BTreeMap<AppId, u64>,
    /// The condition of the machine.
    #[serde(default)]
    pub vitals: Vitals,
    /// HTTP requests that the gateway of this node has led to each app.
    pub traffic: BTreeMap<AppId, AppTraffic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MachineUse {
    pub cpus: u64,
    /// Of all cores together.
    pub busy_ms: u64,
    pub memory_bytes: u64,
    pub memory_available_bytes: u64,
    /// Of the disk with the node's data.
    pub disk_bytes: u64,
    pub disk_free_bytes: u64,
    /// To all disks.
    pub written_bytes: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskUse {
    pub id: TaskId,
    pub app: AppId,
    pub busy_ms: u64,
    /// Without what the kernel would give back at once.
    pub memory_bytes: u64,
}

/// The requests to one app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppTraffic {
    pub requests: u64,
    /// Answered with a status from 500.
    pub errors: u64,
    /// How many took up to 2^n ms until the answer began, for each n; the last one has all others.
    pub latency: Vec<u64>,
    /// The time of all together.
    #[serde(default)]
    pub total_ms: u64,
    /// The time of all together while it passes: also of those that have no answer yet, or never got one.
    /// Older gateways do not tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub under_way_ms: Option<u64>,
    /// Connections and requests under way, and those that began since the start; counted for apps that go to
    /// zero.
    #[serde(default)]
    pub open: u64,
    #[serde(default)]
    pub begun: u64,
}

impl AppTraffic {
    /// The time in ms within which so many of a hundred requests were answered; `None`: there is no such limit.
    pub fn within_ms(&self, percent: u64) -> Option<u64> {
        let (total, mut sum) = (self.latency.iter().sum::<u64>(), 0);
        let place = self.latency.iter().position(|count| {
            sum += count;
            sum * 100 >= total * percent
        });
        place.filter(|place| place + 1 < self.latency.len()).map(|place| 1 << place)
    }
}

/// Times over which usage is remembered: an hour in short steps, a day in longer ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Span {
    Hour,
    Day,
}

impl Span {
    /// Seconds of a step.
    pub fn step_s(self) -> u64 {
        match self {
            Span::Hour => 30,
            Span::Day => 600,
        }
    }

    /// Steps that are remembered.
    pub fn steps(self) -> usize {
        match self {
            Span::Hour => 120,
            Span::Day => 144,
        }
    }
}

/// The usage of a machine, or of an app on it, during one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageStep {
    /// Thousandths of a core.
    pub cpu_milli: u32,
    pub memory_kib: u32,
    pub requests: u32,
    /// Requests answered with a status from 500.
    pub errors: u32,
    /// Within which 99 of 100 requests were answered.
    pub latency_ms: u32,
}

impl UsageStep {
    /// Add what another machine used at the same time.
    pub fn add(&mut self, other: &UsageStep) {
        self.cpu_milli = self.cpu_milli.saturating_add(other.cpu_milli);
        self.memory_kib = self.memory_kib.saturating_add(other.memory_kib);
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.latency_ms = self.latency_ms.max(other.latency_ms);
    }
}
