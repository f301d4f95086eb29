//! The messages on a session's stream, over any pair of byte streams.

use super::SessionError;
use super::status_reporter::StatusReporter;
use super::volume_reporter::VolumeReporter;
use crate::clock::uptime_ms;
use crate::disk_identity::DiskIdentity;
use crate::gateway::Gateway;
use crate::hardware::Hardware;
use crate::host_access::HostAccess;
use crate::images::{Exchange, HolderQuery, Holders, Images, QuerySession};
use crate::offers::{Offers, Withheld};
use crate::reconciler::{ApplyOutcome, ReconcilerHandle};
use crate::volumes::Volumes;
use bramble_core::lease::{LEASE_MS, LEASE_RENEW_MS};
use bramble_core::model::{AdvertisedAddress, Agent, DiskStamp, VolumeId};
use bramble_net::{Directory, Endpoint, FrameError, read_chunked, read_frame, write_frame};
use bramble_protocol::journal::NodeStart;
use bramble_protocol::message::{HeldImage, ToAgent, ToMaster};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

/// Maximum wait for the handshake response. The leader first commits the agent's record, possibly
/// to a slow SD card.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of messages read ahead while an earlier message waits for the disk.
const MESSAGES_AHEAD_MAX: usize = 256;
/// Interval between scans for offered ports that other processes are using.
const PORT_SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The number of responses to the leader that wait to be sent.
const REPLIES_MAX: usize = 16;

/// Sends the agent's record and waits for `Welcome`.
pub(super) async fn handshake(
    agent: &Agent,
    (incarnation, gateway): (u64, Option<&Gateway>),
    generation: u64,
    (start, disk): (Option<NodeStart>, Option<DiskStamp>),
    send: &mut (impl AsyncWrite + Unpin),
    receive: &mut (impl AsyncRead + Unpin),
) -> Result<(), SessionError> {
    let hello = ToMaster::Hello {
        agent: agent.clone(),
        incarnation,
        services: true,
        serves: gateway.is_some_and(Gateway::routes_services),
        table: gateway.and_then(Gateway::table_digest),
        generation,
        start,
        disk,
    };
    write_frame(send, &hello).await?;
    let response = tokio::time::timeout(HANDSHAKE_TIMEOUT, read_frame(receive));
    match response.await.map_err(|_| SessionError::HandshakeTimeout)?? {
        Some(ToAgent::Welcome) => Ok(()),
        Some(ToAgent::NotLeading { leader, masters }) => {
            Err(SessionError::NotLeading { leader, masters })
        }
        Some(_) => Err(SessionError::UnexpectedMessage),
        None => Err(SessionError::Ended),
    }
}

/// The components that the message loops use, besides the agent's record.
#[derive(Clone, Copy)]
pub(super) struct MessageContext<'a> {
    pub reconciling: &'a ReconcilerHandle,
    pub directory: &'a Directory,
    pub images: &'a Exchange,
    /// Receives the settings for pulls. `None` in tests.
    pub puller: Option<&'a Images>,
    /// Stores certificate and key updates from the leader. `None` in tests.
    pub endpoint: Option<&'a Arc<Endpoint>>,
    pub hardware: &'a watch::Receiver<Arc<Hardware>>,
    /// The agent's record without the attributes of its hardware.
    pub base_agent: &'a Agent,
    pub withheld: &'a Withheld,
    /// Receives service table updates. `None` in tests.
    pub gateway: Option<&'a Gateway>,
    /// Detects this node's current advertised address. `None` in tests.
    pub reach: Option<DetectAddress<'a>>,
    /// `None` in tests.
    pub volumes: Option<&'a Volumes>,
    /// `None` if the identity could not be stored.
    pub disk: Option<&'a DiskIdentity>,
}

/// Detects this node's current advertised address, given the previous result.
pub(super) type DetectAddress<'a> =
    &'a (dyn Fn(&AdvertisedAddress) -> AdvertisedAddress + Send + Sync);

/// Returns the agent's record with its hardware attributes added. User-set attributes take
/// precedence.
pub(super) fn with_hardware(agent: &Agent, hardware: &Hardware) -> Agent {
    let mut agent = agent.clone();
    for (name, value) in hardware.attributes() {
        agent.attributes.entry(name).or_insert(value);
    }
    agent
}

