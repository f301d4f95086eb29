//! The settings of trial mode (`--isolation none`). Its tasks have all rights of the node's user, so
//! the node must not be reachable from other hosts.

use super::{DATA_DIR, NodeConfig, Settings};
use anyhow::{Context, Result, ensure};
use bramble_client::api::trial_data_dir;
use bramble_protocol::executor::Isolation;
use std::net::SocketAddr;
use std::path::Path;

const ORIGIN: &str = "isolation none";
/// The defaults that differ, besides the directories. A real node on the host may have the usual QUIC port.
const DEFAULTS: [(&str, &str); 5] = [
    ("http", "127.0.0.1:8080"),
    ("quic", "127.0.0.1:0"),
    ("advertise-host", "127.0.0.1"),
    ("dns", "off"),
    ("service-ports", "off"),
];
/// The settings that can have only one value, each with the reason.
const FIXED: [(&str, &str, &str); 6] = [
    ("open-api", "false", "other users could run commands as you"),
    ("token", "", "a trial node cannot join a cluster"),
    ("join", "", "a trial node cannot join a cluster"),
    ("founding", "", "a trial node cannot bootstrap a cluster"),
    ("dns", "off", "a trial node has no gateway"),
    ("service-ports", "off", "a trial node has no gateway"),
];
const LISTEN_ADDRESSES: [&str; 4] = ["http", "chronos", "mesos", "quic"];

impl NodeConfig {
    /// Points out this user's trial node to a command that acts on the default node. After `make run`, the
    /// user has never typed the flag.
    ///
    /// # Errors
    /// The trial node is the only one.
    pub fn mention_trial_node(&self, subcommand: &str) -> Result<()> {
        let trial = trial_data_dir(|key| std::env::var(key).ok());
        if self.data_dir == Path::new(DATA_DIR)
            && trial.is_some_and(|path| Path::new(&path).exists())
        {
            let advice =
                format!("For your trial node, run `bramble {subcommand} --isolation none`");
            ensure!(self.data_dir.exists(), "there is no node in {DATA_DIR}. {advice}");
            bramble_client::note!("note: this applies to the node in {DATA_DIR}. {advice}");
        }
        Ok(())
    }
}

impl Settings {
    pub(super) fn is_trial(&self) -> bool {
        self.get("isolation") == "none"
    }

    pub(super) fn apply_trial_defaults(
        &mut self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<()> {
        if self.is_default("data-dir") {
            let directory = trial_data_dir(variable)
                .context("HOME is not set. Choose a directory with --data-dir")?;
            self.replace_default("data-dir", directory);
        }
        self.replace_default("run-dir", format!("{}/run", self.get("data-dir")));
        for (key, value) in DEFAULTS {
            self.replace_default(key, value.into());
        }
        Ok(())
    }

    fn replace_default(&mut self, key: &'static str, value: String) {
        if self.is_default(key) {
            self.values.insert(key, (value, ORIGIN.into()));
        }
    }

    /// Parses the setting, and checks that the others agree with it.
    pub(super) fn isolation(&self) -> Result<Isolation> {
        if !self.is_trial() {
            return self.read(&super::table::ISOLATION, |text| {
                (text == "containers")
                    .then_some(Isolation::Containers)
                    .ok_or("expected containers or none")
            });
        }
        for (key, value, reason) in FIXED {
            ensure!(
                self.get(key) == value,
                "{key} cannot be set with --isolation none, because {reason}"
            );
        }
        for key in LISTEN_ADDRESSES {
            let mut addresses = self
                .get(key)
                .split(',')
                .flat_map(str::split_whitespace)
                .filter_map(|text| text.parse::<SocketAddr>().ok());
            ensure!(
                addresses.all(|address| address.ip().is_loopback()),
                "with --isolation none, {key} must be a loopback address, such as 127.0.0.1:PORT"
            );
        }
        ensure!(
            Path::new(self.get("data-dir")) != Path::new(DATA_DIR),
            "{DATA_DIR} is reserved for a node with containers. With --isolation none, omit data-dir"
        );
        Ok(Isolation::None)
    }
}
