//! `apps`, `scale`, `start`, `stop`, `restart` and `rm`. Pods are handled by [`pods`] where the
//! command supports them.

use super::pods;
use crate::client::{Client, ClientError};
use crate::commands::data::volumes;
use crate::commands::deployment::deploy::{self, WaitArgs};
use crate::commands::{GlobalArgs, app_path, encode, list as items, number, text};
use crate::output::{print, print_json};
use crate::table::Table;
use anyhow::{Result, bail};
use bramble_core::model::AppId;
use bramble_core::services::name_of;
use clap::Args;
use http::{Method, StatusCode};
use serde_json::{Value, json};

#[derive(Args, Debug)]
pub struct AppArgs {
    /// App ID (the leading slash is optional)
    #[arg(value_parser = crate::commands::name)]
    app: String,
    /// Override a deployment in progress
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Args, Debug)]
pub struct RemoveArgs {
    #[command(flatten)]
    pub(crate) app: AppArgs,
    /// Delete persistent volume data now instead of retaining it for 7 days
    #[arg(long)]
    volumes: bool,
    /// Remove a group and everything in it
    #[arg(long)]
    group: bool,
}

#[derive(Args, Debug)]
pub struct ScaleArgs {
    /// App ID and instance count, as APP=N
    #[arg(value_parser = parse_scale)]
    app: Scale,
    /// Override a deployment in progress
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

impl AppArgs {
    fn scaled_to(self, instances: u32) -> ScaleArgs {
        ScaleArgs { app: Scale { app: self.app, instances }, force: self.force, wait: self.wait }
    }

    pub fn app(&self) -> &str {
        &self.app
    }
}

impl ScaleArgs {
    pub fn app(&self) -> &str {
        &self.app.app
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Scale {
    app: String,
    instances: u32,
}

fn parse_scale(text: &str) -> Result<Scale, String> {
    let (app, count) = text.rsplit_once('=').ok_or("expected APP=N, for example web=3")?;
    let instances = count.parse().map_err(|_| format!("invalid instance count {count:?}"))?;
    if app.is_empty() {
        return Err("expected APP=N, for example web=3".into());
    }
    Ok(Scale { app: app.into(), instances })
}

pub async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let response = client.get("/v2/apps").await?;
    if global.json {
        print_json(&response)?;
        return Ok(0);
    }
    let mut table = Table::new(&[
        "ID",
        "INSTANCES",
        "RUNNING",
        "HEALTHY",
        "CPUS",
        "MEM MiB",
        "DEPLOYING",
        "NAME",
        "SERVICE PORTS",
    ]);
    for app in items(&response, "apps") {
        let checks = !items(app, "healthChecks").is_empty();
        let healthy = if checks { number(app, "tasksHealthy").to_string() } else { "-".into() };
        let deploying = if items(app, "deployments").is_empty() { "" } else { "yes" };
        table.row(vec![
            text(app, "id").into(),
            number(app, "instances").to_string(),
            number(app, "tasksRunning").to_string(),
            healthy,
            app.get("cpus").map(Value::to_string).unwrap_or_default(),
            app.get("mem").map(Value::to_string).unwrap_or_default(),
            deploying.into(),
            name_of(&AppId::new(text(app, "id"))),
            service_ports(app),
        ]);
    }
    let mut text = table.render();
    if let Some(pods) = pods::render_for_app_list(client).await? {
        text.push_str(&format!("\n{pods}"));
    }
    print(&text)?;
    Ok(0)
}

/// Returns the app's service ports from its port mappings and port definitions.
fn service_ports(app: &Value) -> String {
    let mapped = app.get("container").into_iter().flat_map(|c| items(c, "portMappings"));
    let mapped = mapped.filter_map(|mapping| mapping.get("servicePort"));
    let defined = items(app, "portDefinitions").iter().filter_map(|port| port.get("port"));
    mapped.chain(defined).map(Value::to_string).collect::<Vec<_>>().join(",")
}

pub async fn scale(client: &Client, global: &GlobalArgs, args: ScaleArgs) -> Result<u8> {
    let body = json!({ "instances": args.app.instances }).to_string();
    let app = match client.get(&app_path(&args.app.app)).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            let pod = (args.app.app.as_str(), args.app.instances);
            let scaled = pods::scale(client, global, pod, args.force, &args.wait).await?;
            return scaled.ok_or(error.into());
        }
        app => app?,
    };
    if app.get("app").is_none() {
        bail!("{} is not an app", args.app.app);
    }
    let path = with_force(app_path(&args.app.app), args.force);
    let response = client.call(Method::PUT, &path, Some(body.as_bytes())).await?;
    deploy::report(client, global, &response, &[&args.app.app], &args.wait).await
}

