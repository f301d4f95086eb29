//! Requests the measurements that open pages show. Pages never wait for them, because a node that
//! has just failed would delay the response.

use crate::call::RequestContext;
use crate::native;
use bramble_core::model::{AgentId, AppId, InstanceId, TaskId};
use bramble_protocol::usage::{Span, UsageReport};
use bramble_ui::{DiskUsage, Request, Used};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(15);
/// The time between the two samples from which a task's CPU usage is computed.
const SAMPLE_GAP: Duration = Duration::from_secs(1);

/// Starts the measurements that a page needs, unless they are recent.
pub(super) fn refresh(call: &RequestContext, request: Request<'_>) {
    let wanted: BTreeSet<Option<AgentId>> = match request.segments() {
        ("machines", id) if call.shared.api.streams.connected().contains(&AgentId::new(id)) => {
            [None, Some(AgentId::new(id))].into()
        }
        ("" | "machines", _) => [None].into(),
        ("apps", id) if !id.is_empty() && !request.query.contains_key("tab") => {
            call.api().store.read(|state| {
                let id = AppId::new(format!("/{id}"));
                state
                    .instances_of(&id)
                    .filter_map(|instance| Some(Some(instance.task.as_ref()?.agent_id.clone())))
                    .collect()
            })
        }
        _ => return,
    };
    let mut requested = call.shared.web_ui.usage_requested.lock();
    requested.retain(|_, at| at.elapsed() < INTERVAL);
    for subject in wanted {
        requested.entry(subject.clone()).or_insert_with(|| {
            let call = call.clone();
            tokio::spawn(async move {
                match subject {
                    None => measure_nodes(&call).await,
                    Some(agent) => measure_disk_and_tasks(&call, agent).await,
                }
            });
            Instant::now()
        });
    }
}

/// Reads the last step of each node's history, which costs the agents no measurement.
async fn measure_nodes(call: &RequestContext) {
    let measure = async |agent: AgentId| {
        let step = *native::steps_of_node(call, &agent, Span::Hour).await.ok()?.first()?;
        Some((
            agent,
            Used { cpus_milli: step.cpu_milli.into(), mem_bytes: u64::from(step.memory_kib) << 10 },
        ))
    };
    let all = join_all(call.shared.api.streams.connected().into_iter().map(measure)).await;
    call.shared.web_ui.usage.send_modify(|usage| usage.nodes = all.into_iter().flatten().collect());
}

async fn measure_disk_and_tasks(call: &RequestContext, agent: AgentId) {
    let sample = async || Some((native::measure(call, &agent).await.ok()?, Instant::now()));
    let first = sample().await;
    if let Some((UsageReport { host, .. }, _)) = &first {
        let used_bytes = host.disk_bytes.saturating_sub(host.disk_free_bytes);
        let disk = DiskUsage { used_bytes, total_bytes: host.disk_bytes };
        call.shared.web_ui.usage.send_modify(|usage| _ = usage.disks.insert(agent.clone(), disk));
    }
    sleep(SAMPLE_GAP).await;
    let tasks = first
        .zip(sample().await)
        .map(|(first, second)| rates(&first.0, &second.0, second.1 - first.1));
    call.shared
        .web_ui
        .usage
        .send_modify(|usage| drop(usage.tasks.insert(agent, tasks.unwrap_or_default())));
}

fn rates(
    first: &UsageReport,
    second: &UsageReport,
    elapsed: Duration,
) -> BTreeMap<InstanceId, Used> {
    let before: BTreeMap<&TaskId, u64> =
        first.tasks.iter().map(|task| (&task.id, task.busy_ms)).collect();
    let mut all: BTreeMap<InstanceId, Used> = BTreeMap::new();
    for task in &second.tasks {
        let busy_ms = before.get(&task.id).map_or(0, |before| task.busy_ms.saturating_sub(*before));
        // The containers of a pod count towards its instance.
        let Some(instance) = task.id.instance() else { continue };
        let used = all.entry(instance).or_default();
        used.cpus_milli += (busy_ms as f64 / elapsed.as_secs_f64()) as u64;
        used.mem_bytes += task.memory_bytes;
    }
    all
}
