//! Translates Docker's formats for the cluster that the client is connected to.

use crate::api::{Client, ClientError};
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_compose::{Cluster, ExistingVolume, Input, Plan, Storage, Translation};
use bramble_core::level;
use bramble_core::model::Permission;
use bramble_protocol::native::PullRequest;
use bramble_protocol::native::{PullPolicy, Tunnels, VolumeState};
use bramble_protocol::operations as op;
use http::StatusCode;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Reads the facts that a translation depends on. `apps` is a response to `GET /v2/apps`.
///
/// # Errors
/// A request fails. Guessing instead could deploy a private service without its network.
pub(super) async fn cluster(client: &Client, mut apps: Value, networks: bool) -> Result<Cluster> {
    let read_networks = async {
        if networks {
            tokio::try_join!(
                client.call(op::GetTunnels::new()),
                client.call(op::ListNetworks::new())
            )
            .map(Some)
        } else {
            Ok(None)
        }
    };
    let (info, responses) = tokio::join!(client.get(op::GetInfo::new()), read_networks);
    let api_port = info?["http_config"]["http_port"].as_u64().and_then(|port| port.try_into().ok());
    let apps = apps.get_mut("apps").and_then(Value::as_array_mut).map(std::mem::take);
    let mut cluster = Cluster { apps: apps.unwrap_or_default(), api_port, ..Cluster::default() };
    let is_missing = |error: &ClientError| error.status() == Some(StatusCode::NOT_FOUND);
    match responses {
        Ok(Some((tunnels, networks))) => {
            let (tunnels, networks) = (tunnels.parse()?, networks.parse()?.networks);
            cluster.supports_networks = tunnels.supported;
            cluster.tunnel_problems = problems(&tunnels);
            cluster.networks =
                networks.into_iter().map(|network| (network.name, network.internal)).collect();
        }
        // Masters of earlier versions lack these endpoints.
        Err(error) if !is_missing(&error) => return Err(error.into()),
        Ok(None) | Err(_) => {}
    }
    Ok(cluster)
}

/// Adds what the nodes support and allow. With `volumes`, also adds the cluster's volumes.
///
/// # Errors
/// A request fails.
pub(super) async fn with_nodes(
    client: &Client,
    cluster: Cluster,
    volumes: bool,
) -> Result<Cluster> {
    let agents = client.call(op::ListAgents::new()).await?.parse()?;
    // A new cluster answers requests before its first agent has registered.
    let (has_volumes, level) = match agents.iter().map(|agent| agent.feature_level).min() {
        Some(level) => (agents.iter().all(|agent| agent.named_volumes), level),
        None => {
            let level = client.call(op::GetStatus::new()).await?.parse()?.feature_level;
            (level::VOLUMES.is_in(level), level)
        }
    };
    let granted = agents.iter().flat_map(|agent| {
        [
            agent.host_volumes.then_some(Permission::HostVolumes),
            agent.privileged.then_some(Permission::Privileged),
        ]
    });
    let have_reported = !agents.is_empty() && agents.iter().all(|agent| agent.hardware.is_some());
    let storage = match (has_volumes, volumes) {
        (true, true) => Some(storage(client).await?),
        (has_volumes, _) => has_volumes.then(Storage::default),
    };
    let permissions = have_reported.then(|| granted.flatten().collect());
    Ok(Cluster {
        storage,
        is_current: level::DOCKER_LIFECYCLE.is_in(level),
        permissions,
        has_several_nodes: agents.len() > 1,
        ..cluster
    })
}

/// Resolves the tags of translated apps, and adds the volumes that their images declare.
///
/// # Errors
/// A request fails, or an image that is always pulled cannot be resolved.
pub(super) async fn complete_from_images(
    client: &Client,
    cluster: &Cluster,
    apps: &mut [Value],
    always_pulled: &[String],
    dry_run: bool,
) -> Result<()> {
    let images: BTreeSet<&str> =
        apps.iter().filter_map(|app| app["container"]["docker"]["image"].as_str()).collect();
    let (always, missing): (Vec<String>, _) =
        images.into_iter().map(str::to_string).partition(|image| always_pulled.contains(image));
    let mut declared = BTreeMap::new();
    for (images, policy) in [(missing, PullPolicy::Missing), (always, PullPolicy::Always)] {
        if images.is_empty() || !cluster.is_current {
            continue;
        }
        for found in client
            .send(op::ResolveImages::new(), &PullRequest { images, policy, dry_run })
            .await?
            .parse()?
        {
            if let Some(error) =
                found.error.as_ref().filter(|_| policy == PullPolicy::Always && !dry_run)
            {
                bail!("failed to pull {}: {error}", found.image);
            }
            // The task may still get the image, with credentials of its own or once the registry is back.
            found.warning().inspect(|warning| note!("warning: {warning}"));
            declared.insert(found.image, found.volumes);
        }
    }
    bramble_compose::add_image_volumes(apps, &declared, &cluster.apps);
    Ok(())
}

async fn storage(client: &Client) -> Result<Storage> {
    let mut volumes = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    volumes.retain(|volume| volume.state != VolumeState::GivenUp);
    let volumes = volumes.into_iter().map(|volume| {
        let state = if volume.state == VolumeState::Used { "in use" } else { "retained" };
        let app = volume.app.filter(|_| !volume.named);
        ExistingVolume {
            description: format!(
                "{} on {}, {state}",
                app.as_deref().unwrap_or_default(),
                volume.host
            ),
            id: volume.id,
            name: volume.name.filter(|_| volume.named),
            app,
        }
    });
    Ok(Storage { volumes: volumes.collect(), ..Storage::default() })
}

/// Translates an input, and prints its differences from Docker to standard error.
///
/// # Errors
/// The input is invalid, or cannot work on this cluster.
pub(super) async fn translate(
    client: &Client,
    input: Input<'_>,
    cluster: &Cluster,
) -> Result<Translation> {
    let translation = match bramble_compose::plan(input, cluster).context("translation failed")? {
        Plan::Ready(translation) => translation,
        Plan::Migration(migration) => {
            let problems = match client.call(op::CheckTunnels::new()).await {
                Ok(response) => problems(&response.parse()?),
                Err(error) => vec![format!("the test failed: {error}")],
            };
            migration.decide(&problems).context("translation failed")?
        }
    };
    for note in &translation.notes {
        note!("{}: {note}", if translation.warnings.contains(note) { "warning" } else { "note" });
    }
    Ok(translation)
}

fn problems(tunnels: &Tunnels) -> Vec<String> {
    let problems = tunnels.problems.iter();
    problems
        .map(|problem| format!("{}: {} ({})", problem.node, problem.message, problem.fix))
        .collect()
}
