//! Agents: their total and free resources, and their user-defined settings.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::marathon::tasks::active;
use crate::transport::body;
use axum::body::Body;
use bramble_core::command::Command;
use bramble_core::model::{
    Agent, AgentChange, AgentId, BYTES_PER_MIB, Occurrence, Offer, OfferedDevice, ROLE_ANY,
    Resources, State, Task, Vitals,
};
use bramble_core::volumes::evacuations;
use bramble_protocol::native::{AgentPatch, AgentView, Amounts, DeviceView, HardwareView};

/// Maximum length of an attribute or role name, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// Maximum length of an attribute value, in bytes.
const VALUE_BYTES_MAX: usize = 1024;

pub(crate) fn list(call: &RequestContext) -> Result<Vec<AgentView>, ApiError> {
    let live = LiveAgents::of(call);
    Ok(call.api().store.read(|state| views(state, &live)))
}

pub(crate) fn one(call: &RequestContext, name: &str) -> Result<AgentView, ApiError> {
    let live = LiveAgents::of(call);
    call.api().store.read(|state| {
        let agent = find(state, name)?;
        Ok::<_, ApiError>(view(state, agent, &live))
    })
}

/// `PATCH agents/{agent}`: changes attributes and roles, and responds with the updated agent.
pub(crate) async fn change(
    call: &RequestContext,
    name: &str,
    body: Body,
) -> Result<AgentView, ApiError> {
    let agent_id = call.api().store.read(|state| find(state, name).map(|a| a.id.clone()))?;
    let bytes = body::read(&call.headers, body).await?;
    let mut patch: AgentPatch = serde_json::from_slice(&bytes).map_err(|error| {
        let hint = r#"expected {"attributes": {"rack": "r1", "old": null}, "roles": ["*"]}"#;
        ApiError::Argument(format!("{hint}: {error}"))
    })?;
    let restriction = patch
        .restriction
        .take()
        .map(|patch| super::restrictions::command(call, &agent_id, patch))
        .transpose()?;
    let validated = validate_patch(patch)?;
    tracing::info!(%agent_id, change = ?validated, "changing agent settings");
    change::commit(call, Command::ChangeAgent { agent_id, change: validated }).await?;
    if let Some(command) = restriction {
        change::commit(call, command).await?;
    }
    one(call, name)
}

/// Like [`find`], but a name that a reinstalled node shares with its old entry means the newest one that is reachable.
pub(super) fn find_current<'a>(state: &'a State, name: &str) -> Result<&'a Agent, ApiError> {
    let Some(agent) = state.agent_named(name) else { return find(state, name) };
    // A node that has just died counts as reachable too.
    let successor = state.successor_of(&agent.id).and_then(|id| state.agents.get(&id));
    Ok(successor.filter(|successor| successor.reachable).unwrap_or(agent))
}

/// Finds an agent by id, name or unique id prefix.
pub(super) fn find<'a>(state: &'a State, name: &str) -> Result<&'a Agent, ApiError> {
    if let Some(agent) = state.agents.get(&AgentId::new(name)) {
        return Ok(agent);
    }
    let by_name: Vec<&Agent> = state.agents.values().filter(|a| a.name == name).collect();
    let by_id_prefix =
        || state.agents.values().filter(|a| state.abbreviates(name, a.id.as_str())).collect();
    let candidates: Vec<&Agent> = if by_name.is_empty() { by_id_prefix() } else { by_name };
    match candidates.as_slice() {
        [] => Err(ApiError::AgentUnknown(name.into())),
        [one] => Ok(one),
        several => Err(ApiError::Ambiguous {
            name: name.into(),
            candidates: several.iter().map(|agent| agent.id.to_string()).collect(),
            away: several.iter().filter(|a| !a.reachable).map(|a| a.id.to_string()).collect(),
        }),
    }
}

fn validate_patch(patch: AgentPatch) -> Result<AgentChange, ApiError> {
    for (name, value) in &patch.attributes {
        if !is_valid_name(name) {
            return Err(ApiError::Argument(format!(
                "invalid attribute name '{name}': use at most {NAME_BYTES_MAX} bytes \
                 without spaces; hostname is reserved for the agent's name"
            )));
        }
        let value = value.as_deref().unwrap_or_default();
        if value.len() > VALUE_BYTES_MAX || value.chars().any(char::is_control) {
            return Err(ApiError::Argument(format!(
                "the value of attribute '{name}' must be one line of at most {VALUE_BYTES_MAX} \
                 bytes"
            )));
        }
    }
    if let Some(role) = patch.roles.iter().flatten().find(|role| !is_role(role)) {
        return Err(ApiError::Argument(format!(
            "invalid role '{role}': use \"*\", or a name without spaces or slashes that \
             does not start with '-' or '.'"
        )));
    }
    let roles = patch.roles.map(|roles| roles.into_iter().collect());
    Ok(AgentChange { attributes: patch.attributes, roles })
}

