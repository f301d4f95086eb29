//! Adds the state of a full backup to an empty cluster. The client sends the data separately.

use super::leader;
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::native::volumes::wait_for_first_agent;
use crate::transport::body;
use axum::body::Body;
use bramble_core::backup::{RestorePlan, RestoreRequest, plan_restore};
use bramble_core::command::{BackupChange, Command, RestoredRecord};
use bramble_core::level::Gate;
use bramble_core::model::{
    DataItem, HostDirectory, ItemRecord, ItemState, LoadedImage, NodeRole, RestoreRecord, State,
    pinned_reference, qualified_name,
};
use bramble_io::backup::BACKUP_BYTES_MAX;
use bramble_master::backup::FullBackupError;
use bramble_master::backup::{SavedCluster, inspect_path, loaded_images};
use bramble_master::leader::Leader;
use bramble_protocol::backup::{ItemKind, PathStatus, backup_id};
use bramble_protocol::native::RestoreView;
use bramble_protocol::operations as op;
use bramble_protocol::secret::Secret;
use bramble_protocol::{FIRST_USER_CODE, codec};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The size of the records in one command. A larger app loses its oldest versions.
const BATCH_BYTES: usize = 1024 * 1024;
/// The state does not record the ports of nodes. The client also looks for masters by mDNS.
const DEFAULT_QUIC_PORT: u16 = 7443;

/// `POST restore?dryRun=&node=OLD=NEW`. The body is the unencrypted state file of a full backup.
pub(crate) async fn restore(
    call: &RequestContext,
    body: Body,
    op: &op::RestoreState,
) -> Result<RestoreView, ApiError> {
    let leader = leader(call)?;
    let limit = usize::try_from(BACKUP_BYTES_MAX).unwrap_or(usize::MAX);
    let file = body::read_within(&call.headers, body, limit).await?;
    let decoded = tokio::task::spawn_blocking(move || SavedCluster::decode(&file)).await;
    let saved = decoded.map_err(FullBackupError::from).flatten();
    let mut saved = saved.map_err(|error| ApiError::Argument(error.to_string()))?;
    let request = request(&saved, &op.node)?;
    wait_for_first_agent(call).await;
    let current = leader.store.read(State::clone);
    bramble_core::state_machine::migrate(&mut saved.state, current.level);
    if current.cluster.as_ref().is_some_and(|cluster| cluster.id == saved.cluster_id) {
        let message = "the backup is from this cluster. Restore it onto new nodes, or restore a part with --node, --project, --volume or --path";
        return Err(ApiError::Volume(message.into()));
    }
    let mut plan =
        plan_restore(&current, saved.state.clone(), &request).map_err(FullBackupError::from)?;
    check_old_masters(&saved).await?;
    let (pending_directories, missing) =
        await_directories(&leader, &current, &saved, &mut plan).await;
    let view = RestoreView {
        resumed: current.restore.is_some(),
        has_apps: current.restore.as_ref().is_some_and(|restore| restore.has_all_records),
        apps: saved.state.apps.len(),
        jobs: saved.state.lasting_jobs().count(),
        nodes: plan.nodes.iter().map(|(old, new)| (old.clone(), current.agent_name(new))).collect(),
        pending_volumes: plan.pending_volumes.clone(),
        pending_directories,
        missing,
        has_schedule: saved.state.backups.is_some(),
        warnings: plan.warnings.clone(),
    };
    if !op.dry_run && !view.has_apps {
        commit(call, &leader, request.backup, plan, saved.secrets).await?;
    }
    Ok(view)
}

fn request(saved: &SavedCluster, nodes: &[String]) -> Result<RestoreRequest, ApiError> {
    let nodes = nodes.iter().map(|pair| {
        let (old, new) = pair
            .split_once('=')
            .ok_or_else(|| ApiError::Argument(format!("node '{pair}' must be OLD=NEW")))?;
        Ok((old.into(), new.into()))
    });
    let volumes = saved.contents.items.iter().filter(|item| item.kind == ItemKind::Volume);
    Ok(RestoreRequest {
        backup: format!("{} {}", saved.cluster_id, backup_id(saved.contents.started_at)),
        nodes: nodes.collect::<Result<_, ApiError>>()?,
        unpacked: volumes
            .clone()
            .filter(|item| !item.is_archive)
            .map(|item| item.name.clone())
            .collect(),
        sizes: volumes.map(|item| (item.name.clone(), item.bytes)).collect(),
    })
}

/// Fails if a master of the old cluster responds at its last address.
async fn check_old_masters(saved: &SavedCluster) -> Result<(), ApiError> {
    let masters = saved.state.nodes.values().filter(|node| node.role != NodeRole::Agent);
    let addresses = masters.filter_map(|node| {
        let ip = saved.state.agents.get(&node.id.agent())?.reach.ip.parse().ok()?;
        Some((&node.name, SocketAddr::new(ip, DEFAULT_QUIC_PORT)))
    });
    let probes = addresses.map(|(name, address)| async move {
        bramble_net::is_master_at(address, &saved.ca_certificate)
            .await
            .then_some((name, address.ip()))
    });
    join_all(probes).await.into_iter().flatten().next().map_or(Ok(()), |(name, ip)| {
        Err(ApiError::Volume(format!("{name}, a master of the old cluster, is running at {ip}. Switch all old nodes off first")))
    })
}

