//! Resource usage of nodes and tasks, as measured by agents. Never stored in the replicated state.

use bramble_core::model::{AppId, TaskId, Vitals};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Cumulative usage. Counters start when the host, task or gateway starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageReport {
    #[serde(rename = "machine")]
    pub host: HostUsage,
    pub tasks: Vec<TaskUsage>,
    /// CPU time of the tasks that have exited since the agent started.
    #[serde(default)]
    #[serde(rename = "endedBusyMs")]
    pub exited_busy_ms: BTreeMap<AppId, u64>,
    /// The node's hardware readings.
    #[serde(default)]
    pub vitals: Vitals,
    /// HTTP requests that this node's gateway has routed to each app.
    pub traffic: BTreeMap<AppId, AppTraffic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HostUsage {
    pub cpus: u64,
    /// CPU time, summed over all cores.
    pub busy_ms: u64,
    pub memory_bytes: u64,
    pub memory_available_bytes: u64,
    /// Size of the node's data disk.
    pub disk_bytes: u64,
    pub disk_free_bytes: u64,
    /// Bytes written to all disks.
    pub written_bytes: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskUsage {
    pub id: TaskId,
    pub app: AppId,
    pub busy_ms: u64,
    /// Excludes memory that the kernel can reclaim immediately.
    pub memory_bytes: u64,
    /// Processes and threads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pids: Option<u64>,
    /// Absent on the host network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkUsage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkUsage {
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// Request statistics for one app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppTraffic {
    pub requests: u64,
    /// Responses with status 500 or higher.
    pub errors: u64,
    /// Histogram of the time to first byte. Bucket n counts requests up to 2^n ms; the last bucket
    /// counts the rest.
    pub latency: Vec<u64>,
    /// Sum of all request latencies.
    #[serde(default)]
    pub total_ms: u64,
    /// Total time spent on requests, accumulated continuously, including requests that are in
    /// flight or never got a response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "under_way_ms")]
    pub in_flight_ms: Option<u64>,
    /// Connections and requests in flight, and the total started. Counted only for apps that scale
    /// to zero.
    #[serde(default)]
    pub open: u64,
    #[serde(default)]
    pub begun: u64,
}

impl AppTraffic {
    /// Returns the latency percentile in ms, or `None` if it falls in the overflow bucket.
    pub fn percentile_ms(&self, percent: u64) -> Option<u64> {
        let (total, mut sum) = (self.latency.iter().sum::<u64>(), 0);
        let bucket = self.latency.iter().position(|count| {
            sum += count;
            sum * 100 >= total * percent
        });
        bucket.filter(|bucket| bucket + 1 < self.latency.len()).map(|bucket| 1 << bucket)
    }
}

/// Usage retention windows: an hour at fine resolution, or a day at coarse resolution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Span {
    Hour,
    Day,
}

impl Span {
    /// Returns the length of a step in seconds.
    pub fn step_s(self) -> u64 {
        match self {
            Span::Hour => 30,
            Span::Day => 600,
        }
    }

    /// Returns the number of retained steps.
    pub fn steps(self) -> usize {
        match self {
            Span::Hour => 120,
            Span::Day => 144,
        }
    }
}

/// The usage of a node, or of an app on it, during one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageStep {
    /// Thousandths of a core.
    pub cpu_milli: u32,
    pub memory_kib: u32,
    pub requests: u32,
    /// Responses with status 500 or higher.
    pub errors: u32,
    /// 99th percentile latency.
    pub latency_ms: u32,
}

impl UsageStep {
    /// Adds another node's usage for the same step.
    pub fn add(&mut self, other: &UsageStep) {
        self.cpu_milli = self.cpu_milli.saturating_add(other.cpu_milli);
        self.memory_kib = self.memory_kib.saturating_add(other.memory_kib);
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.latency_ms = self.latency_ms.max(other.latency_ms);
    }
}
