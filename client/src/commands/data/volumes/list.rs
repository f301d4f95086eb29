//! Shows volumes: `volume ls`, `inspect` and `snapshots`, and the notices of other commands.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{escape_line, print, print_json};
use crate::table::{Table, age};
use anyhow::Result;
use bramble_core::units::format_size;
use bramble_protocol::native::{Comparison, VolumeState, VolumeView};
use bramble_protocol::operations as op;
use serde_json::json;
use std::collections::BTreeSet;

/// Length of the date part of a timestamp.
const DATE_CHARS: usize = 10;

pub(super) async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(volumes) = global.print_or_parse(client.call(op::ListVolumes::new()).await?)? else {
        return Ok(0);
    };
    table(volumes).print()?;
    Ok(0)
}

pub(super) async fn names(client: &Client) -> Result<u8> {
    let volumes = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    let names = BTreeSet::from_iter(volumes.iter().map(VolumeView::display_name));
    print(&String::from_iter(names.into_iter().map(|name| escape_line(name) + "\n"))).map(|()| 0)
}

pub(super) fn table(volumes: Vec<VolumeView>) -> Table {
    let mut table = Table::new(&["VOLUME", "APP", "AGENT", "STATE", "RESERVED", "USED", "COPIES"]);
    for volume in volumes {
        let state = state_label(&volume);
        table.row(vec![
            volume.display_name().into(),
            or_dash(if volume.named {
                volume.users.join(",")
            } else {
                volume.app.clone().unwrap_or_default()
            }),
            or_dash(volume.host.clone()),
            state,
            if volume.grows {
                "auto".into()
            } else if volume.reserved_bytes == 0 && volume.named {
                "-".into()
            } else {
                format_size(volume.reserved_bytes)
            },
            used(&volume),
            copies(&volume),
        ]);
    }
    table.sorted()
}

fn state_label(volume: &VolumeView) -> String {
    if let Some(operation) = &volume.operation {
        return format!("{} in progress", operation.kind);
    }
    match (volume.state, &volume.kept_until) {
        _ if volume.awaits_restore => "awaiting restore".into(),
        (VolumeState::Kept, _) if volume.named => "unused".into(),
        (VolumeState::Used, _) => "in use".into(),
        (VolumeState::Kept, None) => "retained".into(),
        (VolumeState::Kept, Some(until)) => {
            format!("app removed, retained until {}", until.get(..DATE_CHARS).unwrap_or(until))
        }
        (VolumeState::GivenUp, _) => "being removed".into(),
        (VolumeState::LeftOver, _) => "orphaned".into(),
    }
}

/// Returns a notice about the volumes that are retained after an app is removed, or an empty string
/// if the app has no volumes.
pub(crate) async fn retention_notice(client: &Client, app: &str) -> Result<String> {
    let volumes = client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?;
    let belongs_to_app = |volume: &&VolumeView| {
        let is_same_app = |owner: &str| owner.trim_matches('/') == app.trim_matches('/');
        !volume.named
            && volume.state != VolumeState::GivenUp
            && volume.app.as_deref().is_some_and(is_same_app)
    };
    let hosts: BTreeSet<&str> =
        volumes.iter().filter(belongs_to_app).map(|v| v.host.as_str()).collect();
    if hosts.is_empty() {
        return Ok(String::new());
    }
    let hosts = hosts.into_iter().collect::<Vec<_>>().join(", ");
    Ok(format!(
        "volume data is retained on {hosts} for 7 days and reused if you redeploy the app. \
         Manage it with `bramble volume ls` and `bramble volume rm`\n"
    ))
}

fn or_dash(text: String) -> String {
    if text.is_empty() { "-".into() } else { text }
}

pub(super) fn used(volume: &VolumeView) -> String {
    let unknown = if volume.host.is_empty() { "-" } else { "?" };
    volume.used_bytes.map_or_else(|| unknown.into(), format_size)
}

/// Returns the number of current copies, out of the desired number.
fn copies(volume: &VolumeView) -> String {
    let Some(replication) = &volume.replication else { return "-".into() };
    let current = volume
        .replicas
        .iter()
        .filter(|replica| replica.state == "in-sync" && replica.reachable)
        .count();
    format!("{}/{}", current + usize::from(volume.used_bytes.is_some()), replication.copies)
}

pub(super) async fn inspect(client: &Client, global: &GlobalArgs, name: &str) -> Result<u8> {
    let Some(volume) =
        global.print_or_parse(client.call(op::GetVolume::new(name).usage(Some(true))).await?)?
    else {
        return Ok(0);
    };
    let mut fields = vec![
        ("Name", volume.name.clone().unwrap_or_default()),
        ("ID", volume.id.clone()),
        ("State", state_label(&volume)),
        ("Node", volume.host.clone()),
        ("Used by", volume.users.join(", ")),
        ("Scope", volume.scope.clone()),
        (
            "Size",
            Some(volume.reserved_bytes)
                .filter(|bytes| *bytes > 0)
                .map(
                    |bytes| {
                        if volume.grows { "grows as needed".into() } else { format_size(bytes) }
                    },
                )
                .unwrap_or_default(),
        ),
        ("Used", used(&volume)),
    ];
    fields.extend(volume.labels.iter().map(|(key, value)| ("Label", format!("{key}={value}"))));
    if let Some(replication) = &volume.replication {
        let interval = age(replication.interval_seconds);
        fields.push(("Copies", format!("{}, updated every {interval}", copies(&volume))));
        let failover = match (replication.failover_after_seconds, &replication.failover_blocked) {
            (None, _) => "manual".into(),
            (Some(seconds), None) => format!("auto, after {seconds}s"),
            (Some(_), Some(reason)) => format!("auto, but not possible now: {reason}"),
        };
        fields.push(("Failover", failover));
    }
    for replica in &volume.replicas {
        let state = if replica.reachable { &replica.state } else { "unreachable" };
        let copy = match replica.age_seconds {
            Some(seconds) if replica.current => {
                format!(", has the newest snapshot ({} old)", age(seconds))
            }
            Some(seconds) => format!(", copy is {} old", age(seconds)),
            None => String::new(),
        };
        let comparison = match replica.comparison {
            Comparison::Running => ", comparing its original with the moved copy",
            Comparison::Idle | Comparison::Unsupported | Comparison::Unknown => "",
        };
        fields.push(("Replica", format!("{}: {state}{copy}{comparison}", replica.host)));
    }
    let failure =
        volume.last_failure.iter().map(|failure| format!("{} ({})", failure.message, failure.at));
    fields.extend(failure.map(|text| ("Last failure", text)));
    fields.extend(volume.problems.iter().map(|problem| ("Problem", problem.clone())));
    let lines = fields.into_iter().map(|(label, value)| {
        format!("{:<14}{}\n", format!("{label}:"), escape_line(&or_dash(value)))
    });
    print(&lines.collect::<String>()).map(|()| 0)
}

pub(super) async fn snapshots(client: &Client, global: &GlobalArgs, name: &str) -> Result<u8> {
    let snapshots =
        client.call(op::GetVolume::new(name).usage(Some(false))).await?.parse()?.snapshots;
    if global.json {
        return print_json(&json!(snapshots)).map(|()| 0);
    }
    let mut table = Table::new(&["SNAPSHOT", "TAKEN", "KIND", "NODES"]);
    for snapshot in snapshots {
        table.row(vec![snapshot.id, snapshot.taken_at, snapshot.kind, snapshot.hosts.join(",")]);
    }
    table.print().map(|()| 0)
}
