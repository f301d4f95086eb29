//! PID 1 after switching root: startup and the main loop.

mod requests;
mod start;

use super::console::{chain, say};
use super::control::Asked;
use super::disk::Disk;
use super::events::Events;
use super::modules::Modules;
use super::net::{self, Network};
use super::service::Services;
use super::slots::Slots;
use super::status::{self, Cluster, Status, Teller};
use super::sys::Down;
use super::watchdog::Watchdog;
use super::{alone, bramble, identity, power};
use bramble_image_format::NodeConfig;
use bramble_image_format::Slot;
use bramble_image_format::config::{Complaint, Role, Token};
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
const ROUND: Duration = Duration::from_secs(5);
/// Intervals for polling bramble: until it responds, until this node has joined, and afterwards.
const ASK_SOON: Duration = Duration::from_millis(500);
const ASK_UNSEEN: Duration = Duration::from_secs(2);
const ASK_LATER: Duration = Duration::from_secs(30);
/// Consecutive exits after which bramble is reported as crash-looping.
const TROUBLE: u32 = 2;
/// Attempts to load an image. Uploads may fail while a cluster is forming.
const LOADS_MAX: u32 = 4;
const LOAD_AGAIN: Duration = Duration::from_secs(10);
const NO_LEADER: &str = "running, but cannot reach a cluster leader";

/// Runs the node. Returns only if the main loop cannot continue.
pub fn run(disk: &str, slot: &str) -> i32 {
    let slot = slot.parse().unwrap_or(Slot::A);
    let error = match Node::start(Disk::named(disk), slot) {
        Ok(mut node) => node.keep(),
        Err(error) => error,
    };
    say(&format!("PID 1 cannot continue: {error}"));
    1
}

/// Returns the action for a signal, as busybox's `reboot`, `poweroff` and `halt` send it.
fn ordered(signal: Signal) -> Option<Down> {
    match signal {
        // SIGINT comes from Ctrl-Alt-Del.
        Signal::SIGTERM | Signal::SIGINT => Some(Down::Reboot),
        Signal::SIGUSR1 | Signal::SIGUSR2 => Some(Down::Poweroff),
        // A child exited or an address changed; the main loop checks both.
        _ => None,
    }
}

/// The result of the last status poll.
struct Seen {
    cluster: Option<Cluster>,
    next_ask: Instant,
}

impl Default for Seen {
    fn default() -> Self {
        Self { cluster: None, next_ask: Instant::now() }
    }
}

struct Node {
    config: NodeConfig,
    left_out: Vec<Complaint>,
    complaints: Vec<String>,
    hostname: String,
    slots: Slots,
    services: Services,
    network: Network,
    modules: Modules,
    watchdog: Watchdog,
    teller: Teller,
    seen: Seen,
    /// Whether bramble may run: there is a data partition, and the token is not invalid.
    runs: bool,
    /// The slot that this node has to confirm itself.
    alone: Option<Slot>,
    /// The archive that is being loaded.
    loading: Option<PathBuf>,
    /// How often loading the next archive has failed.
    failed_loads: u32,
    staging: Arc<AtomicBool>,
    signals: SignalFd,
    events: Option<Events>,
    asked: Receiver<Asked>,
    wake: io::PipeReader,
    down: Option<Down>,
}

impl Node {
    /// Runs the main loop. Returns only on a fatal error.
    fn keep(&mut self) -> io::Error {
        loop {
            let next_start = self.services.look();
            self.watchdog.feed();
            self.ask_bramble();
            self.network.renew(&self.services);
            self.teller.tell(&self.status());
            if self.slots.given_up() && self.down.is_none() {
                say("trial slot was not confirmed in time, rolling back");
                self.down = Some(Down::Reboot);
            }
            if let Some(how) = self.down {
                power::down(how, self.services.pid(bramble::NAME), &mut self.watchdog);
            }
            let now = Instant::now();
            let ask = self.runs.then_some(self.seen.next_ask);
            let next = next_start.into_iter().chain(ask).chain([now + ROUND]).min();
            let pause = next.unwrap_or(now).saturating_duration_since(now);
            if let Err(error) = self.wait(pause) {
                return error;
            }
        }
    }

    fn wait(&mut self, pause: Duration) -> io::Result<()> {
        let mut fds = vec![
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            PollFd::new(self.wake.as_fd(), PollFlags::POLLIN),
        ];
        if let Some(events) = &self.events {
            fds.push(PollFd::new(events.as_fd(), PollFlags::POLLIN));
        }
        // Rounded up, so that the time has come when poll returns.
        let pause = u16::try_from(pause.as_millis() + 1).unwrap_or(u16::MAX);
        match poll(&mut fds, PollTimeout::from(pause)) {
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
            if let Ok(asked) = self.asked.try_recv() {
                self.answer(asked);
            }
        }
        if ready.get(2) == Some(&true) {
            self.take_events();
        }
        Ok(())
    }

