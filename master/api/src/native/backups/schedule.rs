//! Shows and changes the scheduled backup.

use super::state::check_passphrase;
use super::{leader, resolve_options};
use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::native::{agents, invalid, parse};
use axum::body::Body;
use bramble_core::backup::plan_backup;
use bramble_core::command::{BackupChange, Command, Rejection};
use bramble_core::jobs;
use bramble_core::model::{
    BACKUP_JOB, BackupOptions, BackupSettings, JobName, Repository, Retention, State, Time,
};
use bramble_core::remedy::{Operation, Remedy};
use bramble_master::backup::offsite::{self, BackupSecret};
use bramble_master::propose::ProposeError;
use bramble_protocol::backup::DEFAULT_IMAGE;
use bramble_protocol::backup::SECRETS_PREFIX;
use bramble_protocol::native::{BackupSchedulePatch, BackupScheduleView};
use bramble_protocol::secret::Secret;
use bramble_protocol::timestamp;
use std::collections::BTreeMap;

const DEFAULT_SCHEDULE: &str = "0 3 * * *";
const DEFAULT_MEMORY_MIB: u32 = 256;
const MEMORY_MIB_MIN: u32 = 96;
const VALUE_BYTES_MAX: usize = 32 * 1024;
const PASSWORD: &str = "RESTIC_PASSWORD";
const REPOSITORY: &str = "RESTIC_REPOSITORY";

/// New values of secrets, by name. An empty value removes the secret.
type SecretChanges = BTreeMap<String, String>;

/// Describes the data that scheduled backups leave out.
pub(crate) fn omitted(call: &RequestContext) -> Vec<String> {
    let plan = call
        .api()
        .store
        .read(|state| plan_backup(state, &state.backups.as_ref()?.settings.options).ok());
    let subvolumes = call.api().leader().map(|leader| leader.omitted_subvolumes());
    [plan.unwrap_or_default().omitted, subvolumes.unwrap_or_default()].concat()
}

fn schedule_view(call: &RequestContext) -> Option<BackupScheduleView> {
    let omitted = omitted(call);
    let progress = call.api().leader_state().backup.current().map(|running| running.progress);
    call.api().store.read(|state| {
        let backups = state.backups.as_ref()?;
        let BackupSettings { repository, schedule, options, keep, paused } =
            backups.settings.clone();
        Some(BackupScheduleView {
            repository: repository.location,
            node: repository.node,
            image: repository.image,
            memory_mib: repository.memory_mib,
            schedule: schedule.to_text(None, None),
            time_zone: if schedule.zone.is_empty() { "UTC".into() } else { schedule.zone },
            omitted,
            options,
            keep,
            paused,
            has_passphrase: state.secrets.contains_key(&BackupSecret::Passphrase.name()),
            next: backups.due().filter(|_| !paused).map(timestamp::format),
            requested: backups.request.is_some(),
            progress,
            last_success: backups.last_success.map(timestamp::format),
            last_error: backups.last_failure.as_ref().map(|failure| failure.message.clone()),
        })
    })
}

pub(crate) fn get_schedule(call: &RequestContext) -> Result<BackupScheduleView, ApiError> {
    Ok(schedule_view(call).ok_or(ProposeError::Rejected(Rejection::NoBackupSchedule))?)
}

pub(crate) async fn request_backup(call: &RequestContext) -> Result<BackupScheduleView, ApiError> {
    leader(call)?;
    change::commit(call, Command::ChangeBackups(BackupChange::Request)).await?;
    get_schedule(call)
}

/// `DELETE backups/schedule`. The repository is not changed.
pub(crate) async fn remove_schedule(call: &RequestContext) -> Result<(), ApiError> {
    let (store, name) = (leader(call)?.store, JobName::new(BACKUP_JOB));
    change::commit(call, Command::ChangeBackups(BackupChange::Unschedule)).await?;
    if store.read(|state| state.jobs.contains_key(&name)) {
        change::commit(call, Command::RemoveJob { name }).await?;
    }
    let names = store.read(|state| {
        state
            .secrets
            .keys()
            .filter(|name| name.starts_with(SECRETS_PREFIX))
            .cloned()
            .collect::<Vec<_>>()
    });
    store_secrets(call, names.into_iter().map(|name| (name, String::new())).collect()).await?;
    Ok(())
}

