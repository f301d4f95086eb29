//! Shows the progress of long work, as steps or bytes; shows nothing without a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar, which is removed when this is dropped.
pub struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// A bar for a number of steps with names.
    pub fn steps(steps: u64) -> Progress {
        Progress::with(ProgressBar::new(steps), "{bar:32} {pos}/{len} {wide_msg}")
    }

    /// A bar for a number of bytes.
    pub fn bytes(bytes: u64, what: &'static str) -> Progress {
        let bar = ProgressBar::new(bytes).with_message(what);
        Progress::with(bar, "{bar:32} {bytes}/{total_bytes} {eta} {wide_msg}")
    }

    pub fn hidden() -> Progress {
        Progress { bar: ProgressBar::hidden() }
    }

    fn with(bar: ProgressBar, form: &str) -> Progress {
        match ProgressStyle::with_template(form) {
            Ok(style) => Progress { bar: bar.with_style(style) },
            Err(_) => Progress { bar },
        }
    }

    /// Shows that the next step begins.
    pub fn step(&self, name: &'static str) {
        self.bar.set_message(name);
        self.bar.inc(1);
    }

    /// Sets the status message.
    pub fn set_message(&self, text: String) {
        self.bar.set_message(text);
    }

    /// Prints a line above the bar, which remains.
    pub fn println(&self, line: &str) {
        self.bar.suspend(|| println!("{line}"));
    }

    pub fn advance(&self, bytes: u64) {
        self.bar.inc(bytes);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
