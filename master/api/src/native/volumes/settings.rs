//! Creates, changes and removes volumes.

use super::growth::commit_with_size;
use super::{commit, find, find_to_change, invalid, measured, view_of};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::native::agents;
use bramble_protocol::journal::{Object, Verb};

use bramble_core::command::{Command, NewVolume, Rejection, VolumeChange};
use bramble_core::level::Gate;
use bramble_core::model::{
    AgentId, BYTES_PER_MIB, OperationKind, REPLICATED_BYTES_MIN, Replication, ReplicationOptions,
    State, VolumeFormat, VolumeId, VolumeRecord, starting_size, volume_name_error,
};
use bramble_core::units::{parse_duration, parse_size};
use bramble_core::validate::id_violations;
use bramble_core::volumes::copies;
use bramble_master::propose::ProposeError;
use bramble_protocol::native::VolumeView;
use bramble_protocol::native::{VolumeSettings, VolumeState};

/// The size that the translation of a Compose file gives an anonymous volume.
const ANONYMOUS_VOLUME_BYTES: u64 = 1024 * BYTES_PER_MIB;
/// Maximum size of a volume's label keys and values together, and of its seed's name.
const LABEL_BYTES_MAX: usize = 4096;

/// Returns the size that a volume has once it is replicated without a new one.
pub(crate) fn size_to_replicate(volume: &VolumeRecord, used_bytes: u64) -> u64 {
    if lacks_size(volume) {
        starting_size(used_bytes).max(volume.size_bytes)
    } else {
        volume.size_bytes
    }
}

/// An anonymous volume of a container has a nominal size, which does not limit it.
fn lacks_size(volume: &VolumeRecord) -> bool {
    let is_nominal = volume.instance_of.is_some() && volume.size_bytes == ANONYMOUS_VOLUME_BYTES;
    volume.format == VolumeFormat::Directory
        && (volume.size_bytes < REPLICATED_BYTES_MIN || is_nominal)
}

/// Returns the size that a volume needs to be replicated, if neither it nor the request has one.
async fn automatic_size(
    call: &RequestContext,
    settings: &VolumeSettings,
    source: Option<&str>,
    seed_bytes: u64,
) -> Result<Option<u64>, ApiError> {
    let replicates = settings.copies.is_some()
        || settings.interval.is_some()
        || settings.failover.is_some()
        || settings.failover_after.is_some();
    let has_size = source
        .is_some_and(|name| find(call, name).ok().is_none_or(|(_, volume)| !lacks_size(&volume)));
    if !replicates || has_size || settings.size.is_some() {
        return Ok(None);
    }
    if !call.api().store.read(|state| state.supports(Gate::ProjectOperations)) {
        return Err(ApiError::UpgradeFirst("replicated volumes without a size"));
    }
    let used_bytes = match source {
        Some(name) => measured(call, name).await?.used_bytes,
        None => None,
    };
    Ok(Some(starting_size(used_bytes.unwrap_or(seed_bytes))))
}

/// Creates or changes a project's volume. Returns whether it is being converted for replication.
pub(crate) async fn apply(
    call: &RequestContext,
    name: &str,
    exists: bool,
    settings: VolumeSettings,
    seed_bytes: u64,
) -> Result<bool, ApiError> {
    let view = if exists {
        update(call, name, settings).await?
    } else {
        create_for(call, settings, seed_bytes).await?
    };
    Ok(view.operation.is_some_and(|operation| operation.kind == OperationKind::Convert.name()))
}

