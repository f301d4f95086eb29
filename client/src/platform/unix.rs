//! Linux and macOS.

use super::{InputMode, Ownership};
use nix::sys::termios::{self, LocalFlags, SetArg, Termios};
use std::fs::{self, DirBuilder, Metadata};
use std::io::{self, stdin};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use tokio::net::UnixStream;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub const NULL_DEVICE: &str = "/dev/null";
/// The separator in lists of paths, such as `COMPOSE_FILE`.
pub const PATH_SEPARATOR: &str = ":";

/// Restores the terminal's input mode when dropped.
pub struct ModeGuard(Termios);

impl ModeGuard {
    pub fn set(mode: InputMode) -> io::Result<Self> {
        let original = termios::tcgetattr(stdin())?;
        let mut changed = original.clone();
        let when = match mode {
            InputMode::Raw => {
                termios::cfmakeraw(&mut changed);
                SetArg::TCSANOW
            }
            InputMode::Hidden => {
                changed.local_flags.remove(LocalFlags::ECHO);
                SetArg::TCSAFLUSH
            }
        };
        termios::tcsetattr(stdin(), when, &changed)?;
        Ok(Self(original))
    }
}

impl Drop for ModeGuard {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = termios::tcsetattr(stdin(), SetArg::TCSANOW, &self.0);
    }
}

/// Unix terminals always interpret escape sequences.
pub fn enable_escape_sequences() {}

nix::ioctl_read_bad!(window_size, libc::TIOCGWINSZ, libc::winsize);

/// Returns the terminal's rows and columns.
#[allow(unsafe_code)]
pub fn terminal_size() -> Option<(u16, u16)> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCGWINSZ writes one winsize through the pointer, which lives until the call ends.
    let result = unsafe { window_size(libc::STDIN_FILENO, &raw mut size) };
    (result.is_ok() && size.ws_row > 0).then_some((size.ws_row, size.ws_col))
}

/// Reports changes of the terminal's size.
pub struct Resizes(Signal);

impl Resizes {
    pub fn listen() -> io::Result<Self> {
        signal(SignalKind::window_change()).map(Self)
    }

    pub async fn changed(&mut self) {
        self.0.recv().await;
    }
}

/// Catches SIGINT and SIGTERM.
pub fn shutdown_signals() -> io::Result<ShutdownListeners> {
    Ok((signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?))
}

pub type ShutdownListeners = (Signal, Signal);

/// Keeps the process running when its terminal disconnects.
pub fn ignore_hangup() -> io::Result<()> {
    // tokio never removes a handler.
    signal(SignalKind::hangup()).map(drop)
}

/// Connects to the socket of the node on this host.
pub async fn connect_locally(socket: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(socket).await
}

pub fn hostname() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into()
}

/// Returns the directory for the user's settings, unless `XDG_CONFIG_HOME` names one.
pub fn config_directory() -> Option<PathBuf> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty())?;
    Some(Path::new(&home).join(".config"))
}

/// Creates a directory and its parents, which only this user can read.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Returns the size of standard input, if it is a file.
pub fn input_bytes() -> Option<u64> {
    fs::metadata("/dev/stdin").ok().filter(Metadata::is_file).map(|file| file.len())
}

pub fn ownership(file: &Metadata) -> Ownership {
    Ownership { mode: file.mode() & 0o7777, uid: file.uid().into(), gid: file.gid().into() }
}
