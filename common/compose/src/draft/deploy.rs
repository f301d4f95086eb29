//! Translates a service's `deploy` key: replicas, placement and resources.

use crate::draft::app::AppDraft;
use crate::error::TranslateError;
use crate::syntax::amounts::cpus;
use crate::syntax::yaml::{Node, text};

impl AppDraft {
    pub(crate) fn deploy(&mut self, value: &Node, location: &str) -> Result<(), TranslateError> {
        if let Some(replicas) = value.get("replicas") {
            self.set_replicas(text(replicas, location)?, &format!("{location}.replicas"))?;
        }
        match value.get("mode").and_then(Node::text) {
            None | Some("replicated") => {}
            Some("global") => {
                self.constrain(&["hostname", "UNIQUE"]);
                self.lifecycle.global = Some(format!("{location}.mode"));
            }
            Some(mode) => self.lifecycle.finishes = Some(format!("{location}.mode {mode}")),
        }
        self.lifecycle.has_service_address = match value.get("endpoint_mode").and_then(Node::text) {
            Some(mode @ ("vip" | "dnsrr")) => Some(mode == "vip"),
            Some(_) => {
                return Err(TranslateError::at(
                    &format!("{location}.endpoint_mode"),
                    "expected vip or dnsrr",
                ));
            }
            None => None,
        };
        let order = value.get("update_config").and_then(|config| config.get("order")?.text());
        self.lifecycle.starts_first = order == Some("start-first");
        if let Some(placement) = value.get("placement") {
            self.placement(placement, &format!("{location}.placement"))?;
        }
        let condition = value.get("restart_policy").and_then(|policy| policy.get("condition"));
        match condition.and_then(Node::text) {
            Some(condition @ ("none" | "on-failure")) => {
                self.lifecycle.never_restarts = condition == "none";
                self.lifecycle.finishes = Some(format!("{location}.restart_policy {condition}"));
            }
            _ => self.lifecycle.always_restarts |= value.get("restart_policy").is_some(),
        }
        let Some(resources) = value.get("resources") else { return Ok(()) };
        self.resources(resources, &format!("{location}.resources"))
    }

    fn constrain(&mut self, constraint: &[&str]) {
        self.constraints.push(constraint.iter().map(|part| part.to_string()).collect());
    }

    fn placement(&mut self, placement: &Node, location: &str) -> Result<(), TranslateError> {
        for constraint in placement.get("constraints").map(Node::items).unwrap_or_default() {
            let location = format!("{location}.constraints");
            self.placement_constraint(text(constraint, &location)?, &location)?;
        }
        if let Some(limit) = placement.get("max_replicas_per_node") {
            let location = format!("{location}.max_replicas_per_node");
            match text(limit, &location)?.trim().parse::<u32>() {
                Ok(0) => {}
                Ok(limit) => self.constrain(&["hostname", "MAX_PER", &limit.to_string()]),
                Err(_) => return Err(TranslateError::at(&location, "expected a number")),
            }
        }
        Ok(())
    }

    /// Translates a Swarm constraint such as `node.labels.disk == ssd`.
    fn placement_constraint(&mut self, text: &str, location: &str) -> Result<(), TranslateError> {
        let split = |(sign, operator)| text.split_once(sign).map(|parts| (parts, operator));
        let Some(((key, value), operator)) = split(("==", "LIKE")).or(split(("!=", "UNLIKE")))
        else {
            let problem = format!("invalid constraint {text:?}: use KEY==VALUE or KEY!=VALUE");
            return Err(TranslateError::at(location, problem));
        };
        let (key, value) = (key.trim(), value.trim());
        let field = match key {
            "node.hostname" => Some("hostname"),
            "node.platform.os" if (value == "linux") == (operator == "LIKE") => return Ok(()),
            _ => key.strip_prefix("node.labels."),
        };
        let escape = |c: char| r"\.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]);
        match field {
            Some(field) => {
                self.constrain(&[
                    field,
                    operator,
                    &value.chars().flat_map(escape).collect::<String>(),
                ]);
            }
            None => self.notes.ignore(
                format!("{location} {text}"),
                "Use `node.hostname`, or `node.labels.NAME` with an attribute of the nodes.",
            ),
        }
        Ok(())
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
            if self.cpus.reserved.is_none() && value.trim().parse() != Ok(0.0) {
                let problem = format!("invalid value {value:?}: use a number of cores like 0.5");
                return Err(TranslateError::at(&format!("{location}.reservations.cpus"), problem));
            }
        }
        Ok(())
    }

    pub(crate) fn set_replicas(
        &mut self,
        text: &str,
        location: &str,
    ) -> Result<(), TranslateError> {
        let count =
            text.trim().parse().map_err(|_| TranslateError::at(location, "expected a number"))?;
        self.instances = Some(count);
        Ok(())
    }
}
