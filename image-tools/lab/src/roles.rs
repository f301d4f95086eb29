//! Assigns the role of agent-public machines. Roles are cluster state, so they are set through the
//! API.

use super::api::Api;
use super::config::{Kind, Machine};

/// The Mesos role for apps that run on agent-public machines.
pub const PUBLIC: &str = "slave_public";

/// Assigns the public role to agent-public machines that have joined the cluster and lack it.
/// Returns their names.
pub fn assign_public_role(machines: &[Machine]) -> Vec<String> {
    let clients = machines.iter().map(|machine| Api::of(machine.ip));
    let Some((api, agents)) = clients.into_iter().find_map(|api| Some((api, api.agents()?))) else {
        return Vec::new();
    };
    let lacks_role = |machine: &&Machine| {
        let agent = agents.iter().find(|agent| agent.name == machine.name);
        agent.is_some_and(|agent| !agent.roles.iter().any(|role| role == PUBLIC))
    };
    let public =
        machines.iter().filter(|machine| machine.kind == Kind::AgentPublic).filter(lacks_role);
    public
        .filter(|machine| api.set_roles(&machine.name, &[PUBLIC]))
        .map(|machine| machine.name.clone())
        .collect()
}