/// Exchanges messages until the stream closes or an assignment set cannot be applied.
pub(super) async fn exchange_messages(
    agent: &Agent,
    context: MessageContext<'_>,
    send: impl AsyncWrite + Unpin,
    receive: impl AsyncRead + Unpin,
) -> Result<(), SessionError> {
    let (replies, unsent_replies) = mpsc::channel(REPLIES_MAX);
    let (volumes_assigned, is_assigned) = watch::channel(false);
    let volume_reporter = VolumeReporter::new(context.volumes.map(Volumes::reports), is_assigned);
    let (ahead, messages) = mpsc::channel(MESSAGES_AHEAD_MAX);
    // Messages that are unhandled when the stream closes are sent again in the next session.
    tokio::select! {
        biased;
        error = super::disk_stamps::renew(context, replies.clone()) => Err(error),
        result = receive_loop(context, messages, replies, volumes_assigned) => result,
        result = read_ahead(context, receive, ahead) => result,
        result = send_loop(agent, context, send, unsent_replies, volume_reporter) => result,
    }
}

/// Reads the leader's messages, and handles those at once that must not wait for the disk.
async fn read_ahead(
    context: MessageContext<'_>,
    mut receive: impl AsyncRead + Unpin,
    ahead: mpsc::Sender<Box<ToAgent>>,
) -> Result<(), SessionError> {
    while let Some(message) = read_chunked::<Box<ToAgent>>(&mut receive).await? {
        match *message {
            // After a lease has expired, its tasks may have been replaced. A new lease must then
            // wait for the assignments that remove them, or a task that is still staging would start.
            ToAgent::Lease { requested_ms, ttl_ms } if context.reconciling.has_lease() => {
                context.reconciling.renew(lease_deadline(requested_ms, ttl_ms));
            }
            ToAgent::Holders { request_id, holders, puller } => {
                context.images.respond(request_id, Holders { nodes: holders, puller });
            }
            ToAgent::Registries(access) => {
                if let Some(images) = context.puller {
                    images.set_registry_access(*access);
                }
            }
            _ => ahead.send(message).await.map_err(|_| SessionError::Ended)?,
        }
    }
    // Let the last messages be handled, unless they wait for the disk.
    tokio::task::yield_now().await;
    Err(SessionError::Ended)
}

/// A lease cannot start in the future or last longer than one full lease period.
fn lease_deadline(requested_ms: u64, ttl_ms: u64) -> u64 {
    requested_ms.min(uptime_ms()).saturating_add(ttl_ms.min(LEASE_MS))
}

