//! Alerts about nodes and their hosts.

use super::{Alert, AlertKind as Kind, AlertSubject};
use crate::model::{
    Agent, AgentId, AppId, HostAlert, HostAlertKind, Ineligibility, Occurrence, Offer, State,
    Vitals,
};
use crate::remedy::{Operation, Remedy};
use crate::scheduler::Reason;
use std::collections::BTreeMap;

/// This many leader changes within an hour raise an alert. A rolling upgrade causes fewer.
const LEADER_CHANGES_ALERT: u32 = 6;
/// A Raspberry Pi throttles at 80 degrees Celsius.
const HOT_C: i32 = 75;
const WORN_PERCENT: u8 = 80;

pub(super) fn alerts(state: &State, offers: &[Offer]) -> Vec<Alert> {
    let mut alerts: Vec<Alert> = elections(state, offers).into_iter().collect();
    alerts.extend(unheld_address(state));
    alerts.extend(key_rotation(state));
    let offers: BTreeMap<_, _> = offers.iter().map(|offer| (&offer.agent_id, offer)).collect();
    let has_networks = !state.overlay.networks.is_empty();
    let without_addresses = if has_networks { state.agents_without_addresses() } else { [].into() };
    for (id, agent) in &state.agents {
        let node = AlertSubject::node(state, id);
        let remedy = || {
            let has_successor = state.successor_of(id).is_some_and(|new| offers.contains_key(&new));
            if !has_successor {
                return Remedy::outside("check its power and network");
            }
            if state.disks.contains_key(id) {
                let purpose =
                    "a new node has its name, but not its current disk. To restore its data there";
                return Remedy::run(purpose, Operation::replace_node(id.as_str()))
                    .and(Remedy::outside("otherwise, check its power and network"));
            }
            let purpose = "a new node has its name. If that is the same host with a new identity, let it take over the \
                volumes on its disk";
            Remedy::run(purpose, Operation::remove_node(id))
                .and(Remedy::outside("otherwise, check its power and network"))
        };
        match offers.get(id) {
            _ if !agent.reachable => {
                // A reinstalled node has the name of its predecessor.
                let is_ambiguous = state
                    .agents
                    .iter()
                    .any(|(other_id, other)| other_id != id && other.name == agent.name);
                let argument = if is_ambiguous { id.as_str() } else { &agent.name };
                let remedy = remedy()
                    .and_run("if its disk is lost", Operation::replace_node(argument))
                    .and_run("to remove it permanently", Operation::remove_node(argument));
                alerts.push(node.alert(Kind::NodeUnreachable, "node is unreachable", remedy));
            }
            None if state.is_unconfirmed(id) => {}
            None => {
                let what = "node is not connected to the leader";
                alerts.push(node.alert(Kind::NodeDisconnected, what, remedy()));
            }
            Some(offer) => {
                alerts.extend(vitals_alerts(&node, &offer.vitals, &[]));
                for port in offer.conflicting_ports(state) {
                    alerts.push(port_conflict(&node, port, rivals(state, id, port)));
                }
            }
        }
        let reason = match without_addresses.get(id) {
            // No node has a subnet until the range is first needed.
            Some(&Ineligibility::AddressesExhausted { subnet })
                if state.overlay.range.is_some() =>
            {
                Reason::AddressesExhausted { subnet }
            }
            _ => continue,
        };
        alerts.push(node.alert(Kind::NetworksUnavailable, reason.describe(), reason.remedy()));
    }
    alerts
}

/// Returns the alerts about one node's readings.
pub fn vitals_alerts(node: &AlertSubject, vitals: &Vitals, occupied_ports: &[u16]) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let mut raise = |kind, what: &str, advice: &str| {
        alerts.push(node.alert(kind, what, Remedy::outside(advice)))
    };
    let power =
        "use a stronger power supply and a short, thick cable; undervoltage can corrupt files";
    let cooling = "improve cooling, or use a stronger power supply";
    for (reading, kind, name, remedy) in [
        (vitals.undervoltage, Kind::Undervoltage, "undervoltage", power),
        (vitals.throttled, Kind::Throttled, "CPU throttling", cooling),
    ] {
        match reading {
            Some(Occurrence::Now) => raise(kind, &format!("{name} detected now"), remedy),
            Some(Occurrence::Earlier) => {
                raise(Kind::PowerHistory, &format!("{name} detected since boot"), remedy);
            }
            Some(Occurrence::Never) | None => {}
        }
    }
    if let Some(degrees @ HOT_C..) = vitals.temperature_c {
        let what = format!("temperature is {degrees} degrees Celsius");
        raise(Kind::Temperature, &what, "improve cooling");
    }
    if let Some(percent @ WORN_PERCENT..) = vitals.wear_percent {
        let remedy = "drain the node and replace the SD card before it loses writes";
        raise(Kind::DiskWorn, &format!("SD card reports {percent}% of its lifetime used"), remedy);
    }
    if !vitals.memory_limits && !vitals.trial {
        let remedy = "add cgroup_enable=memory cgroup_memory=1 to the kernel command line \
            (cmdline.txt on a Raspberry Pi) and reboot";
        raise(Kind::Memory, "kernel does not enforce memory limits", remedy);
    }
    if let Some(left) = vitals.disk_left_mib {
        let remedy = Remedy::run("remove unused images", Operation::PruneImages)
            .and_run("find data of removed apps", Operation::ListVolumes)
            .and(Remedy::outside("files outside bramble may also use space"));
        alerts.push(node.alert(
            Kind::DiskFull,
            format!("disk is nearly full: {left} MiB free"),
            remedy,
        ));
    }
    alerts.extend(occupied_ports.iter().map(|port| port_conflict(node, *port, None)));
    alerts.extend(vitals.alerts.iter().map(|problem| host_alert(node, problem)));
    alerts
}

