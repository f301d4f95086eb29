//! Progress bars for long operations, counted in steps or bytes. They are hidden without a
//! terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// A progress bar that is cleared on drop.
pub struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// Creates a bar that counts named steps.
    pub fn steps(steps: u64) -> Progress {
        Progress::with(ProgressBar::new(steps), "{bar:32} {pos}/{len} {wide_msg}")
    }

    /// Creates a bar that counts bytes.
    pub fn bytes(bytes: u64, label: &'static str) -> Progress {
        let bar = ProgressBar::new(bytes).with_message(label);
        Progress::with(bar, "{bar:32} {bytes}/{total_bytes} {eta} {wide_msg}")
    }

    pub fn hidden() -> Progress {
        Progress { bar: ProgressBar::hidden() }
    }

    fn with(bar: ProgressBar, template: &str) -> Progress {
        match ProgressStyle::with_template(template) {
            Ok(style) => Progress { bar: bar.with_style(style) },
            Err(_) => Progress { bar },
        }
    }

    /// Advances to the next step and shows its name.
    pub fn step(&self, name: &'static str) {
        self.bar.set_message(name);
        self.bar.inc(1);
    }

    /// Sets the status message.
    pub fn set_message(&self, text: String) {
        self.bar.set_message(text);
    }

    /// Prints a line above the bar without clearing the bar.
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