/// Handles the leader's messages in order.
async fn receive_loop(
    context: MessageContext<'_>,
    mut messages: mpsc::Receiver<Box<ToAgent>>,
    replies: mpsc::Sender<Box<ToMaster>>,
    volumes_assigned: watch::Sender<bool>,
) -> Result<(), SessionError> {
    let MessageContext { reconciling, directory, endpoint, gateway, .. } = context;
    while let Some(message) = messages.recv().await {
        match *message {
            ToAgent::Welcome | ToAgent::NotLeading { .. } => {
                return Err(SessionError::UnexpectedMessage);
            }
            ToAgent::Masters(masters) => {
                masters.iter().for_each(|observation| directory.record_gossip(observation))
            }
            ToAgent::Members { masters, removed, heartbeat } => {
                directory.set_removed(removed.into_iter().collect());
                if let Some(endpoint) = endpoint
                    && let Err(error) =
                        endpoint.update(|trust| trust.pin(masters.into_iter().collect())).await
                {
                    tracing::error!(%error, "failed to pin the masters' keys");
                }
                if endpoint.is_some_and(|endpoint| endpoint.set_heartbeat(heartbeat)) {
                    return Err(SessionError::Changed);
                }
            }
            ToAgent::Identity { certificate, ca, confirm } => {
                let Some(endpoint) = endpoint else { continue };
                let confirmation = ToMaster::Renewed { ca: ca.clone() };
                match endpoint.update(|trust| trust.renew(certificate, ca)).await {
                    Ok(()) if confirm => _ = replies.send(confirmation.into()).await,
                    Ok(()) => {}
                    Err(error) => {
                        let error: &dyn std::error::Error = &error;
                        tracing::error!(error, "failed to renew this node's certificate");
                    }
                }
            }
            ToAgent::Settings(settings) => {
                if let Some(access) = &context.withheld.access {
                    access.set_cluster_settings(settings).await;
                }
            }
            ToAgent::Services(update) => {
                if let Some(gateway) = gateway {
                    gateway.update_services(update);
                }
            }
            ToAgent::Certificates(update) => {
                if let Some(gateway) = gateway {
                    gateway.update_certificates(update);
                }
            }
            ToAgent::Acknowledge(keys) => reconciling.acknowledge(keys).await,
            ToAgent::Lease { requested_ms, ttl_ms } => {
                reconciling.renew(lease_deadline(requested_ms, ttl_ms));
            }
            ToAgent::RemoveVolumes(ids) => {
                reconciling.release_volumes(ids.into_iter().collect()).await
            }
            ToAgent::Volumes(assignments) => {
                assignments.peers.iter().for_each(|peer| directory.record_gossip(peer));
                if let Some(volumes) = context.volumes {
                    volumes.assign(assignments.volumes).await;
                }
                volumes_assigned.send_replace(true);
            }
            ToAgent::VolumeChanges(changes) => {
                changes.peers.iter().for_each(|peer| directory.record_gossip(peer));
                if let Some(volumes) = context.volumes {
                    volumes.change(changes.put, &changes.remove).await;
                }
            }
            // Handled by `read_ahead`.
            ToAgent::Holders { .. } | ToAgent::Registries(_) => {}
            ToAgent::Assignments(set) => {
                let generation = set.generation;
                match reconciling.apply_assignments(set).await? {
                    ApplyOutcome::Applied => tracing::debug!(generation, "assignments applied"),
                    ApplyOutcome::Stale => tracing::warn!(
                        generation,
                        held = reconciling.allocated.borrow().generation,
                        "rejected a stale assignment set: the leader is behind"
                    ),
                    ApplyOutcome::Gap => {
                        tracing::debug!(generation, "requesting a full assignment set");
                        let _session_has_ended = replies.send(ToMaster::Resync.into()).await;
                    }
                }
            }
        }
    }
    Err(SessionError::Ended)
}

