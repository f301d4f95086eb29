//! Failure detection for agents. Only this module marks an agent as unreachable, and a new leader
//! restarts all timers.
//!
//! An agent that closed its session cleanly gets a long grace period, because it is restarting and
//! its tasks keep running. A silent agent is probed by other nodes after two seconds (see
//! `reachability`). It is marked unreachable if no node reaches it once its dropout tolerance has
//! elapsed.

use super::Dispatcher;
use super::reachability::Reachability;
use bramble_core::command::Command;
use bramble_core::model::{AgentId, NodeId};
use bramble_protocol::heartbeat::Heartbeat;
use bramble_protocol::settings::AGENT_TIMEOUT;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Delay before a failed reachability change is proposed again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay between the probes of an agent that no other node can probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Silence after which an agent is probed, if it sends a heartbeat every second.
const SUSPECT_AFTER: Duration = Duration::from_millis(2_250);
/// Silence after which this master's own probe is sufficient, if no other node could probe the
/// agent.
const UNCONFIRMED_TIMEOUT: Duration = Duration::from_secs(4);
/// How long an agent is not probed again after a node has reached it.
const PROBE_TTL: Duration = Duration::from_secs(5);
/// Minimum time for which the previous leader must have been silent before an election.
const ELECTION_SILENCE: Duration = Duration::from_millis(500);

/// The extra time that a new leader allows for each agent of the cluster, because all of them
/// reconnect at once.
const RECONNECT_ALLOWANCE: Duration = Duration::from_millis(10);
/// Maximum number of concurrent probes. Each needs a handshake.
const PROBES_MAX: usize = 32;
/// The pause after a probe or a change of sessions, as a multiple of the time that a pass takes.
const PAUSE_FACTOR: u32 = 10;

/// The liveness state of one agent.
#[derive(Clone, Copy, Debug)]
struct AgentLiveness {
    /// The last contact with the agent, or when it was first found missing. It is moved forward
    /// by any silence that is expected, so it may be in the future.
    last_contact: Instant,
    /// The session's received packet count at `last_contact`.
    packets: u64,
    /// When the agent's session ended, or `None` while it has a session.
    disconnected_at: Option<Instant>,
    /// The agent is not probed before this time.
    next_probe_at: Option<Instant>,
    probing: bool,
}

