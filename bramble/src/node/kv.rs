//! Serves the key-value endpoint on the sockets of this node's tasks, and on the host's loopback
//! interface if `host-kv` is set.

use crate::config::NodeConfig;
use anyhow::{Context, Result};
use bramble_agent::config::KvListeners;
use bramble_core::kv::PORTS;
use bramble_core::model::SpaceId;
use bramble_master::kv::Endpoints;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

/// Returns a queue for the sockets to serve, which starts with those of the host.
///
/// # Errors
/// A port of the host is in use.
pub(super) fn bind(
    config: &NodeConfig,
) -> Result<(UnboundedSender<KvListeners>, UnboundedReceiver<KvListeners>)> {
    let (sender, receiver) = unbounded_channel();
    if config.host_kv {
        let listen = |port: u16| {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| {
                format!("failed to listen on 127.0.0.1:{port}. Stop the program that uses the port, or disable host-kv")
            })
        };
        let listeners = PORTS.into_iter().map(listen).collect::<Result<_>>()?;
        sender.send(KvListeners {
            space: SpaceId::Host,
            listeners,
            closed: CancellationToken::new(),
        })?;
    }
    Ok((sender, receiver))
}

pub(super) async fn serve(endpoints: Arc<Endpoints>, mut sockets: UnboundedReceiver<KvListeners>) {
    while let Some(KvListeners { space, listeners, closed }) = sockets.recv().await {
        for listener in listeners {
            if let Err(error) = endpoints.serve(&space, listener, closed.clone()) {
                tracing::error!(%error, %space, "failed to serve a key-value endpoint");
            }
        }
    }
}
