//! Presents an agent's local tasks as cluster state, so its API can serve them when no master is
//! reachable.

use bramble_agent::usage::measure_host;
use bramble_agent::{AgentHandle, LocalTask};
use bramble_core::model::{
    AdvertisedAddress, AgentId, App, AppRecord, Instance, Pod, State, Task, TaskContainer,
    TaskState, Time,
};
use bramble_master_api::{BindSink, LocalStateSource, TlsSource, UsageSource};
use bramble_net::web_server_by_host;
use bramble_protocol::usage::UsageReport;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::SetOnce;

/// Returns a state source that queries the agent on every call. The state is empty until the agent
/// has started.
pub fn state_source(
    agent: Arc<SetOnce<AgentHandle>>,
    id: AgentId,
    host: String,
) -> LocalStateSource {
    Arc::new(move || {
        let (agent, id, host) = (agent.get().cloned(), id.clone(), host.clone());
        Box::pin(async move {
            let Some(agent) = agent else { return State::default() };
            // An agent that is shutting down returns no tasks.
            let tasks = agent.tasks().await.unwrap_or_default();
            state(&tasks, &id, (&host, &agent.reach()), now())
        })
    })
}

/// Returns a source of resource usage for this host and, if the node has an agent, its tasks.
pub fn usage_source(
    agent: Arc<SetOnce<AgentHandle>>,
    data: PathBuf,
    sysfs: PathBuf,
) -> UsageSource {
    Arc::new(move || {
        let (agent, data, sysfs) = (agent.get().cloned(), data.clone(), sysfs.clone());
        Box::pin(async move {
            match agent {
                Some(agent) => agent.measure().await,
                None => UsageReport { host: measure_host(&data, &sysfs), ..UsageReport::default() },
            }
        })
    })
}

/// Returns the function that lets a project's apps mount paths of this node.
pub fn bind_sink(agent: Arc<SetOnce<AgentHandle>>) -> BindSink {
    Arc::new(move |group, request| {
        let agent = agent.get().cloned();
        Box::pin(async move {
            let agent = agent.ok_or("this node runs no tasks")?;
            agent.host_access().bind(group, request).await.map_err(|error| error.to_string())
        })
    })
}

/// Returns the TLS configuration source for the API of an agent-only node. The leader sends certificates
/// only until all masters can take a connection that the agent passes through.
pub fn https(agent: Arc<SetOnce<AgentHandle>>) -> TlsSource {
    let cache = Mutex::new((BTreeMap::new(), None));
    Arc::new(move |_| {
        let (certificates, mut cache) = (agent.get()?.api_certificates(), cache.lock());
        if cache.0 != certificates {
            let config = web_server_by_host(
                certificates.iter().map(|(host, pem)| (host.as_str(), pem.expose())),
            );
            *cache = (certificates, config.ok());
        }
        if cache.0.is_empty() { None } else { cache.1.clone() }
    })
}

fn now() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

fn state(
    tasks: &[LocalTask],
    agent: &AgentId,
    host: (&str, &AdvertisedAddress),
    now: Time,
) -> State {
    let mut state = State { now, ..State::default() };
    for local in tasks {
        let assignment = &local.assignment;
        let record = state.apps.entry(assignment.app_id.clone()).or_insert_with(|| {
            AppRecord::new(App {
                version: assignment.app_version,
                instances: 0,
                health_checks: assignment.spec.health_checks.clone(),
                pod: (!assignment.spec.pod.is_empty())
                    .then(|| Pod { containers: Vec::new(), volumes: Vec::new() }),
                ..App::with_defaults(assignment.app_id.clone())
            })
        });
        record.app_mut().instances += 1;
        let mut instance = Instance::waiting(
            assignment.instance_id.clone(),
            assignment.app_id.clone(),
            assignment.app_version,
            assignment.app_version,
        );
        instance.task = Some(task(local, agent, host, now));
        state.instances.insert(instance.id.clone(), instance);
    }
    state
}

fn task(
    local: &LocalTask,
    agent: &AgentId,
    (host, advertised_address): (&str, &AdvertisedAddress),
    now: Time,
) -> Task {
    let assignment = &local.assignment;
    let running_for = local.running_for.map(|time| u64::try_from(time.as_millis()).unwrap_or(0));
    let started_at = running_for.map(|time| Time(now.0.saturating_sub(time)));
    // Only the cluster knows when the task was scheduled, so use the start time as an upper bound.
    let staged_at = started_at.unwrap_or(assignment.app_version);
    let containers = local.containers.iter().map(|status| TaskContainer {
        status: status.clone(),
        since: staged_at,
        changed: staged_at,
    });
    Task {
        ports: assignment.spec.host_ports.clone(),
        resources: assignment.spec.resources,
        state: local.state,
        started_at: started_at.filter(|_| local.state == TaskState::Running),
        ip: local.ip.clone(),
        healthy: local.healthy.filter(|_| local.state == TaskState::Running),
        containers: containers.collect(),
        reach: advertised_address.clone(),
        ..Task::staging(assignment.task_id.clone(), agent.clone(), host, staged_at)
    }
}
