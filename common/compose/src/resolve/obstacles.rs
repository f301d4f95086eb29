//! Rejects an input that the nodes' settings keep from running, with the one command that changes them.

use crate::cluster::Cluster;
use crate::draft::app::AppDraft;
use crate::error::TranslateError;
use crate::notes::{Notes, Topic};
use bramble_core::model::{ALTERNATIVE_API_PORT, Permission};
use bramble_core::remedy::Operation;

/// Removes the notes about permissions if the nodes' settings are known. Returns those that no node has.
pub(crate) fn take_from(notes: &mut Notes, cluster: &Cluster) -> Vec<(Permission, String)> {
    let Some(granted) = &cluster.permissions else {
        return Vec::new();
    };
    let topics =
        [(Permission::HostVolumes, Topic::HostPaths), (Permission::Privileged, Topic::Privileged)];
    let needed =
        topics.into_iter().filter_map(|(permission, topic)| Some((permission, notes.take(topic)?)));
    needed.filter(|(permission, _)| !granted.contains(permission)).collect()
}

pub(crate) fn check(
    drafts: &[AppDraft],
    missing: &[(Permission, String)],
    cluster: &Cluster,
) -> Result<(), TranslateError> {
    let describe = |(permission, items): &(Permission, String)| {
        (
            format!("no node allows {}: {items}", permission.describe()),
            (permission.setting().to_string(), Some("true".to_string())),
        )
    };
    let mut obstacles: Vec<_> = missing.iter().map(describe).collect();
    let ports = |draft: &AppDraft| -> Vec<u16> {
        let published = draft.port_mappings.iter().filter(|mapping| {
            mapping.published && (mapping.protocol == "tcp" || mapping.host.is_some())
        });
        published.filter_map(|mapping| draft.fixed_port(mapping)).collect()
    };
    let is_used = |port: u16| drafts.iter().any(|draft| ports(draft).contains(&port));
    let is_served = |port: u16| cluster.deployed().any(|app| app.serves(port, "tcp"));
    if let Some(port) = cluster.api_port.filter(|port| is_used(*port) && !is_served(*port)) {
        let free = (ALTERNATIVE_API_PORT..)
            .find(|port| !is_used(*port) && !is_served(*port))
            .unwrap_or_default();
        let setting = ("api-port".into(), Some(free.to_string()));
        obstacles.push((format!("port {port} is used by bramble's API"), setting));
    }
    if obstacles.is_empty() {
        return Ok(());
    }
    let (problems, values): (Vec<String>, _) = obstacles.into_iter().unzip();
    Err(TranslateError::Obstacles {
        problems: problems.join("; "),
        allow: Operation::Set { values, node: None },
    })
}
