//! The volumes, apps, job and keys of a run with volumes.

use bramble_core::command::{
    Command, KeyCondition, KeyContent, KeyOperation, KeyWrite, KvCommand, NewVolume, VolumeChange,
};
use bramble_core::model::*;
use std::collections::BTreeMap;

/// Two replicated volumes, named after their kind of failover, and a directory.
pub const VOLUMES: [&str; 3] = ["auto", "manual", "plain"];
/// The start of the IDs of the apps that write to volumes.
pub const APP_PREFIX: &str = "/db-";
/// A job that reads the plain volume.
pub const JOB: &str = "report";
pub const COUNTER: &str = "/counter";
pub const SIZE_BYTES: u64 = 16 * BYTES_PER_MIB;

pub fn replication(is_automatic: bool) -> Replication {
    Replication {
        copies: 2,
        interval_ms: 1_000,
        failover_after_ms: is_automatic.then_some(FAILOVER_AFTER_MIN_MS),
    }
}

pub fn create_volume(name: &str) -> Command {
    let replication = (name != "plain").then(|| replication(name == "auto"));
    let new = NewVolume {
        name: name.into(),
        scope: "/".into(),
        size_bytes: SIZE_BYTES,
        replication,
        ..<_>::default()
    };
    Command::ChangeVolume(VolumeChange::Create(Box::new(new)))
}

/// Returns the app that writes to a volume.
pub fn writer_of<'a>(state: &'a State, volume: &str) -> Option<&'a AppId> {
    state.apps.keys().find(|id| id.as_str().starts_with(&format!("{APP_PREFIX}{volume}")))
}

pub fn writer(volume: &str, number: u64) -> App {
    let mut app = mounting(
        AppId::new(format!("{APP_PREFIX}{volume}-{number}")),
        volume,
        VolumeMode::ReadWrite,
    );
    app.cmd = Some("serve".into());
    app.upgrade = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
    app.backoff = BackoffStrategy { initial_ms: 200, factor_ppm: PPM, max_ms: 1_000 };
    app.unreachable = UnreachableStrategy::Disabled;
    app.labels.insert(LABEL_READY_AFTER.into(), "0s".into());
    app
}

fn mounting(id: AppId, volume: &str, mode: VolumeMode) -> App {
    let mount = Volume::External {
        container_path: "data".into(),
        mode,
        name: Some(volume.into()),
        provider: None,
        options: BTreeMap::new(),
        size_mib: None,
        shared: false,
    };
    let mut app = App::with_defaults(id);
    app.resources = Resources { cpus_milli: 100, ..Resources::default() };
    app.kill_grace_ms = Some(1_000);
    app.container = Some(Container {
        kind: ContainerKind::Mesos,
        docker: None,
        port_mappings: None,
        volumes: vec![mount],
        linux_info: None,
    });
    app
}

pub fn put_job() -> Command {
    let name = JobName::new(JOB);
    let mut app = mounting(name.path(), "plain", VolumeMode::ReadOnly);
    app.cmd = Some("run 1500 ms".into());
    let job = Box::new(Job::new(name, Trigger::Request, app));
    Command::PutJob { job, next: None, left: None, counts: RunCounts::default() }
}

pub fn key_space() -> SpaceId {
    SpaceId::Group(GroupId::root())
}

pub fn counter(state: &State) -> Option<u64> {
    state.kv.space(&key_space()).keys.get(COUNTER)?.value.as_ref()?.parse().ok()
}

/// Returns a write that succeeds only if the key has the value `previous`.
pub fn swap_key(key: &str, previous: Option<u64>, value: u64, ttl: Option<u32>) -> Command {
    let operation =
        KeyOperation::Put(KeyContent { value: value.to_string().into(), ttl, ..<_>::default() });
    let condition = KeyCondition {
        exists: Some(previous.is_some()),
        value: previous.map(|value| value.to_string()),
        index: None,
    };
    Command::Kv(KvCommand::Write {
        space: key_space(),
        write: KeyWrite { key: key.into(), operation, condition },
    })
}
