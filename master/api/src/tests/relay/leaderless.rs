//! Tests of short and long periods without a leader, and of a leader that cannot confirm its
//! leadership.

use super::{APP, Pair, follower};
use crate::limits::LEADER_TIMEOUT;
use crate::testing::{Node, state};
use bramble_master::masters::LeaderRoute;
use bramble_master::proof::ReadError;
use bramble_net::CloseReason;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test]
async fn reads_are_marked_stale_and_writes_are_refused_with_the_reason() {
    let node = follower("alone").await;
    node.edit(|all| state::add_app(all, "/a", 1));
    let started_at = Instant::now();
    for _ in 0..50 {
        let list = node.get("/v2/apps").await;
        assert_eq!((list.status, &list.json()["apps"][0]["id"]), (200, &"/a".into()));
        assert_eq!(list.header("x-bramble-stale"), "true");
        assert_eq!(
            list.header("warning"),
            "110 - \"no leader: showing this master's copy of the state\""
        );
        assert_eq!(list.header("x-marathon-leader"), "");
    }
    assert!(started_at.elapsed() < LEADER_TIMEOUT * 25, "only the first reads wait");
    let rejected = node.request("POST", "/v2/apps", APP).await;
    assert_eq!((rejected.status, rejected.header("retry-after")), (503, "1"));
    assert_eq!(rejected.text, r#"{"message":"no leader: 1 of 3 masters answers"}"#);
    assert!(node.memory.commands.lock().is_empty());
    let ping = node.get("/ping").await;
    assert_eq!((ping.status, ping.header("x-bramble-stale")), (200, ""));
}

#[tokio::test]
async fn a_removed_node_does_not_forward_and_reports_no_changes() {
    let Pair { leader, follower } = Pair::start().await;
    follower.edit(|all| state::add_app(all, "/a", 1));
    follower.verdict.send_replace(Some(CloseReason::Removed));
    let rejected = follower.request("POST", "/v2/apps", APP).await;
    assert_eq!(rejected.status, 503, "{}", rejected.text);
    for fragment in ["no changes were made", "removed from the cluster", "`bramble reset-identity`"]
    {
        assert!(rejected.text.contains(fragment), "{fragment:?}: {}", rejected.text);
    }
    assert!(leader.memory.commands.lock().is_empty());
    let list = follower.get("/v2/apps").await;
    assert_eq!((list.status, list.header("x-bramble-stale")), (200, "true"));
    assert!(list.header("warning").contains("removed from the cluster"), "{list:?}");
    // Once the cluster accepts the node again, everything works as before.
    follower.verdict.send_replace(None);
    assert_eq!(follower.request("POST", "/v2/apps", APP).await.status, 201);
}

#[tokio::test]
async fn a_node_that_is_removed_before_the_response_arrives_reports_its_own_removal() {
    let node = follower("leaving").await;
    let removal = async |name: &str| {
        node.request("DELETE", &["/v1/bramble/nodes/", name].concat(), "").await.status
    };
    let dismissal = async {
        // Each request that waits for a leader watches the route.
        while node.masters.route_watchers() < 2 {
            tokio::task::yield_now().await;
        }
        node.verdict.send_replace(Some(CloseReason::Removed));
    };
    let (own, other, ()) = tokio::join!(removal("leaving"), removal("other"), dismissal);
    assert_eq!((own, other), (200, 503));
    assert_eq!(removal("leaving").await, 503, "another node may have this name by now");
}

#[tokio::test]
async fn a_write_during_an_election_is_slow_and_succeeds() {
    let node = Arc::new(follower("candidate").await);
    let pending = {
        let node = node.clone();
        tokio::spawn(async move { node.request("POST", "/v2/apps", APP).await })
    };
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!pending.is_finished());
    node.masters.set(LeaderRoute::Local { term: 2 });
    assert_eq!(pending.await.unwrap().status, 201);
    let list = node.get("/v2/apps").await;
    assert_eq!((list.status, list.header("x-bramble-stale")), (200, ""));
}

#[tokio::test]
async fn a_leader_without_a_quorum_marks_reads_stale() {
    let node = Node::start().await;
    node.edit(|all| state::add_app(all, "/a", 1));
    *node.masters.closed.lock() = Some(ReadError::NoQuorum);
    let list = node.get("/v2/apps").await;
    assert_eq!((list.status, list.header("x-bramble-stale")), (200, "true"));
    // A 404 is also derived from the state, so it needs a quorum too.
    let missing = node.request("DELETE", "/v2/apps/x/tasks", "").await;
    assert_eq!(missing.status, 503, "{}", missing.text);
    *node.masters.closed.lock() = None;
    assert_eq!(node.request("DELETE", "/v2/apps/x/tasks", "").await.status, 404);
    assert_eq!(node.get("/v2/apps").await.header("x-bramble-stale"), "");
}

#[tokio::test]
async fn a_follower_serves_the_read_when_the_leader_has_no_quorum() {
    let Pair { leader, follower } = Pair::start().await;
    follower.edit(|all| state::add_app(all, "/here", 1));
    *leader.masters.closed.lock() = Some(ReadError::NoQuorum);
    let list = follower.get("/v2/apps").await;
    assert_eq!(list.json()["apps"][0]["id"], "/here", "served by the follower");
    assert_eq!(list.header("x-bramble-stale"), "true");
}

#[tokio::test]
async fn only_reads_of_replicated_state_confirm_leadership() {
    let node = Node::start().await;
    for path in ["/ping", "/metrics", "/config", "/v2/plugins"] {
        assert_eq!(node.get(path).await.status, 200);
    }
    assert_eq!(node.request("POST", "/v2/apps", APP).await.status, 201);
    assert_eq!(node.masters.reads.load(Ordering::SeqCst), 0);
    for path in ["/v2/apps", "/v2/apps/a", "/v2/deployments", "/v1/bramble/status"] {
        assert_eq!(node.get(path).await.status, 200);
    }
    assert_eq!(node.masters.reads.load(Ordering::SeqCst), 4);
}
