//! `apps`, `scale`, `start`, `stop`, `restart` and `rm`. Pods are handled by [`pods`] where the
//! command supports them.

use super::groups::{self, Action, previous_count};
use super::{names, pods};
use crate::api::marathon::{App, StepKind};
use crate::api::{Client, ClientError};
use crate::commands::args::GlobalArgs;
use crate::commands::cluster::network;
use crate::commands::data::project_files::remove_unused_files;
use crate::commands::data::volumes;
use crate::commands::wait::{self, WaitArgs};
use crate::output::{note, print, print_json};
use crate::table::Table;
use anyhow::{Result, bail};
use bramble_core::model::{AppId, LABEL_LIFECYCLE};
use bramble_core::remedy::Operation;
use bramble_core::services::name_of;
use bramble_protocol::operations as op;
use clap::Args;
use http::StatusCode;
use serde_json::json;

#[derive(Args, Debug)]
pub struct AppArgs {
    /// App IDs (the leading slash is optional), or names of projects
    #[arg(required = true, value_name = "APP", value_parser = crate::commands::args::name)]
    pub(crate) names: Vec<String>,
    /// Override a deployment in progress
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Args, Debug)]
pub struct RemoveArgs {
    #[command(flatten)]
    pub(crate) apps: AppArgs,
    /// Delete persistent volume data now instead of retaining it for 7 days. With --group, also
    /// delete the named volumes of the Compose project
    #[arg(long)]
    volumes: bool,
    /// Remove a group and everything in it
    #[arg(long)]
    group: bool,
}

#[derive(Args, Debug)]
pub struct ScaleArgs {
    /// App ID and instance count, as APP=N
    #[arg(value_name = "APP=N", value_parser = parse_scale)]
    app: Scale,
    /// Override a deployment in progress
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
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
    let Some(list) = global.print_or_parse(client.apps().await?)? else { return Ok(0) };
    let members = network::members(client, None).await;
    let mut head = vec![
        "ID",
        "INSTANCES",
        "RUNNING",
        "HEALTHY",
        "CPUS",
        "MEM MiB",
        "DEPLOYING",
        "NAME",
        "SERVICE PORTS",
    ];
    head.extend((!members.is_empty()).then_some("NETWORKS"));
    let mut table = Table::new(&head);
    for app in &list.apps {
        let has_checks = !app.health_checks.is_empty();
        let healthy = if has_checks { app.tasks_healthy.to_string() } else { "-".into() };
        let deploying = if app.deployments.is_empty() { "" } else { "yes" };
        let member = members.get(&app.id).filter(|member| !member.networks.is_empty());
        let mut row = vec![
            app.id.clone(),
            app.instances.to_string(),
            app.tasks_running.to_string(),
            healthy,
            app.cpus.as_ref().map(ToString::to_string).unwrap_or_default(),
            app.mem.as_ref().map(ToString::to_string).unwrap_or_default(),
            deploying.into(),
            name_of(&AppId::new(app.id.as_str())),
            member.map_or_else(
                || service_ports(app),
                |member| port_list(member.service_ports.iter().copied()),
            ),
        ];
        row.extend(member.map(|member| member.networks.join(",")));
        table.row(row);
    }
    let mut text = table.render();
    if let Some(pods) = pods::render_for_app_list(client).await? {
        text.push_str(&format!("\n{pods}"));
    }
    print(&text)?;
    Ok(0)
}

fn service_ports(app: &App) -> String {
    port_list(app.service_ports())
}

pub(super) fn port_list(ports: impl Iterator<Item = u16>) -> String {
    ports.map(|port| port.to_string()).collect::<Vec<_>>().join(",")
}

