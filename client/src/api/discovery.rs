//! Finds clusters on the local network by mDNS. Announcements are not authenticated, so the
//! results are only addresses to try.

use anyhow::{Context, Result};
use bramble_io::SERVICE_TYPE;
use mdns_sd::{ResolvedService, ServiceDaemon, ServiceEvent};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long to wait for the first node. The query is sent again after one and three seconds,
/// because Wi-Fi loses multicast packets.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for other clusters after the first node.
const COLLECT_TIME: Duration = Duration::from_millis(1500);
/// The API port of nodes that announce none.
const DEFAULT_PORT: u16 = 8080;

/// The announced nodes of one cluster.
#[derive(Debug, Default)]
pub struct FoundCluster {
    pub id: String,
    pub names: BTreeSet<String>,
    /// The names of the nodes that are masters.
    pub masters: BTreeSet<String>,
    /// API addresses, IPv4 first.
    pub addresses: BTreeSet<SocketAddr>,
}

impl FoundCluster {
    fn add(&mut self, node: &ResolvedService) {
        // The instance name is the node's name, a hyphen and the start of its ID.
        let instance = node.get_fullname().trim_end_matches(SERVICE_TYPE);
        let name = instance.rsplit_once('-').map_or(instance, |(name, _)| name);
        self.names.insert(name.into());
        if node.get_property_val_str("role") != Some("agent") {
            self.masters.insert(name.into());
        }
        let port = node.get_property_val_str("api").and_then(|port| port.parse().ok());
        // A link-local IPv6 address is useless without its interface.
        let is_routable = |ip: &IpAddr| !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let ips = node.get_addresses().iter().map(|ip| ip.to_ip_addr()).filter(is_routable);
        self.addresses.extend(ips.map(|ip| SocketAddr::new(ip, port.unwrap_or(DEFAULT_PORT))));
    }
}

/// Returns the clusters whose nodes respond.
///
/// # Errors
/// Multicast is unavailable.
pub async fn find_clusters() -> Result<Vec<FoundCluster>> {
    search(|_| false).await
}

/// Returns the cluster of a node with one of these lowercase names, as soon as that node responds.
pub async fn find_cluster_of(names: &[String]) -> Option<FoundCluster> {
    let is_wanted = |cluster: &FoundCluster| {
        !cluster.addresses.is_empty()
            && cluster.names.iter().any(|name| names.contains(&name.to_ascii_lowercase()))
    };
    search(is_wanted).await.ok()?.into_iter().find(is_wanted)
}

async fn search(is_wanted: impl Fn(&FoundCluster) -> bool) -> Result<Vec<FoundCluster>> {
    const FAILED: &str = "failed to search the network. Name a node: `bramble login HOST`";
    let daemon = ServiceDaemon::new().context(FAILED)?;
    let events = daemon.browse(SERVICE_TYPE).context(FAILED)?;
    let mut clusters = BTreeMap::<String, FoundCluster>::new();
    let mut deadline = Instant::now() + SEARCH_TIMEOUT;
    while let Ok(Ok(event)) = timeout_at(deadline, events.recv_async()).await {
        if let ServiceEvent::ServiceResolved(node) = event
            && let Some(cluster) = node.get_property_val_str("cluster")
        {
            let new = || FoundCluster { id: cluster.into(), ..FoundCluster::default() };
            let found = clusters.entry(cluster.into()).or_insert_with(new);
            found.add(&node);
            if is_wanted(found) {
                break;
            }
            deadline = deadline.min(Instant::now() + COLLECT_TIME);
        }
    }
    // A daemon that cannot be stopped ends with the process.
    let _ = daemon.shutdown();
    Ok(clusters.into_values().filter(|cluster| !cluster.addresses.is_empty()).collect())
}
