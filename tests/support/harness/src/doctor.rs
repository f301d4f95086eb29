//! Assertions about `bramble doctor`, which must report a problem for as long as it persists.

use crate::{Node, eventually};

impl Node {
    /// Waits until `doctor` exits with 1 and prints `fault`; returns its output.
    pub fn doctor_reports(&self, fault: &str) -> String {
        let mut last = String::new();
        eventually(&format!("doctor reports {fault:?}"), || {
            let (code, report) = self.doctor();
            if report != last {
                println!("doctor: {report}");
                last.clone_from(&report);
            }
            (code == Some(1) && report.contains(fault)).then_some(report)
        })
    }

    /// Waits until `doctor` exits with 0.
    pub fn doctor_passes(&self) {
        let mut last = String::new();
        eventually("doctor finds nothing", || {
            let (code, report) = self.doctor();
            if code != Some(0) && report != last {
                println!("doctor: {report}");
                last = report;
            }
            (code == Some(0)).then_some(())
        });
    }

    /// The exit code and the output of `bramble doctor`.
    pub fn doctor(&self) -> (Option<i32>, String) {
        let output = self.bramble(&["doctor"]);
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// The output of a command that must succeed.
    pub fn succeeds(&self, arguments: &[&str]) -> String {
        let output = self.bramble(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command that works on the data directory, such as `restore`; it must succeed.
    pub fn offline(&self, arguments: &[&str]) -> String {
        let data_dir = self.data_dir().display().to_string();
        self.succeeds(&[arguments, &["--data-dir", &data_dir]].concat())
    }
}