pub async fn scale(client: &Client, global: &GlobalArgs, args: ScaleArgs) -> Result<u8> {
    let current = match client.app(&args.app.app).await {
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            let pod = (args.app.app.as_str(), args.app.instances);
            let scaled = pods::scale(client, global, pod, args.force, &args.wait).await?;
            return scaled.ok_or(error.into());
        }
        response => response?.parse()?,
    };
    if current.app.is_none() {
        bail!("{} is not an app", args.app.app);
    }
    let update = json!({ "instances": args.app.instances });
    let response = client.update_app(&args.app.app, &update, args.force).await?;
    let change = format!("scaling {} to {}", args.app.app, args.app.instances);
    wait::report(client, global, &response, &[&args.app.app], &args.wait, &change).await
}

/// `stop`, `start` and `restart`, for an app, a pod or a project.
pub async fn control(
    client: &Client,
    global: &GlobalArgs,
    action: Action,
    name: &str,
    args: &AppArgs,
) -> Result<u8> {
    let apps = match names::owner_of_task(client, name).await {
        Some(app) => vec![app],
        None => names::resolve(client, name).await?,
    };
    if apps.len() > 1 {
        return control_all(client, global, action, &apps, args).await;
    }
    let affected =
        if apps.is_empty() { Vec::from_iter(names::app(client, name).await) } else { apps.clone() };
    groups::check(client, action, &affected).await?;
    let code = Box::pin(request_action(client, global, action, name, apps, args)).await?;
    groups::wait_like_docker(client, action, &affected, &args.wait).await;
    Ok(code)
}

/// Only their own `stop` can lock stopped services.
fn overrides_locks(apps: &[App], args: &AppArgs) -> bool {
    let is_stopped = |app: &App| app.instances == 0 && app.labels.contains_key(LABEL_LIFECYCLE);
    args.force || (!apps.is_empty() && apps.iter().all(is_stopped))
}

fn verb(action: Action) -> &'static str {
    match action {
        Action::Stop => "stopping",
        Action::Start => "starting",
        Action::Restart => "restarting",
    }
}

async fn control_all(
    client: &Client,
    global: &GlobalArgs,
    action: Action,
    apps: &[App],
    args: &AppArgs,
) -> Result<u8> {
    groups::apply_to_all(client, action, apps, overrides_locks(apps, args), &args.wait).await?;
    let (verb, ids) = (verb(action), Vec::from_iter(apps.iter().map(|app| app.id.clone())));
    match (global.json, args.wait.wait) {
        (true, _) => print_json(&json!({ "apps": ids })),
        (false, true) => print(&format!("{verb} {}: done\n", ids.join(", "))),
        (false, false) => print(&format!("{verb} {}\n", ids.join(", "))),
    }
    .map(|()| 0)
}

/// `apps` is empty if `name` is the ID of an app or a pod.
async fn request_action(
    client: &Client,
    global: &GlobalArgs,
    action: Action,
    name: &str,
    apps: Vec<App>,
    args: &AppArgs,
) -> Result<u8> {
    let (mut force, verb) = (overrides_locks(&apps, args), verb(action));
    let id = apps.first().map_or(name, |app| &app.id);
    let instances = match action {
        Action::Stop => {
            force |= is_only_scaling(client, id).await;
            0
        }
        Action::Start => {
            force |= is_only_scaling(client, id).await;
            previous_count(client, id).await?
        }
        Action::Restart => {
            let response = client.restart_app(id, force).await?;
            if client.app(id).await?.parse()?.app.is_some_and(|app| app.instances == 0) {
                note!(
                    "note: {id} has no instances to restart. Start it with `{}`",
                    Operation::Start { app: id.to_string() }
                );
            }
            return wait::report(
                client,
                global,
                &response,
                &[id],
                &args.wait,
                &format!("{verb} {id}"),
            )
            .await;
        }
    };
    scale(
        client,
        global,
        ScaleArgs { app: Scale { app: id.into(), instances }, force, wait: args.wait },
    )
    .await
}

/// Returns whether a deployment does nothing but add or remove instances of this app, so that stopping it discards no change.
async fn is_only_scaling(client: &Client, name: &str) -> bool {
    let id = format!("/{}", name.trim_matches('/'));
    let all = client.deployments().await.ok().and_then(|response| response.parse().ok());
    all.iter().flatten().any(|deployment| {
        let mut actions = deployment.steps.iter().flat_map(|step| &step.actions);
        deployment.affected_apps == [id.as_str()]
            && actions.all(|step| {
                matches!(step.action, StepKind::StartApplication | StepKind::ScaleApplication)
            })
    })
}

