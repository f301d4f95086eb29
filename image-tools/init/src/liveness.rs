//! Detects a hung bramble. bramble reports that it is alive as it does to systemd, also while it
//! waits for a slow disk.

use nix::unistd::Pid;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::time::{Duration, Instant};

const SOCKET: &str = "/run/bramble-notify.sock";
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// A longer time between two checks means that the whole machine was paused or stalled.
const STEP_MAX: Duration = Duration::from_secs(10);

pub struct Liveness {
    socket: UnixDatagram,
    process: Option<Pid>,
    checked_at: Instant,
    silence: Duration,
}

/// Returns the variables that ask bramble to report.
pub fn environment() -> Vec<(&'static str, String)> {
    vec![("NOTIFY_SOCKET", SOCKET.into()), ("WATCHDOG_USEC", TIMEOUT.as_micros().to_string())]
}

impl Liveness {
    /// # Errors
    /// The socket cannot be created.
    pub fn listen() -> io::Result<Self> {
        Self::on(UnixDatagram::bind(SOCKET)?)
    }

    fn on(socket: UnixDatagram) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self { socket, process: None, checked_at: Instant::now(), silence: Duration::ZERO })
    }

    /// Returns `process` once it has been silent for too long. Must be called every few seconds.
    pub fn hung(&mut self, process: Option<Pid>, now: Instant) -> Option<Pid> {
        self.silence += (now - self.checked_at).min(STEP_MAX);
        self.checked_at = now;
        while self.socket.recv(&mut [0; 64]).is_ok() {
            self.silence = Duration::ZERO;
        }
        if std::mem::replace(&mut self.process, process) != process {
            self.silence = Duration::ZERO;
        }
        let hung = process.filter(|_| self.silence >= TIMEOUT)?;
        self.silence = Duration::ZERO;
        Some(hung)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_minute_of_observed_silence_is_a_hang() {
        let (ours, theirs) = UnixDatagram::pair().unwrap();
        let (mut liveness, mut now) = (Liveness::on(ours).unwrap(), Instant::now());
        let mut checks_until_hung = |pid, seconds, checks| {
            (1..=checks).find(|_| {
                now += Duration::from_secs(seconds);
                liveness.hung(Some(Pid::from_raw(pid)), now).is_some()
            })
        };
        assert_eq!(checks_until_hung(7, 5, 10), None);
        theirs.send(b"WATCHDOG=1").unwrap();
        assert_eq!(checks_until_hung(7, 5, 10), None);
        assert_eq!(checks_until_hung(8, 5, 10), None, "a new process starts afresh");
        assert_eq!(checks_until_hung(8, 3600, 1), None, "the machine was paused");
        assert_eq!(checks_until_hung(8, 5, 10), Some(1));
    }
}
