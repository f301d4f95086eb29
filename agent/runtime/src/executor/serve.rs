//! The executor's event loop. A single poll covers agent connections, signals, the lease and a
//! stop in progress. Owns the state that is reported to the agent.

use super::attach::Attachment;
use super::container::Created;
use super::docker_socket::DockerSocket;
use super::error::{ExecutorError, chain};
use super::lease::Lease;
use super::logs::LogFile;
use super::output::{Output, Stream};
use super::peers::Peers;
use super::signals;
use super::stop::{Stop, Target};
use crate::runtime::cgroup::TaskCgroup;
use crate::runtime::process;
use bramble_protocol::executor::{
    ExecutorSpec, ExitRecord, FromExecutor, Input, SHUTDOWN_GRACE, ToExecutor,
};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::Signal;
use nix::sys::signalfd::SignalFd;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Failure reported when a container is asked to start without a valid lease.
const NO_LEASE: &str = "cannot start without a valid lease";
/// The pid of the host's init process, which signals a shutdown.
const SYSTEM_INIT: u32 = 1;

/// State of the event loop.
pub struct Service<'a> {
    spec: &'a ExecutorSpec,
    cgroup: &'a TaskCgroup<'a>,
    signals: SignalFd,
    peers: Peers,
    created: Created,
    running: bool,
    stop: Option<Stop>,
    /// `None`: the container needs no lease.
    lease: Option<Lease>,
    /// Whether lease expiry was the only reason that the container stopped.
    lease_over: bool,
    /// A pidfd of the process with which the container stops.
    network_owner: Option<OwnedFd>,
    /// Set while an interactive run waits for its client, even if it has exited.
    attachment: Option<Attachment>,
    docker_socket: Option<DockerSocket>,
    exit_code: Option<i32>,
    failure: Option<String>,
}

/// The result of the event loop after the container has exited.
pub struct LoopExit {
    pub record: ExitRecord,
    pub peers: Peers,
}

impl<'a> Service<'a> {
    pub fn new(
        spec: &'a ExecutorSpec,
        cgroup: &'a TaskCgroup<'a>,
        signals: SignalFd,
        peers: Peers,
        created: Created,
        lease: Option<Lease>,
        docker_socket: Option<DockerSocket>,
    ) -> Self {
        Self {
            spec,
            cgroup,
            signals,
            peers,
            created,
            running: false,
            stop: None,
            lease,
            lease_over: false,
            network_owner: spec
                .stops_with_network_ms
                .and(spec.network_of)
                .and_then(process::open_pidfd),
            attachment: None,
            docker_socket,
            exit_code: None,
            failure: None,
        }
    }

    /// Runs the event loop until init exits.
    ///
    /// # Errors
    /// poll(2) fails, or no thread can be created. The caller then kills the container.
    pub fn run(mut self, task_dir: &Path) -> Result<LoopExit, ExecutorError> {
        let is_attached = self.spec.input == Some(Input::Attached);
        self.attachment = is_attached.then(|| Attachment::listen(task_dir)).transpose()?;
        let (mut output, mut client) = (None, None);
        // Init may have exited, or the agent connected, before the first poll.
        self.reap();
        loop {
            client = client.or_else(|| self.check_attachment());
            if self.attachment.is_none() {
                let copying = output.take().map_or_else(|| self.copy_output(), Ok)?;
                if self.exit_code.is_some() {
                    return Ok(self.finish(copying));
                }
                output = Some(copying);
            }
            let ready = self.wait()?;
            if ready.signal {
                self.handle_signals();
            }
            if ready.peers {
                self.docker_socket.iter().for_each(DockerSocket::hand_over);
                let state = self.state();
                self.peers.accept(&state);
                for request in self.peers.requests() {
                    self.handle_request(request);
                }
            }
            self.check_lease();
            self.check_network();
            self.check_stop();
        }
    }