pub async fn remove(
    client: &Client,
    global: &GlobalArgs,
    app: &str,
    args: &RemoveArgs,
) -> Result<u8> {
    let &RemoveArgs { apps: AppArgs { wait, .. }, volumes, group } = args;

    if group && app.trim_matches('/').is_empty() {
        bail!("cannot remove the root group. Specify a subgroup");
    }
    if let Some(owner) = names::owner_of_task(client, app).await {
        // Docker's cleanup idiom passes every container, and relies on running ones being refused.
        if owner.instances > 0 && !args.apps.force {
            bail!("{} is running. Stop it first, or add --force", owner.id);
        }
        return Box::pin(remove(client, global, &owner.id, args)).await;
    }
    let removed = names::app(client, app).await;
    // A project's named volumes can be removed only after its tasks have exited.
    let has_named = |volumes: Vec<bramble_protocol::native::VolumeView>| {
        volumes.iter().any(|volume| volume.named)
    };
    let removes_named = group
        && volumes
        && client
            .call(op::ListVolumes::new().usage(Some(false)))
            .await
            .is_ok_and(|response| response.parse().is_ok_and(has_named));
    let wait = WaitArgs { wait: wait.wait || removes_named || (group && volumes), ..wait };
    // Removal is always forced, as in Marathon, because users often remove an app whose deployment
    // is stuck.
    let response = if group {
        client.remove_group(app, volumes).await
    } else {
        client.remove_app(app, volumes).await
    };
    let code = match response {
        Err(error) if group => return Err(error.into()),
        Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => {
            let removed = pods::remove(client, global, app, volumes, &wait).await?;
            match removed {
                Some(code) => code,
                None if client.group(app).await.is_ok() => {
                    bail!(
                        "{app} is a group. Use `{}` to remove it and everything in it",
                        Operation::Remove { app: app.to_string(), group: true }
                    )
                }
                None => {
                    return match names::container(client, app).await {
                        Some(id) => Box::pin(remove(client, global, &id, args)).await,
                        None => Err(error.into()),
                    };
                }
            }
        }
        response => {
            wait::report(client, global, &response?, &[], &wait, &format!("removing {app}")).await?
        }
    };
    groups::wait_like_docker(client, Action::Stop, removed.as_slice(), &wait).await;
    if removes_named {
        volumes::remove_unused(client, |volume| volumes::is_of_project(volume, app)).await?;
    }
    if group && volumes {
        // Other spellings, such as a nested group, may resolve to another project's name.
        let name = app.trim_matches('/');
        if bramble_compose::project_id(name) == name {
            let _no_project = client.call(op::RemoveProject::new(name)).await;
        }
        remove_unused_files(client, app.trim_matches('/')).await;
    }
    if !global.json && !volumes && !group {
        match volumes::retention_notice(client, app).await {
            Ok(notice) => print(&notice)?,
            // A user who may remove the app may lack permission to list volumes.
            Err(error) if is_forbidden(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(code)
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    let status = error.downcast_ref::<ClientError>().and_then(ClientError::status);
    status == Some(StatusCode::FORBIDDEN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;

    #[test]
    fn service_ports_are_those_of_mappings_or_definitions() {
        let bridge = json!({ "container": { "portMappings": [
            { "containerPort": 80, "servicePort": 10000 }, { "containerPort": 443, "servicePort": 10001 },
        ] } });
        assert_eq!(service_ports(&fixture(bridge)), "10000,10001");
        let host = json!({ "portDefinitions": [{ "port": 8080, "protocol": "tcp" }] });
        assert_eq!(service_ports(&fixture(host)), "8080");
        assert_eq!(service_ports(&fixture(json!({ "container": { "type": "DOCKER" } }))), "");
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
