//! Controls the kernel's IP forwarding, which containers and service ports need.

use futures_util::TryStreamExt;
use rtnetlink::new_connection;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use std::fs;
use std::io;
use std::path::Path;

const IP_FORWARD_SYSCTL: &str = "/proc/sys/net/ipv4/ip_forward";
/// Marker file in the run directory that records that bramble enabled forwarding. A reboot clears
/// both the marker and the setting.
const MARKER_FILE: &str = "forwarding";
/// Enables IP forwarding.
///
/// # Errors
/// When the sysctl or the marker file cannot be accessed.
pub fn enable_forwarding(run_dir: &Path) -> io::Result<()> {
    // Read before writing, because the sysctl may be read-only in a container.
    if fs::read_to_string(IP_FORWARD_SYSCTL)?.trim() == "1" {
        return Ok(());
    }
    fs::write(IP_FORWARD_SYSCTL, "1")?;
    fs::create_dir_all(run_dir)?;
    fs::write(run_dir.join(MARKER_FILE), "")
}

/// Disables IP forwarding if bramble enabled it, unless other software may need it by now. Returns
/// whether it was disabled.
///
/// # Errors
/// When the links cannot be listed or the sysctl cannot be written.
pub async fn restore_forwarding(run_dir: &Path) -> io::Result<bool> {
    if !run_dir.join(MARKER_FILE).exists() || has_bridges_or_tunnels().await? {
        return Ok(false);
    }
    fs::write(IP_FORWARD_SYSCTL, "0").map(|()| true)
}

/// Returns whether any bridge or tunnel exists. Once bramble's bridge is removed, any such
/// interface belongs to other software.
async fn has_bridges_or_tunnels() -> io::Result<bool> {
    let (connection, handle, _) = new_connection()?;
    let serving = tokio::spawn(connection);
    let links = handle.link().get().execute().try_collect::<Vec<LinkMessage>>().await;
    serving.abort();
    let needs_forwarding = |part: &LinkInfo| {
        matches!(part, LinkInfo::Kind(InfoKind::Bridge | InfoKind::Tun | InfoKind::Wireguard))
    };
    let is_bridge_or_tunnel = |link: &LinkMessage| {
        link.attributes.iter().any(|attribute| match attribute {
            LinkAttribute::LinkInfo(parts) => parts.iter().any(needs_forwarding),
            _ => false,
        })
    };
    Ok(links.map_err(io::Error::other)?.iter().any(is_bridge_or_tunnel))
}