fn is_valid_name(name: &str) -> bool {
    let valid_length = !name.is_empty() && name.len() <= NAME_BYTES_MAX;
    let reserved = ["hostname", "@hostname"].contains(&name);
    valid_length && !reserved && !name.chars().any(|c| c.is_whitespace() || c.is_control())
}

/// Returns whether a role name is valid under Mesos' rules.
fn is_role(role: &str) -> bool {
    is_valid_name(role) && !role.starts_with(['-', '.']) && !role.contains('/')
}

/// Agent data that is not replicated: connections and current offers.
pub(crate) struct LiveAgents {
    connected: Vec<AgentId>,
    pub offers: Vec<Offer>,
}

impl LiveAgents {
    pub fn of(call: &RequestContext) -> Self {
        let api = call.api();
        Self { connected: api.streams.connected(), offers: api.leader_state().offers.current() }
    }

    pub fn is_connected(&self, agent: &AgentId) -> bool {
        self.connected.binary_search(agent).is_ok()
    }
}

pub(super) fn views(state: &State, live: &LiveAgents) -> Vec<AgentView> {
    state.agents.values().map(|agent| view(state, agent, live)).collect()
}

fn view(state: &State, agent: &Agent, live: &LiveAgents) -> AgentView {
    let offer = live.offers.iter().find(|offer| offer.agent_id == agent.id);
    let devices = offer.map_or(&[][..], |offer| &offer.devices);
    let mut roles: Vec<String> = state.roles_of(&agent.id).into_iter().collect();
    if roles.is_empty() {
        roles.push(ROLE_ANY.into());
    }
    AgentView {
        restriction: state.restricted.get(&agent.id).map(super::restrictions::view),
        id: agent.id.to_string(),
        name: agent.name.clone(),
        reachable: agent.reachable,
        connected: live.connected.contains(&agent.id),
        total: amounts(&agent.total),
        used: amounts(&state.used_on(&agent.id).resources),
        tasks: active(state).filter(|(_, task)| task.agent_id == agent.id).count() as u64,
        ports: agent.ports.iter().map(|range| (range.begin, range.end)).collect(),
        attributes: state.attributes_of(&agent.id),
        roles,
        drain: state.is_draining(&agent.id).then(|| drain_state(state, &agent.id).to_string()),
        hardware: offer.map(|offer| hardware(&offer.vitals)),
        devices: devices.iter().map(|device| device_view(state, &agent.id, device)).collect(),
        occupied_ports: offer.map(|offer| offer.occupied_ports.clone()).unwrap_or_default(),
        named_volumes: agent.storage.is_some(),
        version: offer.and_then(|offer| offer.vitals.version.clone()),
        feature_level: agent.level.min(state.level),
        privileged: offer.is_some_and(|offer| {
            !offer.denied.contains(&bramble_core::model::Permission::Privileged)
        }),
        host_volumes: offer.is_some_and(|offer| {
            !offer.denied.contains(&bramble_core::model::Permission::HostVolumes)
        }),
    }
}

fn hardware(vitals: &Vitals) -> HardwareView {
    let label = |occurrence: Occurrence| occurrence.as_str().to_string();
    HardwareView {
        temperature: vitals.temperature_c,
        undervoltage: vitals.undervoltage.map(label),
        throttled: vitals.throttled.map(label),
        disk_wear: vitals.wear_percent,
        disk_left: vitals.disk_left_mib,
        written_gib: vitals.written_gib,
        page_size: vitals.page_bytes,
        memory_limits: vitals.memory_limits,
        alerts: vitals.alerts.clone(),
        pressure: vitals.pressure,
    }
}

fn device_view(state: &State, agent_id: &AgentId, device: &OfferedDevice) -> DeviceView {
    let uses_device = |task: &&Task| task.devices.iter().any(|assigned| assigned.key == device.key);
    let tasks = state.tasks_on(agent_id).map(|(_, task)| task).filter(uses_device);
    DeviceView {
        ids: device.ids.clone(),
        shared: device.shared,
        tasks: tasks.map(|task| task.id.to_string()).collect(),
    }
}

