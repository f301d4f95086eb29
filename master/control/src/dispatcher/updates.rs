//! Sends an agent the differences between the cluster's current data and what it has received.

use super::assignments::SentAssignments;
use super::certificates::CertificateSet;
use super::changes::ClusterFacts;
use super::volumes::SentVolumes;
use super::{DispatchError, Dispatcher, gateways, holders};
use bramble_core::model::NodeSettings;
use bramble_core::model::{AgentId, NodeId, State, TaskId, VolumeId};
use bramble_net::{FrameError, write_chunked};
use bramble_protocol::message::{CertificateUpdate, NodeObservation, RegistryAccess, ToAgent};
use bytes::Bytes;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Maximum number of volumes per removal request. The rest follow once these are removed.
const VOLUMES_PER_REQUEST_MAX: usize = 1000;
/// Delay before a failed certificate renewal is retried.
const RENEWAL_RETRY: Duration = Duration::from_secs(1);

pub(super) enum Outbound {
    /// Boxed, because every session's channel allocates 32 slots in advance.
    Frame(Box<ToAgent>),
    /// An encoded service table update, and the sender to notify once it has been written.
    Table(Bytes, oneshot::Sender<()>),
    Resync,
}

/// The capabilities of the gateway on an agent's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GatewayKind {
    /// Serves DNS.
    Dns,
    /// Serves DNS and routes connections.
    Proxy,
}

#[derive(Default)]
struct Sent {
    assignments: SentAssignments,
    volumes: SentVolumes,
    released: Vec<VolumeId>,
    masters: Vec<NodeObservation>,
    facts: Option<Arc<ClusterFacts>>,
    settings: Option<NodeSettings>,
    registries: Option<Arc<RegistryAccess>>,
    has_table: bool,
    certificates: Option<Arc<CertificateSet>>,
}

/// The sending side of a session.
pub(super) struct Updates<'a, S> {
    dispatcher: &'a Dispatcher,
    agent_id: &'a AgentId,
    gateway: GatewayKind,
    stream: S,
    /// The CA that issued the agent's certificate.
    issuer: Vec<u8>,
    sent: Sent,
}

