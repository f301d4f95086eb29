//! Published ports: maps host ports to containers, through nftables or a userspace proxy.
//!
//! Every update applies the full set of ports rather than a diff, so the published ports cannot
//! drift from the desired ports.

mod nft;
mod proxy;

pub use bramble_net::Transport;
pub use nft::NftPublisher;
pub use proxy::ProxyPublisher;

use super::PublishMode;
use bramble_core::model::HostAlert;
use bramble_net::{DropCounters, Firewall, Hook, NftError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddrV4;
use thiserror::Error;
use tokio::sync::watch;

#[derive(Debug, Error)]
pub enum PublishError {
    #[error("failed to write nftables table {table}")]
    Table {
        table: String,
        #[source]
        source: NftError,
    },
    #[error("failed to set {path}")]
    Sysctl {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("port {port}/{transport} of this host is in use by another program")]
    PortTaken { transport: Transport, port: u16 },
    #[error("failed to listen on port {port}/{transport}")]
    Listen {
        transport: Transport,
        port: u16,
        #[source]
        source: io::Error,
    },
}

/// Maps each published host port to a container's address and port.
pub type PortMaps = BTreeMap<(Transport, u16), SocketAddrV4>;

/// The desired ports, published by nftables where that works and by the proxy otherwise.
pub struct PortPublisher {
    desired: Mutex<DesiredPorts>,
    /// Notified of every change.
    changes: watch::Sender<PortMaps>,
    active: tokio::sync::Mutex<Active>,
}

struct DesiredPorts {
    maps: PortMaps,
    /// Incremented on every change to `maps`.
    generation: u64,
}

struct Active {
    nft: NftPublisher,
    proxy: ProxyPublisher,
    /// Serves IPv6 while nftables handles IPv4, because containers have no IPv6 address to DNAT to.
    ipv6_proxy: ProxyPublisher,
    publish_mode: PublishMode,
    firewall: Firewall,
    drops: DropCounters,
    /// Whether this process has written the complete table.
    table_written: bool,
    /// Why the last attempt to write the table failed.
    table_alert: Option<HostAlert>,
    /// The generation of `DesiredPorts` that is published.
    generation: u64,
    /// Set once the table is removed, so that a concurrent repair does not write it again.
    is_closed: bool,
}

impl Active {
    /// Returns whether the firewall rules were reloaded.
    async fn refresh_firewall(&mut self) -> bool {
        let refreshed = self.firewall.refresh().await;
        if refreshed {
            self.firewall.add_docker_rules(self.nft.bridge()).await;
            if let Err(error) = self.drops.maintain(&self.firewall).await {
                tracing::debug!(%error, "failed to set up the counters that find a blocking firewall");
            }
        }
        refreshed
    }

    async fn publish(&mut self, maps: PortMaps) -> Result<(), PublishError> {
        if self.publish_mode == PublishMode::Auto && self.write_table(&maps).await? {
            self.proxy.replace(PortMaps::new()).await?;
            if let Err(error) = self.ipv6_proxy.replace(maps).await {
                let error: &dyn std::error::Error = &error;
                tracing::info!(error, "a published port is not available over IPv6");
            }
            return Ok(());
        }
        self.ipv6_proxy.replace(PortMaps::new()).await?;
        self.proxy.replace(maps).await
    }

    /// Writes the table, which containers always need for outbound connections. Returns whether it
    /// also publishes the ports.
    async fn write_table(&mut self, maps: &PortMaps) -> Result<bool, PublishError> {
        if !self.firewall.is_loaded() {
            self.refresh_firewall().await;
        }
        // The proxy's traffic is not forwarded, so the firewall's rules for open ports apply to it.
        let forwards = !self.firewall.denies(Hook::Forward);
        let empty = PortMaps::new();
        match self.nft.replace(if forwards { maps } else { &empty }).await {
            Ok(()) => {
                (self.table_written, self.table_alert) = (true, None);
                Ok(forwards)
            }
            Err(error) => {
                if let PublishError::Table { source, .. } = &error {
                    self.table_alert = Some(source.alert());
                }
                // The previous table is still in effect, and would take traffic from the proxy.
                if self.table_written {
                    return Err(error);
                }
                self.nft.masquerade_only().await;
                Ok(false)
            }
        }
    }
}

impl PortPublisher {
    pub fn new(
        nft: NftPublisher,
        publish_mode: PublishMode,
        port_maps: watch::Sender<PortMaps>,
    ) -> PortPublisher {
        PortPublisher {
            changes: port_maps,
            desired: Mutex::new(DesiredPorts { maps: PortMaps::new(), generation: 0 }),
            active: tokio::sync::Mutex::new(Active {
                drops: DropCounters::new(nft.bridge()),
                nft,
                proxy: ProxyPublisher::new(),
                ipv6_proxy: ProxyPublisher::of_ipv6(),
                publish_mode,
                firewall: Firewall::default(),
                table_written: false,
                table_alert: None,
                generation: 0,
                is_closed: false,
            }),
        }
    }

    /// Changes the desired ports; [`PortPublisher::apply`] publishes them.
    pub fn change(&self, change: impl FnOnce(&mut PortMaps)) {
        let mut desired = self.desired.lock();
        change(&mut desired.maps);
        desired.generation += 1;
        self.changes.send_if_modified(|current| {
            let changed = *current != desired.maps;
            current.clone_from(&desired.maps);
            changed
        });
    }

    /// Writes the initial rules if nothing has been published yet. Tasks without published ports
    /// still need the rules for outbound connections.
    ///
    /// # Errors
    /// See [`PortPublisher::apply`].
    pub async fn ensure(&self) -> Result<(), PublishError> {
        if self.active.lock().await.generation == 0 {
            self.change(|_| {});
            return self.apply().await;
        }
        Ok(())
    }

    fn desired(&self) -> (u64, PortMaps) {
        let desired = self.desired.lock();
        (desired.generation, desired.maps.clone())
    }

    /// Publishes all pending changes. Concurrent callers share one update, so that a hundred
    /// starting tasks do not write the table a hundred times.
    ///
    /// # Errors
    /// Neither nftables nor the proxy can publish the ports.
    pub async fn apply(&self) -> Result<(), PublishError> {
        let (needed, _) = self.desired();
        let mut active = self.active.lock().await;
        if active.generation >= needed || active.is_closed {
            return Ok(());
        }
        let (generation, maps) = self.desired();
        active.publish(maps).await?;
        active.generation = generation;
        Ok(())
    }

    /// Republishes all ports if a firewall has changed the table or its own FORWARD policy, and
    /// retries a table that was rejected.
    ///
    /// # Errors
    /// See [`PortPublisher::apply`].
    pub async fn repair(&self) -> Result<(), PublishError> {
        let stale = {
            let mut active = self.active.lock().await;
            let denied = active.firewall.denies(Hook::Forward);
            // Tasks on internal networks need no table, but a firewall can block them too.
            !active.is_closed
                && active.refresh_firewall().await
                && active.generation != 0
                && (active.nft.is_lost()
                    || active.table_alert.is_some()
                    || denied != active.firewall.denies(Hook::Forward))
        };
        if !stale {
            return Ok(());
        }
        self.change(|_| {});
        self.apply().await
    }

    /// Returns alerts for problems that break container networking.
    pub async fn alerts(&self) -> Vec<HostAlert> {
        let active = &mut *self.active.lock().await;
        let mut alerts = active.firewall.alerts(active.nft.bridge());
        alerts.extend(active.drops.alerts(&active.firewall));
        alerts.extend(active.table_alert.clone());
        alerts
    }

    /// Removes all published ports.
    ///
    /// # Errors
    /// The proxy fails to close its ports.
    pub async fn close(&self) -> Result<(), PublishError> {
        self.change(PortMaps::clear);
        let mut active = self.active.lock().await;
        active.proxy.replace(PortMaps::new()).await?;
        active.ipv6_proxy.replace(PortMaps::new()).await?;
        active.firewall.refresh().await;
        active.firewall.remove_docker_rules(active.nft.bridge()).await;
        active.nft.close().await;
        active.drops.remove().await;
        active.is_closed = true;
        Ok(())
    }
}
