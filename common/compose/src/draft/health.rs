//! Translates Docker health checks, which run a command in the container.

use serde_json::{Value, json};

/// Docker's defaults, in seconds.
const INTERVAL: u64 = 30;
const TIMEOUT: u64 = 30;
const START_INTERVAL: u64 = 5;
const RETRIES: u32 = 3;
/// Marathon's defaults, in seconds.
const GRACE: u64 = 300;
const DELAY: u64 = 15;

#[derive(Clone, Debug, Default)]
pub(crate) struct Health {
    /// The shell command to run.
    pub command: Option<String>,
    pub interval: Option<u64>,
    pub timeout: Option<u64>,
    pub start_period: Option<u64>,
    pub retries: Option<u32>,
    /// Whether the image's check is disabled too.
    pub is_disabled: bool,
    /// Whether an unhealthy task keeps running, as in Docker.
    pub only_reports: bool,
}

impl Health {
    pub(crate) fn disable(&mut self) {
        (self.command, self.is_disabled) = (None, true);
    }

    pub(crate) fn json(&self) -> Option<Value> {
        let command = self.command.as_ref()?;
        let interval = self.interval.filter(|interval| *interval > 0).unwrap_or(INTERVAL);
        let timeout = self.timeout.filter(|timeout| *timeout > 0).unwrap_or(TIMEOUT);
        let mut check = json!({
            "protocol": "COMMAND",
            "command": { "value": command },
            "intervalSeconds": interval,
            "timeoutSeconds": timeout,
        });
        // Run the first check early, because dependent apps may be waiting for it to pass.
        if interval < DELAY {
            check["delaySeconds"] = interval.into();
        }
        if let Some(retries) = self.retries.filter(|retries| *retries > 0) {
            check["maxConsecutiveFailures"] = retries.into();
        }
        if self.only_reports {
            check["maxConsecutiveFailures"] =
                self.retries.filter(|retries| *retries > 0).unwrap_or(RETRIES).into();
            check["gracePeriodSeconds"] = self.start_period.unwrap_or_default().into();
            // Docker's first check comes after one interval, or earlier within a start period.
            check["delaySeconds"] =
                self.start_period.map_or(interval, |_| interval.min(START_INTERVAL)).into();
            return Some(check);
        }
        // Never shorten the default grace period: Docker leaves a slow-starting container running,
        // but bramble would kill it.
        if let Some(grace) = self.start_period.filter(|period| *period > GRACE) {
            check["gracePeriodSeconds"] = grace.into();
        }
        Some(check)
    }
}

/// Joins arguments into a shell command line, quoting them as needed.
pub(crate) fn line(words: &[String]) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "_-./:=@%+,".contains(c);
    let quoted = |word: &String| {
        if !word.is_empty() && word.chars().all(is_safe) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}
