//! Tests of request forwarding, with in-process nodes that are connected by in-memory pipes.

mod agent_only;
mod forwarding;
mod leader_loss;
mod leaderless;
mod streaming;

use crate::testing::agent::Agents;
use crate::testing::{Node, Setup};
use bramble_core::model::NodeId;
use bramble_master::masters::LeaderRoute;

const APP: &str = r#"{"id":"a","cmd":"sleep 1"}"#;
const JSON: (&str, &str) = ("Content-Type", "application/json");

/// A leader and a follower that knows it.
struct Pair {
    leader: Node,
    follower: Node,
}

impl Pair {
    async fn start() -> Pair {
        Pair::with(Agents::default()).await
    }

    async fn with(agents: Agents) -> Pair {
        let leader = Node::set_up(Setup { agents, name: Some("leader"), ..Setup::default() }).await;
        let follower = follower("follower").await;
        follower.masters.join("leader", &leader.relay);
        follower.masters.set(LeaderRoute::Remote(NodeId::new("leader")));
        Pair { leader, follower }
    }
}

/// A master that knows of no leader yet.
async fn follower(name: &'static str) -> Node {
    Node::set_up(Setup { follows: true, name: Some(name), ..Setup::default() }).await
}

fn at(name: &str) -> LeaderRoute {
    LeaderRoute::Remote(NodeId::new(name))
}