    /// Ends the wait for a client once it has connected or is no longer expected. Returns its connection.
    fn check_attachment(&mut self) -> Option<UnixStream> {
        let attachment = self.attachment.as_ref()?;
        let client = attachment.hand_over(&mut self.created);
        let never_ran = self.exit_code.is_some() && (!self.running || self.failure.is_some());
        if client.is_some() || never_ran || self.stop.is_some() || attachment.remaining().is_zero()
        {
            (self.attachment, self.created.stdin) = (None, None);
        }
        client
    }

    fn copy_output(&mut self) -> Result<Output, ExecutorError> {
        let (sandbox, limit) = (Path::new(&self.spec.sandbox), self.spec.log_bytes_max);
        let stream = |pipe, name, rotated| Stream {
            pipe,
            log: LogFile::open(sandbox, name, rotated, limit),
        };
        let stdout = stream(self.created.stdout.take(), "stdout", "stdout.1");
        let stderr = stream(self.created.stderr.take(), "stderr", "stderr.1");
        Output::start([stdout, stderr]).map_err(|error| ExecutorError::Process {
            step: "failed to start the thread that writes the logs",
            source: nix::Error::from_raw(error.raw_os_error().unwrap_or(libc::EAGAIN)),
        })
    }

    fn wait(&self) -> Result<Ready, ExecutorError> {
        let mut poll_fds: Vec<PollFd<'_>> =
            vec![PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)];
        // This descriptor only wakes the poll; every iteration checks the lease. The lease is not
        // enforced until the container runs.
        let lease = self.lease.as_ref().filter(|_| self.running);
        poll_fds.extend(lease.iter().map(|l| PollFd::new(l.descriptor(), PollFlags::POLLIN)));
        let owner = self.network_owner.as_ref().filter(|_| self.running && self.stop.is_none());
        poll_fds.extend(owner.map(|fd| PollFd::new(fd.as_fd(), PollFlags::POLLIN)));
        poll_fds.extend(
            self.attachment
                .iter()
                .map(|waiting| PollFd::new(waiting.descriptor(), PollFlags::POLLIN)),
        );
        let handover = self.docker_socket.iter().map(DockerSocket::descriptor);
        poll_fds.extend(
            self.peers.descriptors().chain(handover).map(|fd| PollFd::new(fd, PollFlags::POLLIN)),
        );
        let timeout = match self
            .stop
            .as_ref()
            .and_then(Stop::next_poll)
            .or(self.attachment.as_ref().map(Attachment::remaining))
        {
            // Round up, or poll would spin during the last fraction of a millisecond.
            Some(remaining) => {
                PollTimeout::try_from(remaining.as_millis() as u32 + 1).unwrap_or(PollTimeout::MAX)
            }
            None => PollTimeout::NONE,
        };
        match poll(&mut poll_fds, timeout) {
            Ok(_) | Err(nix::Error::EINTR) => {}
            Err(source) => return Err(ExecutorError::Process { step: "poll failed", source }),
        }
        let mut ready_flags = poll_fds.iter().map(|fd| fd.any().unwrap_or(true));
        let signal = ready_flags.next().unwrap_or(false);
        let _woken = lease.and_then(|_| ready_flags.next());
        Ok(Ready { signal, peers: ready_flags.any(|h| h) })
    }

    fn state(&self) -> FromExecutor {
        let init = self.created.init;
        match (&self.stop, self.running) {
            (Some(_), _) => FromExecutor::Stopping { init },
            (None, true) => FromExecutor::Running { init },
            (None, false) => FromExecutor::Created { init },
        }
    }

    fn handle_request(&mut self, request: ToExecutor) {
        match request {
            ToExecutor::Start => self.start(),
            ToExecutor::Stop { grace_ms } => self.begin_stop(Duration::from_millis(grace_ms)),
            ToExecutor::Lease { until_ms } => {
                // Renewals arrive every two seconds and get no response.
                return self.lease.iter_mut().for_each(|lease| lease.extend(until_ms));
            }
            ToExecutor::Query => {}
        }
        let state = self.state();
        self.peers.broadcast(&state);
    }

    fn start(&mut self) {
        if self.running || self.stop.is_some() {
            return;
        }
        if self.lease.as_ref().is_some_and(|lease| !lease.may_start()) {
            self.failure = Some(NO_LEASE.to_string());
            self.lease_over = true;
            self.cgroup.kill_once();
            return;
        }
        // Runtimes size their thread pools from the quota when they start. The container's setup ran without it.
        if let Some(quota) = self.spec.cpu_quota_us
            && let Err(e) = self.cgroup.set_cpu_quota(Some(quota))
        {
            self.failure = Some(chain(&e));
            self.cgroup.kill_once();
            return;
        }
        if let Err(e) = self.created.starter.start() {
            self.failure = Some(chain(&e));
            self.cgroup.kill_once();
            return;
        }
        self.running = true;
        bramble_storage::trim_memory();
    }

    fn begin_stop(&mut self, grace: Duration) {
        let target = target(self.spec, self.cgroup, &self.created);
        match &mut self.stop {
            Some(stop) => stop.shorten(&target, grace),
            None => self.stop = Some(Stop::begin(&target, grace)),
        }
    }

    /// Enforces the lease of a running container. `start` checks the lease before that.
    fn check_lease(&mut self) {
        if !self.running {
            return;
        }
        let stopping = self.stop.is_some();
        let Some(lease) = &mut self.lease else { return };
        let newly_expired = !lease.is_expired();
        if let Some(grace) = lease.due() {
            self.begin_stop(grace);
            if newly_expired {
                self.lease_over = !stopping;
                let state = self.state();
                self.peers.broadcast(&state);
            }
        }
    }

    /// Stops a container whose network namespace has lost its owner, and so its connection.
    fn check_network(&mut self) {
        let Some((grace_ms, owner)) = self.spec.stops_with_network_ms.zip(self.spec.network_of)
        else {
            return;
        };
        if self.running && self.stop.is_none() && !process::is_alive(owner) {
            self.handle_request(ToExecutor::Stop { grace_ms });
        }
    }

    fn check_stop(&mut self) {
        let target = target(self.spec, self.cgroup, &self.created);
        if let Some(stop) = &mut self.stop {
            stop.poll(&target);
        }
    }

    fn handle_signals(&mut self) {
        while let Ok(Some(info)) = self.signals.read_signal() {
            let is_sigterm = info.ssi_signo == Signal::SIGTERM as u32;
            // A SIGTERM from another process (`pkill bramble`) must not stop apps. A SIGTERM from
            // init does, or host shutdown would wait for the executor until it times out.
            if is_sigterm && info.ssi_pid == SYSTEM_INIT {
                self.handle_request(ToExecutor::Stop {
                    grace_ms: SHUTDOWN_GRACE.as_millis() as u64,
                });
            }
        }
        self.reap();
    }

    fn reap(&mut self) {
        self.exit_code = signals::reap(self.created.init.pid).or(self.exit_code);
    }

    fn finish(self, output: Output) -> LoopExit {
        // Read the OOM count before the cgroup is removed. All other container processes died with
        // init's pid namespace, so the pipes already hold all remaining output.
        let oom = self.cgroup.oom_kills() > 0;
        if !self.spec.isolation.has_containers() {
            // Nothing else ends the remaining processes, which could keep writing.
            let _retried = self.cgroup.kill_all();
        }
        output.finish();
        let failure = match (self.failure, self.running, &self.stop) {
            (None, false, None) => {
                Some("the container's init process exited before it was started".to_string())
            }
            (failure, ..) => failure,
        };
        let record = ExitRecord {
            code: self.exit_code.unwrap_or_default(),
            oom,
            stopped: self.stop.is_some(),
            failure,
            lease_over: self.lease_over,
        };
        LoopExit { record, peers: self.peers }
    }
}

struct Ready {
    signal: bool,
    peers: bool,
}

fn target<'a>(spec: &ExecutorSpec, cgroup: &'a TaskCgroup<'a>, created: &Created) -> Target<'a> {
    let signal = spec.stop_signal.unwrap_or(libc::SIGTERM);
    Target { cgroup, init: created.init, all: spec.term_all, signal }
}
