//! Agents whose release is outside the window. They get no session, but their OS can still be updated.
//!
//! An agent serves streams only after a welcome, and then no longer acts as a disconnected node. So it is
//! welcomed only while there are requests for its OS.

use super::agent_link::AgentLink;
use bramble_core::model::AgentId;
use bramble_protocol::message::ToAgent;
use quinn::Connection;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// Covers two of an agent's longest delays between attempts to connect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a link stays open after a request. It covers the upload of an update to a slow SD card.
const LINK_LIFETIME: Duration = Duration::from_secs(20 * 60);

#[derive(Default)]
pub(super) struct RefusedAgents(watch::Sender<BTreeMap<AgentId, RefusedAgent>>);

struct RefusedAgent {
    needed_until: Instant,
    connection: Option<Connection>,
}

impl RefusedAgents {
    /// Records a refusal, and keeps the link open for as long as OS requests need it.
    pub async fn serve(&self, id: &AgentId, link: &AgentLink, mut send: impl AsyncWrite + Unpin) {
        self.0.send_modify(|agents| {
            let new = RefusedAgent { needed_until: Instant::now(), connection: None };
            agents.entry(id.clone()).or_insert(new);
        });
        if self.needed_until(id).is_none()
            || bramble_net::write_frame(&mut send, &ToAgent::Welcome).await.is_err()
        {
            return;
        }
        self.change(id, |agent| agent.connection = link.connection().cloned());
        while let Some(deadline) = self.needed_until(id) {
            tokio::select! {
                () = sleep_until(deadline) => {}
                _ = link.closed() => return,
            }
        }
    }

    pub fn forget(&self, id: &AgentId) {
        self.0.send_if_modified(|agents| agents.remove(id).is_some());
    }

    /// Returns a connection to a refused agent, once it has tried again.
    pub async fn connection(&self, id: &AgentId) -> Option<Connection> {
        self.0.borrow().get(id)?;
        self.change(id, |agent| agent.needed_until = Instant::now() + LINK_LIFETIME);
        let open = |agents: &BTreeMap<AgentId, RefusedAgent>| {
            let connection = agents.get(id)?.connection.clone();
            connection.filter(|connection| connection.close_reason().is_none())
        };
        let mut agents = self.0.subscribe();
        let connected = agents.wait_for(|agents| open(agents).is_some());
        let agents = timeout(RECONNECT_TIMEOUT, connected).await.ok()?.ok()?;
        open(&agents)
    }

    fn needed_until(&self, id: &AgentId) -> Option<Instant> {
        let deadline = self.0.borrow().get(id)?.needed_until;
        (deadline > Instant::now()).then_some(deadline)
    }

    fn change(&self, id: &AgentId, change: impl FnOnce(&mut RefusedAgent)) {
        self.0.send_modify(|agents| {
            if let Some(agent) = agents.get_mut(id) {
                change(agent);
            }
        });
    }
}
