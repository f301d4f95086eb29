//! The `pods` command, and pod support for `apps`, `ps`, `deploy`, `scale` and `rm`.

use crate::client::{Client, ClientError};
use crate::commands::deployment::deploy::{
    self, POLL_INTERVAL_MS, SETTLE_MS, UNSCHEDULABLE_TIMEOUT_S, WaitArgs,
};
use crate::commands::{GlobalArgs, encode, list as items, number, text};
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::{Result, bail};
use http::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Response header with the ID of the deployment that a request started.
const DEPLOYMENT_HEADER: &str = "Marathon-Deployment-Id";

/// Returns the API path of a pod, such as `/v2/pods/a/b`.
fn pod_path(id: &str) -> String {
    format!("/v2/pods/{}", encode(id.trim_matches('/')))
}

/// Runs `bramble pods`.
pub async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let statuses = client.get("/v2/pods/::status").await?;
    if global.json {
        print_json(&statuses)?;
        return Ok(0);
    }
    table(&statuses).sorted().print()?;
    Ok(0)
}

/// Renders the pod table for `bramble apps`. Returns `None` if there are no pods.
pub async fn render_for_app_list(client: &Client) -> Result<Option<String>> {
    let statuses = client.get("/v2/pods/::status").await?;
    let any = statuses.as_array().is_some_and(|all| !all.is_empty());
    Ok(any.then(|| table(&statuses).render()))
}

