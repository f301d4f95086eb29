//! Health checks of Docker, which run a command in the container.

use serde_json::{Value, json};

/// Docker's defaults. Seconds.
const INTERVAL: u64 = 30;
const TIMEOUT: u64 = 30;
/// Marathon's defaults. Seconds.
const GRACE: u64 = 300;
const DELAY: u64 = 15;

#[derive(Clone, Debug, Default)]
pub(crate) struct Health {
    /// A line for the shell.
    pub command: Option<String>,
    pub interval: Option<u64>,
    pub timeout: Option<u64>,
    pub start_period: Option<u64>,
    pub retries: Option<u32>,
}

impl Health {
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
        // Other apps may wait for the first success.
        if interval < DELAY {
            check["delaySeconds"] = interval.into();
        }
        if let Some(retries) = self.retries.filter(|retries| *retries > 0) {
            check["maxConsecutiveFailures"] = retries.into();
        }
        // Docker keeps a slow-starting container but bramble would kill it, so never shorten the
        // default grace period.
        if let Some(grace) = self.start_period.filter(|period| *period > GRACE) {
            check["gracePeriodSeconds"] = grace.into();
        }
        Some(check)
    }
}

/// One line for the shell from the words of a command.
pub(crate) fn line(words: &[String]) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-./:=@%+,".contains(c);
    let quoted = |word: &String| match !word.is_empty() && word.chars().all(plain) {
        true => word.clone(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}
