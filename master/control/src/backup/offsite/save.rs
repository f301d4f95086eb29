//! Takes a scheduled backup, reads a part of the repository back, and removes the backups that have expired.

use super::destination::ResticDestination;
use super::read::{OPEN_TIMEOUT, check_access};
use super::session::Session;
use super::{BackupSecret, catalog, retention, verify};
use crate::backup::full::{FullBackup, record_saved};
use crate::backup::{BackupSource, FullBackupError};
use crate::leader::Leader;
use crate::leader::backup_activity::ActivityGuard;
use crate::vault::Vault;
use bramble_core::model::{BackupSchedule, Time, VolumeId};
use bramble_io::backup as file;
use bramble_protocol::backup::{BackupContents, ItemKind, backup_id, restic_host};
use bramble_protocol::secret::Secret;

#[derive(Default)]
pub struct Outcome {
    /// The saved volumes, if the backup is complete and its repository is intact.
    pub volumes: Option<Vec<VolumeId>>,
    pub errors: Vec<String>,
}

pub async fn take_backup(
    leader: &Leader,
    state: (&Vault, &BackupSource),
    activity: &ActivityGuard<'_>,
    schedule: &BackupSchedule,
    started_at: Time,
) -> Outcome {
    let cluster =
        leader.store.read(|state| Some(state.cluster.as_ref()?.id.clone())).unwrap_or_default();
    // Retention is per host, so clusters that share a repository leave each other's backups alone.
    let (host, id) = (restic_host(&cluster), backup_id(started_at));
    let destination = ResticDestination::new(leader, &schedule.settings.repository, &host, &id);
    let mut run = Run { leader, activity, schedule, destination, outcome: Outcome::default() };
    let result = async {
        run.open().await?;
        match Box::pin(run.save(state, started_at)).await {
            Ok(contents) => run.verify(&contents).await?,
            // The repository may be full.
            Err(error) => run.outcome.errors.push(error.to_string()),
        }
        // A user who requests a backup or changes a setting has not asked to delete anything.
        if schedule.request.is_some() {
            return Ok(());
        }
        let expired = retention::expire(
            leader,
            run.step("removing old backups").await?,
            (&host, &id),
            &schedule.settings,
        )
        .await;
        expired.map_err(|error| {
            error.context(
                "old backups were not removed, which the next scheduled backup tries again",
            )
        })
    };
    let error = result.await.err();
    run.outcome.errors.extend(error.as_ref().map(FullBackupError::to_string));
    run.destination.end_session().await;
    run.outcome
}

struct Run<'a> {
    leader: &'a Leader,
    activity: &'a ActivityGuard<'a>,
    schedule: &'a BackupSchedule,
    destination: ResticDestination<'a>,
    outcome: Outcome,
}

impl Run<'_> {
    async fn step(&mut self, progress: &str) -> Result<&Session, FullBackupError> {
        self.activity.update(|running| running.progress = progress.into());
        self.destination.session().await
    }

    async fn open(&mut self) -> Result<(), FullBackupError> {
        let has_items = self
            .leader
            .store
            .read(|state| state.backup_items.values().any(|record| record.scheduled.is_some()));
        let may_create = self.schedule.last_success.is_none() && !has_items;
        let session = self.step("opening the repository").await?;
        // restic retries for minutes to open a bucket that does not exist yet.
        if may_create {
            match session.run(&["init"], OPEN_TIMEOUT).await {
                Err(error) if error.is_reported_as("already") => {}
                created => {
                    return created
                        .map(drop)
                        .map_err(|error| error.context("cannot open the repository"));
                }
            }
        }
        check_access(session).await?;
        // Removes only the locks of processes that have been gone for half an hour.
        session.run(&["unlock"], OPEN_TIMEOUT).await.map(drop)
    }

    async fn save(
        &mut self,
        (vault, source): (&Vault, &BackupSource),
        started_at: Time,
    ) -> Result<BackupContents, FullBackupError> {
        let Self { leader, activity, schedule, .. } = *self;
        let (options, source) = (&schedule.settings.options, source.clone());
        let passphrase =
            leader.store.read(|state| vault.open(state, &BackupSecret::Passphrase.name()))?;
        let passphrase = passphrase.ok_or(FullBackupError::NoPassphrase)?;
        let plan = leader.plan_backup(options).await?;
        let state = blocking(move || Ok(source()?)).await?;
        let backup = FullBackup {
            leader,
            activity,
            destination: &mut self.destination,
            failures: Vec::new(),
        };
        let mut contents = backup.run(&plan, options, started_at).await?;
        contents.set_items(std::mem::take(&mut self.destination.items));
        if !contents.failures.is_empty() {
            // Its node may be the one that has failed.
            self.destination.end_session().await;
        }
        self.step("copying the cluster state").await?;
        let listed = contents.clone();
        let sealed = blocking(move || seal(&state, listed, &passphrase)).await?;
        self.destination.save_state(&sealed, catalog::state_tags(&contents)).await?;
        record_saved(leader, (started_at, None), options.clone(), &contents.items).await?;
        Ok(contents)
    }

    async fn verify(&mut self, contents: &BackupContents) -> Result<(), FullBackupError> {
        self.outcome.errors.extend(contents.shortfall());
        verify::verify_sample(self.leader, self.step("verifying the repository").await?).await?;
        let volumes = contents.items.iter().filter(|item| item.kind == ItemKind::Volume);
        let ids = self.leader.store.read(|state| {
            volumes.filter_map(|item| Some(state.volume_named(&item.name)?.0.clone())).collect()
        });
        self.outcome.volumes = contents.failures.is_empty().then_some(ids);
        Ok(())
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FullBackupError> + Send + 'static,
) -> Result<T, FullBackupError> {
    tokio::task::spawn_blocking(work).await?
}

fn seal(
    state: &[u8],
    contents: BackupContents,
    passphrase: &Secret,
) -> Result<Vec<u8>, FullBackupError> {
    let sealed = file::open(state, None)
        .and_then(|backup| file::write(&file::Backup { contents: Some(contents), ..backup }))
        .and_then(|plaintext| file::seal(&plaintext, passphrase));
    Ok(sealed?)
}
