//! The `pods` command, and pod support for `apps`, `ps`, `deploy`, `scale` and `rm`.

use crate::api::marathon::{ContainerStatus, Pod, PodInstanceStatus, PodStatus};
use crate::api::{ApiResponse, Client};
use crate::commands::args::GlobalArgs;
use crate::commands::wait::{self, WaitArgs};
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::Result;
use http::StatusCode;
use serde_json::{Value, json};

/// Response header with the ID of the deployment that a request started.
const DEPLOYMENT_HEADER: &str = "Marathon-Deployment-Id";

/// Runs `bramble pod ls`.
pub async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(statuses) = global.print_or_parse(client.pod_statuses().await?)? else { return Ok(0) };
    table(&statuses).sorted().print()?;
    Ok(0)
}

/// Renders the pod table for `bramble app ls`. Returns `None` if there are no pods.
pub async fn render_for_app_list(client: &Client) -> Result<Option<String>> {
    let statuses = client.pod_statuses().await?.parse()?;
    Ok((!statuses.is_empty()).then(|| table(&statuses).render()))
}

fn table(statuses: &[PodStatus]) -> Table {
    let mut table = Table::new(&["POD", "STATUS", "INSTANCES", "STABLE", "CONTAINERS", "MESSAGE"]);
    for pod in statuses {
        let stable = pod.instances.iter().filter(|instance| instance.status == "STABLE");
        let names: Vec<&str> = pod.spec.containers.iter().map(|c| c.name.as_str()).collect();
        table.row(vec![
            pod.id.clone(),
            pod.status.to_lowercase(),
            pod.spec.scaling.instances.to_string(),
            stable.count().to_string(),
            names.join(","),
            pod.message.clone(),
        ]);
    }
    table
}

/// A pod container, with the fields that `ps` shows.
pub struct Container {
    pub id: String,
    pub pod: String,
    pub state: String,
    pub health: &'static str,
    /// ID of the agent that runs the container.
    pub agent: String,
    pub host: String,
    pub ports: Vec<u16>,
    /// API timestamp of the last state change. Empty unless the container is running.
    pub since: String,
}

/// Returns the containers of all pods.
pub async fn containers(client: &Client) -> Result<Vec<Container>> {
    let statuses = client.pod_statuses().await?.parse()?;
    let mut all = Vec::new();
    for pod in &statuses {
        for instance in &pod.instances {
            all.extend(instance.containers.iter().map(|c| container(pod, instance, c)));
        }
    }
    Ok(all)
}

fn container(
    pod: &PodStatus,
    instance: &PodInstanceStatus,
    container: &ContainerStatus,
) -> Container {
    let state = container.status.trim_start_matches("TASK_").to_lowercase();
    let ports = container.endpoints.iter().filter_map(|endpoint| endpoint.allocated_host_port);
    Container {
        id: container.container_id.clone(),
        pod: pod.id.clone(),
        health: match container.conditions.first().map(|condition| condition.value.as_str()) {
            None => "-",
            Some("true") => "healthy",
            Some(_) => "unhealthy",
        },
        agent: instance.agent_id.clone(),
        host: instance.agent_hostname.clone(),
        ports: ports.collect(),
        since: if state == "running" { container.status_since.clone() } else { String::new() },
        state,
    }
}

/// Creates a pod or replaces its definition. If the file omits `scaling`, the pod keeps its current
/// instance count.
pub async fn deploy(
    client: &Client,
    global: &GlobalArgs,
    (id, body): (&str, &Value),
    force: bool,
    wait: &WaitArgs,
) -> Result<u8> {
    let response = match client.create_pod(body).await {
        // If the ID belongs to an app, the PUT below fails with the same message.
        Err(error) if error.status() == Some(StatusCode::CONFLICT) => {
            let mut body = body.clone();
            if body.get("scaling").is_none_or(Value::is_null)
                && let Ok(current) = client.pod(id).await
                && let Some(scaling) = current.json.get("scaling")
            {
                body["scaling"] = scaling.clone();
            }
            client.replace_pod(id, &body, force).await?
        }
        other => other?,
    };
    report(client, global, response, Some(id), wait).await
}

