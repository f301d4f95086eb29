//! Supervises PID 1's services and restarts them when they exit.

use super::console::{log, log_raw};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Initial and maximum restart delay.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(500);
const RESTART_DELAY_MAX: Duration = Duration::from_secs(30);
/// Uptime after which a service counts as healthy and its restart delay is reset.
const HEALTHY_UPTIME: Duration = Duration::from_secs(60);
/// Log size at which the file is rotated, in bytes.
const LOG_BYTES_MAX: u64 = 512 << 10;
/// Number of recent output lines retained for error messages.
const LAST_LINES: usize = 5;
/// Longer lines are split at this length, in bytes.
const LINE_BYTES_MAX: usize = 2000;
/// The start of a warning that stays in the status.
const IGNORED_PREFIX: &str = "bramble.toml: ";
pub const LOG_DIR: &str = "/run/log";

/// A service definition.
#[derive(Clone)]
pub struct ServiceSpec {
    pub name: String,
    pub command: Vec<String>,
    pub environment: Vec<(&'static str, String)>,
    /// Write the output to a log file and print warnings to the console.
    pub logged: bool,
    /// Print all output to the console.
    pub log_to_console: bool,
    /// Do not restart the service when it exits.
    pub once: bool,
}

impl ServiceSpec {
    /// Defines a service whose output is discarded.
    pub fn background(name: &str, command: Vec<String>) -> ServiceSpec {
        ServiceSpec {
            name: name.into(),
            command,
            environment: Vec::new(),
            logged: false,
            log_to_console: false,
            once: false,
        }
    }
}

/// A service's most recent output.
#[derive(Default)]
struct RecentOutput {
    lines: VecDeque<String>,
    /// The most recent warning, without its timestamp and module.
    warning: Option<String>,
    /// The warnings about settings that the service ignores.
    ignored_settings: Vec<String>,
}

type SharedOutput = Arc<Mutex<RecentOutput>>;

struct Service {
    spec: ServiceSpec,
    pid: Option<Pid>,
    started: Instant,
    restart_delay: Duration,
    next: Instant,
    /// Exits since the service was last healthy.
    exits: u32,
    output: SharedOutput,
}

/// The set of supervised services.
#[derive(Default)]
pub struct Services(Vec<Service>);

impl Services {
    pub fn add(&mut self, spec: ServiceSpec) {
        let now = Instant::now();
        let (delay, output) = (RESTART_DELAY_MIN, SharedOutput::default());
        let service = Service {
            spec,
            pid: None,
            started: now,
            restart_delay: delay,
            next: now,
            exits: 0,
            output,
        };
        self.0.push(service);
    }

    /// Stops and removes a service.
    pub fn remove(&mut self, name: &str) {
        if let Some(at) = self.0.iter().position(|service| service.spec.name == name)
            && let Some(pid) = self.0.remove(at).pid
        {
            let _ = kill(pid, Signal::SIGTERM);
        }
    }

    pub fn pid(&self, name: &str) -> Option<Pid> {
        self.find(name)?.pid
    }

    /// Returns a service's recent exit count and its last lines of output.
    pub fn recent_failures(&self, name: &str) -> Option<(u32, Vec<String>)> {
        let service = self.find(name).filter(|service| service.exits > 0)?;
        let output = service.output.lock().unwrap_or_else(PoisonError::into_inner);
        Some((service.exits, output.lines.iter().cloned().collect()))
    }

    /// Returns a service's most recent warning.
    pub fn warning(&self, name: &str) -> Option<String> {
        let output = &self.find(name)?.output;
        output.lock().unwrap_or_else(PoisonError::into_inner).warning.clone()
    }

    /// Returns the warnings about settings that a service ignores.
    pub fn ignored_settings(&self, name: &str) -> Vec<String> {
        let output = self.find(name).map(|service| service.output.lock());
        let output = output.map(|output| output.unwrap_or_else(PoisonError::into_inner));
        output.map(|output| output.ignored_settings.clone()).unwrap_or_default()
    }

    fn find(&self, name: &str) -> Option<&Service> {
        self.0.iter().find(|service| service.spec.name == name)
    }

    /// Starts the services that are due and returns the next scheduled start time.
    pub fn start_due(&mut self) -> Option<Instant> {
        let now = Instant::now();
        for service in self.0.iter_mut().filter(|service| service.pid.is_none()) {
            if service.next <= now {
                service.start(now);
            }
        }
        self.0.iter().filter(|service| service.pid.is_none()).map(|service| service.next).min()
    }