pub async fn stop(client: &Client, global: &GlobalArgs, args: AppArgs) -> Result<u8> {
    scale(client, global, args.scaled_to(0)).await
}

/// Scales an app or pod back to its most recent nonzero instance count, or to 1 if it has none.
pub async fn start(client: &Client, global: &GlobalArgs, args: AppArgs) -> Result<u8> {
    let mut path = format!("{}/versions", app_path(&args.app));
    let (mut versions, count) = match client.get(&path).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            path = format!("/v2/pods/{}::versions", encode(args.app.trim_matches('/')));
            (client.get(&path).await.map_err(|_| error)?, "/scaling/instances")
        }
        response => (response?["versions"].take(), "/instances"),
    };
    let mut versions: Vec<String> = serde_json::from_value(versions.take())?;
    versions.sort_unstable();
    for version in versions.iter().rev() {
        let definition = client.get(&format!("{path}/{version}")).await?;
        if let Some(instances @ 1..) = definition.pointer(count).and_then(Value::as_u64) {
            return scale(client, global, args.scaled_to(u32::try_from(instances)?)).await;
        }
    }
    scale(client, global, args.scaled_to(1)).await
}

pub async fn restart(client: &Client, global: &GlobalArgs, args: AppArgs) -> Result<u8> {
    let path = with_force(format!("{}/restart", app_path(&args.app)), args.force);
    let response = client.call(Method::POST, &path, None).await?;
    deploy::report(client, global, &response, &[&args.app], &args.wait).await
}

pub async fn remove(client: &Client, global: &GlobalArgs, args: RemoveArgs) -> Result<u8> {
    let RemoveArgs { app: AppArgs { app, wait, .. }, volumes, group } = args;
    // Force by default, as in Marathon, because users often remove an app whose deployment is
    // stuck.
    let query = format!("?force=true&wipe={volumes}");
    if group && app.trim_matches('/').is_empty() {
        bail!("cannot remove the root group. Specify a subgroup");
    }
    let group_path = format!("/v2/groups/{}", encode(app.trim_matches('/')));
    let path = if group { group_path.clone() } else { app_path(&app) };
    let code = match client.call(Method::DELETE, &format!("{path}{query}"), None).await {
        Err(error) if group => return Err(error.into()),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            let removed = pods::remove(client, global, &app, &query, &wait).await?;
            match removed {
                Some(code) => code,
                None if client.get(&group_path).await.is_ok() => {
                    bail!(
                        "{app} is a group. Use `bramble rm --group {app}` to remove it and \
                         everything in it"
                    )
                }
                None => return Err(error.into()),
            }
        }
        response => deploy::report(client, global, &response?, &[], &wait).await?,
    };
    if !global.json && !volumes && !group {
        match volumes::retention_notice(client, &app).await {
            Ok(left) => print(&left)?,
            // A user who may remove the app may lack permission to list volumes.
            Err(error) if is_forbidden(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(code)
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    let refused = error.downcast_ref::<ClientError>().and_then(ClientError::status);
    refused == Some(StatusCode::FORBIDDEN)
}

fn with_force(path: String, force: bool) -> String {
    format!("{path}?force={force}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_ports_are_those_of_mappings_or_definitions() {
        let bridge = json!({ "container": { "portMappings": [
            { "containerPort": 80, "servicePort": 10000 }, { "containerPort": 443, "servicePort": 10001 },
        ] } });
        assert_eq!(service_ports(&bridge), "10000,10001");
        let host = json!({ "portDefinitions": [{ "port": 8080, "protocol": "tcp" }] });
        assert_eq!(service_ports(&host), "8080");
        assert_eq!(service_ports(&json!({ "container": { "type": "DOCKER" } })), "");
    }

    #[test]
    fn scale_arguments() {
        let ok = parse_scale("/a/b=3").expect("parses");
        assert_eq!(ok, Scale { app: "/a/b".into(), instances: 3 });
        for bad in ["web", "=3", "web=-1", "web=", "web=x"] {
            assert!(parse_scale(bad).is_err(), "{bad}");
        }
    }
}
