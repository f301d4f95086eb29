//! Reads the facts that the translation of `docker run` needs from the cluster.

use crate::api::Client;
use crate::api::{ApiResponse, ClientError};
use crate::output::note;
use anyhow::Result;
use bramble_compose::{Cluster, Facts, Plan, Request, TranslateError};
use bramble_protocol::native::Projects;
use bramble_protocol::operations as op;
use serde::de::DeserializeOwned;

/// The facts that not every input depends on.
#[derive(Clone, Copy)]
pub(super) struct Needs {
    pub apps: bool,
    pub networks: bool,
    pub volumes: bool,
    pub placement: bool,
}

impl Needs {
    pub const ALL: Self = Self { apps: true, networks: true, volumes: true, placement: true };
}

/// Sends a request only if its response is needed.
async fn optional<T: DeserializeOwned>(
    is_needed: bool,
    request: impl Future<Output = Result<ApiResponse<T>, ClientError>>,
) -> Result<Option<T>> {
    if !is_needed {
        return Ok(None);
    }
    request.await?.parse().map(Some)
}

pub(super) async fn projects(client: &Client) -> Result<Projects> {
    client.call(op::ListProjects::new()).await?.parse()
}

pub(super) async fn cluster(client: &Client, needs: Needs) -> Result<Cluster> {
    let projects = if needs.apps { projects(client).await? } else { Projects::default() };
    let apps = async {
        if !needs.apps {
            return anyhow::Ok(Vec::new());
        }
        Ok(serde_json::from_value(client.apps().await?.json["apps"].take())?)
    };
    let api_port = async {
        if !needs.networks {
            return anyhow::Ok(None);
        }
        Ok(client.get(op::GetInfo::new()).await?["http_config"]["http_port"]
            .as_u64()
            .and_then(|port| port.try_into().ok()))
    };
    let (apps, api_port, agents, tasks, tunnels, networks, volumes) = tokio::try_join!(
        Box::pin(apps),
        Box::pin(api_port),
        optional(true, Box::pin(client.call(op::ListAgents::new()))),
        optional(needs.placement, Box::pin(client.tasks())),
        optional(needs.networks, Box::pin(client.call(op::GetTunnels::new()))),
        optional(needs.networks, Box::pin(client.call(op::ListNetworks::new()))),
        optional(needs.volumes, Box::pin(client.call(op::ListVolumes::new().usage(Some(false))))),
    )?;
    let agents = agents.unwrap_or_default();
    let tasks = tasks
        .into_iter()
        .flat_map(|list| list.tasks)
        .map(|task| (task.app_id, task.slave_id))
        .collect();
    let networks = networks
        .into_iter()
        .flat_map(|list| list.networks)
        .map(|network| (network.name, network.internal))
        .collect();
    Ok(Facts {
        apps,
        tasks,
        agents,
        api_port,
        tunnels: tunnels.unwrap_or_default(),
        networks,
        volumes: volumes.unwrap_or_default(),
        projects,
    }
    .into())
}

/// Returns the name of this host's node, if it runs tasks and the client is its root.
pub(super) async fn own_node(client: &Client, cluster: &Cluster) -> Result<Option<String>> {
    let own = optional(client.is_local(), client.call(op::GetLocalNode::new())).await?;
    Ok(own.map(|own| own.name).filter(|name| cluster.nodes.iter().any(|node| node.name == *name)))
}

pub(super) fn plan(request: Request<'_>, cluster: &Cluster) -> Result<Plan> {
    bramble_compose::plan(request, cluster).map_err(explained)
}

pub(super) fn explained(error: TranslateError) -> anyhow::Error {
    match error {
        TranslateError::Refused(refusal) => refusal.into(),
        error => anyhow::Error::new(error).context("translation failed"),
    }
}

/// Gathers the facts that a first plan asks for, plans again, and prints the notes.
pub(super) async fn complete(
    client: &Client,
    request: Request<'_>,
    cluster: &mut Cluster,
    draft: &Plan,
    dry_run: bool,
) -> Result<Plan> {
    let mut lookups = draft.lookups(dry_run);
    // A run has no volumes of its own, so only the tag matters.
    lookups.retain(|lookup| {
        lookup.policy == bramble_protocol::native::PullPolicy::Always
            || !matches!(request.input, bramble_compose::Input::OneOff(_))
    });
    for lookup in lookups {
        let resolved = client.send(op::ResolveImages::new(), &lookup).await?.parse()?;
        cluster.images.extend(resolved.into_iter().map(|found| (found.image.clone(), found)));
    }
    let plan = plan(request, cluster)?;
    print_notes(&plan.notes, &plan.warnings);
    Ok(plan)
}

pub(super) fn print_notes(notes: &[String], warnings: &[String]) {
    notes.iter().for_each(|text| note!("note: {text}"));
    warnings.iter().for_each(|text| note!("warning: {text}"));
}