    fn take_signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            if let Ok(signal) = Signal::try_from(signal.ssi_signo as i32) {
                self.down = ordered(signal).or(self.down);
            }
        }
        loop {
            let (pid, how, good) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, code)) => (pid, format!("exit {code}"), code == 0),
                Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, signal.to_string(), false),
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(_) => continue,
            };
            if let Some(name) = self.services.ended(pid, &how) {
                self.done(&name, good);
            } else if self.services.pid(bramble::NAME).is_none() && self.runs {
                self.seen.cluster = None;
                self.seen.next_ask = Instant::now() + ASK_SOON;
            }
        }
    }

    fn take_events(&mut self) {
        let mut cards = false;
        while let Some(event) = self.events.as_ref().and_then(Events::next) {
            if let (true, Some(modalias)) = (event.added, &event.modalias) {
                self.modules.load(modalias);
            }
            if event.missed {
                self.modules.coldplug();
            }
            cards |= event.missed || event.subsystem == "net";
        }
        if cards {
            self.network.look(&self.config, &self.hostname, &mut self.services);
        }
    }

    fn ask_bramble(&mut self) {
        if !self.runs || Instant::now() < self.seen.next_ask {
            return;
        }
        self.seen.cluster = status::ask(self.config.has_open_api()).ok();
        let Some(cluster) = &self.seen.cluster else {
            self.seen.next_ask = Instant::now() + ASK_SOON;
            return;
        };
        let agent = cluster.sees_own().map(String::from);
        // A master without apps has no agent; it loads its images for all nodes.
        let settled = match self.config.role {
            Role::Master => cluster.leader.is_some(),
            _ => agent.is_some(),
        };
        self.seen.next_ask = Instant::now() + if settled { ASK_LATER } else { ASK_UNSEEN };
        bramble::settle_founding();
        // Modules that no device needs; loading them earlier would have delayed bramble.
        self.modules.load_names(ROOT_MODULES_FILE);
        if settled {
            self.go_alone(agent.as_deref());
            self.load_next(agent.as_deref());
        }
    }

    /// Completes an unattended update once the node has rejoined its cluster: confirms the slot and
    /// undrains the node. The node is also undrained after a rollback.
    fn go_alone(&mut self, agent: Option<&str>) {
        let Some(slot) = self.alone else { return };
        if slot == self.slots.running()
            && let Err(error) = self.slots.confirm()
        {
            return say(&chain(&error));
        }
        let Some(agent) = agent.filter(|_| !alone::stays_drained()) else {
            return self.went_alone();
        };
        // Each iteration restarts the service until it succeeds.
        if self.services.pid(alone::OPEN).is_none() {
            self.services.add(alone::open(agent));
        }
    }

    /// Loads the next image that was flashed with the node.
    fn load_next(&mut self, agent: Option<&str>) {
        if self.loading.is_none()
            && let Some((path, spec)) = bramble::preload(agent)
        {
            say(&spec.name);
            self.services.add(spec);
            self.loading = Some(path);
        }
    }

    fn went_alone(&mut self) {
        self.alone = None;
        alone::forget();
    }

    /// Handles the exit of a one-shot service.
    fn done(&mut self, name: &str, good: bool) {
        if name == alone::OPEN && good {
            self.went_alone();
        }
        if name.starts_with(bramble::LOAD) {
            self.loaded(name, good);
        }
    }

    fn loaded(&mut self, name: &str, good: bool) {
        let Some(path) = self.loading.take() else { return };
        // Load the next archive, or try this one again after a pause.
        self.seen.next_ask = Instant::now() + if good { Duration::ZERO } else { LOAD_AGAIN };
        self.failed_loads = if good { 0 } else { self.failed_loads + 1 };
        if good {
            say(&format!("{name}: done"));
        } else if self.failed_loads < LOADS_MAX {
            return say(&format!("{name} failed, retrying"));
        } else {
            self.failed_loads = 0;
            // The archive is moved aside below, so that it is not retried forever.
            self.complaints.push(format!("{name} failed; see /run/log/{name}.log"));
        }
        let put_away = if good {
            fs::remove_file(&path)
        } else {
            fs::rename(&path, identity::own_dir().join(path.file_name().unwrap_or_default()))
        };
        if let Err(error) = put_away {
            say(&format!("{}: {error}", path.display()));
        }
    }

    fn status(&self) -> Status {
        let mut complaints = self.complaints.clone();
        complaints.extend(self.network.complaints.iter().cloned());
        complaints.extend(self.network.unconnected(&self.config));
        let trouble = self.services.trouble(bramble::NAME).filter(|(ends, _)| *ends >= TROUBLE);
        let starts = self.runs && self.seen.cluster.is_none() && trouble.is_none();
        let state = match (&self.seen.cluster, trouble) {
            _ if !self.runs => "bramble is not running".to_string(),
            (Some(cluster), _) if cluster.leader.is_none() => NO_LEADER.into(),
            (Some(_), _) => "running".into(),
            (None, Some((_, lines))) => {
                complaints.push("bramble keeps exiting. Last output:".into());
                complaints.extend(lines.into_iter().map(|line| format!("  {line}")));
                "bramble keeps exiting".into()
            }
            (None, None) if matches!(self.config.token, Token::Given(_)) => {
                complaints.extend(self.services.warning(bramble::NAME));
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
            on_trial: self.slots.trial_seconds_left().is_some(),
            addresses: net::addresses(),
            api_port: self.config.api_port(),
            state,
            starts,
            cluster: self.seen.cluster.clone(),
            complaints,
            left_out: self.left_out.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busyboxes_words_do_what_they_say() {
        for (signal, down) in [
            (Signal::SIGTERM, Some(Down::Reboot)),
            (Signal::SIGUSR2, Some(Down::Poweroff)),
            (Signal::SIGUSR1, Some(Down::Poweroff)),
            (Signal::SIGINT, Some(Down::Reboot)),
            (Signal::SIGHUP, None),
            (Signal::SIGCHLD, None),
        ] {
            assert_eq!(ordered(signal), down, "{signal}");
        }
    }
}