/// Sends offers and the statuses that this session has not sent yet.
async fn send_loop(
    agent: &Agent,
    context: MessageContext<'_>,
    mut send: impl AsyncWrite + Unpin,
    mut replies: mpsc::Receiver<Box<ToMaster>>,
    mut volume_reporter: VolumeReporter,
) -> Result<(), SessionError> {
    let MessageContext { reconciling, images, .. } = context;
    let mut hardware = context.hardware.clone();
    let mut status_reporter = StatusReporter::new(&reconciling.outbox);
    let mut allocated = reconciling.allocated.clone();
    // Without a gateway, these watch channels never change.
    let (mut occupied, (mut table_number, mut is_table_numbered)) = match context.gateway {
        Some(gateway) => (gateway.occupied(), gateway.applied_table()),
        None => (watch::channel(Vec::new()).1, (watch::channel(0).1, watch::channel(false).1)),
    };
    let mut overlay =
        context.gateway.map_or_else(|| watch::channel(<_>::default()).1, Gateway::overlay_status);
    let access = context.withheld.access.as_ref();
    let mut settings = access.map_or_else(|| watch::channel(None).1, HostAccess::cluster_settings);
    let mut reported_table = 0;
    let mut offers = Offers::new(agent.clone(), context.withheld);
    let mut removed = reconciling.removed.clone();
    let mut reported_removed = BTreeSet::new();
    let mut image_reporter = ImageReporter::of(images);
    let mut port_scans = tokio::time::interval(PORT_SCAN_INTERVAL);
    port_scans.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Run the first scan now instead of on the interval's first tick.
    port_scans.reset();
    offers.scan_ports();
    let mut next_renewal = Instant::now();
    let host_has_changed = || {
        context.reach.is_some_and(|detect| detect(&agent.reach) != agent.reach)
            || context.volumes.is_some_and(|volumes| agent.storage != Some(volumes.support()))
    };
    let mut nodes = context.directory.changes();
    // A new node may have been discovered since the address was chosen.
    let mut host_changed = host_has_changed();
    loop {
        status_reporter.send_updates(&mut send).await?;
        let all_removed = removed.borrow_and_update().clone();
        let newly_removed: Vec<VolumeId> =
            all_removed.difference(&reported_removed).cloned().collect();
        if !newly_removed.is_empty() {
            write_frame(&mut send, &ToMaster::VolumesRemoved(newly_removed)).await?;
        }
        reported_removed = all_removed;
        image_reporter.send_updates(&mut send).await?;
        let reading = hardware.borrow_and_update().clone();
        volume_reporter.send_updates(&mut send).await?;
        if with_hardware(context.base_agent, &reading).attributes != agent.attributes
            || host_changed
        {
            // Attributes are part of the agent's record, which is updated only by a new session's
            // handshake.
            return Err(SessionError::Changed);
        }
        offers.set_hardware(reading);
        let applied_number = *table_number.borrow_and_update();
        if *is_table_numbered.borrow_and_update() && applied_number != reported_table {
            write_frame(&mut send, &ToMaster::TableApplied(applied_number)).await?;
            reported_table = applied_number;
        }
        offers.set_occupied_service_ports(occupied.borrow_and_update().clone());
        offers.set_tunnels(overlay.borrow_and_update().tunnels.clone());
        let offer = offers.next(&allocated.borrow_and_update());
        if let Some(offer) = offer {
            write_frame(&mut send, &ToMaster::Offer(offer)).await?;
        }
        let leased = allocated.borrow().leased;
        let ports = allocated.borrow().ports.clone();
        if leased && next_renewal <= Instant::now() {
            // Take the time before sending, so that a slow response cannot extend the lease.
            write_frame(&mut send, &ToMaster::Renew { requested_ms: uptime_ms() }).await?;
            next_renewal = Instant::now() + Duration::from_millis(LEASE_RENEW_MS);
        }
        send.flush().await.map_err(|error| SessionError::Frame(FrameError::Write(error)))?;
        // The senders outlive the session unless the agent is exiting.
        tokio::select! {
            () = status_reporter.changed() => {}
            // Ports of an exited task can be offered at once.
            Ok(()) = allocated.changed() => if allocated.borrow().ports != ports {
                offers.scan_ports();
            },
            Ok(()) = removed.changed() => {}
            Ok(()) = occupied.changed() => {}
            Ok(()) = overlay.changed() => {}
            Ok(()) = settings.changed() => {}
            Ok(()) = table_number.changed() => {}
            Ok(()) = is_table_numbered.changed() => {}
            Ok(()) = hardware.changed() => {}
            () = image_reporter.changed() => {}
            () = volume_reporter.changed() => {}
            Some(reply) = replies.recv() => write_frame(&mut send, &reply).await?,
            _ = port_scans.tick() => {
                offers.scan_ports();
                if context.reach.is_some() {
                    offers.scan_addresses();
                }
                host_changed = host_has_changed();
            }
            // A new node's address may reveal which of this host's networks the cluster uses.
            Ok(()) = nodes.changed() => host_changed = host_has_changed(),
            () = tokio::time::sleep_until(next_renewal), if leased => {}
        }
    }
}

/// Tracks the image information that a session has sent.
struct ImageReporter<'a> {
    queries: QuerySession<'a>,
    requests: watch::Receiver<u64>,
    local_images: watch::Receiver<Arc<Vec<HeldImage>>>,
    /// The images reported in this session. The leader knows of none when a session starts.
    reported: Arc<Vec<HeldImage>>,
}

impl<'a> ImageReporter<'a> {
    fn of(images: &'a Exchange) -> Self {
        let (queries, local_images) = (images.query_changes(), images.held());
        Self {
            queries: images.register_session(),
            requests: queries,
            local_images,
            reported: Arc::default(),
        }
    }

    /// Reports the local images if they have changed, and sends new queries.
    async fn send_updates(
        &mut self,
        send: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), SessionError> {
        let local_images = self.local_images.borrow_and_update().clone();
        if local_images != self.reported {
            write_frame(send, &ToMaster::Images(local_images.to_vec())).await?;
            self.reported = local_images;
        }
        self.requests.mark_unchanged();
        for HolderQuery { number, reference, digest, claim } in self.queries.take_unsent() {
            let query = ToMaster::FindHolders { request_id: number, reference, digest, claim };
            write_frame(send, &query).await?;
        }
        Ok(())
    }

    /// Resolves when there may be something new to send.
    async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.local_images.changed() => {}
            Ok(()) = self.requests.changed() => {}
            // Both senders outlive the session unless the agent is exiting.
            else => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests;