/// Removes a pod. Returns `None` if the pod does not exist.
pub async fn remove(
    client: &Client,
    global: &GlobalArgs,
    id: &str,
    wipe: bool,
    wait: &WaitArgs,
) -> Result<Option<u8>> {
    match client.remove_pod(id, wipe).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(None),
        response => report(client, global, response?, None, wait).await.map(Some),
    }
}

/// Sets a pod's instance count. Returns `None` if the pod does not exist.
pub async fn scale(
    client: &Client,
    global: &GlobalArgs,
    (id, instances): (&str, u32),
    force: bool,
    wait: &WaitArgs,
) -> Result<Option<u8>> {
    let mut pod = match client.pod(id).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => return Ok(None),
        response => response?.json,
    };
    pod["scaling"] = json!({ "kind": "fixed", "instances": instances });
    let response = client.replace_pod(id, &pod, force).await?;
    report(client, global, response, Some(id), wait).await.map(Some)
}

/// Prints the deployment that was started, or waits for it if `--wait` is set. `pod` names the pod
/// that must be running afterwards, if any.
async fn report(
    client: &Client,
    global: &GlobalArgs,
    response: ApiResponse<Pod>,
    pod: Option<&str>,
    wait: &WaitArgs,
) -> Result<u8> {
    let id =
        response.headers.get(DEPLOYMENT_HEADER).and_then(|id| id.to_str().ok()).unwrap_or_default();
    if wait.wait {
        let version = response.json["version"].as_str().unwrap_or_default();
        wait::wait_for_deployment(client, id, version, pod.as_slice(), wait).await?;
    }
    if global.json {
        print_json(&response.json)?;
    } else if wait.wait {
        print("done\n")?;
    } else {
        print(&format!("deployment {id}\n"))?;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;

    fn status() -> PodStatus {
        fixture(json!({
            "id": "/pair", "status": "DEGRADED", "message": "container b: it failed",
            "spec": {
                "scaling": {"kind": "fixed", "instances": 2},
                "containers": [{"name": "a", "healthCheck": {}}, {"name": "b"}]
            },
            "instances": [
                {"status": "STABLE", "agentHostname": "pi", "containers": [
                    {"name": "a", "containerId": "pair.instance-1.a.1", "status": "TASK_RUNNING",
                     "statusSince": "2015-02-05T11:45:31.026Z",
                     "conditions": [{"name": "healthy", "value": "true"}],
                     "endpoints": [{"name": "x", "allocatedHostPort": 31000}, {"name": "y"}]},
                    {"name": "b", "containerId": "pair.instance-1.b.1", "status": "TASK_FAILED"}
                ]},
                {"status": "PENDING", "containers": []}
            ]
        }))
    }

    #[test]
    fn pods_are_listed() {
        let text = table(&[status()]).render();
        let cells: Vec<&str> =
            text.lines().nth(1).unwrap_or_default().split_whitespace().take(5).collect();
        assert_eq!(cells, ["/pair", "degraded", "2", "1", "a,b"]);
        assert!(text.contains("container b: it failed"));
    }

    #[test]
    fn containers_are_listed_as_tasks() {
        let status = status();
        let instance = &status.instances[0];
        let rows: Vec<Container> =
            instance.containers.iter().map(|c| container(&status, instance, c)).collect();
        let a = &rows[0];
        assert_eq!((a.id.as_str(), a.pod.as_str()), ("pair.instance-1.a.1", "/pair"));
        assert_eq!((a.state.as_str(), a.health), ("running", "healthy"));
        assert_eq!((a.host.as_str(), &a.ports[..]), ("pi", &[31000][..]));
        assert_eq!((rows[1].state.as_str(), rows[1].health), ("failed", "-"));
        assert_eq!((rows[1].since.as_str(), a.since.is_empty()), ("", false));
    }
}
