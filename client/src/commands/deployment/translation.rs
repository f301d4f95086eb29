//! Translates Docker's formats for the cluster that the client is connected to.

use crate::api::{Client, ClientError};
use crate::output::note;
use anyhow::{Context, Result};
use bramble_compose::{Cluster, ExistingVolume, Input, Plan, Storage, Translation};
use bramble_protocol::native::{Tunnels, VolumeState};
use http::StatusCode;
use serde_json::Value;

/// Reads the facts that a translation depends on. `apps` is a response to `GET /v2/apps`.
///
/// # Errors
/// A request fails. Guessing instead could deploy a private service without its network.
pub(super) async fn cluster(client: &Client, mut apps: Value, networks: bool) -> Result<Cluster> {
    let read_networks = async {
        if networks {
            tokio::try_join!(client.tunnels(), client.networks()).map(Some)
        } else {
            Ok(None)
        }
    };
    let (info, responses) = tokio::join!(client.get("/v2/info"), read_networks);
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

/// Reads the cluster's volumes. Returns `None` unless all nodes support named volumes.
///
/// # Errors
/// A request fails.
pub(super) async fn storage(client: &Client) -> Result<Option<Storage>> {
    let agents = client.agents().await?.parse()?;
    let is_supported = if agents.is_empty() {
        // A new cluster answers requests before its first agent has registered.
        client.status().await?.parse()?.feature_level >= bramble_core::level::VOLUMES
    } else {
        agents.iter().all(|agent| agent.named_volumes)
    };
    if !is_supported {
        return Ok(None);
    }
    let mut volumes = client.volume_records().await?.parse()?;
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
    Ok(Some(Storage { volumes: volumes.collect(), ..Storage::default() }))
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
            let problems = match client.check_tunnels().await {
                Ok(response) => problems(&response.parse()?),
                Err(error) => vec![format!("the test failed: {error}")],
            };
            migration.decide(&problems).context("translation failed")?
        }
    };
    for note in &translation.notes {
        note!("note: {note}");
    }
    Ok(translation)
}

fn problems(tunnels: &Tunnels) -> Vec<String> {
    let problems = tunnels.problems.iter();
    problems
        .map(|problem| format!("{}: {} ({})", problem.node, problem.message, problem.fix))
        .collect()
}
