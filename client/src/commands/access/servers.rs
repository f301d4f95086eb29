//! Finds the node to which `login` connects, and the CA that it presents.

use crate::api::{FoundCluster, fetch_unverified_ca, find_clusters, is_fingerprint};
use crate::commands::terminal::prompt_line;
use crate::output::{escape_line, note};
use anyhow::{Context, Result, anyhow, bail};
use futures_util::future::{join_all, select_ok};
use std::io::{IsTerminal, stdin};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of addresses to try for each cluster.
const ADDRESSES_MAX: usize = 8;
/// Number of node names that describe a cluster.
const NAMES_MAX: usize = 3;
/// Timeout for a node that was announced, but may be behind a firewall.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(10);

/// A node that serves HTTPS.
pub struct Server {
    /// `host:port`.
    pub address: String,
    /// The CA certificate (DER) that the node presents. It is not verified yet.
    pub ca: Vec<u8>,
}

impl Server {
    pub async fn contact(address: String) -> Result<Server> {
        let stream = bramble_io::connect(&address)
            .await
            .with_context(|| format!("cannot connect to bramble at {address}"))?;
        let ca = fetch_unverified_ca(stream).await.with_context(|| {
            format!(
                "{address} does not serve HTTPS. HTTPS is enabled once the cluster has a user \
                 (`bramble user create`)"
            )
        })?;
        Ok(Server { address, ca: ca.to_vec() })
    }
}

/// Searches the local network. Of several clusters, selects the one with the fingerprint, or asks.
pub async fn discover(fingerprint: Option<&str>) -> Result<Server> {
    note!("searching the local network for clusters");
    let clusters = find_clusters().await?;
    let list = || clusters.iter().map(describe).collect::<Vec<_>>().join("; ");
    let cluster = match (&clusters[..], fingerprint) {
        ([], _) => bail!(
            "no cluster found. mDNS does not cross routers or most VPNs, so name a node: `bramble \
             login HOST`"
        ),
        ([only], _) => only,
        (_, Some(expected)) => {
            let servers = join_all(clusters.iter().map(contact_any)).await;
            let found =
                servers.into_iter().flatten().find(|server| is_fingerprint(&server.ca, expected));
            return found
                .with_context(|| format!("no cluster has this CA fingerprint. Found: {}", list()));
        }
        _ if stdin().is_terminal() => choose(&clusters)?,
        _ => bail!("found several clusters: {}. Select one with --fingerprint", list()),
    };
    note!("found {}", describe(cluster));
    contact_any(cluster).await
}

fn choose(clusters: &[FoundCluster]) -> Result<&FoundCluster> {
    for (index, cluster) in clusters.iter().enumerate() {
        note!("  {}  {}", index + 1, describe(cluster));
    }
    let answer = prompt_line(&format!("cluster [1-{}]: ", clusters.len()))?;
    let index = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
    index.and_then(|index| clusters.get(index)).context("not a number from the list; not logged in")
}

/// Returns text such as `pi-1, pi-2, pi-3 and 2 more (192.168.1.11:8080)`.
fn describe(cluster: &FoundCluster) -> String {
    let names: Vec<String> =
        cluster.names.iter().take(NAMES_MAX).map(|name| escape_line(name)).collect();
    let more = match cluster.names.len() - names.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let address = cluster.addresses.first().map(SocketAddr::to_string).unwrap_or_default();
    format!("{}{more} ({address})", names.join(", "))
}

/// Returns the first node that responds. IPv6 is the last resort, because its addresses change more often.
async fn contact_any(cluster: &FoundCluster) -> Result<Server> {
    let has_ipv4 = cluster.addresses.iter().any(SocketAddr::is_ipv4);
    let addresses = cluster.addresses.iter().filter(|address| address.is_ipv4() == has_ipv4);
    let attempts =
        addresses.take(ADDRESSES_MAX).map(|address| Box::pin(Server::contact(address.to_string())));
    let first = timeout(CONTACT_TIMEOUT, select_ok(attempts)).await;
    Ok(first.map_err(|_| anyhow!("no response from {}", describe(cluster)))??.0)
}
