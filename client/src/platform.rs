//! The operating system interfaces that differ between Unix and Windows.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

/// How the terminal handles input.
#[derive(Clone, Copy, Debug)]
pub enum InputMode {
    /// Every key is passed on at once, including Ctrl-C.
    Raw,
    /// Lines are read without echo.
    Hidden,
}

/// The attributes that a local file gets in a container.
pub struct Ownership {
    pub mode: u32,
    pub uid: u64,
    pub gid: u64,
}
