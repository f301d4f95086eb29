//! Admission: a host that knows the join secret becomes a node through a committed command.
//!
//! Any master accepts a join request, but the leader decides. Other masters verify the request and
//! forward it.

use crate::consensus::Leadership;
use crate::membership::authority::Authority;
use crate::membership::provisional::Provisional;
use crate::peers::{PeerReply, PeerRequest, Peers};
use crate::propose::{Propose, ProposeError};
use crate::store::Store;
use bramble_core::command::Command;
use bramble_core::level::check_window;
use bramble_core::model::{Node, NodeId, NodeRole, RestrictionChange, State, Time, TokenRole};
use bramble_core::remedy::Operation;
use bramble_net::{Admit, AdmitFuture, Admitted, Candidate, Refusal};
use bramble_protocol::timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// Handles join requests.
pub struct Admission {
    pub node_id: NodeId,
    pub store: Arc<Store>,
    pub propose: Arc<dyn Propose>,
    pub ca: Arc<Authority>,
    pub peers: Arc<Peers>,
    pub leadership: watch::Receiver<Leadership>,
    /// Whether this cluster can still be abandoned. Admitting another node makes it permanent.
    pub provisional: Arc<Provisional>,
    /// Nodes that are connected to this master, as agents or masters.
    pub connected: Connected,
}

/// Returns the currently connected nodes.
pub type Connected = Arc<dyn Fn() -> BTreeSet<NodeId> + Send + Sync>;

/// Number of id characters appended to distinguish two nodes with the same name.
const SUFFIX_CHARS: usize = 4;
/// Maximum length of a node name, which is an ASCII DNS label.
const NAME_BYTES_MAX: usize = 63;

impl Admission {
    async fn decide(&self, candidate: Candidate) -> Result<Admitted, Refusal> {
        let leader = self.leadership.borrow().leader.clone();
        let Some(leader) = leader else { return Err(Refusal::NotNow(NO_LEADER.into())) };
        if leader == self.node_id {
            return self.decide_as_leader(candidate).await;
        }
        match self.peers.request(&leader, &PeerRequest::Admit(candidate)).await {
            Ok(PeerReply::Admitted(admitted)) => Ok(admitted),
            Ok(PeerReply::NotAdmitted(rejection)) => Err(rejection),
            Ok(PeerReply::Refused(reason)) => Err(Refusal::NotNow(reason)),
            Ok(_) => Err(Refusal::NotNow("unexpected response from the leader".into())),
            Err(error) => Err(Refusal::NotNow(format!("{NO_LEADER} ({error})"))),
        }
    }

    /// Decides a join request as the leader.
    ///
    /// # Errors
    /// The reason for the rejection, which is sent to the joining node.
    pub async fn decide_as_leader(&self, candidate: Candidate) -> Result<Admitted, Refusal> {
        let Candidate { mut node, secret_sha256, default_name, level } = candidate;
        let (role, date) = (self.role_of(&secret_sha256)?, self.store.date());
        let checked =
            self.store.read(|state| check_token(state, &node, (&secret_sha256, role), date));
        let is_restricted = checked
            .map_err(|reason| {
                tracing::warn!(node_id = %node.id, name = %node.name, reason, "join rejected");
                Refusal::Never(reason.into())
            })?
            .is_restricted();
        if let Err(mismatch) = check_window(level) {
            return Err(Refusal::Never(format!("{} cannot join, because {mismatch}", node.name)));
        }
        if node.role != NodeRole::Agent && level < self.store.read(|state| state.level) {
            return Err(Refusal::Never(format!(
                "{} runs an older bramble than this cluster's masters and could not read \
                 their Raft log. Update it, or join it with `bramble agent`",
                node.name
            )));
        }
        let note = match self.name_conflict(&node) {
            None => None,
            Some(other) if !other.connected => Some(other.describe(&node.name)),
            Some(other) if default_name => {
                let name = suffixed(&node);
                let note = format!(
                    "a node named {} is already connected ({}), so this node is named \
                     {name}. Use --name to choose another name",
                    node.name, other.id
                );
                node.name = name;
                Some(note)
            }
            Some(other) => {
                // The rejection is temporary, because the other node may be this host before a
                // reinstall.
                return Err(Refusal::NotNow(format!(
                    "a node named {} is already connected ({}), and hostname constraints \
                     could not distinguish the two. Give this node another --name, or stop \
                     the other node",
                    node.name, other.id
                )));
            }
        };
        let authority = self.ca.ca().map_err(|error| Refusal::NotNow(error.to_string()))?;
        let certificate = authority
            .issue_to(&node, is_restricted)
            .map_err(|error| Refusal::Never(error.to_string()))?;
        self.provisional.finalize().map_err(|error| {
            tracing::error!(%error, "cannot admit node: failed to finalize the bootstrap");
            Refusal::NotNow(error.to_string())
        })?;
        node.admitted_at = self.store.now();
        let name = node.name.clone();
        let role = match node.role {
            NodeRole::Full => "master,agent",
            NodeRole::Master => "master",
            NodeRole::Agent => "agent",
        };
        tracing::info!(node_id = %node.id, %name, %role, note, "admitting node");
        let command = if is_restricted {
            Command::Restrict(RestrictionChange::Admit { node, token_sha256: secret_sha256 }.into())
        } else {
            Command::AdmitNode { node }
        };
        match self.propose.propose(command).await {
            Ok(_) => Ok(Admitted { certificate, name, note }),
            Err(ProposeError::Rejected(rejection)) => Err(Refusal::Never(rejection.to_string())),
            Err(error) => Err(Refusal::NotNow(error.to_string())),
        }
    }