/// Returns the size and replication that result from `settings`.
fn merged(
    settings: &VolumeSettings,
    (size_bytes, replication): (u64, Option<Replication>),
) -> Result<(u64, Option<Replication>), ApiError> {
    let size = settings.size.as_deref().map(|text| {
        let bytes = parse_size(text).filter(|bytes| *bytes >= BYTES_PER_MIB);
        bytes.ok_or_else(|| invalid("size", "must be at least 1M, with a unit, such as 500M or 2G"))
    });
    let size_bytes = size.transpose()?.unwrap_or(size_bytes);
    // The options have the syntax of labels, which take only one unit.
    let in_seconds = |text: &String| {
        parse_duration(text).map_or(text.clone(), |time| format!("{}s", time.as_secs_f64()))
    };
    let interval = settings.interval.as_ref().map(in_seconds);
    let failover_after = settings.failover_after.as_ref().map(in_seconds);
    let options = ReplicationOptions {
        copies: settings.copies,
        interval: interval.as_deref(),
        failover: settings.failover.as_deref(),
        failover_after: failover_after.as_deref(),
    };
    let replication = options
        .apply(replication)
        .map_err(|(field, message)| invalid(&field.replace("_after", "After"), message))?;
    if replication.is_some()
        && size_bytes < REPLICATED_BYTES_MIN
        && (size_bytes == 0 || settings.size.is_some())
    {
        let minimum = REPLICATED_BYTES_MIN / BYTES_PER_MIB;
        return Err(invalid(
            "size",
            format!("a replicated volume needs a size of at least {minimum}M"),
        ));
    }
    Ok((size_bytes, replication))
}

/// Fails if no node can hold a replicated volume, which otherwise shows only when it is first used.
fn check_btrfs(state: &State) -> Result<(), ApiError> {
    let mut reasons = Vec::new();
    for agent in state.agents.values() {
        let missing = agent.storage.as_ref().map(|storage| storage.btrfs_missing.as_deref());
        let Some(reason) = missing.unwrap_or(Some("its version of bramble is too old")) else {
            return Ok(());
        };
        reasons.push(format!("{}: {reason}", agent.name));
    }
    // Without agents, the volume waits for the first one, as an app does.
    if reasons.is_empty() {
        return Ok(());
    }
    reasons.truncate(5);
    Err(ApiError::Volume(format!("no node can hold a replicated volume ({})", reasons.join("; "))))
}

pub(crate) async fn create(
    call: &RequestContext,
    settings: VolumeSettings,
) -> Result<VolumeView, ApiError> {
    let name = settings.name.clone().unwrap_or_default();
    let volume = create_for(call, settings, 0).await?;
    crate::audit::record_change(call, Verb::Created, Object::Volume, name);
    Ok(volume)
}

async fn create_for(
    call: &RequestContext,
    settings: VolumeSettings,
    seed_bytes: u64,
) -> Result<VolumeView, ApiError> {
    let name = settings.name.clone().unwrap_or_default();
    volume_name_error(&name).map_or(Ok(()), |error| Err(invalid("name", error)))?;
    let label_bytes: usize =
        settings.labels.iter().map(|(key, value)| key.len() + value.len()).sum();
    if label_bytes + settings.seed.as_ref().map_or(0, String::len) > LABEL_BYTES_MAX {
        return Err(invalid(
            "labels",
            format!("must have at most {LABEL_BYTES_MAX} bytes in total"),
        ));
    }
    let scope = format!("/{}", settings.group.as_deref().unwrap_or_default().trim_matches('/'));
    if let Some(message) = id_violations(&scope).into_iter().find(|_| scope != "/") {
        return Err(invalid("group", message));
    }
    if settings.node.is_some() {
        super::wait_for_first_agent(call).await;
    }
    let automatic = automatic_size(call, &settings, settings.from.as_deref(), seed_bytes).await?;
    let new = call.api().store.read(|state| {
        let source = settings.from.as_deref().map(|from| match state.find_volume(from) {
            Some((id, volume)) => Ok((id.clone(), None, (volume.size_bytes, volume.replication))),
            None => {
                let id = VolumeId::new(from);
                let found =
                    call.api().leader_state().volumes.read(|reports| {
                        copies(reports, &id, None).first().map(|copy| copy.found())
                    });
                let found = found.ok_or_else(|| ApiError::VolumeUnknown(from.into()))?;
                let size_bytes = found.data.file_bytes / 2;
                Ok::<_, ApiError>((id, Some(found), (size_bytes, None)))
            }
        });
        let source = source.transpose()?;
        let current = source.as_ref().map(|(_, _, current)| *current).unwrap_or_default();
        let (size_bytes, replication) =
            merged(&settings, (automatic.unwrap_or(0).max(current.0), current.1))?;
        replication.map(|_| check_btrfs(state)).transpose()?;
        let node = settings.node.as_deref().map(|node| agents::find(state, node)).transpose()?;
        Ok::<_, ApiError>(NewVolume {
            name: name.clone(),
            scope,
            labels: settings.labels.clone(),
            node: node.map(|agent| agent.id.clone()),
            size_bytes,
            replication,
            seed: settings.seed.clone(),
            from: source.map(|(id, found, _)| (id, found)),
            awaits_data: settings.awaits_data && state.supports(Gate::KnownData),
        })
    })?;
    let (source, size_bytes) = (new.from.as_ref().map(|(id, _)| id.clone()), new.size_bytes);
    let change = VolumeChange::Create(Box::new(new));
    match source {
        Some(id) => commit_with_size(call, &id, size_bytes, change).await?,
        None => commit(call, change).await?,
    }
    let id = find(call, &name)?.0;
    if automatic.is_some() {
        commit(call, VolumeChange::SetGrowth { id: id.clone(), grows: true }).await?;
    }
    view_of(call, &id)
}

