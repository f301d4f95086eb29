//! Windows.

use super::{InputMode, Ownership};
use crossterm_winapi::{ConsoleMode, Handle, ScreenBuffer};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::windows::io::AsHandle;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};

pub const NULL_DEVICE: &str = "NUL";
/// The separator in lists of paths, such as `COMPOSE_FILE`.
pub const PATH_SEPARATOR: &str = ";";

// Flags of `SetConsoleMode`.
const ENABLE_PROCESSED_INPUT: u32 = 0x1;
const ENABLE_LINE_INPUT: u32 = 0x2;
const ENABLE_ECHO_INPUT: u32 = 0x4;
const ENABLE_VIRTUAL_TERMINAL_INPUT: u32 = 0x200;
const ENABLE_VIRTUAL_TERMINAL_PROCESSING: u32 = 0x4;

/// Windows reports a new size only among the input events, so the size is polled.
const RESIZE_INTERVAL: Duration = Duration::from_millis(250);

/// Restores the console's input mode when dropped.
pub struct ModeGuard {
    console: ConsoleMode,
    original: u32,
}

impl ModeGuard {
    pub fn set(mode: InputMode) -> io::Result<Self> {
        let console = ConsoleMode::from(Handle::current_in_handle()?);
        let original = console.mode()?;
        let cooked = ENABLE_PROCESSED_INPUT | ENABLE_LINE_INPUT | ENABLE_ECHO_INPUT;
        console.set_mode(match mode {
            InputMode::Raw => (original & !cooked) | ENABLE_VIRTUAL_TERMINAL_INPUT,
            InputMode::Hidden => original & !ENABLE_ECHO_INPUT,
        })?;
        Ok(Self { console, original })
    }
}

impl Drop for ModeGuard {
    fn drop(&mut self) {
        // Fails only if the console is gone.
        let _ = self.console.set_mode(self.original);
    }
}

/// Makes the console interpret the escape sequences for colours and cursor movement.
pub fn enable_escape_sequences() {
    // Fails if the process has no console.
    let _ = Handle::current_out_handle()
        .map(ConsoleMode::from)
        .and_then(|console| console.set_mode(console.mode()? | ENABLE_VIRTUAL_TERMINAL_PROCESSING));
}

/// Returns the console's rows and columns.
pub fn terminal_size() -> Option<(u16, u16)> {
    let window = ScreenBuffer::current().and_then(|buffer| buffer.info()).ok()?.terminal_window();
    let length = |first: i16, last: i16| u16::try_from(last - first + 1).ok();
    length(window.top, window.bottom).zip(length(window.left, window.right))
}

/// Reports changes of the console's size.
pub struct Resizes(Option<(u16, u16)>);

impl Resizes {
    pub fn listen() -> io::Result<Self> {
        Ok(Self(terminal_size()))
    }

    pub async fn changed(&mut self) {
        while terminal_size() == self.0 {
            tokio::time::sleep(RESIZE_INTERVAL).await;
        }
        self.0 = terminal_size();
    }
}

/// Catches Ctrl-C and Ctrl-Break.
pub fn shutdown_signals() -> io::Result<ShutdownListeners> {
    Ok((ctrl_c()?, ctrl_break()?))
}

pub type ShutdownListeners = (CtrlC, CtrlBreak);

/// Does nothing, because Windows always ends a process whose console is closed.
pub fn ignore_hangup() -> io::Result<()> {
    Ok(())
}

/// Fails, because no node runs on Windows.
pub async fn connect_locally(_socket: &Path) -> io::Result<TcpStream> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn hostname() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

/// Returns the directory for the user's settings, unless `XDG_CONFIG_HOME` names one.
pub fn config_directory() -> Option<PathBuf> {
    std::env::var_os("APPDATA").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Creates a directory and its parents. In the user's profile, they inherit private permissions.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Returns the size of standard input, if it is a file.
pub fn input_bytes() -> Option<u64> {
    let input = File::from(io::stdin().as_handle().try_clone_to_owned().ok()?);
    input.metadata().ok().map(|file| file.len()).filter(|bytes| *bytes > 0)
}

/// Windows files have no execute permission, so all files get it, as in a Docker build context.
pub fn ownership(_file: &Metadata) -> Ownership {
    Ownership { mode: 0o755, uid: 0, gid: 0 }
}
