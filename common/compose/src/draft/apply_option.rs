//! Applies one `docker run` option to an app. Compose keys are mapped to the same options.

use crate::draft::app::AppDraft;
use crate::draft::options::{Handling, handling};
use crate::error::TranslateError;
use crate::notes::Topic;
use crate::syntax::amounts::{cpus, flag, mib, seconds};
use crate::syntax::mount::Mount;
use crate::syntax::ports::{self, Port, PortError};

/// Default `--cpu-period` in microseconds, which `--cpu-quota` is relative to.
const PERIOD: f64 = 100_000.0;
/// Maximum number of ports per container. More than this indicates a mistake.
const PORTS_MAX: usize = 500;

impl AppDraft {
    /// Applies the option `name`. `location` is the option as the user wrote it, for use in
    /// messages.
    pub(crate) fn apply_option(
        &mut self,
        name: &str,
        value: &str,
        location: &str,
    ) -> Result<(), TranslateError> {
        match handling(name) {
            None => return Err(TranslateError::UnknownOption(location.into())),
            Some(Handling::NoOp) => return Ok(()),
            Some(Handling::Unsupported(note)) => {
                let value = if value == "true" { "" } else { value };
                self.notes.add(format!("{location} {value}").trim_end().to_string() + ": " + note);
                return Ok(());
            }
            Some(Handling::Parameter) => return self.parameter(name, value, location),
            Some(Handling::Field) => {}
        }
        match name {
            "name" => self.name = value.trim_start_matches('/').into(),
            "env" => self.variable(value, location)?,
            "tz" => drop(self.env.insert("TZ".into(), value.into())),
            "label" => {
                let (key, value) = value.split_once('=').unwrap_or((value, ""));
                self.labels.insert(key.into(), value.into());
            }
            "publish" => {
                let ports = self.ports(ports::published(value), &format!("{location} {value}"))?;
                for port in ports {
                    // A published port has both address families.
                    let is_same = |other: &Port| {
                        *other == Port { address: other.address, ..port.clone() }
                            && other.is_local() == port.is_local()
                    };
                    if !self.published.iter().any(is_same) {
                        self.published.push(port);
                    }
                }
            }
            "expose" => {
                let ports = self.ports(ports::exposed(value), &format!("{location} {value}"))?;
                self.exposed.extend(ports);
            }
            "volume" => self.mount(&Mount::checked_short(value, location)?, location)?,
            "mount" => self.mount(&Mount::long(value), location)?,
            "link" => {
                let (target, alias) = value.split_once(':').unwrap_or((value, value));
                self.links.push((target.into(), alias.into()));
            }
            "net" | "network" => self.join(value, location)?,
            "net-alias" | "network-alias" => self.add_alias(value, None),
            "entrypoint" => self.parameters.push(("entrypoint".into(), value.into())),
            _ => return self.apply_typed_option(name, value, location),
        }
        Ok(())
    }

    pub(crate) fn set_image(&mut self, image: &str, location: &str) -> Result<(), TranslateError> {
        let image = image.trim();
        let is_malformed =
            image.is_empty() || image.ends_with([':', '/', '@']) || image.starts_with(':');
        if is_malformed || image.contains(char::is_whitespace) || image.contains("//") {
            return Err(TranslateError::at(location, format!("invalid image name {image:?}")));
        }
        self.image = image.into();
        Ok(())
    }