impl Dispatcher {
    /// Monitors the agents until `stop` is cancelled. Runs only on the leader.
    pub(super) async fn monitor(self: Arc<Self>, stop: CancellationToken) {
        let mut sessions = self.changed.subscribe();
        let mut watched: BTreeMap<AgentId, AgentLiveness> = BTreeMap::new();
        let mut probes = JoinSet::new();
        let mut retry = None;
        // Agents that no node could reach, each with its incarnation at that time.
        let mut dropouts: BTreeMap<AgentId, u64> = BTreeMap::new();
        self.poll_sessions(&mut watched, Instant::now());
        let allowance = RECONNECT_ALLOWANCE * u32::try_from(watched.len()).unwrap_or(u32::MAX)
            + self.heartbeat().extra_silence();
        for liveness in watched.values_mut().filter(|liveness| liveness.disconnected_at.is_some()) {
            liveness.last_contact += allowance;
            liveness.disconnected_at = Some(liveness.last_contact);
            liveness.last_contact = liveness
                .last_contact
                .checked_sub(ELECTION_SILENCE)
                .unwrap_or(liveness.last_contact);
        }
        loop {
            sessions.mark_unchanged();
            let now = Instant::now();
            self.poll_sessions(&mut watched, now);
            let next_pass = now + now.elapsed() * PAUSE_FACTOR;
            self.record_dropouts(&mut dropouts, &watched).await;
            let tolerance_ms = self.store.read(|state| state.settings.dropout_tolerance_ms);
            let timeout = self
                .store
                .setting(AGENT_TIMEOUT)
                .max(Duration::from_millis(tolerance_ms.unwrap_or_default()));
            let mut committed = true;
            for agent_id in overdue(&watched, timeout, now) {
                committed &= self.set_reachable(&agent_id, false).await;
            }
            // An agent may have reconnected while it was being marked unreachable.
            for agent_id in self.reconnected_agents() {
                committed &= self.set_reachable(&agent_id, true).await;
            }
            if !committed {
                retry = Some(now + RETRY_DELAY);
            }
            for agent_id in suspects(&mut watched, now, PROBES_MAX - probes.len()) {
                let dispatcher = self.clone();
                probes.spawn(async move {
                    let reachability = dispatcher.probe_agent(&agent_id).await;
                    (agent_id, reachability)
                });
            }
            // A master whose only agent is local does not need to poll.
            let has_remote_agents = watched.keys().any(|id| !self.is_own(id));
            let next = has_remote_agents.then(|| now + self.heartbeat().interval() / 2);
            let next =
                next.into_iter().chain(due(&watched, timeout, now)).chain(retry.take()).min();
            let pause = async {
                match next {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = sessions.changed() => tokio::time::sleep_until(next_pass).await,
                Some(first) = probes.join_next() => {
                    let others = std::iter::from_fn(|| probes.try_join_next());
                    let finished: Vec<_> = [first].into_iter().chain(others).flatten().collect();
                    for (agent_id, reachability) in finished {
                        self.handle_probe_result(&agent_id, reachability, &mut watched, &mut dropouts).await;
                    }
                    tokio::time::sleep_until(next_pass).await;
                }
                () = pause => {}
            }
        }
    }

    fn heartbeat(&self) -> Heartbeat {
        self.store.read(|state| Heartbeat::for_cluster(state.nodes.len()))
    }

    /// Updates the last contact and session status of every agent that is not already unreachable.
    fn poll_sessions(&self, watched: &mut BTreeMap<AgentId, AgentLiveness>, now: Instant) {
        let expected: BTreeSet<AgentId> = self.store.read(|state| {
            let reachable =
                state.agents.keys().filter(|id| !state.unreachable_since.contains_key(*id));
            // The tasks of an unconfirmed agent are not replaced.
            let reachable = reachable.filter(|id| !state.is_unconfirmed(id));
            reachable.cloned().collect()
        });
        watched.retain(|id, _| expected.contains(id));
        let contact = now + self.heartbeat().extra_silence();
        let sessions = self.sessions();
        for id in expected {
            let session = sessions.get(&id);
            let packets = session.map(super::Session::packets);
            let initial = AgentLiveness {
                last_contact: if session.is_some() { contact } else { now },
                packets: packets.unwrap_or_default(),
                disconnected_at: None,
                next_probe_at: None,
                probing: false,
            };
            let liveness = watched.entry(id).or_insert(initial);
            match packets {
                Some(packets) => {
                    if liveness.disconnected_at.take().is_some() || packets != liveness.packets {
                        (liveness.last_contact, liveness.packets) = (contact, packets);
                    }
                }
                None => {
                    liveness.disconnected_at.get_or_insert(now);
                }
            }
        }
        drop(sessions);
        let departed = self.left();
        for (id, liveness) in watched.iter_mut() {
            if liveness.disconnected_at.is_some() && departed.contains(id) {
                // The agent closed its session cleanly, so it needs no probe.
                liveness.last_contact = now;
            }
        }
    }

    /// Handles the result of a probe.
    async fn handle_probe_result(
        &self,
        agent_id: &AgentId,
        reachability: Reachability,
        watched: &mut BTreeMap<AgentId, AgentLiveness>,
        dropouts: &mut BTreeMap<AgentId, u64>,
    ) {
        let Some(liveness) = watched.get_mut(agent_id) else { return };
        liveness.probing = false;
        let since_contact = liveness.last_contact.elapsed();
        let packets = self.sessions().get(agent_id).map(super::Session::packets);
        if since_contact < SUSPECT_AFTER
            || packets.is_some_and(|packets| packets != liveness.packets)
        {
            return;
        }
        let is_down = match reachability {
            Reachability::Alive => {
                liveness.next_probe_at = Some(Instant::now() + PROBE_TTL);
                false
            }
            Reachability::Down => true,
            Reachability::Unconfirmed => {
                // Without other nodes to help, the probe returns immediately, so delay the next
                // probe.
                liveness.next_probe_at = Some(Instant::now() + PROBE_INTERVAL);
                since_contact >= UNCONFIRMED_TIMEOUT
            }
        };
        if reachability != Reachability::Alive
            && let Some(incarnation) = self.incarnation(agent_id)
        {
            dropouts.insert(agent_id.clone(), incarnation);
        }
        let now = self.store.now();
        let tolerance = self.store.read(|state| state.dropout_tolerance_ms(agent_id, now));
        let tolerance = Duration::from_millis(tolerance);
        if is_down && since_contact < tolerance {
            liveness.next_probe_at =
                Some(Instant::now() + (tolerance - since_contact).min(PROBE_TTL));
        } else if is_down {
            // Drop the session first, because an open session marks its agent as reachable.
            self.drop_session(agent_id);
            self.set_reachable(agent_id, false).await;
        }
    }

    fn incarnation(&self, agent_id: &AgentId) -> Option<u64> {
        self.callers.incarnation(&NodeId::new(agent_id.as_str()))
    }

    /// Records a dropout for each silent agent that returned with the same incarnation: it lost its
    /// network, not its power.
    async fn record_dropouts(
        &self,
        dropouts: &mut BTreeMap<AgentId, u64>,
        watched: &BTreeMap<AgentId, AgentLiveness>,
    ) {
        let is_back = |liveness: &AgentLiveness| {
            liveness.disconnected_at.is_none() && liveness.last_contact.elapsed() < SUSPECT_AFTER
        };
        let recovered: BTreeMap<_, _>;
        (recovered, *dropouts) = std::mem::take(dropouts)
            .into_iter()
            .partition(|(id, _)| watched.get(id).is_some_and(is_back));
        for (agent_id, incarnation) in recovered {
            if self.incarnation(&agent_id) == Some(incarnation) {
                let command = Command::RecordDropout { agent_id: agent_id.clone() };
                match self.propose.propose(command).await {
                    Ok(_) => tracing::info!(%agent_id, "agent returned from a network dropout"),
                    Err(error) => {
                        tracing::warn!(%agent_id, %error, "failed to record network dropout")
                    }
                }
            }
        }
    }

    /// Returns the agents that have a session but are marked unreachable.
    fn reconnected_agents(&self) -> Vec<AgentId> {
        let sessions = self.sessions();
        self.store.read(|state| {
            let unreachable =
                state.unreachable_since.keys().filter(|id| sessions.contains_key(*id));
            unreachable.cloned().collect()
        })
    }

    /// Commits an agent's reachability, and returns whether that succeeded.
    async fn set_reachable(&self, agent_id: &AgentId, reachable: bool) -> bool {
        let command = Command::SetReachable { agent_id: agent_id.clone(), reachable };
        match self.propose.propose(command).await {
            Ok(_) => {
                tracing::warn!(%agent_id, reachable, "agent reachability changed");
                true
            }
            Err(error) => {
                tracing::warn!(%agent_id, %error, "failed to record agent reachability");
                false
            }
        }
    }
}

/// Returns the agents that have had no session for at least `timeout`.
fn overdue(
    watched: &BTreeMap<AgentId, AgentLiveness>,
    timeout: Duration,
    now: Instant,
) -> Vec<AgentId> {
    let overdue = |liveness: &AgentLiveness| {
        liveness.disconnected_at.is_some_and(|since| since + timeout <= now)
    };
    watched.iter().filter(|(_, liveness)| overdue(liveness)).map(|(id, _)| id.clone()).collect()
}

/// Returns the next time at which a disconnected agent is due for a probe or times out.
fn due(
    watched: &BTreeMap<AgentId, AgentLiveness>,
    timeout: Duration,
    now: Instant,
) -> Option<Instant> {
    let deadlines = |liveness: &AgentLiveness| {
        Some([liveness.disconnected_at? + timeout, liveness.last_contact + SUSPECT_AFTER])
    };
    watched.values().filter_map(deadlines).flatten().filter(|at| *at > now).min()
}

/// Returns up to `max` agents that are due for a probe, and marks them as being probed.
fn suspects(
    watched: &mut BTreeMap<AgentId, AgentLiveness>,
    now: Instant,
    max: usize,
) -> Vec<AgentId> {
    let is_due = |liveness: &AgentLiveness| {
        now.duration_since(liveness.last_contact) >= SUSPECT_AFTER
            && liveness.next_probe_at.is_none_or(|at| at <= now)
            && !liveness.probing
    };
    let mut due: Vec<_> = watched.iter_mut().filter(|(_, liveness)| is_due(liveness)).collect();
    // Agents that have been probed before wait for the others.
    due.sort_by_key(|(_, liveness)| liveness.next_probe_at);
    due.truncate(max);
    due.iter_mut().for_each(|(_, liveness)| liveness.probing = true);
    due.into_iter().map(|(id, _)| id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watched(last_contact: Instant, disconnected_at: Option<Instant>) -> AgentLiveness {
        AgentLiveness {
            last_contact,
            packets: 1,
            disconnected_at,
            next_probe_at: None,
            probing: false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_agents_are_probed_once_and_disconnected_agents_time_out() {
        let start = Instant::now();
        tokio::time::advance(Duration::from_secs(10)).await;
        let now = Instant::now();
        let id = AgentId::new;
        let mut all = BTreeMap::from([
            (id("heard"), watched(now, None)),
            (id("silent"), watched(start, None)),
            (
                id("vouched"),
                AgentLiveness { next_probe_at: Some(now + PROBE_TTL), ..watched(start, None) },
            ),
            (id("gone"), watched(now, Some(start))),
        ]);
        assert_eq!(suspects(&mut all, now, 9), [id("silent")]);
        assert_eq!(suspects(&mut all, now, 9), [], "already being probed");
        assert_eq!(suspects(&mut all, now + PROBE_TTL, 2), [id("gone"), id("heard")]);
        assert_eq!(suspects(&mut all, now + PROBE_TTL, 2), [id("vouched")]);
        let timeout = Duration::from_secs(10);
        assert_eq!(overdue(&all, timeout, now), [id("gone")]);
        assert_eq!(overdue(&all, timeout * 2, now), []);
        assert_eq!(due(&all, timeout * 2, now), Some(now + SUSPECT_AFTER));
        assert_eq!(due(&all, timeout * 2, now + SUSPECT_AFTER), Some(start + timeout * 2));
    }
}