    /// Records a process exit and returns the service name if it is a one-shot. Most reaped
    /// processes are orphans that belong to no service.
    pub fn on_exit(&mut self, pid: Pid, exit_reason: &str) -> Option<String> {
        let at = self.0.iter().position(|service| service.pid == Some(pid))?;
        if self.0[at].spec.once {
            return Some(self.0.remove(at).spec.name);
        }
        let service = &mut self.0[at];
        service.pid = None;
        let now = Instant::now();
        if now - service.started > HEALTHY_UPTIME {
            (service.restart_delay, service.exits) = (RESTART_DELAY_MIN, 0);
        }
        service.exits += 1;
        service.next = now + service.restart_delay;
        log(&format!(
            "{} exited ({exit_reason}), restarting in {:.1} s",
            service.spec.name,
            service.restart_delay.as_secs_f32()
        ));
        service.restart_delay = (service.restart_delay * 2).min(RESTART_DELAY_MAX);
        None
    }
}

impl Service {
    fn start(&mut self, now: Instant) {
        self.started = now;
        // Clear the previous process's warning.
        self.output.lock().unwrap_or_else(PoisonError::into_inner).warning = None;
        match spawn(&self.spec, &self.output) {
            Ok(pid) => self.pid = Some(pid),
            Err(error) => {
                log(&format!("failed to start {}: {error}", self.spec.name));
                self.exits += 1;
                self.next = now + RESTART_DELAY_MAX;
            }
        }
    }
}

fn spawn(spec: &ServiceSpec, output: &SharedOutput) -> io::Result<Pid> {
    let mut command = super::process::command(&spec.command[0]);
    command.args(&spec.command[1..]).envs(spec.environment.iter().cloned());
    if !spec.logged {
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        return Ok(Pid::from_raw(child.id() as i32));
    }
    let (reader, writer) = io::pipe()?;
    command.stdout(writer.try_clone()?).stderr(writer);
    let child = command.spawn()?;
    // `command` holds write ends of the pipe, so the reader would never see EOF.
    drop(command);
    let log = Log::open(&spec.name)?;
    let (output, log_to_console) = (Arc::clone(output), spec.log_to_console);
    std::thread::Builder::new()
        .stack_size(64 << 10)
        .spawn(move || follow(reader, log, &output, log_to_console))?;
    // The main loop reaps all children, so there is no need to wait for this child.
    Ok(Pid::from_raw(child.id() as i32))
}

/// Reads a service's output until EOF.
fn follow(reader: io::PipeReader, mut log: Log, output: &SharedOutput, log_to_console: bool) {
    let mut reader = BufReader::with_capacity(4096, reader);
    let mut line = Vec::new();
    while let Ok(count) = read_line(&mut reader, &mut line)
        && count > 0
    {
        let text = strip_ansi(&String::from_utf8_lossy(&line));
        log.append(&text);
        let warning = warning(&text);
        if log_to_console || warning.is_some() || text.contains(" ERROR ") {
            log_raw(&text);
        }
        let mut output = output.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = |text: &&String| !output.ignored_settings.contains(text);
        let ignored =
            warning.as_ref().filter(|text| text.starts_with(IGNORED_PREFIX)).filter(is_new);
        output.ignored_settings.extend(ignored.cloned());
        output.warning = warning.or(output.warning.take());
        if output.lines.len() == LAST_LINES {
            output.lines.pop_front();
        }
        output.lines.push_back(text);
    }
}

/// Extracts the text from a log line of the form `TIME  WARN MODULE: TEXT`.
fn warning(line: &str) -> Option<String> {
    let (_, after_level) = line.split_once(" WARN ")?;
    Some(after_level.split_once(": ").map_or(after_level, |(_, text)| text).to_string())
}

/// Reads one line, or the next chunk of an overlong line.
fn read_line(reader: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<usize> {
    line.clear();
    io::Read::take(reader, LINE_BYTES_MAX as u64).read_until(b'\n', line)
}

/// Strips ANSI escape sequences and the line ending.
fn strip_ansi(line: &str) -> String {
    let mut text = String::with_capacity(line.len());
    let mut chars = line.trim_end().chars();
    while let Some(c) = chars.next() {
        match c {
            '\u{1b}' => {
                let _ = chars.by_ref().find(char::is_ascii_alphabetic);
            }
            c => text.push(c),
        }
    }
    text
}

/// A log file on tmpfs, rotated with one backup.
struct Log {
    path: PathBuf,
    file: File,
    bytes: u64,
}

impl Log {
    fn open(name: &str) -> io::Result<Log> {
        std::fs::create_dir_all(LOG_DIR)?;
        Self::at(&Path::new(LOG_DIR).join(format!("{name}.log")))
    }

    fn at(path: &Path) -> io::Result<Log> {
        let file = OpenOptions::new().create(true).append(true).open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Log { path: path.into(), file, bytes })
    }

    fn append(&mut self, line: &str) {
        if self.bytes > LOG_BYTES_MAX {
            let _ = std::fs::rename(&self.path, self.path.with_extension("log.1"));
            match Self::at(&self.path) {
                Ok(new) => *self = new,
                Err(_) => return,
            }
        }
        if self.file.write_all(format!("{line}\n").as_bytes()).is_ok() {
            self.bytes += line.len() as u64 + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::SigSet;
    use nix::sys::wait::WaitStatus;

    #[test]
    fn exited_services_restart_with_backoff() {
        let mut services = Services::default();
        services.add(ServiceSpec::background("one", vec!["/bin/true".into()]));
        let mut delays = Vec::new();
        for _ in 0..3 {
            services.0[0].next = Instant::now();
            assert_eq!(services.start_due(), None);
            let pid = services.pid("one").expect("the service is running");
            nix::sys::wait::waitpid(pid, None).unwrap();
            services.on_exit(pid, "exit 0");
            delays.push(services.0[0].next - Instant::now());
            assert!(services.start_due().is_some(), "the restart is delayed");
        }
        assert!(delays[0] < delays[1] && delays[1] < delays[2], "{delays:?}");
        assert_eq!(services.recent_failures("one").unwrap().0, 3);
        assert_eq!(services.on_exit(Pid::from_raw(1), "not ours"), None);
        services.0[0].started = Instant::now() - HEALTHY_UPTIME * 2;
        services.0[0].pid = Some(Pid::from_raw(i32::MAX));
        services.on_exit(Pid::from_raw(i32::MAX), "exit 1");
        assert_eq!((services.0[0].exits, services.0[0].restart_delay), (1, RESTART_DELAY_MIN * 2));
        services.remove("one");
        assert!(services.recent_failures("one").is_none());
        let one_shot = ServiceSpec::background("once", vec!["/bin/true".into()]);
        services.add(ServiceSpec { once: true, ..one_shot });
        services.start_due();
        let pid = services.pid("once").expect("the service is running");
        nix::sys::wait::waitpid(pid, None).unwrap();
        assert_eq!(services.on_exit(pid, "exit 0").as_deref(), Some("once"));
        assert!(services.find("once").is_none());
    }

    #[test]
    fn services_start_with_no_blocked_signals() {
        let before = SigSet::thread_get_mask().unwrap();
        SigSet::all().thread_block().unwrap();
        let mut services = Services::default();
        services.add(ServiceSpec::background("three", vec!["/bin/sleep".into(), "100".into()]));
        services.start_due();
        // Later tests may run on the same thread.
        before.thread_set_mask().unwrap();
        let pid = services.pid("three").expect("the service is running");
        kill(pid, Signal::SIGTERM).unwrap();
        let status = nix::sys::wait::waitpid(pid, None).unwrap();
        assert!(matches!(status, WaitStatus::Signaled(_, Signal::SIGTERM, _)), "{status:?}");
    }

    #[test]
    fn missing_binary_counts_as_a_failure() {
        let mut services = Services::default();
        services.add(ServiceSpec::background("two", vec!["/nowhere".into()]));
        services.start_due();
        assert!(services.pid("two").is_none() && services.recent_failures("two").is_some());
    }

    #[test]
    fn output_is_stripped_of_ansi_and_bounded() {
        assert_eq!(
            strip_ansi("\u{1b}[2m12:00\u{1b}[0m \u{1b}[33m WARN\u{1b}[0m x\r\n"),
            "12:00  WARN x"
        );
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.log");
        let mut log = Log::at(&path).unwrap();
        for _ in 0..2 * LOG_BYTES_MAX / 1000 {
            log.append(&"x".repeat(999));
        }
        assert!(std::fs::metadata(&path).unwrap().len() < LOG_BYTES_MAX + 1000);
        assert!(path.with_extension("log.1").exists());
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(&[b'a'; 5000]).unwrap();
        writer.write_all(b"\n12:00  WARN bramble::node: still waiting: why").unwrap();
        writer.write_all(b"\n1\n2\n3\n4\nlast").unwrap();
        drop(writer);
        let output = SharedOutput::default();
        follow(reader, log, &output, false);
        let output = output.lock().unwrap();
        assert_eq!(output.lines, ["1", "2", "3", "4", "last"]);
        assert_eq!(output.warning.as_deref(), Some("still waiting: why"));
    }
}