fn table(statuses: &Value) -> Table {
    let mut table = Table::new(&["POD", "STATUS", "INSTANCES", "STABLE", "CONTAINERS", "MESSAGE"]);
    for pod in statuses.as_array().into_iter().flatten() {
        let stable = items(pod, "instances").iter().filter(|i| text(i, "status") == "STABLE");
        let spec = pod.get("spec").cloned().unwrap_or_default();
        let names: Vec<&str> = items(&spec, "containers").iter().map(|c| text(c, "name")).collect();
        table.row(vec![
            text(pod, "id").into(),
            text(pod, "status").to_lowercase(),
            spec.get("scaling").map_or(0, |scaling| number(scaling, "instances")).to_string(),
            stable.count().to_string(),
            names.join(","),
            text(pod, "message").into(),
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
    pub ports: String,
    /// API timestamp of the last state change. Empty unless the container is running.
    pub since: String,
}

/// Returns the containers of all pods.
pub async fn containers(client: &Client) -> Result<Vec<Container>> {
    let statuses = client.get("/v2/pods/::status").await?;
    let mut all = Vec::new();
    for pod in statuses.as_array().into_iter().flatten() {
        for instance in items(pod, "instances") {
            all.extend(items(instance, "containers").iter().map(|c| container(pod, instance, c)));
        }
    }
    Ok(all)
}

fn container(pod: &Value, instance: &Value, container: &Value) -> Container {
    let state = text(container, "status").trim_start_matches("TASK_").to_lowercase();
    let ports: Vec<String> = items(container, "endpoints")
        .iter()
        .filter_map(|endpoint| endpoint.get("allocatedHostPort"))
        .map(Value::to_string)
        .collect();
    Container {
        id: text(container, "containerId").into(),
        pod: text(pod, "id").into(),
        health: match items(container, "conditions").first().map(|c| text(c, "value")) {
            None => "-",
            Some("true") => "healthy",
            Some(_) => "unhealthy",
        },
        agent: text(instance, "agentId").into(),
        host: text(instance, "agentHostname").into(),
        ports: ports.join(","),
        since: if state == "running" { text(container, "statusSince").into() } else { "".into() },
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
    let created = client.exchange(Method::POST, "/v2/pods", body.to_string().as_bytes()).await;
    let response = match created {
        // If the ID belongs to an app, the PUT below fails with the same message.
        Err(error) if error.status() == Some(StatusCode::CONFLICT) => {
            let mut body = body.clone();
            if body.get("scaling").is_none_or(Value::is_null)
                && let Ok(current) = client.get(&pod_path(id)).await
                && let Some(scaling) = current.get("scaling")
            {
                body["scaling"] = scaling.clone();
            }
            let path = format!("{}?force={force}", pod_path(id));
            client.exchange(Method::PUT, &path, body.to_string().as_bytes()).await?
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
    query: &str,
    wait: &WaitArgs,
) -> Result<Option<u8>> {
    let path = format!("{}{query}", pod_path(id));
    match client.exchange(Method::DELETE, &path, &[]).await {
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
    let mut pod = match client.get(&pod_path(id)).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => return Ok(None),
        pod => pod?,
    };
    pod["scaling"] = json!({ "kind": "fixed", "instances": instances });
    let path = format!("{}?force={force}", pod_path(id));
    let response = client.exchange(Method::PUT, &path, pod.to_string().as_bytes()).await?;
    report(client, global, response, Some(id), wait).await.map(Some)
}

/// Prints the deployment that was started, or waits for it if `--wait` is set. `pod` names the pod
/// that must be running afterwards, if any.
async fn report(
    client: &Client,
    global: &GlobalArgs,
    (head, response): (HeaderMap, Value),
    pod: Option<&str>,
    wait: &WaitArgs,
) -> Result<u8> {
    let id = head.get(DEPLOYMENT_HEADER).and_then(|id| id.to_str().ok()).unwrap_or_default();
    if wait.wait {
        wait_for_deployment(client, id, pod, wait.timeout).await?;
    }
    if global.json {
        print_json(&response)?;
    } else if wait.wait {
        print("done\n")?;
    } else {
        print(&format!("deployment {id}\n"))?;
    }
    Ok(0)
}

/// Waits for a deployment to finish and briefly watches the containers that it started.
async fn wait_for_deployment(
    client: &Client,
    deployment: &str,
    pod: Option<&str>,
    timeout_s: u64,
) -> Result<()> {
    let started = Instant::now();
    let mut unschedulable_since: Option<Instant> = None;
    let mut finished_since: Option<Instant> = None;
    loop {
        let all = client.get("/v2/deployments").await?;
        let finished = !all.as_array().into_iter().flatten().any(|d| text(d, "id") == deployment);
        finished_since = finished_since.or(finished.then(Instant::now));
        let status = match pod {
            Some(id) => fetch_status(client, id).await?,
            None => None,
        };
        if let (Some(id), Some(status)) = (pod, &status)
            && !text(status, "message").is_empty()
        {
            bail!("{id}: {}", text(status, "message"));
        }
        let settling = status.as_ref().is_some_and(is_unchecked);
        if finished_since.is_some_and(|at| !settling || at.elapsed().as_millis() >= SETTLE_MS) {
            return Ok(());
        }
        let failures = match pod {
            Some(id) if !finished => deploy::scheduling_failures(client, &[id]).await?,
            _ => Vec::new(),
        };
        unschedulable_since = failures.first().and(unschedulable_since.or(Some(Instant::now())));
        if unschedulable_since.is_some_and(|at| at.elapsed().as_secs() >= UNSCHEDULABLE_TIMEOUT_S) {
            bail!("{}", failures.join("; "));
        }
        if !finished && started.elapsed().as_secs() >= timeout_s {
            let state = status.as_ref().map_or("", |status| text(status, "status"));
            let message = format!("still deploying {}", state.to_lowercase());
            return Err(ClientError::TimedOut { seconds: timeout_s, message }.into());
        }
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}

/// Fetches the current status of a pod, or `None` if the pod no longer exists.
async fn fetch_status(client: &Client, id: &str) -> Result<Option<Value>> {
    match client.get(&format!("{}::status", pod_path(id))).await {
        Ok(status) => Ok(Some(status)),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether a pod has instances but no health checks, so that its containers count as
/// healthy as soon as they run.
fn is_unchecked(status: &Value) -> bool {
    let containers = status.get("spec").map(|spec| items(spec, "containers")).unwrap_or_default();
    !containers.iter().any(|container| container.get("healthCheck").is_some())
        && !items(status, "instances").is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> Value {
        json!({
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
        })
    }

    #[test]
    fn pods_are_listed() {
        let text = table(&json!([status()])).render();
        let cells: Vec<&str> =
            text.lines().nth(1).unwrap_or_default().split_whitespace().take(5).collect();
        assert_eq!(cells, ["/pair", "degraded", "2", "1", "a,b"]);
        assert!(text.contains("container b: it failed"));
        assert!(!is_unchecked(&status()));
    }

    #[test]
    fn containers_are_listed_as_tasks() {
        let status = status();
        let instance = &items(&status, "instances")[0];
        let rows: Vec<Container> =
            items(instance, "containers").iter().map(|c| container(&status, instance, c)).collect();
        let a = &rows[0];
        assert_eq!((a.id.as_str(), a.pod.as_str()), ("pair.instance-1.a.1", "/pair"));
        assert_eq!((a.state.as_str(), a.health), ("running", "healthy"));
        assert_eq!((a.host.as_str(), a.ports.as_str()), ("pi", "31000"));
        assert_eq!((rows[1].state.as_str(), rows[1].health), ("failed", "-"));
        assert_eq!((rows[1].since.as_str(), a.since.is_empty()), ("", false));
    }
}
