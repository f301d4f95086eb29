//! Translates a Compose service. Most of its keys are `docker run` options under a different name.

use crate::draft::app::{AppDraft, id};
use crate::draft::build::Build;
use crate::draft::file::ComposeFile;
use crate::draft::health;
use crate::error::TranslateError;
use crate::syntax::amounts::flag;
use crate::syntax::words;
use crate::syntax::yaml::{Node, Value, pairs, text};
use bramble_core::model::ReadyWhen;

/// Compose keys whose `docker run` option has a different name.
const RENAMED: [(&str, &str); 10] = [
    ("external_links", "link"),
    ("links", "link"),
    ("mem_limit", "memory"),
    ("mem_reservation", "memory-reservation"),
    ("memswap_limit", "memory-swap"),
    ("network_mode", "network"),
    ("pull_policy", "pull"),
    ("stdin_open", "interactive"),
    ("stop_grace_period", "stop-timeout"),
    ("working_dir", "workdir"),
];
/// Keys that are read together with others.
const DEFERRED: [&str; 5] = ["build", "dockerfile", "platform", "profiles", "x-bramble"];

pub(crate) fn draft(
    name: &str,
    service: &Node,
    file: &ComposeFile<'_>,
) -> Result<AppDraft, TranslateError> {
    let location = format!("services.{name}");
    let Some(entries) = service.mapping() else {
        let problem =
            format!("expected a mapping with keys such as `image: ...`, found {}", service.kind());
        return Err(TranslateError::at(&location, problem));
    };
    let mut draft =
        AppDraft { name: name.into(), group: file.group.clone(), ..AppDraft::default() };
    for (key, value) in entries {
        if !DEFERRED.contains(&key.as_str()) && value.value != Value::Null {
            draft.key(key, value, &format!("{location}.{key}"), file)?;
        }
    }
    let replicas = service.get("deploy").and_then(|deploy| deploy.get("replicas")?.text());
    if replicas.zip(service.get("scale").and_then(Node::text)).is_some_and(|(a, b)| a != b) {
        return Err(TranslateError::at(&location, "scale and deploy.replicas differ: remove one"));
    }
    draft.apply_build(service, &location, file)?;
    if draft.image.is_empty() {
        let hint = if file.project.has_files {
            ""
        } else {
            ". If another file defines it, deploy with `bramble deploy`"
        };
        return Err(TranslateError::at(&location, format!("missing image{hint}")));
    }
    if let Some(extension) = service.get("x-bramble") {
        draft.apply_extension(extension, &format!("{location}.x-bramble"))?;
    }
    let empty = ("entrypoint".to_string(), String::new());
    if draft.args.is_empty() && draft.parameters.contains(&empty) {
        return Err(TranslateError::at(&location, "an empty entrypoint needs a command"));
    }
    // Compose also treats linked services as dependencies.
    for (target, _) in &draft.links {
        let id = id(&file.group, target);
        if file.is_active(target) && !draft.dependencies.contains(&id) {
            draft.dependencies.push(id);
        }
    }
    Ok(draft)
}

impl AppDraft {
    fn key(
        &mut self,
        key: &str,
        value: &Node,
        location: &str,
        file: &ComposeFile<'_>,
    ) -> Result<(), TranslateError> {
        match key {
            "image" => self.set_image(text(value, location)?, location),
            "container_name" => {
                let name = text(value, location)?;
                self.container_name = Some(name.into());
                self.add_alias(name, None);
                Ok(())
            }
            "command" => {
                self.args = self.command(value, location)?;
                Ok(())
            }
            "entrypoint" => self.entrypoint(value, location),
            "environment" | "labels" => {
                let option = if key == "labels" { "label" } else { "env" };
                let pairs = pairs(value, location, "=")?;
                pairs.iter().try_for_each(|pair| self.apply_option(option, pair, location))
            }
            "ports" => {
                self.for_each_item(value, location, |draft, port| draft.port(port, location))
            }
            "volumes" => self.for_each_item(value, location, |draft, volume| {
                draft.volume(volume, location, file)
            }),
            "devices" => {
                self.for_each_item(value, location, |draft, device| draft.device(device, location))
            }
            "secrets" | "configs" => self.for_each_item(value, location, |draft, reference| {
                draft.secret_file(key, reference, location, file)
            }),
            "networks" => {
                self.add_network_aliases(value);
                Ok(())
            }
            "depends_on" => self.depends_on(value, location, file),
            "extra_hosts" | "sysctls" | "ulimits" => self.pairs_of(key, value, location),
            "logging" | "log_driver" => {
                self.logging(value.get("driver").unwrap_or(value).text(), location)
            }
            "healthcheck" => self.healthcheck(value, location),
            "deploy" => self.deploy(value, location),
            "scale" => self.set_replicas(text(value, location)?, location),
            _ => self.option(key, value, location),
        }
    }