/// Returns an agent's drain state: `open`, `draining` or `drained`.
pub(super) fn drain_state(state: &State, agent_id: &AgentId) -> &'static str {
    match (state.is_draining(agent_id), state.tasks_on(agent_id).next()) {
        (false, _) => "open",
        (true, Some(_)) => "draining",
        (true, None) if evacuations(state, agent_id).next().is_some() => "draining",
        (true, None) => "drained",
    }
}

pub(super) fn amounts(resources: &Resources) -> Amounts {
    Amounts {
        cpus: resources.cpus_milli as f64 / 1000.0,
        mem: resources.mem_bytes as f64 / BYTES_PER_MIB as f64,
        disk: resources.disk_bytes as f64 / BYTES_PER_MIB as f64,
        gpus: resources.gpus,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{Node, NodeId, NodeRole, PortRange, Time};

    fn agent(id: &str, name: &str) -> Agent {
        Agent {
            registry_logins: Vec::new(),
            storage: None,
            level: 0,
            id: AgentId::new(id),
            name: name.into(),
            total: Resources::default(),
            ports: vec![PortRange { begin: 1, end: 2 }],
            attributes: [("rack".to_string(), "own".to_string())].into(),
            reachable: true,
            reach: <_>::default(),
            tunnel: None,
        }
    }

    #[test]
    fn agents_are_found_by_id_name_or_the_start_of_an_id() {
        let mut state = State::default();
        for (id, name) in [("abc1", "pi-1"), ("abd2", "pi-2"), ("fff3", "twin"), ("fff4", "twin")] {
            state.agents.insert(AgentId::new(id), agent(id, name));
        }
        let rows = [
            ("abc1", Ok("abc1")),
            ("pi-2", Ok("abd2")),
            ("abc", Ok("abc1")),
            ("ab", Err("'ab' could be any of: abc1, abd2")),
            ("twin", Err("'twin' could be any of: fff3, fff4")),
            ("pi", Err("Agent 'pi' does not exist")),
        ];
        for (name, expected) in rows {
            let actual = find(&state, name).map(|a| a.id.to_string()).map_err(|e| e.to_string());
            assert_eq!(actual, expected.map(str::to_string).map_err(str::to_string), "{name}");
        }
    }

    #[test]
    fn a_shared_name_means_the_newest_reachable_node() {
        let mut state = State::default();
        for (id, joined) in [("1-new", 2), ("2-old", 1)] {
            let node = Node {
                id: NodeId::new(id),
                name: "twin".into(),
                role: NodeRole::Agent,
                public_key: Vec::new(),
                admitted_at: Time(joined),
            };
            state.nodes.insert(node.id.clone(), node);
            state.agents.insert(AgentId::new(id), agent(id, "twin"));
        }
        let current = |state: &State| find_current(state, "twin").expect("a node").id.to_string();
        assert_eq!(current(&state), "1-new");
        state
            .agents
            .insert(AgentId::new("1-new"), Agent { reachable: false, ..agent("1-new", "twin") });
        assert_eq!(current(&state), "2-old");
    }

    #[test]
    fn invalid_attributes_and_roles_are_reported() {
        let rows = [
            (r#"{"attributes":{"rack":"r1","old":null},"roles":["*","gpu"]}"#, None),
            (r#"{}"#, None),
            (r#"{"attributes":{"":"x"}}"#, Some("''")),
            (r#"{"attributes":{"a b":"x"}}"#, Some("'a b'")),
            (
                r#"{"attributes":{"hostname":"x"}}"#,
                Some("hostname is reserved for the agent's name"),
            ),
            ("{\"attributes\":{\"a\":\"x\\ny\"}}", Some("'a' must be one line")),
            (r#"{"roles":["a/b"]}"#, Some("invalid role 'a/b'")),
            (r#"{"roles":["-a"]}"#, Some("invalid role '-a'")),
        ];
        for (body, problem) in rows {
            let patch: AgentPatch = serde_json::from_str(body).expect("well formed");
            let message = validate_patch(patch).err().map(|error| error.to_string());
            match (problem, &message) {
                (None, None) => {}
                (Some(part), Some(message)) if message.contains(part) => {}
                _ => panic!("{body}: {message:?}"),
            }
        }
        assert!(serde_json::from_str::<AgentPatch>(r#"{"role":["a"]}"#).is_err());
    }
}
