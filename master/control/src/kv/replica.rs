//! Serves key-value requests from this master's state. Writes and quorum reads need the leader.

use super::throttle::Throttle;
use crate::consensus::Leadership;
use crate::key_watchers::Watched;
use crate::proof::ReadGate;
use crate::propose::{Propose, ProposeError};
use crate::store::Store;
use bramble_core::command::{Command, KeyError, KeyErrorKind, KeyWrite, KvCommand, Rejection};
use bramble_core::event::Event;
use bramble_core::model::{AgentId, KeyChange, KeySpace, SpaceId};
use bramble_net::{Link, Peer, consume_end, read_frame_within, write_frame};
use bramble_protocol::kv::{KvData, KvQuery, KvRequest, KvResponse, KvResult};
use bramble_protocol::settings::KV_WRITE_RATE;
use parking_lot::Mutex;
use quinn::{RecvStream, SendStream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a follower waits for a change that its client has already seen.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);
/// A key space may use this much of its write rate in advance.
const WRITE_BURST: Duration = Duration::from_secs(10);
/// For the rate limit, a write counts once more for each this many bytes.
const WRITE_UNIT_BYTES: usize = 4096;
/// Room for a key and two values.
const REQUEST_BYTES_MAX: usize = 3 * bramble_core::kv::VALUE_BYTES_MAX;

pub struct Replica {
    store: Arc<Store>,
    propose: Arc<dyn Propose>,
    gate: Arc<dyn ReadGate>,
    leadership: watch::Receiver<Leadership>,
    throttles: Mutex<BTreeMap<SpaceId, Throttle>>,
}

impl Replica {
    pub fn new(
        store: Arc<Store>,
        consensus: Arc<impl Propose + ReadGate>,
        leadership: watch::Receiver<Leadership>,
    ) -> Self {
        let (propose, gate, throttles) = (consensus.clone(), consensus, Mutex::default());
        Self { store, propose, gate, leadership, throttles }
    }

    /// Serves the requests of another node until its link closes.
    pub async fn serve(self: Arc<Self>, link: Link) {
        let agent = link.peer.clone().filter(|peer| !peer.is_master());
        while let Ok((send, receive)) = link.connection.accept_bi().await {
            tokio::spawn(self.clone().serve_stream(agent.clone(), send, receive));
        }
    }

    async fn serve_stream(
        self: Arc<Self>,
        agent: Option<Peer>,
        mut send: SendStream,
        mut receive: RecvStream,
    ) {
        let Ok(Some(request)) =
            read_frame_within::<KvRequest>(&mut receive, REQUEST_BYTES_MAX).await
        else {
            return;
        };
        consume_end(&mut receive);
        if agent.is_some_and(|agent| !self.may_use(&agent, &request.space)) {
            let Leadership { is_leader, leader, .. } = self.leadership.borrow().clone();
            let refusal = KeyErrorKind::Unavailable
                .because("an agent can use only the key spaces of its tasks");
            // A follower may not have applied the task's assignment yet.
            let response = if is_leader {
                KvResponse::Done(Err(refusal))
            } else {
                KvResponse::Redirect { leader }
            };
            return drop(write_frame(&mut send, &response).await);
        }
        let response = tokio::select! {
            biased;
            response = self.execute(&request) => response,
            _ = send.stopped() => return,
        };
        if let Err(error) = write_frame(&mut send, &response).await {
            tracing::debug!(%error, "failed to send a key-value response");
        }
    }

    fn may_use(&self, agent: &Peer, space: &SpaceId) -> bool {
        (*space == SpaceId::Host && !agent.is_restricted)
            || self.has_task_in(&agent.node_id.agent(), space)
    }

    fn has_task_in(&self, agent: &AgentId, space: &SpaceId) -> bool {
        self.store.read(|state| {
            let mut spaces = state.tasks_on(agent).filter_map(|(instance, _)| {
                bramble_core::kv::task_space(state.app_of(instance)?, instance.address.is_some())
            });
            spaces.any(|own| own == *space)
        })
    }