/// Returns the app whose task has this host port on a node, and another that has it as a service port.
fn rivals<'a>(state: &'a State, node: &'a AgentId, port: u16) -> Option<(&'a AppId, &'a AppId)> {
    let (holder, _) = state.tasks_on(node).find(|(_, task)| task.ports.contains(&port))?;
    let others = state.apps.iter().filter(|(id, _)| **id != holder.app_id);
    let users = others.filter(|(_, record)| record.app.service_ports().contains(&port));
    // The oldest app wins a service port.
    let (owner, _) =
        users.min_by_key(|(_, record)| record.versions.first().unwrap_or(&record.app).version)?;
    Some((&holder.app_id, owner))
}

fn port_conflict(node: &AlertSubject, port: u16, rivals: Option<(&AppId, &AppId)>) -> Alert {
    let what = format!("service port {port} is in use by another process or task");
    let remedy = match rivals {
        Some((holder, owner)) => format!(
            "{holder} gets the connections for {owner} on this node; give one of them another port"
        ),
        None => "choose another service port for the app, or connect through other nodes".into(),
    };
    node.alert(Kind::PortConflict, what, Remedy::edit(remedy))
}

/// Converts a problem that an agent has found on its host.
pub fn host_alert(node: &AlertSubject, problem: &HostAlert) -> Alert {
    use HostAlertKind as Host;
    let kind = match problem.kind {
        Host::VolumeMissing | Host::VolumeFailed | Host::VolumeOutgrown | Host::LedgerLost => {
            Kind::Storage
        }
        Host::MemoryUnprotected | Host::MemoryPressure => Kind::Memory,
        Host::InodesLow | Host::RunDirectoryFull => Kind::DiskFull,
        Host::SlowDisk => Kind::SlowDisk,
        Host::WifiPowerSave | Host::NoFrequencyScaling | Host::Unknown => Kind::HostConfiguration,
        kind if kind.blocks().is_some() => Kind::NodeNotReady,
        _ => Kind::HostNetwork,
    };
    node.alert(kind, problem.describe(), problem.remedy())
}

/// All masters see the same elections, so only the one that has seen the most raises an alert.
fn elections(state: &State, offers: &[Offer]) -> Option<Alert> {
    let counts = offers
        .iter()
        .filter_map(|offer| Some((offer.vitals.pressure?.leader_changes, &offer.agent_id)));
    let (count, id) = counts.max().filter(|(count, _)| *count >= LEADER_CHANGES_ALERT)?;
    Some(AlertSubject::node(state, id).alert(
        Kind::FrequentElections,
        format!("the leader changed {count} times in the last hour"),
        Remedy::outside(
            "check the power and network of the masters, and connect them by cable if possible",
        ),
    ))
}

fn key_rotation(state: &State) -> impl Iterator<Item = Alert> {
    let due = state.is_rotation_due().then(|| {
        AlertSubject::Cluster.alert(
            Kind::KeyRotation,
            "the cluster's keys have not been rotated yet",
            Remedy::outside(
                "start or remove the masters that are down; a majority of all masters must respond",
            ),
        )
    });
    let outdated = state.rotations.outdated.iter().map(|id| {
        AlertSubject::node(state, &id.agent()).alert(
            Kind::KeyRotation,
            "node still trusts a CA that has been replaced",
            Remedy::outside("start the node and let it reconnect")
                .and_run("or remove it", Operation::remove_node(id)),
        )
    });
    due.into_iter().chain(outdated)
}

fn unheld_address(state: &State) -> Option<Alert> {
    let address = state.settings.cluster_address?;
    let can_hold = |agent: &Agent| {
        let mut networks = agent.tunnel.iter().flat_map(|tunnel| &tunnel.host_networks);
        agent.reachable && networks.any(|network| network.contains(address))
    };
    let what = format!("no reachable node is on the network of the cluster address {address}");
    let remedy = Remedy::run(
        "choose a free address of the nodes' LAN",
        Operation::choose("cluster-address"),
    )
    .and_run("or remove it", Operation::set("cluster-address", "none"));
    let is_unheld = !state.agents.values().any(can_hold);
    is_unheld.then(|| AlertSubject::Cluster.alert(Kind::ClusterAddress, what, remedy))
}
