//! An agent whose release is outside the window gets no session, but its OS can still be updated.

use crate::netns::cluster::{Cluster, hosts};
use bramble_core::level::PREVIOUS_LEVEL;
use bramble_core::model::Resources;
use bramble_net::{Alpn, Endpoint, Identity, read_frame, write_frame};
use bramble_protocol::message::{OsReply, OsSlots, StreamReply, StreamRequest, ToMaster};
use bramble_tests::{e2e, eventually};
use serde_json::{from_value, json};

/// Connects with the agent's identity and an old level, until it has responded to one request about its OS.
async fn old_agent(cluster: &Cluster) {
    let identity =
        Identity::load(&cluster.lab.node(1).data_dir().join("identity")).unwrap().unwrap();
    let agent = json!({"id": identity.key.node_id(), "name": "agent1", "total": Resources::default(), "ports": [],
        "attributes": {}, "reachable": true, "level": PREVIOUS_LEVEL - 1});
    let hello = ToMaster::Hello {
        agent: from_value(agent).unwrap(),
        incarnation: 1,
        services: true,
        serves: true,
        table: None,
        generation: 0,
        start: None,
        disk: None,
    };
    let endpoint = Endpoint::bind(([0, 0, 0, 0], 0).into(), Some(identity)).unwrap();
    let master = format!("{}:7443", cluster.lab.address(0)).parse().unwrap();
    loop {
        let link = endpoint.connect(master, Alpn::Agent, None).await.unwrap();
        let Ok((mut send, _receive)) = link.connection.open_bi().await else { continue };
        let _refused_at_any_time = write_frame(&mut send, &hello).await;
        let Ok((mut reply, mut request)) = link.connection.accept_bi().await else { continue };
        assert!(matches!(read_frame(&mut request).await.unwrap(), Some(StreamRequest::Os(_))));
        write_frame(&mut reply, &StreamReply::Ready).await.unwrap();
        let slots = OsSlots { board: "old-board".into(), ..OsSlots::default() };
        write_frame(&mut reply, &OsReply::Slots(slots)).await.unwrap();
        reply.finish().unwrap();
        let _read_or_closed = reply.stopped().await;
        return;
    }
}

#[e2e(slots = 2)]
fn an_old_agent_is_refused_with_the_fix_and_reachable_for_an_os_update() {
    let mut cluster = Cluster::of(hosts(1, 1), 1);
    cluster.start_all();
    cluster.lab.kill(1);
    let master = cluster.lab.node(0);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (slots, advice) = std::thread::scope(|scope| {
        scope.spawn(|| {
            cluster.lab.node(1).enter_network();
            runtime.block_on(old_agent(&cluster));
        });
        let advice = eventually("the alert", || {
            Some(master.doctor().1).filter(|text| text.contains("refuses it"))
        });
        (master.get("/v1/bramble/agents/agent1/os"), advice)
    });
    assert!(
        advice.contains("must be updated to 0.4.0 first") && !advice.contains("power"),
        "{advice}"
    );
    assert_eq!(master.log().matches("before 0.4.0").count(), 1, "{}", master.log());
    assert_eq!(slots["slots"]["board"], "old-board");

    cluster.lab.start([1]);
    cluster.wait_healthy();
    eventually("the end of the alert", || {
        (!cluster.lab.node(0).doctor().1.contains("refuses it")).then_some(())
    });
}