    /// Applies a key that maps directly to a `docker run` option. The value may be a scalar or a
    /// list.
    fn option(&mut self, key: &str, value: &Node, location: &str) -> Result<(), TranslateError> {
        let renamed = RENAMED.iter().find(|(compose_key, _)| *compose_key == key);
        let option = renamed.map_or_else(|| key.replace('_', "-"), |(_, option)| (*option).into());
        let mut values = value.items().iter().map(|item| text(item, location));
        values.try_for_each(|value| self.apply_option(&option, value?, location))
    }

    fn logging(&mut self, driver: Option<&str>, location: &str) -> Result<(), TranslateError> {
        match driver {
            Some("none") => return self.parameter("log-driver", "none", location),
            None | Some("" | "json-file" | "local") => {}
            Some(_) => self.notes.ignore(
                location.to_string(),
                "bramble stores and rotates the output of every task; see `bramble logs`.",
            ),
        }
        Ok(())
    }

    /// Calls `apply` for each item of a list.
    fn for_each_item(
        &mut self,
        value: &Node,
        location: &str,
        apply: impl Fn(&mut AppDraft, &Node) -> Result<(), TranslateError>,
    ) -> Result<(), TranslateError> {
        let Value::List(items) = &value.value else {
            let problem =
                format!("expected a list (lines that start with `- `), found {}", value.kind());
            return Err(TranslateError::at(location, problem));
        };
        items.iter().try_for_each(|item| apply(self, item))
    }

