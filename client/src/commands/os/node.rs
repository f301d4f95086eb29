//! Updates one node: upload, drain, reboot, wait, confirm, undrain, and wait for its apps.

use super::apps::{ContainerCounts, container_counts, missing};
use super::file::UpdateFile;
use super::guard;
use super::requests::{POLL_INTERVAL, RETRY_TIMEOUT, read, retry, with_timeout};
use crate::api::{ApiResult, Client, ClientError, response_error};
use crate::commands::data::upload::{UploadRejected, follow, progress_bar, streamed};
use crate::output::print_best_effort;
use anyhow::{Context, Error, Result, anyhow, bail};
use bramble_core::remedy::Operation;
use bramble_protocol::message::OsSlots;
use bramble_protocol::native::{AgentView, MasterView, OsView};
use bramble_protocol::operations as op;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Maximum number of upload attempts. Writing to an SD card can overload a small node so that it
/// loses contact with the leader, or loses leadership, which interrupts the upload.
const UPLOAD_ATTEMPTS: u32 = 5;
/// Delay between upload attempts.
const UPLOAD_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum time to wait for the spare slot to be written after an interrupted upload. Matches the
/// timeout on the node.
const WRITE_TIMEOUT: Duration = Duration::from_secs(900);
/// How long a node must be healthy before its new image is confirmed.
const HEALTHY_FOR: Duration = Duration::from_secs(5);
/// Maximum time for a rebooting node to disconnect from the cluster.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum time for the local host to shut down, including its apps.
const LOCAL_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// The update of a single node, with its options.
pub struct NodeUpdate<'a> {
    pub client: &'a Client,
    pub id: String,
    pub host: String,
    pub slots: OsSlots,
    pub file: &'a UpdateFile,
    /// Whether this command runs on the node being updated. If so, the reboot terminates the
    /// command, which therefore cannot wait for the node.
    pub is_local: bool,
    /// Whether the node has no agent, and therefore no tasks to migrate.
    pub master_only: bool,
    pub drain: Duration,
    pub rejoin_timeout: Duration,
    pub quiet: bool,
    pub stage: Stage,
}

/// Records how far a node's update has progressed, so that an interruption can be handled.
#[derive(Debug, Default)]
pub struct Stage {
    /// Whether the node was drained by this update rather than by an operator.
    drained: AtomicBool,
    restarts: AtomicBool,
    confirmed: AtomicBool,
}

/// The observed state of a rebooting node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BootState {
    NotYet,
    New,
    FellBack,
}

/// The result of an upload that the node did not reject outright.
enum Upload {
    Done,
    Interrupted(anyhow::Error),
}

