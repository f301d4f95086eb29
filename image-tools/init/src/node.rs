//! PID 1 after switching root: startup and the main loop.

mod requests;
mod start;

use super::console::{error_chain, log};
use super::control::PendingRequest;
use super::disk::Disk;
use super::events::Events;
use super::modules::Modules;
use super::net::{self, Network};
use super::service::Services;
use super::slots::Slots;
use super::status::{self, ClusterStatus, Status, StatusReporter};
use super::sys::ShutdownMode;
use super::watchdog::Watchdog;
use super::{bramble, identity, power, self_update};
use bramble_image_format::NodeConfig;
use bramble_image_format::Slot;
use bramble_image_format::config::{ConfigWarning, Role, Token};
use bramble_image_format::layout::ROOT_MODULES_FILE;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::fs;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

/// Maximum time between loop iterations. Each one feeds the watchdog and checks the trial deadline.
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

struct Node {
    config: NodeConfig,
    ignored_settings: Vec<ConfigWarning>,
    warnings: Vec<String>,
    hostname: String,
    slots: Slots,
    services: Services,
    network: Network,
    modules: Modules,
    watchdog: Watchdog,
    reporter: StatusReporter,
    cluster_poll: ClusterPoll,
    /// Whether bramble may run, which requires a data partition and no invalid token.
    bramble_enabled: bool,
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
    pending_shutdown: Option<ShutdownMode>,
}

impl Node {
    /// Runs the main loop. Returns only on a fatal error.
    fn main_loop(&mut self) -> io::Error {
        loop {
            let next_start = self.services.start_due();
            self.watchdog.feed();
            self.poll_bramble();
            self.network.renew(&self.services);
            self.reporter.report(&self.status());
            if self.slots.trial_expired() && self.pending_shutdown.is_none() {
                log("trial slot was not confirmed in time, rolling back");
                self.pending_shutdown = Some(ShutdownMode::Reboot);
            }
            if let Some(mode) = self.pending_shutdown {
                power::shut_down(mode, self.services.pid(bramble::NAME), &mut self.watchdog);
            }
            let now = Instant::now();
            let next_poll = self.bramble_enabled.then_some(self.cluster_poll.next_poll);
            let next = next_start.into_iter().chain(next_poll).chain([now + LOOP_INTERVAL]).min();
            let timeout = next.unwrap_or(now).saturating_duration_since(now);
            if let Err(error) = self.wait(timeout) {
                return error;
            }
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
        if ready.get(2) == Some(&true) {
            self.handle_uevents();
        }
        Ok(())
    }

    fn take_signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            if let Ok(signal) = Signal::try_from(signal.ssi_signo as i32) {
                self.pending_shutdown = shutdown_for_signal(signal).or(self.pending_shutdown);
            }
        }
        loop {
            let (pid, exit_reason, success) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, code)) => (pid, format!("exit {code}"), code == 0),
                Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, signal.to_string(), false),
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(_) => continue,
            };
            if let Some(name) = self.services.on_exit(pid, &exit_reason) {
                self.on_one_shot_exit(&name, success);
            } else if self.services.pid(bramble::NAME).is_none() && self.bramble_enabled {
                self.cluster_poll.cluster = None;
                self.cluster_poll.next_poll = Instant::now() + POLL_INTERVAL_STARTING;
            }
        }
    }

    fn handle_uevents(&mut self) {
        let mut network_changed = false;
        while let Some(event) = self.events.as_ref().and_then(Events::next) {
            if let (true, Some(modalias)) = (event.added, &event.modalias) {
                self.modules.load(modalias);
            }
            if event.missed {
                self.modules.coldplug();
            }
            network_changed |= event.missed || event.subsystem == "net";
        }
        if network_changed {
            self.network.reconcile(&self.config, &self.hostname, &mut self.services);
        }
    }

    fn poll_bramble(&mut self) {
        if !self.bramble_enabled || Instant::now() < self.cluster_poll.next_poll {
            return;
        }
        self.cluster_poll.cluster = status::query(self.config.has_open_api()).ok();
        let Some(cluster) = &self.cluster_poll.cluster else {
            self.cluster_poll.next_poll = Instant::now() + POLL_INTERVAL_STARTING;
            return;
        };
        let agent = cluster.connected_agent_id().map(String::from);
        // A dedicated master has no agent, so it loads its images for all nodes.
        let joined = match self.config.role {
            Role::Master => cluster.leader.is_some(),
            _ => agent.is_some(),
        };
        self.cluster_poll.next_poll =
            Instant::now() + if joined { POLL_INTERVAL_JOINED } else { POLL_INTERVAL_JOINING };
        bramble::remove_used_bootstrap_file();
        // Load the modules that no device triggers. Loading them earlier would delay bramble's
        // startup.
        self.modules.load_names(ROOT_MODULES_FILE);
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
            return log(&error_chain(&error));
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
            fs::rename(&path, identity::state_dir().join(path.file_name().unwrap_or_default()))
        };
        if let Err(error) = cleanup {
            log(&format!("{}: {error}", path.display()));
        }
    }

    fn status(&self) -> Status {
        let mut warnings = self.warnings.clone();
        warnings.extend(self.network.warnings.iter().cloned());
        warnings.extend(self.network.unconnected(&self.config));
        let failure = self
            .services
            .recent_failures(bramble::NAME)
            .filter(|(exits, _)| *exits >= CRASH_LOOP_EXITS);
        let starting =
            self.bramble_enabled && self.cluster_poll.cluster.is_none() && failure.is_none();
        let state = match (&self.cluster_poll.cluster, failure) {
            _ if !self.bramble_enabled => "bramble is not running".to_string(),
            (Some(cluster), _) if cluster.leader.is_none() => NO_LEADER.into(),
            (Some(_), _) => "running".into(),
            (None, Some((_, lines))) => {
                warnings.push("bramble keeps exiting. Last output:".into());
                warnings.extend(lines.into_iter().map(|line| format!("  {line}")));
                "bramble keeps exiting".into()
            }
            (None, None) if matches!(self.config.token, Token::Given(_)) => {
                warnings.extend(self.services.warning(bramble::NAME));
                "starting, or searching for its cluster".into()
            }
            (None, None) => "starting".into(),
        };
        Status {
            hostname: self.hostname.clone(),
            cluster_name: self.config.cluster.clone(),
            image: self.slots.version().into(),
            board: self.slots.board().into(),
            slot: self.slots.running().to_string(),
            trial_boot: self.slots.trial_seconds_left().is_some(),
            addresses: net::addresses(),
            api_port: self.config.api_port(),
            state,
            starting,
            cluster: self.cluster_poll.cluster.clone(),
            warnings,
            ignored_settings: self.ignored_settings.clone(),
        }
    }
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
