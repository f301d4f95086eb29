//! Controls the kernel's IP forwarding, which containers and service ports need.

use super::nft::{NftError, has_table};
use super::nft_table::OwnedTable;
use super::overlay::TASK_INTERFACE_PREFIX;
use futures_util::TryStreamExt;
use rtnetlink::new_connection;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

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
    // The marker comes first, because the process may be stopped between the two writes.
    fs::create_dir_all(run_dir)?;
    fs::write(run_dir.join(MARKER_FILE), "")?;
    fs::write(IP_FORWARD_SYSCTL, "1")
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
    fs::write(IP_FORWARD_SYSCTL, "0")?;
    fs::remove_file(run_dir.join(MARKER_FILE)).map(|()| true)
}

/// The interfaces of programs that need forwarding, and that leave the filtering to whoever has enabled it:
/// bramble, Docker, Podman and other CNI users, libvirt, LXD and Incus.
const CONTAINER_INTERFACES: &str =
    r#""bramble*", "docker*", "br-*", "podman*", "cni*", "virbr*", "lxdbr*", "lxcbr*", "incusbr*""#;

/// Keeps a host on which bramble has enabled forwarding from becoming a router for other hosts.
#[derive(Debug)]
pub struct ForwardFilter {
    table: OwnedTable,
    bridge: String,
    marker: PathBuf,
}

impl ForwardFilter {
    pub fn new(run_dir: &Path, bridge: &str) -> Self {
        let suffix = bridge.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let table = OwnedTable::new(format!("ip bramble_forward_{suffix}"));
        Self { table, bridge: bridge.into(), marker: run_dir.join(MARKER_FILE) }
    }

    /// Writes the table if bramble has enabled forwarding, and otherwise or with `forward_all` removes it.
    ///
    /// # Errors
    /// nft is missing, or rejects the table.
    pub async fn maintain(&mut self, forward_all: bool) -> Result<(), NftError> {
        if !self.marker.exists() {
            return Ok(());
        }
        if forward_all {
            self.remove().await;
        } else if !self.table.is_intact() {
            self.write().await?;
        }
        Ok(())
    }

    /// # Errors
    /// nft is missing, or rejects the table.
    pub async fn write(&mut self) -> Result<(), NftError> {
        let (table, bridge) = (self.table.name(), &self.bridge);
        let names =
            || CONTAINER_INTERFACES.split(", ").map(str::to_string).chain([format!("{bridge:?}")]);
        let rules =
            |rule: &dyn Fn(String) -> String| names().map(rule).collect::<Vec<_>>().join("\n    ");
        let (outbound, inbound) = (
            rules(&|name| format!("iifname {name} accept")),
            rules(&|name| format!("oifname {name} drop")),
        );
        // Published ports of all programs are translated. The overlay has its own filter, and so has Tailscale.
        // With br_netfilter, the frames that a bridge switches pass this hook too.
        let script = format!(
            "\
table {table} {{}}
delete table {table}
table {table} {{
  chain forwarded {{
    type filter hook forward priority 10; policy drop;
    ct state established,related accept
    ct status dnat accept
    {outbound}
    oifname \"{TASK_INTERFACE_PREFIX}*\" accept
    iifname \"tailscale*\" accept
    oifname \"tailscale*\" accept
    {inbound}
    meta iifkind \"bridge\" meta oifkind \"bridge\" accept
  }}
}}
"
        );
        self.table.write(None, || script).await
    }

    pub async fn remove(&mut self) {
        if has_table(self.table.name()).unwrap_or(false) {
            self.table.remove().await;
        }
    }
}

/// Returns whether any bridge or tunnel exists. Once bramble's bridge is removed, any such
/// interface belongs to other software.
async fn has_bridges_or_tunnels() -> io::Result<bool> {
    let (connection, handle, _) = new_connection()?;
    let serving = tokio::spawn(connection);
    let links = handle.link().dump().execute().try_collect::<Vec<LinkMessage>>().await;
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