/// Makes apps wait for the host directories, and returns those that need their data. Also describes those that their
/// nodes refuse.
async fn await_directories(
    leader: &Leader,
    current: &State,
    saved: &SavedCluster,
    plan: &mut RestorePlan,
) -> (Vec<HostDirectory>, Vec<String>) {
    let (mut pending, mut refused, mut taken) = (Vec::new(), Vec::new(), BTreeSet::new());
    let has_apps = current.restore.as_ref().is_some_and(|restore| restore.has_all_records);

    let items: Vec<_> = saved.contents.items.iter().chain(saved.contents.missing()).collect();
    for item in items {
        let Some((DataItem::Path(old), agent_id)) =
            item.data_item().zip(plan.nodes.get(&item.node))
        else {
            continue;
        };
        let (node, name) = (current.agent_name(agent_id), DataItem::Path(old.clone()));
        let new = DataItem::Path(HostDirectory { node: node.clone(), path: old.path.clone() });
        if !taken.insert(new.clone()) {
            refused.push(format!(
                "{item} is not restored, because another one goes to the same path on {node}"
            ));
            continue;
        }
        if has_apps {
            pending.extend(current.item_record(&new).state.awaits_restore().then_some(old));
            continue;
        }
        let grants = if item.grants.is_empty() {
            saved.state.item_record(&name).grants
        } else {
            item.grants.clone()
        };
        let status = inspect_path(leader, agent_id, &old.path, !grants.is_empty()).await;
        let status = status.unwrap_or_else(|error| PathStatus {
            refusal: Some(error.to_string()),
            ..<_>::default()
        });
        let project = saved.state.project_of_item(&name);
        if let Some(refusal) = status.refusal {
            refused.push(format!("{item} is not restored to {node}: {refusal}"));
            continue;
        }
        // A directory that no app writes to is likely to be on a disk that has survived.
        if !status.is_vacant && project.is_none() {
            plan.warnings
                .push(format!("{} on {node} already has files, which stay as they are", old.path));
        } else {
            plan.warnings.extend((!status.is_vacant).then(|| {
                format!("{} on {node} already has files, which are moved aside", old.path)
            }));
            let record = ItemRecord {
                project,
                grants,
                former_nodes: vec![old.node.clone()],
                state: ItemState::Lost,
                apps: if current.supports(Gate::KnownData) {
                    saved.state.item_record(&name).apps
                } else {
                    [].into()
                },
                ..<_>::default()
            };
            plan.records.insert(0, RestoredRecord::Item(new, record));
            pending.push(old);
        }
    }
    (pending, refused)
}

async fn commit(
    call: &RequestContext,
    leader: &Leader,
    backup: String,
    plan: RestorePlan,
    secrets: BTreeMap<String, Secret>,
) -> Result<(), ApiError> {
    let RestorePlan { nodes, mut records, .. } = plan;
    let images = loaded_images(leader).await;
    for record in &mut records {
        // An image whose manifest was not saved has another digest now.
        if let RestoredRecord::Image(name, image) = record {
            let loaded = |name: &str| {
                BTreeSet::from_iter(
                    images
                        .keys()
                        .filter(|(other, _)| other == name)
                        .map(|(_, digest)| digest.clone()),
                )
            };
            image.digests = Some(loaded(name))
                .filter(|digests| !digests.is_empty())
                .unwrap_or(image.digests.clone());
            // A backup has a replaced image only if an app runs it.
            let current = image
                .history
                .pop()
                .map(|current| LoadedImage { digests: image.digests.clone(), ..current });
            image.history.retain_mut(|replaced| {
                replaced.digests = loaded(&qualified_name(&pinned_reference(name, &replaced.id)));
                !replaced.digests.is_empty()
            });
            image.history.extend(current);
        }
    }
    let command = |records, has_all_records| {
        let restore =
            RestoreRecord { backup: backup.clone(), nodes: nodes.clone(), has_all_records };
        Command::ChangeBackups(BackupChange::Restore { restore, records })
    };
    change::commit(call, command(Vec::new(), false)).await?;
    for (name, value) in secrets.iter().filter(|(name, _)| *name != FIRST_USER_CODE) {
        if !leader.store.read(|state| state.secrets.contains_key(name)) {
            change::with_propose_timeout(call.api().master()?.vault.put(name, value)).await??;
        }
    }
    for batch in batches(records) {
        change::commit(call, command(batch, false)).await?;
    }
    change::commit(call, command(Vec::new(), true)).await.map(drop)
}

fn batches(records: Vec<RestoredRecord>) -> Vec<Vec<RestoredRecord>> {
    let size = |record: &RestoredRecord| codec::to_bytes(record).map_or(0, |bytes| bytes.len());
    let (mut batches, mut free): (Vec<Vec<RestoredRecord>>, usize) = (Vec::new(), 0);
    for mut record in records {
        let mut bytes = size(&record);
        while let RestoredRecord::App(app, _) = &mut record
            && bytes > BATCH_BYTES
            && !app.versions.is_empty()
        {
            app.versions.remove(0);
            bytes = size(&record);
        }
        match batches.last_mut().filter(|_| bytes <= free) {
            Some(batch) => batch.push(record),
            None => {
                batches.push(vec![record]);
                free = BATCH_BYTES;
            }
        }
        free = free.saturating_sub(bytes);
    }
    batches
}
