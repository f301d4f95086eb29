//! Translates a Compose service. Most of its keys are `docker run` options under a different name.

use crate::amounts::{cpus, flag};
use crate::app::{AppDraft, id};
use crate::error::TranslateError;
use crate::file::ComposeFile;
use crate::health;
use crate::long_syntax::{pairs, text};
use crate::notes::Topic;
use crate::options::{Handling, handling};
use crate::words;
use crate::yaml::{Node, Value};

/// Compose keys whose `docker run` option has a different name.
const RENAMED: [(&str, &str); 17] = [
    ("cgroup", "cgroupns"),
    ("cpuset", "cpuset-cpus"),
    ("device_cgroup_rules", "device-cgroup-rule"),
    ("external_links", "link"),
    ("links", "link"),
    ("logging", "log-driver"),
    ("mem_limit", "memory"),
    ("mem_reservation", "memory-reservation"),
    ("mem_swappiness", "memory-swappiness"),
    ("memswap_limit", "memory-swap"),
    ("network_mode", "network"),
    ("pull_policy", "pull"),
    ("stdin_open", "interactive"),
    ("stop_grace_period", "stop-timeout"),
    ("userns_mode", "userns"),
    ("working_dir", "workdir"),
    ("blkio_config", "blkio-weight"),
];
/// Keys that have no effect on a running app.
const IGNORED_KEYS: [&str; 6] =
    ["annotations", "attach", "develop", "extends", "profiles", "dockerfile"];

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
        if key.starts_with("x-") || value.value == Value::Null {
            continue;
        }
        draft.key(key, value, &format!("{location}.{key}"), file)?;
    }
    if draft.image.is_empty() {
        let from_file = service.get("extends").is_some_and(|extends| extends.get("file").is_some());
        let problem = match from_file {
            true => {
                "the image is defined in another file, which is not read. Use `docker \
                 compose config` to merge the files"
            }
            false => "missing image",
        };
        return Err(TranslateError::at(&location, problem));
    }
    let empty = ("entrypoint".to_string(), String::new());
    if draft.args.is_empty() && draft.parameters.contains(&empty) {
        return Err(TranslateError::at(&location, "an empty entrypoint needs a command"));
    }
    // Compose also treats linked services as dependencies.
    for (target, _) in &draft.links {
        let id = id(&file.group, target);
        if file.services.contains(target) && !draft.dependencies.contains(&id) {
            draft.dependencies.push(id);
        }
    }
    draft.secrets_as_variables();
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
            "build" => self.apply_build(location, file),
            "container_name" => {
                self.add_alias(text(value, location)?, None);
                Ok(())
            }
            "command" => {
                self.args = self.command(value, location)?;
                Ok(())
            }
            "entrypoint" => self.entrypoint(value, location),
            "environment" => self.environment(value, location, file),
            "labels" => {
                let pairs = pairs(value, location, "=")?;
                pairs.iter().try_for_each(|pair| self.apply_option("label", pair, location))
            }
            "env_file" | "label_file" => {
                self.notes.list(Topic::ExternalFiles, location);
                Ok(())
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
            "healthcheck" => self.healthcheck(value, location),
            "deploy" => self.deploy(value, location),
            "scale" => self.set_replicas(text(value, location)?, location),
            "post_start" | "pre_stop" => {
                self.notes.add(format!(
                    "{location}: lifecycle hooks are not supported: ignored. Run the commands from \
                     the container's entrypoint"
                ));
                Ok(())
            }
            _ if IGNORED_KEYS.contains(&key) => Ok(()),
            _ => self.option(key, value, location),
        }
    }

    /// Applies a key that maps directly to a `docker run` option. The value may be a scalar or a
    /// list.
    fn option(&mut self, key: &str, value: &Node, location: &str) -> Result<(), TranslateError> {
        let renamed = RENAMED.iter().find(|(compose_key, _)| *compose_key == key);
        let option = renamed.map_or_else(|| key.replace('_', "-"), |(_, option)| (*option).into());
        match handling(&option) {
            None => {
                self.notes.add(format!("{location}: unknown Compose key: ignored"));
                Ok(())
            }
            Some(Handling::NoOp | Handling::Unsupported(_)) => {
                self.apply_option(&option, "", location)
            }
            Some(_) => match &value.value {
                Value::List(items) => items.iter().try_for_each(|item| {
                    self.apply_option(&option, text(item, location)?, location)
                }),
                _ => self.apply_option(&option, text(value, location)?, location),
            },
        }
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

    /// Handles `build`, using the image name that Compose would generate.
    fn apply_build(
        &mut self,
        location: &str,
        file: &ComposeFile<'_>,
    ) -> Result<(), TranslateError> {
        if self.image.is_empty() {
            self.image = format!("{}-{}", file.group.trim_start_matches('/'), self.name);
        }
        self.notes.add(format!(
            "{location}: bramble does not build images. Run `docker compose build`, then \
             `docker save {} | sudo bramble load -`",
            self.image
        ));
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

    fn environment(
        &mut self,
        value: &Node,
        location: &str,
        file: &ComposeFile<'_>,
    ) -> Result<(), TranslateError> {
        for pair in pairs(value, location, "=")? {
            let inherited = if pair.contains('=') { None } else { (file.variable)(&pair) };
            let pair = inherited.map_or(pair.clone(), |value| format!("{pair}={value}"));
            self.apply_option("env", &pair, location)?;
        }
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
            if file.shared("services", name).is_none() {
                return Err(TranslateError::at(location, format!("unknown service {name}")));
            }
            // Skip a dependency with an inactive profile, which Compose does not start either.
            if !file.services.contains(name) {
                continue;
            }
            let condition =
                value.get(name).and_then(|dependency| dependency.get("condition")?.text());
            if condition == Some("service_completed_successfully") {
                self.notes.list(Topic::OneOff, format!("services.{name}"));
            }
            let id = id(&file.group, name);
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
                    self.health.command = None;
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
                    Some((kind, _)) if kind == "NONE" => return Ok(()),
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

    fn deploy(&mut self, value: &Node, location: &str) -> Result<(), TranslateError> {
        if let Some(replicas) = value.get("replicas") {
            self.set_replicas(text(replicas, location)?, &format!("{location}.replicas"))?;
        }
        if value.get("mode").and_then(Node::text) == Some("global") {
            self.notes.add(format!(
                "{location}.mode: to run one task per node, set instances to the number of \
                 nodes and add \"constraints\": [[\"hostname\", \"UNIQUE\"]]"
            ));
        }
        if value.get("placement").is_some() {
            self.notes.add(format!(
                "{location}.placement: ignored: use constraints, such as [[\"hostname\", \
                 \"IS\", \"NAME\"]]"
            ));
        }
        let condition = value.get("restart_policy").and_then(|policy| policy.get("condition"));
        if let Some(condition @ ("none" | "on-failure")) = condition.and_then(Node::text) {
            self.notes.list(Topic::OneOff, format!("{location}.restart_policy {condition}"));
        }
        let Some(resources) = value.get("resources") else { return Ok(()) };
        self.resources(resources, &format!("{location}.resources"))
    }

    fn resources(&mut self, resources: &Node, location: &str) -> Result<(), TranslateError> {
        for (kind, key, option) in [
            ("limits", "memory", "memory"),
            ("limits", "cpus", "cpus"),
            ("limits", "pids", "pids-limit"),
            ("reservations", "memory", "memory-reservation"),
        ] {
            if let Some(value) = resources.get(kind).and_then(|kind| kind.get(key)) {
                let location = format!("{location}.{kind}.{key}");
                self.apply_option(option, text(value, &location)?, &location)?;
            }
        }
        let reserved = resources.get("reservations");
        if let Some(value) = reserved.and_then(|reserved| reserved.get("cpus")?.text()) {
            self.cpus.reserved = cpus(value);
        }
        if reserved.is_some_and(|reserved| reserved.get("devices").is_some()) {
            self.apply_option("gpus", "", &format!("{location}.reservations.devices"))?;
        }
        Ok(())
    }

    fn set_replicas(&mut self, text: &str, location: &str) -> Result<(), TranslateError> {
        let count =
            text.trim().parse().map_err(|_| TranslateError::at(location, "expected a number"))?;
        self.instances = Some(count);
        Ok(())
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