impl NodeUpdate<'_> {
    /// Updates the node. After an error, the node is running its old image or is reverting to it.
    pub async fn update(&self) -> Result<()> {
        self.report(&format!("{} -> {}", self.slots.version, self.file.version));
        self.upload().await?;
        let before = retry(|| container_counts(self.client)).await?;
        let pinned_apps = match self.drain().await {
            Ok(pinned_apps) => pinned_apps,
            Err(error) => return Err(self.undrain_after_error(error).await),
        };
        // Check again, because the previous steps may have taken minutes.
        if let Err(error) = guard::check(self.client, &self.id).await {
            return Err(self.undrain_after_error(error).await);
        }
        let spare_slot = if self.slots.slot == "a" { "b" } else { "a" };
        self.report(&format!("rebooting into slot {spare_slot}"));
        self.stage.restarts.store(true, Ordering::Relaxed);
        // A node that an operator drained stays drained.
        let will_undrain = self.stage.drained.load(Ordering::Relaxed);
        let reboot =
            self.client.call(op::TryOs::new(&self.id).alone(self.is_local).drained(!will_undrain));
        let request_error = match with_timeout(read(reboot)).await {
            Ok(_) => None,
            Err(error) if self.is_rebooting().await => Some(error),
            Err(error) => {
                self.stage.restarts.store(false, Ordering::Relaxed);
                return Err(self.undrain_after_error(error).await);
            }
        };
        if self.is_local {
            self.report(
                "this is the local node; it confirms its new image automatically after the \
                 reboot",
            );
            return Ok(());
        }
        match self.wait(spare_slot).await? {
            BootState::New => {}
            BootState::FellBack => {
                let error = old_slot_error(&self.host, &self.slots.slot, request_error);
                return Err(self.undrain_after_error(error).await);
            }
            BootState::NotYet => {
                let message = format!(
                    "{} did not come back with the new image; {}",
                    self.host,
                    self.unattended_outcome()
                );
                return Err(ClientError::TimedOut {
                    seconds: self.rejoin_timeout.as_secs(),
                    message,
                }
                .into());
            }
        }
        // Keep the node drained until the image is confirmed. Apps must not move to a node that may
        // reboot again.
        let confirmed = retry(|| read(self.client.call(op::ConfirmOs::new(&self.id)))).await;
        confirmed.with_context(|| {
            format!(
                "failed to confirm the new image on {}; {}",
                self.host,
                self.unattended_outcome()
            )
        })?;
        self.stage.confirmed.store(true, Ordering::Relaxed);
        self.undrain().await?;
        self.report(&format!("running {}, confirmed", self.file.version));
        if will_undrain || self.master_only {
            return self.wait_for_apps(&pinned_apps, &before).await;
        }
        let stopped_apps_note = match pinned_apps.as_slice() {
            [] => String::new(),
            apps => format!("; stopped until then: {}", apps.join(", ")),
        };
        self.report(&format!(
            "stays drained until `{}`{stopped_apps_note}",
            Operation::Undrain { node: self.host.to_string() }
        ));
        Ok(())
    }

    /// Returns whether the reboot has been triggered, after which an interruption can no longer
    /// leave the node unchanged.
    pub fn restarts(&self) -> bool {
        self.stage.restarts.load(Ordering::Relaxed)
    }

    /// Returns a hint to undrain the node if this update left it drained, or else an empty string.
    pub fn stays_drained(&self) -> String {
        if self.stage.drained.load(Ordering::Relaxed) {
            format!(
                ". The node remains drained; run `{}`",
                Operation::Undrain { node: self.host.to_string() }
            )
        } else {
            String::new()
        }
    }

    /// Describes what happens to the node if this command stops waiting for it.
    pub fn unattended_outcome(&self) -> String {
        let image = if self.stage.confirmed.load(Ordering::Relaxed) {
            "it keeps its new image"
        } else {
            "it reverts to its old image automatically within ten minutes of booting"
        };
        format!("{image}{}", self.stays_drained())
    }

    /// Undrains the node after an error and returns that error.
    async fn undrain_after_error(&self, error: Error) -> Error {
        match self.undrain().await {
            Ok(()) => error,
            Err(undrain_error) => error.context(format!("{undrain_error:#}")),
        }
    }

    fn report(&self, text: &str) {
        if !self.quiet {
            print_best_effort(&format!("{}: {text}\n", self.host));
        }
    }

    async fn upload(&self) -> Result<()> {
        // An earlier, interrupted update may have started writing the slot.
        if self.slots.writing && self.was_written().await {
            return Ok(());
        }
        let mut last_rejection = None;
        for attempts_left in (0..UPLOAD_ATTEMPTS).rev() {
            self.check_slot().await?;
            match self.upload_once().await? {
                Upload::Done => break,
                Upload::Interrupted(error) => {
                    let rejection = error.downcast_ref::<UploadRejected>().cloned();
                    // The same rejection twice means that another attempt will not help.
                    if rejection.is_some() && rejection == last_rejection {
                        return Err(error);
                    }
                    self.report(&format!("{error:#}"));
                    if rejection.is_none() && self.was_written().await {
                        break;
                    }
                    if attempts_left == 0 {
                        return Err(error);
                    }
                    self.report("retrying");
                    last_rejection = rejection;
                }
            }
            tokio::time::sleep(UPLOAD_RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Fails if another update has rebooted the node into its other slot. The former spare slot is
    /// then the active slot, and writing would overwrite the fallback image.
    async fn check_slot(&self) -> Result<()> {
        let view: Option<OsView> = poll(self.client.call(op::GetOs::new(&self.id))).await;
        match view.and_then(|view| view.slots) {
            Some(slots) if slots.slot != self.slots.slot => bail!(
                "{} was rebooted into slot {} by another update and now runs {}. See \
                 `bramble os status`",
                self.host,
                slots.slot,
                slots.version
            ),
            _ => Ok(()),
        }
    }

    /// Returns whether the node wrote the complete image even though the upload was interrupted. A
    /// node that has not started writing by now never will.
    async fn was_written(&self) -> bool {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let mut response_deadline = Instant::now() + RETRY_TIMEOUT;
        let mut observed = false;
        while Instant::now() < deadline.min(response_deadline) {
            let view: Option<OsView> = poll(self.client.call(op::GetOs::new(&self.id))).await;
            match view.and_then(|view| view.slots) {
                Some(slots) if slots.writing => {
                    observed = true;
                    response_deadline = Instant::now() + RETRY_TIMEOUT;
                }
                // Unless the write was observed, the spare image may be from an earlier update.
                Some(slots) => {
                    return observed && slots.spare_version == Some(self.file.version.clone());
                }
                None => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Makes one upload attempt. An `Err` is permanent: a retry would fail in the same way.
    async fn upload_once(&self) -> Result<Upload> {
        let file = tokio::fs::File::open(&self.file.path)
            .await
            .with_context(|| format!("failed to open {}", self.file.path.display()))?;
        let bar = progress_bar(Some(self.file.bytes));
        bar.set_message(self.host.clone());
        let headers = [("Content-Type", "application/octet-stream")];
        let route = op::UploadOs::new(&self.id).into();
        let result = self.client.open(&route, &headers, streamed(file)).await;
        let done = match result {
            Ok(response) if response.status().is_client_error() => {
                bar.finish_and_clear();
                return Err(response_error(response).await.into());
            }
            Ok(response) if !response.status().is_success() => {
                Err(response_error(response).await.into())
            }
            Ok(response) => follow(response.into_body(), &bar).await,
            Err(error) => Err(error.into()),
        };
        bar.finish_and_clear();
        let done = done.with_context(|| format!("failed to write the spare slot of {}", self.host));
        Ok(done.map_or_else(Upload::Interrupted, |_| Upload::Done))
    }

    /// Migrates the node's tasks. Returns the apps and pods whose tasks cannot move and restart
    /// with the node.
    async fn drain(&self) -> Result<Vec<String>> {
        if self.master_only {
            return Ok(Vec::new());
        }
        let deadline = Instant::now() + self.drain;
        if retry(|| read(self.client.call(op::GetDrain::new(&self.id)))).await?.state == "open" {
            self.stage.drained.store(true, Ordering::Relaxed);
        }
        let mut view = retry(|| read(self.client.call(op::DrainAgent::new(&self.id)))).await?;
        self.report(&format!("draining, {} remaining", view.tasks.len()));
        loop {
            if view.tasks.iter().all(|task| !task.goes) {
                for task in &view.tasks {
                    self.report(&format!("{} {}", task.id, task.message));
                }
                return Ok(view.tasks.into_iter().map(|task| task.app).collect());
            }
            if Instant::now() >= deadline {
                let migrating = view.tasks.iter().filter(|task| task.goes);
                let migrating: Vec<String> =
                    migrating.map(|task| format!("{}: {}", task.id, task.message)).collect();
                let message = format!("{} still has tasks: {}", self.host, migrating.join("; "));
                return Err(ClientError::TimedOut { seconds: self.drain.as_secs(), message }.into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            view = retry(|| read(self.client.call(op::GetDrain::new(&self.id)))).await?;
        }
    }

    /// Undrains the node if this update drained it.
    pub async fn undrain(&self) -> Result<()> {
        if self.stage.drained.load(Ordering::Relaxed) {
            let result = retry(|| read(self.client.call(op::UndrainAgent::new(&self.id)))).await;
            result.with_context(|| {
                format!("failed to undrain {}{}", self.host, self.stays_drained())
            })?;
            self.stage.drained.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns whether the node is rebooting even though its response was lost.
    async fn is_rebooting(&self) -> bool {
        if self.is_local {
            // If the local node is rebooting, this process is terminated during the sleep.
            tokio::time::sleep(LOCAL_SHUTDOWN_TIMEOUT).await;
            return false;
        }
        let deadline = Instant::now() + DISCONNECT_TIMEOUT;
        while Instant::now() < deadline {
            if !self.is_healthy().await {
                return true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Waits until the apps that the reboot interrupted have recovered, because their other
    /// instances may be on the next node to reboot.
    async fn wait_for_apps(
        &self,
        apps: &[String],
        before: &BTreeMap<String, ContainerCounts>,
    ) -> Result<()> {
        let deadline = Instant::now() + self.rejoin_timeout;
        loop {
            // Ignore errors, because the cluster may briefly have no leader.
            let now = with_timeout(container_counts(self.client)).await.ok();
            let missing = now.as_ref().map(|now| missing(apps, before, now));
            if missing == Some(None) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let app = missing.flatten().unwrap_or("an app");
                let message = format!("{app} has not recovered since {} rebooted", self.host);
                return Err(ClientError::TimedOut {
                    seconds: self.rejoin_timeout.as_secs(),
                    message,
                }
                .into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the node has been consistently healthy for a while, on either the new or the old
    /// image.
    async fn wait(&self, spare_slot: &str) -> Result<BootState> {
        let deadline = Instant::now() + self.rejoin_timeout;
        let mut observed = (BootState::NotYet, Instant::now());
        let mut went_down = false;
        while Instant::now() < deadline {
            let view: Option<OsView> = if self.is_healthy().await {
                poll(self.client.call(op::GetOs::new(&self.id))).await
            } else {
                None
            };
            went_down |= view.is_none();
            let slots = view.and_then(|view| view.slots);
            let state = boot_state(
                slots.as_ref(),
                &self.slots.slot,
                spare_slot,
                &self.file.version,
                went_down,
            );
            if state != observed.0 {
                observed = (state, Instant::now());
            }
            let required = match state {
                BootState::NotYet => None,
                BootState::New => Some(HEALTHY_FOR),
                // Wait longer, because a node that is still shutting down may lose its leader and
                // then reconnect briefly.
                BootState::FellBack => Some(DISCONNECT_TIMEOUT),
            };
            if required.is_some_and(|required| observed.1.elapsed() >= required) {
                return Ok(state);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(BootState::NotYet)
    }

    /// Returns whether the cluster reports the node as healthy.
    async fn is_healthy(&self) -> bool {
        if self.master_only {
            let masters: Option<Vec<MasterView>> =
                poll(self.client.call(op::ListMasters::new())).await;
            let master = masters.into_iter().flatten().find(|master| master.id == self.id);
            return master.is_some_and(|master| master.is_reachable());
        }
        let agent: Option<AgentView> = poll(self.client.call(op::GetAgent::new(&self.id))).await;
        agent.is_some_and(|agent| agent.connected && agent.reachable)
    }
}

/// Makes a single request. Returns `None` while the node or the leader is unreachable.
async fn poll<T: DeserializeOwned>(request: impl Future<Output = ApiResult<T>>) -> Option<T> {
    with_timeout(read(request)).await.ok()
}

/// Describes a node that runs its old slot after it was unreachable. If the reboot request failed,
/// the node may have been overloaded and never have tried the new image.
fn old_slot_error(host: &str, slot: &str, request_error: Option<Error>) -> Error {
    match request_error {
        Some(error) => anyhow!(
            "{host} still runs slot {slot} and did not acknowledge the reboot request: {error:#}. \
             Run the update again"
        ),
        None => anyhow!(
            "{host} reverted to slot {slot}: the new image failed to boot or to rejoin the \
             cluster. See its status.txt and console for details"
        ),
    }
}

/// Derives the boot state from a node's slots. The old slot indicates a fallback only if the node
/// was unreachable in between (`went_down`); otherwise, the node has not rebooted yet.
fn boot_state(
    slots: Option<&OsSlots>,
    old: &str,
    spare_slot: &str,
    version: &str,
    went_down: bool,
) -> BootState {
    match slots {
        Some(slots) if slots.slot == spare_slot && slots.version == version => BootState::New,
        Some(slots) if slots.slot == old && went_down => BootState::FellBack,
        _ => BootState::NotYet,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_is_blamed_only_if_the_node_acknowledged_the_reboot() {
        assert!(old_slot_error("pi", "a", None).to_string().contains("failed to boot"));
        let message = old_slot_error("pi", "a", Some(anyhow!("timed out"))).to_string();
        assert!(message.contains("timed out") && !message.contains("failed to boot"), "{message}");
    }

    #[test]
    fn a_node_is_new_only_on_its_spare_slot() {
        let slots = |slot: &str, version: &str| OsSlots {
            slot: slot.into(),
            version: version.into(),
            ..OsSlots::default()
        };
        for (observed, went_down, expected) in [
            (None, true, BootState::NotYet),
            (Some(slots("a", "1")), false, BootState::NotYet),
            (Some(slots("a", "1")), true, BootState::FellBack),
            (Some(slots("b", "2")), true, BootState::New),
            (Some(slots("b", "2")), false, BootState::New),
            (Some(slots("b", "1")), true, BootState::NotYet),
        ] {
            assert_eq!(
                boot_state(observed.as_ref(), "a", "b", "2", went_down),
                expected,
                "{observed:?}"
            );
        }
    }
}