impl<'a, S: AsyncWrite + Unpin> Updates<'a, S> {
    pub fn new(
        dispatcher: &'a Dispatcher,
        (agent_id, gateway): (&'a AgentId, GatewayKind),
        stream: S,
        issuer: Vec<u8>,
    ) -> Self {
        Self { dispatcher, agent_id, gateway, stream, issuer, sent: Sent::default() }
    }

    /// Sends updates, and the responses in `inbox`. `wake` is notified when the agent's tasks or
    /// volumes have changed.
    pub async fn run(
        mut self,
        mut inbox: mpsc::Receiver<Outbound>,
        wake: &Notify,
        cancel: &CancellationToken,
    ) -> Result<(), DispatchError> {
        let (dispatcher, feed) = (self.dispatcher, &self.dispatcher.services);
        let (mut facts, mut gateways) = (dispatcher.facts.subscribe(), dispatcher.gateways.watch());
        let mut routing = feed.routing.subscribe();
        let mut certificates = feed.certificates.subscribe();
        certificates.mark_changed();
        let mut renew_at = self.send_facts().await?;
        let mut recheck_at = self.send_assignments().await?;
        loop {
            let is_draining = self.sent.assignments.has_draining_tasks();
            let needs_certificates = self.sent.has_table && self.gateway == GatewayKind::Proxy;
            let assignments_changed = async {
                tokio::select! {
                    () = wake.notified() => {}
                    Ok(()) = routing.changed(), if is_draining => {}
                    Ok(()) = gateways.changed(), if is_draining => {}
                    () = at(recheck_at) => {}
                }
            };
            tokio::select! {
                () = cancel.cancelled() => return Ok(()),
                Ok(()) = facts.changed() => renew_at = self.send_facts().await?,
                () = at(renew_at) => renew_at = self.send_facts().await?,
                outbound = inbox.recv() => match outbound {
                    Some(Outbound::Frame(message)) => self.send(&message).await?,
                    Some(Outbound::Table(frames, written)) => {
                        self.stream.write_all(&frames).await.map_err(FrameError::Write)?;
                        self.sent.has_table = true;
                        _ = written.send(());
                    }
                    Some(Outbound::Resync) => {
                        self.sent.assignments.reset();
                        wake.notify_one();
                    }
                    None => return Ok(()),
                },
                Ok(()) = certificates.changed(), if needs_certificates => {
                    self.send_certificates().await?;
                }
                () = assignments_changed => recheck_at = self.send_assignments().await?,
            }
        }
    }

    async fn send(&mut self, message: &ToAgent) -> Result<(), FrameError> {
        write_chunked(&mut self.stream, message).await
    }

    /// Returns when to try again, if the agent's certificate could not be renewed.
    async fn send_facts(&mut self) -> Result<Option<Instant>, DispatchError> {
        let (dispatcher, agent_id) = (self.dispatcher, self.agent_id);
        let Some(facts) = dispatcher.facts.borrow().clone() else { return Ok(None) };
        let node_id = NodeId::new(agent_id.as_str());
        let masters = dispatcher.directory.usable_by(&node_id, facts.master_addresses.clone());
        if masters != self.sent.masters {
            self.send(&ToAgent::Masters(masters.clone())).await?;
            self.sent.masters = masters;
        }
        let sent = self.sent.facts.replace(facts.clone());
        let members = facts.members();
        if sent.is_none_or(|sent| sent.members() != members) {
            self.send(&members).await?;
        }
        let settings = dispatcher.store.read(|state| {
            let agent = state.agents.get(agent_id)?;
            Some(facts.settings.of_node(&agent.name))
        });
        if let Some(settings) = settings.filter(|_| settings != self.sent.settings) {
            self.send(&ToAgent::Settings(settings)).await?;
            self.sent.settings = Some(settings);
        }
        self.send_registries(facts.registries.as_ref()).await?;
        if dispatcher.current_ca().is_none_or(|ca| ca == self.issuer) {
            return Ok(None);
        }
        match dispatcher.certify(agent_id) {
            Ok((certificate, ca)) => {
                self.send(&ToAgent::Identity { certificate, ca: ca.clone(), confirm: true })
                    .await?;
                self.issuer = ca;
                Ok(None)
            }
            // This master does not have the CA key yet.
            Err(error) => {
                tracing::info!(%agent_id, error, "failed to renew agent certificate, will retry");
                Ok(Some(Instant::now() + RENEWAL_RETRY))
            }
        }
    }

    async fn send_registries(
        &mut self,
        access: Option<&Arc<RegistryAccess>>,
    ) -> Result<(), FrameError> {
        let (dispatcher, agent_id) = (self.dispatcher, self.agent_id);
        let Some(access) = access.filter(|_| access != self.sent.registries.as_ref()) else {
            return Ok(());
        };
        let permitted = if dispatcher.is_restricted(agent_id) {
            access.for_restricted_agent()
        } else {
            (**access).clone()
        };
        self.sent.registries = Some(access.clone());
        self.send(&ToAgent::Registries(Box::new(permitted))).await
    }

    /// Returns when a draining task must stop even if a gateway still routes to it.
    async fn send_assignments(&mut self) -> Result<Option<Instant>, FrameError> {
        let (dispatcher, agent_id) = (self.dispatcher, self.agent_id);
        let ((set, volumes, released), recheck_at) = {
            let slowest = gateways::slowest(&dispatcher.gateways.watch().borrow());
            let recheck_at = Cell::new(None);
            // A task is stopped only after every gateway has stopped routing to it.
            let is_routed = |task: &TaskId, stopped_at: u64| {
                let routing = dispatcher.services.routing.borrow();
                let until = slowest.and_then(|slowest| routing.routed_until(task, slowest));
                recheck_at.set(recheck_at.get().into_iter().chain(until).min());
                // Changes of keys advance the log, but do not cause a new table.
                let stopped_at = stopped_at.min(dispatcher.store.notified_index());
                until.is_some() || (slowest.is_some() && routing.index < stopped_at)
            };
            // All come from the same state, so that no task arrives before its volume.
            let desired = dispatcher.store.read(|state| {
                let set = self.sent.assignments.next(state, agent_id, &dispatcher.vault, is_routed);
                (set, self.sent.volumes.next(state, agent_id), released_volumes(state, agent_id))
            });
            (desired, recheck_at.get())
        };
        if let Some(update) = volumes {
            // The state must not be locked for this.
            let peers = match &update.receivers[..] {
                [] => Vec::new(),
                receivers => holders::addresses(dispatcher, agent_id, receivers),
            };
            if let Some(message) = self.sent.volumes.send(update, peers) {
                self.send(&message).await?;
            }
        }
        if let Some(set) = set {
            tracing::debug!(%agent_id, generation = set.generation, put = set.put.len(),
                remove = set.remove.len(), "sending assignments");
            self.send(&ToAgent::Assignments(set)).await?;
        }
        // Send these after the assignments, so that the agent knows that the tasks that used the
        // volumes are gone.
        if released != self.sent.released {
            if !released.is_empty() {
                tracing::info!(%agent_id, volumes = ?released, "asking agent to remove released volumes");
                self.send(&ToAgent::RemoveVolumes(released.clone())).await?;
            }
            self.sent.released = released;
        }
        Ok(recheck_at)
    }

    async fn send_certificates(&mut self) -> Result<(), FrameError> {
        let Some(current) = self.dispatcher.services.certificates.borrow().clone() else {
            return Ok(());
        };
        let is_restricted = self.dispatcher.is_restricted(self.agent_id);
        let sent = self
            .sent
            .certificates
            .replace(current.clone())
            .map(|sent| sent.of(self.agent_id, is_restricted));
        for update in
            CertificateUpdate::between(sent.as_ref(), &current.of(self.agent_id, is_restricted))
        {
            self.send(&ToAgent::Certificates(update)).await?;
        }
        Ok(())
    }
}

/// Waits until `deadline`, or forever.
async fn at(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Returns the volumes that this agent has yet to remove.
fn released_volumes(state: &State, agent_id: &AgentId) -> Vec<VolumeId> {
    let copies = state.released_copies().filter(|(holder, ..)| *holder == agent_id);
    copies.take(VOLUMES_PER_REQUEST_MAX).map(|(_, id, _)| id.clone()).collect()
}