/// `PATCH backups/schedule?run=&forRestore=`. A restore never changes a schedule that can take backups.
pub(crate) async fn change_schedule(
    call: &RequestContext,
    body: Body,
    for_restore: bool,
    run: bool,
) -> Result<BackupScheduleView, ApiError> {
    let (store, mut patch): (_, BackupSchedulePatch) =
        (leader(call)?.store, parse(call, body).await?);
    let from_environment = patch.environment.remove(REPOSITORY);
    patch.repository = patch.repository.or(from_environment);
    let current = schedule_view(call);
    if let Some(current) = current.as_ref().filter(|current| current.has_passphrase && for_restore)
    {
        if patch.repository.is_some_and(|text| without_password(text.trim()) != current.repository)
        {
            let remedy = Remedy::run(
                "to restore from another repository, first run",
                Operation::UnscheduleBackups,
            );
            return Err(ApiError::Volume(format!(
                "this cluster backs up to {}",
                current.repository
            ))
            .with_remedy(remedy));
        }
        return get_schedule(call);
    }
    // A form sends back the location that it was given, which lacks the password.
    patch.repository.take_if(|text| current.is_some_and(|current| current.repository == *text));
    let (date, secrets) = (store.date(), secret_changes(&patch)?);
    let settings = store.read(|state| {
        let settings = patched(state, &patch, date)?;
        check_secrets(call, state, &settings, &secrets)?;
        crate::authorization::check_image_origin(state, &settings.repository.image)?;
        Ok::<_, ApiError>(Box::new(settings))
    })?;
    test_credentials(call, &settings.repository, &secrets).await?;
    store_secrets(call, secrets).await?;
    change::commit(call, Command::ChangeBackups(BackupChange::Schedule { settings, date })).await?;
    if run { request_backup(call).await } else { get_schedule(call) }
}

/// Refuses changes that would lock the cluster out of a repository to which it has backed up.
async fn test_credentials(
    call: &RequestContext,
    repository: &Repository,
    changes: &SecretChanges,
) -> Result<(), ApiError> {
    let leader = leader(call)?;
    let mut changes = changes.clone();
    changes.remove(&BackupSecret::Passphrase.name());
    let needs_test = leader.store.read(|state| {
        changes.retain(|name, value| {
            let stored = leader.vault.open(state, name).ok().flatten();
            stored.as_ref().map_or(&[][..], Secret::expose) != value.as_bytes()
        });
        let has_worked = state.backups.as_ref().is_some_and(|backups| {
            let current = &backups.settings.repository;
            backups.last_success.is_some()
                && (&current.location, &current.node) == (&repository.location, &repository.node)
        });
        has_worked && !changes.is_empty()
    });
    if !needs_test {
        return Ok(());
    }
    // The test cleans up after itself even if the client disconnects.
    let test = tokio::spawn(offsite::test_credentials(leader, repository.clone(), changes));
    let failure = match test.await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    Err(invalid(
        "environment",
        format!("the new credentials do not work, so nothing was changed: {failure}"),
    ))
}

async fn store_secrets(call: &RequestContext, secrets: SecretChanges) -> Result<(), ApiError> {
    for (name, value) in secrets {
        if !value.is_empty() {
            change::with_propose_timeout(
                call.api().master()?.vault.put(&name, &Secret::new(value.into_bytes())),
            )
            .await??;
        } else if call.api().store.read(|state| state.secrets.contains_key(&name)) {
            change::commit(call, Command::RemoveSecret { name }).await?;
        }
    }
    Ok(())
}