pub(crate) async fn update(
    call: &RequestContext,
    name: &str,
    settings: VolumeSettings,
) -> Result<VolumeView, ApiError> {
    let VolumeSettings { node, group, from, seed, .. } = &settings;
    let fixed = [
        ("name", &settings.name),
        ("node", node),
        ("group", group),
        ("from", from),
        ("seed", seed),
    ];
    let fixed = fixed.into_iter().find(|(_, value)| value.is_some()).map(|(field, _)| field);
    let fixed = fixed.or(settings.awaits_data.then_some("awaitsData"));
    if let Some(field) = fixed.or((!settings.labels.is_empty()).then_some("labels")) {
        return Err(invalid(field, "cannot be changed"));
    }
    let (id, volume) = find_to_change(call, name)?;
    let automatic = automatic_size(call, &settings, Some(name), 0).await?;
    let (size_bytes, replication) =
        merged(&settings, (automatic.unwrap_or(0).max(volume.size_bytes), volume.replication))?;
    // The growth is set first, so that an interruption leaves no limit that nobody has chosen.
    if automatic.is_some() {
        commit(call, VolumeChange::SetGrowth { id: id.clone(), grows: true }).await?;
    }
    if (size_bytes, replication) != (volume.size_bytes, volume.replication) {
        replication.map(|_| call.api().store.read(check_btrfs)).transpose()?;
        let change = VolumeChange::Update { id: id.clone(), size_bytes, replication };
        commit_with_size(call, &id, size_bytes, change).await?;
    }
    if volume.grows && settings.size.is_some() {
        commit(call, VolumeChange::SetGrowth { id: id.clone(), grows: false }).await?;
    }
    view_of(call, &id)
}

/// `DELETE volumes/{volume}?force=`: removes an unused volume, and responds with it.
pub(crate) async fn remove(
    call: &RequestContext,
    name: &str,
    force: bool,
) -> Result<VolumeView, ApiError> {
    let volume = measured(call, name).await?;
    let (agent_id, id) = (AgentId::new(volume.agent_id.clone()), VolumeId::new(&volume.id));
    // Only data that is out of reach may be taken away from running apps.
    let is_lost = |state: &State| {
        let Some(record) = state.volumes.get(&id) else { return false };
        let is_missing = |reports: &_| {
            record.owner_report(reports, &id).is_some_and(|report| report.data.is_none())
        };
        record.node.as_ref().is_some_and(|owner| !state.is_reachable(owner))
            || (record.state.is_provisioned() && call.api().leader_state().volumes.read(is_missing))
    };
    let force = force && call.api().store.read(is_lost);
    if volume.named || (force && volume.name.is_some()) {
        commit(call, VolumeChange::Remove { id, force }).await?;
    } else if volume.state == VolumeState::Used {
        return Err(ProposeError::Rejected(Rejection::VolumeInUse(id)).into());
    } else {
        tracing::info!(volume_id = %id, %agent_id, "releasing volume");
        change::commit(call, Command::ReleaseVolume { agent_id, id }).await?;
    }
    Ok(volume)
}