    pub(super) async fn execute(&self, request: &KvRequest) -> KvResponse {
        if !self.can_serve(request).await {
            return KvResponse::Redirect { leader: self.leadership.borrow().leader.clone() };
        }
        let space = &request.space;
        let changed = |change: Arc<KeyChange>| {
            let result = self.read(space, |_| Ok(KvData::None))?;
            let index = change.index();
            Ok(KvResult { data: KvData::Change(change), index, ..result })
        };
        KvResponse::Done(match &request.query {
            KvQuery::Read { key, recursive, .. } => {
                self.read(space, |keys| keys.get(key, *recursive).map(KvData::Node))
            }
            KvQuery::Replay(filter) if filter.since > 0 => self.read(space, |keys| {
                Ok(keys.first_change(filter)?.map_or(KvData::None, KvData::Change))
            }),
            KvQuery::Replay(_) | KvQuery::Health => self.read(space, |_| Ok(KvData::None)),
            KvQuery::Wait(filter) if request.progress => {
                self.store.watch_key(space, filter).await.and_then(|watched| match watched {
                    Watched::Change(change) => changed(change),
                    Watched::NothingUntil(index) => {
                        Ok(KvResult { index, ..self.read(space, |_| Ok(KvData::None))? })
                    }
                })
            }
            KvQuery::Wait(filter) => self.store.key_change(space, filter).await.and_then(changed),
            KvQuery::Write(write) => self.write(space, write).await.and_then(changed),
        })
    }

    async fn can_serve(&self, request: &KvRequest) -> bool {
        match request.query {
            KvQuery::Write(_) => self.leadership.borrow().is_leader,
            _ if request.query.needs_leader() => self.gate.read_barrier().await.is_ok(),
            _ => {
                let mut applied = self.store.watch_all();
                let caught_up = applied.wait_for(|index| *index >= request.seen);
                // After the timeout, the last known state is the best there is.
                drop(tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await);
                // A master that has just joined or has lost its log knows no keys.
                self.store.read(|state| state.cluster.is_some())
            }
        }
    }

    fn read(
        &self,
        space: &SpaceId,
        reader: impl FnOnce(&KeySpace) -> Result<KvData, KeyError>,
    ) -> Result<KvResult, KeyError> {
        let (term, now) = (self.leadership.borrow().term, self.store.now());
        self.store.read(|state| {
            let (keys, raft_index) = (state.kv.space(space), state.applied_index);
            Ok(KvResult { data: reader(&keys)?, index: keys.index, raft_index, term, now })
        })
    }

    async fn write(&self, space: &SpaceId, write: &KeyWrite) -> Result<Arc<KeyChange>, KeyError> {
        self.admit(space, write)?;
        let command = Command::Kv(KvCommand::Write { space: space.clone(), write: write.clone() });
        match self
            .propose
            .propose(command)
            .await
            .map(|committed| committed.events.into_iter().next())
        {
            Ok(Some(Event::KeyChanged { change, .. })) => Ok(change),
            Err(ProposeError::Rejected(Rejection::Key(error))) => Err(error),
            // The next leader may still commit an entry that this master has discarded.
            Ok(_) | Err(ProposeError::NotLeader) => Err(outcome_unknown()),
            Err(error) => Err(KeyErrorKind::Unavailable.because(error.to_string())),
        }
    }

    fn admit(&self, space: &SpaceId, write: &KeyWrite) -> Result<(), KeyError> {
        let write_rate = self.store.setting(KV_WRITE_RATE);
        if write_rate == 0 {
            return Ok(());
        }
        let mut throttles = self.throttles.lock();
        let throttle = throttles.entry(space.clone()).or_default();
        if !throttle.has_room(WRITE_BURST) {
            return Err(KeyErrorKind::Throttled.because(format!(
                "key space {space} is limited to {write_rate} writes per second. Write less often, or raise \
                 the setting kv-write-rate"
            )));
        }
        let bytes: usize = write.value_bytes().into_iter().sum();
        throttle.charge(1 + bytes / WRITE_UNIT_BYTES, write_rate);
        Ok(())
    }
}

pub(super) fn outcome_unknown() -> KeyError {
    KeyErrorKind::Unavailable.because("the leader was lost. The write may have been applied")
}
