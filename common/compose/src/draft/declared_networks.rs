//! Resolves the networks of a Compose service against the file's top-level `networks`.

use crate::cluster::Cluster;
use crate::draft::app::AppDraft;
use crate::draft::membership::{Membership, NetworkMode};
use crate::error::TranslateError;
use crate::syntax::amounts::flag;
use crate::syntax::ids;
use crate::syntax::yaml::{Node, Value, text};
use bramble_core::docker::NETWORK_MODES;
use bramble_core::remedy::Operation;
use std::cmp::Reverse;

/// The network of a service that lists none.
const DEFAULT: &str = "default";
/// Drivers whose networks behave like bramble's.
const DRIVERS: [&str; 4] = ["", "default", "bridge", "overlay"];

/// A network that a service lists, with the service's settings for it.
type Reference<'a> = (&'a str, Option<&'a Node>);

pub(crate) struct ProjectNetworks<'a> {
    prefix: String,
    declared: &'a [(String, Node)],
    cluster: &'a Cluster,
}

impl<'a> ProjectNetworks<'a> {
    pub(crate) fn new(project: &str, root: &'a Node, cluster: &'a Cluster) -> Self {
        let declared = root.get("networks").and_then(Node::mapping).unwrap_or_default();
        Self { prefix: name_prefix(project), declared, cluster }
    }

    /// Puts a service on its networks.
    pub(crate) fn attach(
        &self,
        draft: &mut AppDraft,
        service: &Node,
    ) -> Result<(), TranslateError> {
        let location = format!("services.{}.networks", draft.name);
        let mut references = references(service.get("networks"), &location)?;
        if draft.network_mode != NetworkMode::Default || !draft.named_networks.is_empty() {
            let location = format!("services.{}.network_mode", draft.name);
            if !references.is_empty() {
                return Err(TranslateError::at(&location, "cannot be combined with networks"));
            }
            return self.attach_by_mode(draft, &location);
        }
        if references.is_empty() {
            references.push((DEFAULT, None));
        }
        let mut networks = Vec::new();
        for (key, settings) in references {
            let priority =
                settings.and_then(|settings| settings.get("priority")?.text()?.parse().ok());
            networks.push((priority.unwrap_or(0_i64), key, self.resolve(key, &location)?));
        }
        // The project's own `db` must win over another project's on a shared network.
        networks.sort_by_key(|(priority, _, network)| (Reverse(*priority), network.shared));
        networks.into_iter().try_for_each(|(_, key, network)| draft.attach(key, network, &location))
    }

    fn attach_by_mode(&self, draft: &mut AppDraft, location: &str) -> Result<(), TranslateError> {
        match draft.network_mode {
            NetworkMode::Host => Ok(()),
            NetworkMode::None | NetworkMode::Container => draft.isolate(location),
            // The node's bridge would open a host port for every mapping.
            NetworkMode::Bridge => {
                let name = format!("{}.bridge", self.prefix);
                draft.notes.add(format!(
                    "network_mode: bridge: such services share the network {name}, without \
                     containers of other projects"
                ));
                draft.attach("", Membership::new(name, false, false), location)
            }
            NetworkMode::Default => {
                draft.named_networks.clone().iter().try_for_each(|name| {
                    draft.attach(name, self.existing(name, location)?, location)
                })
            }
        }
    }

    fn resolve(&self, key: &str, used_at: &str) -> Result<Membership, TranslateError> {
        let own_name = format!("{}_{key}", self.prefix);
        let Some((_, node)) = self.declared.iter().find(|(name, _)| name == key) else {
            if key == DEFAULT {
                return Ok(Membership::new(own_name, false, false));
            }
            let problem = format!("undefined network {key}: add it to the top-level `networks`");
            return Err(TranslateError::at(used_at, problem));
        };
        let location = format!("networks.{key}");
        if node.mapping().is_none() && node.value != Value::Null {
            let problem = format!("expected a mapping, found {}", node.kind());
            return Err(TranslateError::at(&location, problem));
        }
        // Older files write `external: {name: NAME}`.
        let external = node.get("external").filter(|external| external.mapping().is_some());
        let name = external.and_then(|external| external.get("name")).or(node.get("name"));
        let name =
            name.map(|name| text(name, &location)).transpose()?.filter(|name| !name.is_empty());
        if external.is_some() || is_set(node, "external", &location)? {
            return self.existing(name.unwrap_or(key), &location);
        }
        check_settings(node, &location)?;
        let internal = is_set(node, "internal", &location)?;
        Ok(Membership::new(name.map_or(own_name, str::to_string), internal, name.is_some()))
    }

    fn existing(&self, name: &str, location: &str) -> Result<Membership, TranslateError> {
        let problem = match self.cluster.networks.get(name) {
            Some(internal) => return Ok(Membership::new(name.into(), *internal, true)),
            None if NETWORK_MODES.contains(&name) => {
                format!("{name} is a mode, not a network. Use `network_mode: {name}`")
            }
            None => format!(
                "the external network {name} does not exist. Create it with `{}`. If another group has it, \
                     the role deploy needs the grant network:{name}",
                Operation::CreateNetwork { network: name.to_string(), internal: false }
            ),
        };
        Err(TranslateError::at(location, problem))
    }
}

/// Returns the project's name as Docker normalizes it. If that could be the name of a project in
/// another group, as `ab` is for `a.b`, returns the group's name instead.
pub(crate) fn name_prefix(project: &str) -> String {
    let (name, group) = (bramble_core::model::docker_project_name(project), ids::part(project));
    if !name.is_empty() && ids::part(&name) == group { name } else { group }
}

fn references<'a>(
    networks: Option<&'a Node>,
    location: &str,
) -> Result<Vec<Reference<'a>>, TranslateError> {
    let Some(networks) = networks else { return Ok(Vec::new()) };
    match &networks.value {
        Value::List(items) => items.iter().map(|item| Ok((text(item, location)?, None))).collect(),
        Value::Mapping(entries) => {
            Ok(entries.iter().map(|(key, settings)| (key.as_str(), Some(settings))).collect())
        }
        _ => {
            let problem = format!("expected a mapping or a list, found {}", networks.kind());
            Err(TranslateError::at(location, problem))
        }
    }
}

fn is_set(node: &Node, key: &str, location: &str) -> Result<bool, TranslateError> {
    let Some(value) = node.get(key) else { return Ok(false) };
    let value = value.text().filter(|text| !text.is_empty()).and_then(flag);
    value.ok_or_else(|| TranslateError::at(&format!("{location}.{key}"), "expected true or false"))
}

/// Rejects a network that bramble cannot provide.
fn check_settings(node: &Node, location: &str) -> Result<(), TranslateError> {
    let get = |key: &str| node.get(key).map(|value| text(value, location)).transpose();
    if let Some(driver) = get("driver")?.filter(|driver| !DRIVERS.contains(driver)) {
        let problem = format!(
            "the driver {driver} is not supported. Remove it and publish ports, or use \
             `network_mode: host` for direct access to the LAN"
        );
        return Err(TranslateError::at(&format!("{location}.driver"), problem));
    }
    if get("enable_ipv4")?.and_then(flag) == Some(false) {
        let problem = "must be true, because networks have only IPv4 addresses";
        return Err(TranslateError::at(&format!("{location}.enable_ipv4"), problem));
    }
    Ok(())
}