fn secret_changes(patch: &BackupSchedulePatch) -> Result<SecretChanges, ApiError> {
    let is_name = |name: &str| {
        !name.starts_with(|c: char| c.is_ascii_digit())
            && (1..=100).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    if let Some(name) = patch.environment.keys().find(|name| !is_name(name)) {
        return Err(invalid("environment", format!("'{name}' is not a variable name")));
    }
    patch.passphrase.as_deref().map(check_passphrase).transpose()?;
    // ssh rejects a key with carriage returns or without a final newline.
    let as_file = |text: &String| {
        if text.trim().is_empty() { String::new() } else { text.trim().replace('\r', "") + "\n" }
    };
    let variables = patch
        .environment
        .iter()
        .map(|(name, value)| (BackupSecret::Variable(name), Some(value.clone())));
    let others = [
        (
            BackupSecret::Variable(REPOSITORY),
            patch.repository.as_ref().map(|text| text.trim().to_string()),
        ),
        (BackupSecret::Passphrase, patch.passphrase.clone()),
        (BackupSecret::SshKey, patch.ssh_key.as_ref().map(as_file)),
        (BackupSecret::KnownHosts, patch.known_hosts.as_ref().map(as_file)),
    ];
    let changes: SecretChanges = variables
        .chain(others)
        .filter_map(|(secret, value)| Some((secret.name(), value?)))
        .collect();
    match changes.iter().find(|(_, value)| value.len() > VALUE_BYTES_MAX || value.contains('\0')) {
        Some((name, _)) => Err(ApiError::Argument(format!(
            "{name} must be text of at most {VALUE_BYTES_MAX} bytes"
        ))),
        None => Ok(changes),
    }
}

/// Checks that restic will have what it needs, and that it cannot decrypt the state.
fn check_secrets(
    call: &RequestContext,
    state: &State,
    settings: &BackupSettings,
    changes: &SecretChanges,
) -> Result<(), ApiError> {
    let vault = &call.api().master()?.vault;
    let value = |secret: BackupSecret<'_>| match changes.get(&secret.name()) {
        Some(new) => Ok((!new.is_empty()).then(|| Secret::new(new.clone().into_bytes()))),
        None => vault.open(state, &secret.name()),
    };
    let password = value(BackupSecret::Variable(PASSWORD))?.ok_or_else(|| {
        invalid("environment", format!("must set {PASSWORD}, the password of the repository"))
    })?;
    match value(BackupSecret::Passphrase)? {
        None if !settings.paused => {
            return Err(invalid("passphrase", "is required. It encrypts the cluster's keys"));
        }
        Some(passphrase) if passphrase == password => {
            return Err(invalid(
                "passphrase",
                format!("must differ from {PASSWORD}, which restic's tasks can read"),
            ));
        }
        _ => {}
    }
    let is_sftp = settings.repository.location.starts_with("sftp:");
    for (secret, field, text) in [
        (
            BackupSecret::SshKey,
            "sshKey",
            "an SFTP repository needs a private key without a passphrase (--ssh-key)",
        ),
        (
            BackupSecret::KnownHosts,
            "knownHosts",
            "an SFTP repository needs the server's keys (--known-hosts). `ssh-keyscan HOST` prints them",
        ),
    ] {
        if is_sftp && value(secret)?.is_none() {
            return Err(invalid(field, text));
        }
    }
    Ok(())
}

