//! The role of agent-public machines: it is set through the cluster, which stores it.

use super::api::Api;
use super::config::{Kind, Machine};

/// The role whose apps run on agent-public machines, with its name from Mesos.
pub const PUBLIC: &str = "slave_public";

/// Sets the role for those machines that are in the cluster and lack it; returns their names.
pub fn assign_public_role(machines: &[Machine]) -> Vec<String> {
    let asked = machines.iter().map(|machine| Api::of(machine.ip));
    let Some((api, known)) = asked.into_iter().find_map(|api| Some((api, api.agents()?))) else {
        return Vec::new();
    };
    let lacks = |machine: &&Machine| {
        let agent = known.iter().find(|agent| agent.name == machine.name);
        agent.is_some_and(|agent| !agent.roles.iter().any(|role| role == PUBLIC))
    };
    let public = machines.iter().filter(|machine| machine.kind == Kind::AgentPublic).filter(lacks);
    public
        .filter(|machine| api.set_roles(&machine.name, &[PUBLIC]))
        .map(|machine| machine.name.clone())
        .collect()
}