    fn apply_typed_option(
        &mut self,
        name: &str,
        value: &str,
        location: &str,
    ) -> Result<(), TranslateError> {
        let invalid = |expected_format: &str| {
            TranslateError::at(location, format!("invalid value {value:?}: use {expected_format}"))
        };
        let size = || mib(value).ok_or_else(|| invalid("a size like 512m"));
        let cores = || cpus(value).ok_or_else(|| invalid("a number of cores like 0.5"));
        let time = || seconds(value).ok_or_else(|| invalid("a time like 30s"));
        // A value of 0 means no limit.
        let is_zero = value.trim() == "0";
        match name {
            "memory" | "memory-reservation" | "cpus" | "cpu-quota" | "cpu-period" if is_zero => {}
            "memory" => self.mem.limit = Some(size()?),
            "memory-reservation" => self.mem.reserved = Some(size()?),
            "cpus" => self.cpus.limit = Some(cores()?),
            "cpu-quota" | "cpu-period" => self.quota(name, value, location)?,
            "stop-timeout" => self.kill_grace = Some(time()?),
            "health-interval" => self.health.interval = Some(time()?),
            "health-timeout" => self.health.timeout = Some(time()?),
            "health-start-period" => self.health.start_period = Some(time()?),
            "health-retries" => {
                let retries = value.trim().parse().map_err(|_| invalid("a number"))?;
                self.health.retries = Some(retries);
            }
            "health-cmd" => {
                self.health.command = Some(value.into()).filter(|line: &String| !line.is_empty());
            }
            "pull" => self.pull = value == "always",
            "restart" if value == "no" || value.starts_with("on-failure") => {
                self.lifecycle.finishes = Some(format!("{location} {value}"));
                self.lifecycle.never_restarts = value == "no";
                if let Some((_, count)) = value.split_once(':') {
                    self.lifecycle.restart_attempts =
                        count.parse().map_err(|_| invalid("on-failure and a number"))?;
                }
            }
            "restart" => self.lifecycle.always_restarts = true,
            _ => self.apply_flag(name, flag(value).ok_or_else(|| invalid("true or false"))?),
        }
        Ok(())
    }

    fn apply_flag(&mut self, name: &str, on: bool) {
        match name {
            "tty" => self.tty = on,
            "publish-all" if on => self.notes.add(
                "--publish-all: an image's ports are not known before it runs. Publish each \
                 port with --publish",
            ),
            "no-healthcheck" if on => self.health.disable(),
            "interactive" => self.interactive = on,
            "privileged" => {
                self.privileged = on;
                if on {
                    let item = format!("{} (privileged)", self.name);
                    self.notes.list(Topic::Privileged, item);
                }
            }
            _ => {}
        }
    }

    /// Sets `NAME=VALUE`. A name without a value would be read from the user's shell, so it is
    /// reported as unset.
    fn variable(&mut self, text: &str, location: &str) -> Result<(), TranslateError> {
        match text.split_once('=') {
            Some(("", _)) => {
                return Err(TranslateError::at(location, format!("{text:?} has no name")));
            }
            Some((name, value)) => {
                self.env.insert(name.into(), value.into());
            }
            None if location.starts_with("--") => self.notes.list(Topic::Unset, text),
            // Compose passes such a variable on only if the shell has it.
            None => {}
        }
        Ok(())
    }

    fn ports(
        &mut self,
        parsed: Result<Vec<Port>, PortError>,
        location: &str,
    ) -> Result<Vec<Port>, TranslateError> {
        match parsed {
            Ok(ports) => {
                if self.published.len() + self.exposed.len() > PORTS_MAX {
                    Err(TranslateError::at(location, format!("more than {PORTS_MAX} ports")))
                } else {
                    Ok(ports)
                }
            }
            Err(PortError::Invalid(problem)) => Err(TranslateError::at(location, problem)),
            Err(PortError::Unsupported(reason)) => {
                self.notes.add(format!("{location}: ignored: {reason}"));
                Ok(Vec::new())
            }
        }
    }

    /// Converts `--cpu-quota` and `--cpu-period` into a CPU limit.
    fn quota(&mut self, name: &str, value: &str, location: &str) -> Result<(), TranslateError> {
        let number = value.trim().parse::<i64>();
        let number = number
            .map_err(|_| TranslateError::at(location, format!("invalid number {value:?}")))?;
        match name {
            "cpu-quota" if number > 0 => self.quota = Some(number as f64),
            "cpu-period" if number > 0 => self.period = Some(number as f64),
            _ => {}
        }
        let cores = self.quota.map(|quota| quota / self.period.unwrap_or(PERIOD));
        if let Some(cores) = cores.and_then(|cores| cpus(&format!("{cores:.3}"))) {
            self.cpus.limit = Some(cores);
        }
        Ok(())
    }
}
