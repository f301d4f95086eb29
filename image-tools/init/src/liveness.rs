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
    /// `None` until the process has reported, which a custom image's older bramble never does.
    silence: Option<Duration>,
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
        Ok(Self { socket, process: None, checked_at: Instant::now(), silence: None })
    }

    /// Returns `process` once it has been silent for too long. Must be called every few seconds.
    pub fn hung(&mut self, process: Option<Pid>, now: Instant) -> Option<Pid> {
        let step = (now - std::mem::replace(&mut self.checked_at, now)).min(STEP_MAX);
        let is_same = std::mem::replace(&mut self.process, process) == process;
        self.silence = self.silence.filter(|_| is_same).map(|silence| silence + step);
        while self.socket.recv(&mut [0; 64]).is_ok() {
            self.silence = Some(Duration::ZERO);
        }
        self.silence.take_if(|silence| *silence >= TIMEOUT).and(process)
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
        for _ in 0..2 {
            theirs.send(b"WATCHDOG=1").unwrap();
            assert_eq!(checks_until_hung(7, 5, 10), None);
        }
        assert_eq!(checks_until_hung(8, 5, 100), None, "this process has never reported");
        theirs.send(b"WATCHDOG=1").unwrap();
        assert_eq!(checks_until_hung(8, 5, 10), None);
        assert_eq!(checks_until_hung(8, 3600, 1), None, "the machine was paused");
        assert_eq!(checks_until_hung(8, 5, 10), Some(1));
    }
}
