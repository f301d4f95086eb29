//! Gives an app the defaults and the lifecycle of a Docker container, where they differ from Marathon's.

use crate::Input;
use crate::cluster::Cluster;
use crate::draft::app::{AppDraft, SecretFile, Volume};
use bramble_core::model::{
    LABEL_AUTOSCALE_CPU, LABEL_AUTOSCALE_MAX, LABEL_AUTOSCALE_MEM, LABEL_BLUE_GREEN, LABEL_CANARY,
    LABEL_CONTAINER_NAME, LABEL_ENDPOINT_MODE, LABEL_GLOBAL, LABEL_LIFECYCLE, LABEL_ON_UNHEALTHY,
    LABEL_SECRET_FILES, LABEL_SINGLE_INSTANCE, PROVIDER_FILES,
};

/// Docker's defaults.
const STOP_TIMEOUT_S: u64 = 10;
const SECRET_MODE: u32 = 0o444;
/// The labels that decide by themselves how tasks are replaced.
const STRATEGY_LABELS: [&str; 5] =
    [LABEL_CANARY, LABEL_BLUE_GREEN, LABEL_GLOBAL, LABEL_AUTOSCALE_MAX, LABEL_SINGLE_INSTANCE];

pub(crate) fn apply(draft: &mut AppDraft, cluster: &Cluster, input: Input<'_>) {
    if draft.labels.entry(LABEL_LIFECYCLE.into()).or_insert("docker".into()) != "docker" {
        return;
    }
    if let Some(name) = draft.container_name.clone() {
        draft.labels.entry(LABEL_CONTAINER_NAME.into()).or_insert(name);
    }
    draft.kill_grace.get_or_insert(STOP_TIMEOUT_S);
    // These targets are shares of the reservation.
    draft.lifecycle.is_small = !draft.has_label(&[LABEL_AUTOSCALE_CPU, LABEL_AUTOSCALE_MEM]);
    let flags = [("interactive", draft.interactive), ("no-healthcheck", draft.health.is_disabled)];
    draft.parameters.extend(
        flags.into_iter().filter(|(_, on)| *on).map(|(name, _)| (name.into(), "true".into())),
    );
    let files = secret_files(draft, cluster);
    if !files.is_empty() {
        draft.labels.entry(LABEL_SECRET_FILES.into()).or_insert(files.join(","));
    }
    if matches!(input, Input::OneOff(_)) {
        return;
    }
    if !draft.overrides.contains_key("healthChecks") {
        draft.health.only_reports =
            draft.labels.entry(LABEL_ON_UNHEALTHY.into()).or_insert("report".into()) == "report";
    }
    let deployed = cluster.app(&draft.id());
    // An app that was scaled with an overlapping strategy keeps it.
    let overlaps =
        deployed.is_some_and(|app| app.instances > Some(1) && app.capacities()[1] != Some(0.0));
    // Adding replicas keeps the strategy, because a new one would replace the running task.
    let is_kept = deployed.is_some_and(|app| app.capacities() == [Some(1.0), Some(0.0)]);
    draft.lifecycle.stops_first = draft.instances.map_or(!overlaps, |count| count <= 1 || is_kept)
        && !draft.lifecycle.starts_first
        && !draft.has_label(&STRATEGY_LABELS)
        && !draft.overrides.contains_key("upgradeStrategy")
        && !draft.volumes.values().any(stops_first_by_default);
    let has_peers = cluster.inherited(&draft.id()).task_addresses;
    if !draft.memberships.is_empty()
        && !draft.is_isolated()
        && draft.lifecycle.has_service_address.unwrap_or(!has_peers)
    {
        draft.labels.entry(LABEL_ENDPOINT_MODE.into()).or_insert("vip".into());
    }
}

fn stops_first_by_default(volume: &Volume) -> bool {
    match volume {
        Volume::External { provider, read_only, .. } => !read_only && provider != PROVIDER_FILES,
        other => *other == Volume::Persistent,
    }
}

/// A secret from a file has that file's owner and mode, because Docker binds it.
fn secret_files(draft: &AppDraft, cluster: &Cluster) -> Vec<String> {
    let mounted = draft
        .volumes
        .iter()
        .filter(|(path, volume)| matches!(volume, Volume::Secret(_)) && !path.contains(','));
    let entry = |(path, _): (&String, _)| {
        let SecretFile { source, uid, gid, mode } =
            draft.secret_files.get(path).cloned().unwrap_or_default();
        let local =
            source.and_then(|source| cluster.storage.local.file_access.get(&source).copied());
        let [local_uid, local_gid, local_mode] = local.unwrap_or([0, 0, SECRET_MODE]);
        format!(
            "{path}={}:{}:{:04o}",
            uid.unwrap_or(local_uid.into()),
            gid.unwrap_or(local_gid.into()),
            mode.unwrap_or(local_mode) & 0o777
        )
    };
    mounted.map(entry).collect()
}

impl AppDraft {
    fn has_label(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.labels.contains_key(*name))
    }
}
