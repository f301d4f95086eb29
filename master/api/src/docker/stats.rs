//! `GET containers/{name}/stats`.

use super::container::{Container, Status};
use super::describe::NEVER;
use super::streams;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::query_agent;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{Network, State};
use bramble_protocol::message::StreamRequest;
use bramble_protocol::operations as op;
use bramble_protocol::usage::UsageReport;
use futures_util::{StreamExt, stream};
use http::StatusCode;
use serde_json::{Value, json};

use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn stats(call: &RequestContext, op: &op::DockerStats) -> Result<Reply, ApiError> {
    let id = call
        .api()
        .store
        .read(|state| Container::find(state, &op.container).map(|found| found.id()))?;
    let mut sampler =
        Sampler { call: call.clone(), id, previous: Value::Null, due: Instant::now() };
    let first = sampler.next().await?;
    if op.stream.0 == Some(false) {
        // CPU usage is the difference between two samples.
        let sample = if op.one_shot.is_set() { first } else { sampler.next().await? };
        return Ok(reply::json(StatusCode::OK, &sample));
    }
    // As in Docker, the stream ends when the container is removed.
    let more =
        stream::unfold(sampler, async |mut sampler| Some((sampler.next().await.ok()?, sampler)));
    let lines =
        stream::iter([first]).chain(more).map(|sample| Ok(format!("{sample}\n").into_bytes()));
    streams::respond(call, "application/json", lines)
}

struct Sampler {
    call: RequestContext,
    id: String,

    previous: Value,
    due: Instant,
}

impl Sampler {
    /// Waits for the next sample. It has no values while the container is not running.
    async fn next(&mut self) -> Result<Value, ApiError> {
        sleep_until(self.due).await;
        self.due = Instant::now() + INTERVAL;
        let find = |state: &State| {
            let container = Container::find(state, &self.id)?;
            let run = container.last_run().filter(|_| container.status() == Status::Running);
            let (app, is_on_host) =
                (container.app.id.clone(), container.app.networks.contains(&Network::Host));
            let request = run.map(|(task_id, agent)| {
                (agent, StreamRequest::MeasureTask { task_id, app, is_on_host })
            });
            Ok::<_, ApiError>((container.name(), request, container.limits().1))
        };
        let (name, request, limit) = self.call.api().store.read(find)?;
        let no_usage = json!({"cpu_usage": {"total_usage": 0}});
        let mut sample = json!({
            "id": self.id, "name": format!("/{name}"), "read": NEVER, "preread": NEVER, "cpu_stats": no_usage,
            "precpu_stats": no_usage, "memory_stats": {}, "pids_stats": {},
            "blkio_stats": {"io_service_bytes_recursive": null},
        });
        let previous = std::mem::take(&mut self.previous);
        let Some((agent, request)) = request else { return Ok(sample) };
        let report: UsageReport = query_agent(self.call.api(), &agent, request).await?;
        let Some(task) = report.tasks.first() else { return Ok(sample) };
        let uptime = self.call.shared.started.elapsed();
        let uptime_ns = u64::try_from(uptime.as_nanos()).unwrap_or(u64::MAX);
        sample["read"] = self.call.api().store.date().to_timestamp().into();
        sample["cpu_stats"] = json!({
            "cpu_usage": {"total_usage": task.busy_ms.saturating_mul(1_000_000)},
            "system_cpu_usage": uptime_ns.saturating_mul(report.host.cpus), "online_cpus": report.host.cpus,
        });
        // The usage already excludes the inactive cache, which clients subtract.
        sample["memory_stats"] = json!({
            "usage": task.memory_bytes, "limit": limit.unwrap_or(report.host.memory_bytes), "stats": {"inactive_file": 0},
        });
        sample["pids_stats"]["current"] = task.pids.unwrap_or(0).into();
        if let Some(network) = task.network {
            sample["networks"] = json!({"eth0": {"rx_bytes": network.received_bytes, "tx_bytes": network.sent_bytes}});
        }
        if !previous.is_null() {
            (sample["preread"], sample["precpu_stats"]) =
                (previous["read"].clone(), previous["cpu_stats"].clone());
        }
        self.previous = sample.clone();
        Ok(sample)
    }
}