    /// Handles `build` and `platform`. An unnamed image gets the name that Compose would generate.
    fn apply_build(
        &mut self,
        service: &Node,
        location: &str,
        file: &ComposeFile<'_>,
    ) -> Result<(), TranslateError> {
        if self.image.is_empty() && service.get("build").is_some() {
            self.image = format!("{}-{}", &file.group[1..], self.name.to_ascii_lowercase());
        }
        self.build = Build::of(service, (self.id(), &self.image), &format!("{location}.build"))?;
        match &self.build {
            Some(build) if !file.project.has_files => self.notes.add(format!(
                "{location}.build: only `bramble deploy` builds images. Use it, or run `{}`",
                build.commands()
            )),
            None if service.get("platform").is_some() => {
                self.apply_option("platform", "", &format!("{location}.platform"))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the arguments of a command. The command is not run through a shell.
    fn command(&mut self, value: &Node, location: &str) -> Result<Vec<String>, TranslateError> {
        let Value::Text(line) = &value.value else { return strings(value, location) };
        let (words, truncated) =
            words::split(line).map_err(|error| TranslateError::at(location, error.to_string()))?;
        if truncated {
            self.notes.add(format!(
                "{location}: the text after {words:?} requires a shell. Use [\"sh\", \"-c\", \
                 \"...\"]"
            ));
        }
        Ok(words)
    }

    fn entrypoint(&mut self, value: &Node, location: &str) -> Result<(), TranslateError> {
        let mut words = self.command(value, location)?.into_iter();
        self.apply_option("entrypoint", &words.next().unwrap_or_default(), location)?;
        self.entrypoint = words.collect();
        Ok(())
    }

    fn pairs_of(&mut self, key: &str, value: &Node, location: &str) -> Result<(), TranslateError> {
        let (option, separator) = match key {
            "extra_hosts" => ("add-host", ":"),
            "sysctls" => ("sysctl", "="),
            _ => ("ulimit", "="),
        };
        pairs(value, location, separator)?
            .iter()
            .try_for_each(|pair| self.apply_option(option, pair, location))
    }

    /// Adds the service's aliases from all of its networks.
    fn add_network_aliases(&mut self, value: &Node) {
        let networks = value.mapping().unwrap_or_default();
        for (key, network) in networks {
            let aliases = network.get("aliases").map(Node::texts).unwrap_or_default();
            aliases.into_iter().for_each(|alias| self.add_alias(alias, Some(key)));
        }
    }

    fn depends_on(
        &mut self,
        value: &Node,
        location: &str,
        file: &ComposeFile<'_>,
    ) -> Result<(), TranslateError> {
        let table = value.mapping().unwrap_or_default();
        let names = value.texts().into_iter().chain(table.iter().map(|(name, _)| name.as_str()));
        for name in names {
            let setting =
                |key: &str| value.get(name).and_then(|settings| settings.get(key)?.text());
            if !file.is_active(name) {
                let is_optional = setting("required").and_then(flag) == Some(false);
                if !is_optional && !file.project.inactive.contains(name) {
                    return Err(TranslateError::at(location, format!("unknown service {name}")));
                }
                if !is_optional {
                    self.notes.ignore(format!("{location} {name}"), "Its profile is not active.");
                }
                continue;
            }
            let condition = match setting("condition") {
                Some("service_completed_successfully") => ReadyWhen::Completed,
                Some("service_healthy") => ReadyWhen::Healthy,
                None | Some("service_started") => ReadyWhen::Started,
                Some(other) => {
                    let problem = format!(
                        "unknown condition {other}: use service_started, service_healthy or \
                         service_completed_successfully"
                    );
                    return Err(TranslateError::at(location, problem));
                }
            };
            let id = id(&file.group, name);
            self.lifecycle.conditions.push((id.clone(), condition));
            if id == self.id() {
                return Err(TranslateError::at(location, "a service cannot depend on itself"));
            }
            if !self.dependencies.contains(&id) {
                self.dependencies.push(id);
            }
        }
        Ok(())
    }

    fn healthcheck(&mut self, value: &Node, location: &str) -> Result<(), TranslateError> {
        for (key, value) in value.mapping().unwrap_or_default() {
            let location = format!("{location}.{key}");
            match key.as_str() {
                "test" => self.test(value, &location)?,
                "interval" | "timeout" | "retries" | "start_period" => {
                    let option = format!("health-{}", key.replace('_', "-"));
                    self.apply_option(&option, text(value, &location)?, &location)?;
                }
                "disable" if flag(text(value, &location)?) == Some(true) => {
                    self.health.disable();
                    return Ok(());
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn test(&mut self, value: &Node, location: &str) -> Result<(), TranslateError> {
        let line = match &value.value {
            Value::Text(line) => line.clone(),
            _ => {
                let words = strings(value, location)?;
                match words.split_first() {
                    Some((kind, _)) if kind == "NONE" => {
                        return self.apply_option("no-healthcheck", "true", location);
                    }
                    Some((kind, rest)) if kind == "CMD-SHELL" => rest.join(" "),
                    Some((kind, rest)) if kind == "CMD" => health::line(rest),
                    _ => {
                        return Err(TranslateError::at(
                            location,
                            "the list must start with CMD or CMD-SHELL",
                        ));
                    }
                }
            }
        };
        self.apply_option("health-cmd", &line, location)
    }
}

/// Returns the items of a list, all of which must be strings.
fn strings(node: &Node, location: &str) -> Result<Vec<String>, TranslateError> {
    let Value::List(items) = &node.value else {
        return Err(TranslateError::at(
            location,
            format!("expected a string or a list, found {}", node.kind()),
        ));
    };
    items.iter().map(|item| text(item, location).map(str::to_string)).collect()
}
