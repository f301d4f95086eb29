//! PID 1 after switching root: startup and the main loop.

mod requests;
mod start;

use super::console::log;
use super::control::PendingRequest;
use super::disk::Disk;
use super::events::Events;
use super::liveness::{self, Liveness};
use super::modules::Modules;
use super::net::{self, Network};
use super::power_button::PowerButtons;
use super::service::Services;
use super::settings::Settings;
use super::slots::Slots;
use super::status::{self, ClusterStatus, Status, StatusReporter};
use super::storage::{Storage, StorageStatus};
use super::sys::ShutdownMode;
use super::watchdog::Watchdog;
use super::{bramble, devices, journal, power, self_update};
use bramble_image_format::Slot;
use bramble_image_format::config::{Role, Token};
use bramble_image_format::error_chain::chain;
use bramble_image_format::layout::{API_PORT_FILE, DATA_DIR, MODULES_FILE};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::signalfd::SignalFd;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

/// Maximum time between loop iterations. Each one reports to the watchdog and checks deadlines.
const LOOP_INTERVAL: Duration = Duration::from_secs(5);
/// Intervals for polling bramble: until it responds, until this node has joined, and afterwards.
const POLL_INTERVAL_STARTING: Duration = Duration::from_millis(500);
const POLL_INTERVAL_JOINING: Duration = Duration::from_secs(2);
const POLL_INTERVAL_JOINED: Duration = Duration::from_secs(30);
/// Consecutive exits after which bramble is reported as crash-looping.
const CRASH_LOOP_EXITS: u32 = 2;
/// Maximum attempts to load an image. Uploads can fail while a cluster is forming.
const LOAD_ATTEMPTS_MAX: u32 = 4;
const LOAD_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The delay of a shutdown that was requested through the API. The response must reach its client, and
/// a leader that shuts down the whole cluster must reach the other nodes.
const RESPONSE_DELAY: Duration = Duration::from_secs(3);
const NO_LEADER: &str = "running, but cannot reach a cluster leader";

/// Runs the node. Returns only if the main loop cannot continue.
pub fn run(disk: &str, slot: &str) -> i32 {
    let slot = slot.parse().unwrap_or(Slot::A);
    let error = match Node::start(Disk::named(disk), slot) {
        Ok(mut node) => node.main_loop(),
        Err(error) => error,
    };
    log(&format!("PID 1 cannot continue: {error}"));
    1
}

/// Maps the signals that busybox's `reboot`, `poweroff` and `halt` send to a shutdown mode.
fn shutdown_for_signal(signal: Signal) -> Option<ShutdownMode> {
    match signal {
        // SIGINT comes from Ctrl-Alt-Del.
        Signal::SIGTERM | Signal::SIGINT => Some(ShutdownMode::Reboot),
        Signal::SIGUSR1 | Signal::SIGUSR2 => Some(ShutdownMode::Poweroff),
        // A child exited or an address changed; the main loop checks both.
        _ => None,
    }
}

/// The result of the last status poll.
struct ClusterPoll {
    cluster: Option<ClusterStatus>,
    next_poll: Instant,
}

