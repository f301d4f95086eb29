//! A session over any pair of byte streams, for the simulation.

use super::{SessionError, messages};
use crate::disk_identity::DiskIdentity;
use crate::hardware::Hardware;
use crate::images::Exchange;
use crate::offers::Withheld;
use crate::reconciler::ReconcilerHandle;
use crate::volumes::Volumes;
use bramble_core::model::Agent;
use bramble_net::Directory;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// Performs the handshake, calls `welcomed`, then exchanges messages until the stream closes.
///
/// # Errors
/// Always returns the reason that the session ended.
pub async fn run_session(
    (agent, disk): (&Agent, Option<&DiskIdentity>),
    reconciling: &ReconcilerHandle,
    (directory, volumes): (&Directory, Option<&Volumes>),
    mut send: impl AsyncWrite + Unpin,
    mut receive: impl AsyncRead + Unpin,
    welcomed: impl FnOnce(),
) -> Result<(), SessionError> {
    let generation = reconciling.allocated.borrow().generation;
    // The simulation does not distinguish between process incarnations of a node.
    let start = (None, disk.map(DiskIdentity::stamp));
    messages::handshake(agent, (0, None), generation, start, &mut send, &mut receive).await?;
    disk.inspect(|disk| disk.mark_reported());
    welcomed();
    reconciling.set_connected(true).await;
    // The simulation has no images.
    let images = Exchange::default();
    let (_, hardware) = watch::channel(Arc::<Hardware>::default());
    let context = messages::MessageContext {
        disk,
        reconciling,
        directory,
        images: &images,
        puller: None,
        endpoint: None,
        hardware: &hardware,
        withheld: &Withheld {
            api_port: Some(bramble_core::model::DEFAULT_API_PORT),
            ..Withheld::default()
        },
        base_agent: agent,
        gateway: None,
        reach: None,
        volumes,
    };
    messages::exchange_messages(agent, context, send, receive).await
}