fn patched(
    state: &State,
    patch: &BackupSchedulePatch,
    date: Time,
) -> Result<BackupSettings, ApiError> {
    let current = state.backups.as_ref().map(|backups| &backups.settings);
    let schedule = match current.filter(|_| patch.schedule.is_none() && patch.time_zone.is_none()) {
        Some(current) => current.schedule.clone(),
        None => {
            let (text, zone) = current
                .map(|current| (current.schedule.to_text(None, None), &*current.schedule.zone))
                .unzip();
            let text = patch.schedule.as_deref().or(text.as_deref()).unwrap_or(DEFAULT_SCHEDULE);
            let parsed =
                jobs::parse(text, patch.time_zone.as_deref().or(zone).unwrap_or_default(), date);
            parsed.map_err(|error| {
                ApiError::Argument(error.to_string().replace("scheduleTimeZone", "timeZone"))
            })?
        }
    };
    let (options, keep) =
        current.map(|current| (current.options.clone(), current.keep)).unwrap_or_default();
    let entered = BackupOptions {
        plain_volumes: patch.plain_volumes.or(options.plain_volumes),
        exclude: patch.exclude.clone().unwrap_or_default(),
        host_directories: patch.host_directories.clone().unwrap_or(options.host_directories),
    };
    let entered = resolve_options(state, entered)?;
    let settings = BackupSettings {
        repository: repository(state, patch, current.map(|current| &current.repository))?,
        schedule,
        options: BackupOptions {
            exclude: if patch.exclude.is_some() { entered.exclude } else { options.exclude },
            ..entered
        },
        keep: Retention {
            daily: patch.keep_daily.unwrap_or(keep.daily),
            weekly: patch.keep_weekly.unwrap_or(keep.weekly),
            monthly: patch.keep_monthly.unwrap_or(keep.monthly),
        },
        paused: patch.paused.or(current.map(|current| current.paused)).unwrap_or(false),
    };
    let changes_retention = patch.keep_daily.or(patch.keep_weekly).or(patch.keep_monthly).is_some();
    if changes_retention && settings.keep == (Retention { daily: 0, weekly: 0, monthly: 0 }) {
        return Err(invalid("keepDaily", "keep at least one daily, weekly or monthly backup"));
    }
    // Otherwise the first plain volume that is created later would make every backup fail.
    if settings.options.plain_volumes.is_none() && !settings.paused {
        let text = "choose how volumes without snapshots are copied: --pause stops their apps, and --live does not";
        return Err(invalid("plainVolumes", text));
    }
    for directory in patch.host_directories.iter().flatten() {
        agents::find_current(state, &directory.node)?;
    }
    offsite::job(state, &settings.repository)
        .map_err(|error| ApiError::Argument(error.to_string()))?;
    Ok(settings)
}

pub(super) fn repository(
    state: &State,
    patch: &BackupSchedulePatch,
    current: Option<&Repository>,
) -> Result<Repository, ApiError> {
    let location = patch.repository.as_deref().map(|text| without_password(text.trim()));
    let location = location.or(current.map(|current| current.location.clone())).unwrap_or_default();
    let is_local = location.starts_with('/');
    if !is_local && !location.contains(':') || location.starts_with("local:") {
        return Err(invalid(
            "repository",
            "must be s3:https://HOST/BUCKET, sftp:USER@HOST:PATH, or an absolute path",
        ));
    }
    let only_agent =
        state.agents.values().next().filter(|_| state.agents.len() == 1).map(|agent| &agent.name);
    let node = match patch
        .node
        .as_ref()
        .or(current.and_then(|current| current.node.as_ref()))
        .or(only_agent)
    {
        Some(node) if is_local => Some(agents::find_current(state, node)?.name.clone()),
        None if is_local => {
            return Err(invalid("node", format!("must name the node that has {location}")));
        }
        _ => None,
    };
    let memory_mib = patch
        .memory_mib
        .or(current.map(|current| current.memory_mib))
        .unwrap_or(DEFAULT_MEMORY_MIB);
    if memory_mib < MEMORY_MIB_MIN {
        return Err(invalid("memoryMib", format!("must be at least {MEMORY_MIB_MIN}")));
    }
    let image = patch
        .image
        .as_deref()
        .or(current.map(|current| &*current.image))
        .unwrap_or(DEFAULT_IMAGE)
        .into();
    Ok(Repository { location, node, image, memory_mib })
}

/// Removes the password from a location such as `rest:https://USER:PASSWORD@HOST/`.
fn without_password(location: &str) -> String {
    let stripped = location.split_once("://").and_then(|(scheme, rest)| {
        let (credentials, host) = rest.rsplit_once('@')?;
        Some(format!("{scheme}://{}@{host}", credentials.split_once(':')?.0))
    });
    stripped.unwrap_or_else(|| location.into())
}