impl Default for ClusterPoll {
    fn default() -> Self {
        Self { cluster: None, next_poll: Instant::now() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BrambleStage {
    NoData,
    InvalidToken,
    NeedsToken,
    Supervised,
}

struct Node {
    settings: Settings,
    /// `None` if the data partition is unusable.
    storage: Option<Storage>,
    power_buttons: PowerButtons,
    liveness: Liveness,
    warnings: Vec<String>,
    hostname: String,
    slots: Slots,
    services: Services,
    network: Network,
    modules: Modules,
    watchdog: Watchdog,
    reporter: StatusReporter,
    cluster_poll: ClusterPoll,
    bramble_stage: BrambleStage,
    /// The slot that this node must confirm without help from an update client.
    self_confirm_slot: Option<Slot>,
    /// The archive that is being loaded.
    loading: Option<PathBuf>,
    /// Number of failed attempts to load the current archive.
    failed_loads: u32,
    staging: Arc<AtomicBool>,
    signals: SignalFd,
    events: Option<Events>,
    requests: Receiver<PendingRequest>,
    wake: io::PipeReader,
    /// How and when the node shuts down.
    pending_shutdown: Option<(ShutdownMode, Instant)>,
}

impl Node {
    /// Runs the main loop. Returns only on a fatal error.
    fn main_loop(&mut self) -> io::Error {
        loop {
            self.network.renew(&self.services);
            let storage = self.storage.as_ref().map(Storage::status).unwrap_or_default();
            if storage.is_ready && self.bramble_stage == BrambleStage::NoData {
                // The network comes up while bramble checks its settings.
                self.services.start_due();
                self.start_bramble();
            }
            let next_start = self.services.start_due();
            self.watchdog.feed();
            self.poll_bramble();
            self.kill_hung_bramble();
            self.reporter.report(&self.status(&storage));
            if let Some(mode) = storage.shutdown {
                self.shut_down_in(RESPONSE_DELAY, mode);
            }
            self.shut_down_if_due();
            let now = Instant::now();
            let next_poll = self.is_supervising().then_some(self.cluster_poll.next_poll);
            let deadlines = [next_start, next_poll, self.pending_shutdown.map(|(_, at)| at)];
            let next = deadlines.into_iter().flatten().chain([now + LOOP_INTERVAL]).min();
            let timeout = next.unwrap_or(now).saturating_duration_since(now);
            if let Err(error) = self.wait(timeout) {
                return error;
            }
        }
    }

    fn is_supervising(&self) -> bool {
        self.bramble_stage == BrambleStage::Supervised
    }

    /// The first request determines the mode.
    fn shut_down_in(&mut self, delay: Duration, mode: ShutdownMode) {
        self.pending_shutdown.get_or_insert((mode, Instant::now() + delay));
    }

    fn shut_down_if_due(&self) {
        const ROLLBACK: &str = "trial slot was not confirmed in time, rolling back";
        let (mode, failure) = match self.pending_shutdown {
            Some((mode, at)) if at <= Instant::now() => (mode, None),
            None if self.slots.trial_expired() => (ShutdownMode::Reboot, Some(ROLLBACK)),
            _ => return,
        };
        failure.into_iter().for_each(log);
        power::shut_down(mode, failure, self.services.pid(bramble::NAME), &self.watchdog);
    }

    /// The service is then restarted like one that has crashed. Its tasks keep running.
    fn kill_hung_bramble(&mut self) {
        if let Some(pid) = self.liveness.hung(self.services.pid(bramble::NAME), Instant::now()) {
            log(&format!("bramble has hung for {} s, killing it", liveness::TIMEOUT.as_secs()));
            let _ = kill(pid, Signal::SIGKILL);
        }
    }

    fn wait(&mut self, timeout: Duration) -> io::Result<()> {
        let mut fds = vec![
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.wake.as_fd(), PollFlags::POLLIN),
        ];
        if let Some(events) = &self.events {
            fds.push(PollFd::new(events.as_fd(), PollFlags::POLLIN));
        }
        fds.extend(self.power_buttons.descriptors().map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
        // Round up, so that the deadline has passed when poll returns.
        let timeout = u16::try_from(timeout.as_millis() + 1).unwrap_or(u16::MAX);
        match poll(&mut fds, PollTimeout::from(timeout)) {
            Ok(_) | Err(nix::Error::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
        let ready: Vec<bool> = fds.iter().map(|fd| fd.any().unwrap_or(false)).collect();
        drop(fds);
        if ready[0] {
            self.take_signals();
        }
        if ready[1] {
            let mut byte = [0; 1];
            self.wake.read_exact(&mut byte)?;
            if let Ok(pending) = self.requests.try_recv() {
                self.handle_request(pending);
            }
        }
        if ready[2..].contains(&true) {
            if self.power_buttons.was_pressed() {
                log("the power button was pressed");
                self.shut_down_in(Duration::ZERO, ShutdownMode::Poweroff);
            }
            self.handle_uevents();
        }
        Ok(())
    }

    fn take_signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            if let Some(mode) =
                Signal::try_from(signal.ssi_signo as i32).ok().and_then(shutdown_for_signal)
            {
                self.shut_down_in(Duration::ZERO, mode);
            }
        }
        loop {
            let (pid, exit_reason, success) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, code)) => (pid, format!("exit {code}"), code == 0),
                Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, signal.to_string(), false),
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(_) => continue,
            };
            let is_bramble = self.services.pid(bramble::NAME) == Some(pid);
            if let Some(name) = self.services.on_exit(pid, &exit_reason) {
                self.on_one_shot_exit(&name, success);
            } else if is_bramble {
                if !success {
                    journal::save_failure(format!("bramble exited ({exit_reason})"));
                }
                self.cluster_poll.cluster = None;
                self.cluster_poll.next_poll = Instant::now() + POLL_INTERVAL_STARTING;
            }
        }
    }

    fn handle_uevents(&mut self) {
        let (mut subsystems, mut has_missed) = (BTreeSet::new(), false);
        while let Some(event) = self.events.as_ref().and_then(Events::next) {
            if let (true, Some(modalias)) = (event.added, &event.modalias) {
                self.modules.load(modalias);
            }
            if event.missed {
                self.modules.coldplug();
            }
            has_missed |= event.missed;
            // Volumes come and go as loop devices.
            if !event.name.starts_with("loop") {
                subsystems.insert(event.subsystem);
            }
        }
        let has_changed = |subsystem: &str| has_missed || subsystems.contains(subsystem);
        if has_changed("net") {
            self.network.reconcile(&self.settings.config, &self.hostname, &mut self.services);
        }
        if has_changed("input") {
            self.power_buttons.scan();
        }
        if has_changed("tty") {
            devices::link_serial_ports();
        }
        if let Some(storage) = self.storage.as_ref().filter(|_| has_changed("block")) {
            storage.rescan();
        }
    }

    fn poll_bramble(&mut self) {
        if !self.is_supervising() || Instant::now() < self.cluster_poll.next_poll {
            return;
        }
        self.cluster_poll.cluster = status::query(self.settings.config.has_open_api()).ok();
        let Some(cluster) = &self.cluster_poll.cluster else {
            self.cluster_poll.next_poll = Instant::now() + POLL_INTERVAL_STARTING;
            return;
        };
        let agent = cluster.connected_agent_id().map(String::from);
        // A dedicated master has no agent, so it loads its images for all nodes.
        let joined = match self.settings.config.role {
            Role::Master => cluster.leader.is_some(),
            _ => agent.is_some(),
        };
        self.cluster_poll.next_poll =
            Instant::now() + if joined { POLL_INTERVAL_JOINED } else { POLL_INTERVAL_JOINING };
        bramble::remove_used_bootstrap_file();
        bramble::erase_used_token(&mut self.settings.config);
        // Load the modules that no device triggers. Loading them earlier would delay bramble's
        // startup.
        self.modules.load_names(MODULES_FILE);
        if joined {
            self.complete_self_update(agent.as_deref());
            self.load_next(agent.as_deref());
        }
    }

    /// Completes an unattended update once the node has rejoined its cluster: confirms the slot and
    /// undrains the node. The node is also undrained after a rollback.
    fn complete_self_update(&mut self, agent: Option<&str>) {
        let Some(slot) = self.self_confirm_slot else { return };
        if slot == self.slots.running()
            && let Err(error) = self.slots.confirm()
        {
            return log(&chain(&error));
        }
        let Some(agent) = agent.filter(|_| !self_update::stays_drained()) else {
            return self.clear_self_update();
        };
        // The service is restarted on each poll until it succeeds.
        if self.services.pid(self_update::UNDRAIN_SERVICE).is_none() {
            self.services.add(self_update::undrain_service(agent));
        }
    }

    /// Starts loading the next preloaded container image.
    fn load_next(&mut self, agent: Option<&str>) {
        if self.loading.is_none()
            && let Some((path, spec)) = bramble::preload(agent)
        {
            log(&spec.name);
            self.services.add(spec);
            self.loading = Some(path);
        }
    }

    fn clear_self_update(&mut self) {
        self.self_confirm_slot = None;
        self_update::clear();
    }

    /// Handles the exit of a one-shot service.
    fn on_one_shot_exit(&mut self, name: &str, success: bool) {
        if name == self_update::UNDRAIN_SERVICE && success {
            self.clear_self_update();
        }
        if name.starts_with(bramble::LOAD) {
            self.loaded(name, success);
        }
    }

    fn loaded(&mut self, name: &str, success: bool) {
        let Some(path) = self.loading.take() else { return };
        // Load the next archive immediately, or retry the failed archive after a delay.
        self.cluster_poll.next_poll =
            Instant::now() + if success { Duration::ZERO } else { LOAD_RETRY_DELAY };
        self.failed_loads = if success { 0 } else { self.failed_loads + 1 };
        if success {
            log(&format!("{name}: done"));
        } else if self.failed_loads < LOAD_ATTEMPTS_MAX {
            return log(&format!("{name} failed, retrying"));
        } else {
            self.failed_loads = 0;
            // The archive is moved aside below, so that it is not retried forever.
            self.warnings.push(format!("{name} failed; see /run/log/{name}.log"));
        }
        let cleanup = if success {
            fs::remove_file(&path)
        } else {
            fs::rename(&path, Path::new(DATA_DIR).join(path.file_name().unwrap_or_default()))
        };
        if let Err(error) = cleanup {
            log(&format!("{}: {error}", path.display()));
        }
    }

    fn status(&self, storage: &StorageStatus) -> Status {
        let mut warnings = self.warnings.clone();
        warnings.extend(storage.warnings.iter().cloned());
        warnings.extend(self.services.ignored_settings(bramble::NAME));
        warnings.extend(self.network.unused_settings(&self.settings.config));
        warnings.extend(self.network.warnings.iter().cloned());
        warnings.extend(self.network.unconnected(&self.settings.config));
        let failure = self
            .services
            .recent_failures(bramble::NAME)
            .filter(|(exits, _)| *exits >= CRASH_LOOP_EXITS);
        let starting =
            self.is_supervising() && self.cluster_poll.cluster.is_none() && failure.is_none();
        let state = match (&self.cluster_poll.cluster, failure) {
            _ if !storage.activity.is_empty() => storage.activity.clone(),
            _ if self.bramble_stage == BrambleStage::NeedsToken => {
                "waiting for a new join token".into()
            }
            _ if !self.is_supervising() => "bramble is not running".to_string(),
            (Some(cluster), _) if cluster.leader.is_none() => NO_LEADER.into(),
            (Some(_), _) => "running".into(),
            (None, Some((_, lines))) => {
                warnings.push("bramble keeps exiting. Last output:".into());
                warnings.extend(lines.into_iter().map(|line| format!("  {line}")));
                "bramble keeps exiting".into()
            }
            (None, None) if matches!(self.settings.config.token, Token::Given(_)) => {
                warnings.extend(self.services.warning(bramble::NAME));
                "starting, or searching for its cluster".into()
            }
            (None, None) => "starting".into(),
        };
        Status {
            hostname: self.hostname.clone(),
            cluster_name: self.settings.config.cluster.clone(),
            image: self.slots.version().into(),
            board: self.slots.board().into(),
            slot: self.slots.running().to_string(),
            trial_boot: self.slots.trial_seconds_left().is_some(),
            addresses: net::addresses(),
            api_port: api_port(&self.settings.config),
            state,
            starting,
            cluster: self.cluster_poll.cluster.clone(),
            warnings,
            ignored_settings: self.settings.ignored_settings.clone(),
            ignored_imager_settings: self.settings.ignored_imager_settings.clone(),
        }
    }
}

/// Returns the API's port: the one in the configuration, or else the one that the cluster has set.
fn api_port(config: &bramble_image_format::config::NodeConfig) -> u16 {
    let stored = fs::read_to_string(Path::new(DATA_DIR).join(API_PORT_FILE)).ok();
    let port = stored.and_then(|text| text.trim().parse().ok());
    port.filter(|_| !config.bramble.contains_key("http")).unwrap_or(config.api_port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busybox_signals_map_to_shutdown_modes() {
        for (signal, expected) in [
            (Signal::SIGTERM, Some(ShutdownMode::Reboot)),
            (Signal::SIGUSR2, Some(ShutdownMode::Poweroff)),
            (Signal::SIGUSR1, Some(ShutdownMode::Poweroff)),
            (Signal::SIGINT, Some(ShutdownMode::Reboot)),
            (Signal::SIGHUP, None),
            (Signal::SIGCHLD, None),
        ] {
            assert_eq!(shutdown_for_signal(signal), expected, "{signal}");
        }
    }
}