    /// Returns the role of the token with this secret, or `None` if the cluster has no such token.
    fn role_of(&self, secret_sha256: &str) -> Result<Option<TokenRole>, Refusal> {
        let (issued, own_secret) = self.store.read(|state| {
            let own_secret = state.cluster.as_ref().filter(|_| state.has_bootstrap_token());
            (
                state.join_tokens.get(secret_sha256).map(|token| token.role),
                own_secret.map(|cluster| cluster.join_secret_sha256.clone()),
            )
        });
        Ok(match own_secret {
            Some(own) if own == secret_sha256 => Some(TokenRole::Master),
            Some(_) if issued.is_none() => {
                let own = self.ca.token().map_err(|error| Refusal::NotNow(error.to_string()))?;
                own.for_agents().matches(secret_sha256).then_some(TokenRole::Agent)
            }
            _ => issued,
        })
    }

    /// Returns another node with the same name, preferring a connected node.
    fn name_conflict(&self, node: &Node) -> Option<NameConflict> {
        let namesakes: Vec<(NodeId, Option<Time>)> = self.store.read(|state| {
            // A registered agent may have been renamed since its node was admitted.
            let agents = state.agents.values().filter(|agent| agent.name == node.name);
            let nodes = state.nodes.values().filter(|other| other.name == node.name);
            let nodes =
                nodes.map(|node| node.id.agent()).filter(|id| !state.agents.contains_key(id));
            let ids = agents.map(|agent| agent.id.clone()).chain(nodes);
            ids.map(|id| (NodeId::new(id.as_str()), state.unreachable_since.get(&id).copied()))
                .filter(|(id, _)| *id != node.id)
                .collect()
        });
        let conflicts = namesakes.into_iter().map(|(id, unreachable_since)| {
            let connected = id == self.node_id || (self.connected)().contains(&id);
            NameConflict { id, connected, unreachable_since }
        });
        conflicts.max_by_key(|other| other.connected)
    }
}

/// Checks that a token admits this node, and returns the token's role.
fn check_token(
    state: &State,
    node: &Node,
    (secret_sha256, role): (&str, Option<TokenRole>),
    date: Time,
) -> Result<TokenRole, &'static str> {
    let role = role.ok_or(
        "the join token is not valid for this cluster: it may have been revoked. Run `bramble token` on a \
         master, or `bramble token create` for a restricted agent",
    )?;
    let token = state.join_tokens.get(secret_sha256);
    // A node inherits the data and the settings that belong to its name.
    let names = state.nodes.values().map(|other| (other.id.as_str(), &other.name));
    let mut names =
        names.chain(state.agents.values().map(|other| (other.id.as_str(), &other.name)));
    Err(match () {
        () if state.nodes.contains_key(&node.id)
            && state.is_restricted(&node.id.agent()) != role.is_restricted() =>
        {
            "this node has joined with another kind of token. Remove it, and run `bramble reset-identity` on it"
        }
        () if token.is_some_and(|token| !token.is_valid_at(date)) => match role {
            TokenRole::Restricted => {
                "the agent token has expired. Get a new one with `bramble token create`"
            }
            _ => "the join token has expired. Get a new one with `bramble token`",
        },
        () if token.and_then(|token| token.used_by.as_ref()).is_some_and(|id| *id != node.id) => {
            "another node has used this agent token. Get a new one with `bramble token create`"
        }
        () if role != TokenRole::Master && node.role != NodeRole::Agent => {
            "an agent token cannot admit a master. Start the node with `bramble agent`"
        }
        () if role.is_restricted()
            && names.any(|(id, name)| id != node.id.as_str() && *name == node.name) =>
        {
            "another node has this name. Choose another --name, or remove that node and then create a new token"
        }
        () => return Ok(role),
    })
}

/// An existing node with the same name as a joining node.
struct NameConflict {
    id: NodeId,
    connected: bool,
    unreachable_since: Option<Time>,
}

impl NameConflict {
    fn describe(&self, name: &str) -> String {
        let id = &self.id;
        let since = match self.unreachable_since {
            Some(at) => format!(", unreachable since {}", timestamp::format(at)),
            None => ", not connected".into(),
        };
        format!(
            "a node named {name} already exists ({id}{since}). If this is the same host \
             after a reinstall, remove the old node with `{}`",
            Operation::remove_node(id)
        )
    }
}

/// Returns a unique name for a node that uses its default name.
fn suffixed(node: &Node) -> String {
    let suffix: String = node.id.as_str().chars().take(SUFFIX_CHARS).collect();
    let max_chars = NAME_BYTES_MAX - SUFFIX_CHARS - 1;
    let name: String = node.name.chars().take(max_chars).collect();
    format!("{name}-{suffix}")
}

/// The response to a join request during an election.
const NO_LEADER: &str = "the cluster has no leader right now. Try again";

impl Admit for Admission {
    fn admit(&self, candidate: Candidate) -> AdmitFuture<'_> {
        Box::pin(self.decide(candidate))
    }
}
