//! Uses an agent's identity to send each kind of message about the app `/payroll` of another node.

use crate::netns::cluster::Cluster;
use bramble_core::model::{
    NodeRole, Resources, SpaceId, TaskId, TaskState, TaskStatus, VolumeId, VolumeReport,
};
use bramble_net::{
    Alpn, ClusterCa, Endpoint, Identity, Link, read_chunked, read_frame, write_frame,
};
use bramble_protocol::kv::{KvQuery, KvRequest, KvResponse};
use bramble_protocol::message::{HeldImage, PullClaim, StreamRequest, ToAgent, ToMaster};
use bramble_protocol::peer::{PeerReply, PeerRequest};
use bramble_protocol::volume::{TransferOffer, TransferRequest};
use bramble_tests::Node;
use serde_json::{from_value, json};

const IMAGE: &str = "docker.io/library/payroll:latest";

pub async fn run(cluster: &Cluster, is_restricted: bool) {
    let identity =
        Identity::load(&cluster.lab.node(1).data_dir().join("identity")).unwrap().unwrap();
    let (master, address) =
        (cluster.lab.node(0), format!("{}:7443", cluster.lab.address(0)).parse().unwrap());
    let endpoint = Endpoint::bind(([0, 0, 0, 0], 0).into(), Some(identity.clone())).unwrap();
    let connect = async |alpn| endpoint.connect(address, alpn, None).await.unwrap();
    session(master, connect(Alpn::Agent), identity.key.node_id().as_str(), is_restricted).await;

    let digest = master.get("/v1/bramble/images")[0]["digest"].as_str().unwrap().into();
    let link = connect(Alpn::Peer).await;
    let task_id = TaskId::new(master.running("payroll", 1)[0]["id"].as_str().unwrap());
    let exec = StreamRequest::Exec {
        task_id,
        command: vec!["true".into()],
        tty: false,
        rows: 0,
        columns: 0,
        bulk: false,
        options: <_>::default(),
    };
    let remove = StreamRequest::RemoveImages { references: vec![IMAGE.into()] };
    let mut requests = Vec::from([exec, remove, StreamRequest::ListImages].map(PeerRequest::Node));
    // An ordinary agent may be given any app, so it can fetch any image.
    if is_restricted {
        requests.push(PeerRequest::Image { reference: IMAGE.into() });
        requests.push(PeerRequest::Blob { digest, offset: 0 });
        requests.push(PeerRequest::NewLeader);
    }
    let refusal = if is_restricted { PeerReply::NotFound } else { PeerReply::NotUnderstood };
    for request in requests {
        let (mut send, mut receive) = link.connection.open_bi().await.unwrap();
        write_frame(&mut send, &request).await.unwrap();
        assert_eq!(read_frame(&mut receive).await.unwrap().as_ref(), Some(&refusal), "{request:?}");
    }
    if !is_restricted {
        let volume = master.get("/v1/bramble/volumes/payroll?usage=false");
        let id = VolumeId::new(volume["id"].as_str().unwrap());
        let (mut send, mut receive) = link.connection.open_bi().await.unwrap();
        write_frame(&mut send, &PeerRequest::Volume(TransferRequest { id, epoch: 1 }))
            .await
            .unwrap();
        let offer: Option<TransferOffer> = read_frame(&mut receive).await.unwrap();
        assert!(matches!(offer, Some(Err(_))), "{offer:?}");
    }

    let (mut send, mut receive) = connect(Alpn::Kv).await.connection.open_bi().await.unwrap();
    let query = KvQuery::Read { key: "/".into(), recursive: true, quorum: false };
    write_frame(
        &mut send,
        &KvRequest { space: SpaceId::Network("payroll".into()), seen: 0, query, progress: false },
    )
    .await
    .unwrap();
    let response: Option<KvResponse> = read_frame(&mut receive).await.unwrap();
    assert!(format!("{response:?}").contains("only the key spaces of its tasks"), "{response:?}");

    let is_refused = async |alpn| {
        if let Ok(link) = endpoint.connect(address, alpn, None).await {
            link.connection.closed().await;
        }
    };
    is_refused(Alpn::Raft).await;
    // The master knows this key, but not as that of a more trusted node.
    let (own_ca, key) = (ClusterCa::generate("own").unwrap(), identity.key.clone());
    for role in is_restricted.then_some(NodeRole::Agent).into_iter().chain([NodeRole::Full]) {
        let certificate = own_ca.issue(key.public_key(), &key.node_id(), role).unwrap();
        endpoint.set_identity(Identity { certificate, ..identity.clone() }).unwrap();
        is_refused(Alpn::Api).await;
    }
}

async fn session(
    master: &Node,
    link: impl Future<Output = Link>,
    own_id: &str,
    is_restricted: bool,
) {
    let other = master.get("/v1/bramble/agents/master1");
    let task = master.running("payroll", 1)[0]["id"].clone();
    let volume = VolumeId::new(
        master.get("/v1/bramble/volumes/payroll?usage=false")["id"].as_str().unwrap(),
    );
    // An ordinary agent chooses its name, and is disconnected if that is another node's.
    let name = if is_restricted { "master1" } else { "agent1" };
    let agent = json!({"id": own_id, "name": name, "total": Resources::default(), "ports": [], "attributes": {},
        "reachable": true, "level": bramble_core::level::LEVEL, "reach": {"host": "master1", "ip": "127.0.0.1"}});
    let offer = json!({"id": "o", "agent_id": other["id"], "hostname": "master1", "free": Resources::default(), "ports": [],
        "attributes": {}, "generation": u64::MAX, "occupied_ports": [9001]});
    let report =
        VolumeReport { applied_epoch: u64::MAX, error: Some("forged".into()), ..<_>::default() };
    let image = HeldImage {
        reference: IMAGE.into(),
        digests: vec!["sha256:forged".into()],
        created_unix_s: u64::MAX,
        size_bytes: 1,
        is_only_unpacked: false,
    };
    let claim = Some(PullClaim { platform: "linux/amd64".into(), release: false });
    let failure = ToMaster::Statuses(vec![TaskStatus::new(
        TaskId::new(task.as_str().unwrap()),
        999,
        TaskState::Failed,
    )]);
    // The requests above block this thread, which would let a connection time out.
    let link = link.await;
    let (mut send, mut receive) = link.connection.open_bi().await.unwrap();
    for message in [
        ToMaster::Hello {
            agent: from_value(agent).unwrap(),
            incarnation: 0,
            services: true,
            serves: true,
            table: None,
            generation: u64::MAX,
            start: None,
            disk: None,
        },
        ToMaster::Offer(from_value(offer).unwrap()),
        ToMaster::Volumes(vec![(volume.clone(), Some(report))]),
        ToMaster::VolumesRemoved(vec![volume]),
        ToMaster::Images(vec![image]),
        ToMaster::FindHolders { request_id: 1, reference: IMAGE.into(), digest: None, claim },
        ToMaster::TableApplied(u64::MAX),
        ToMaster::Renew { requested_ms: 0 },
        ToMaster::Renewed { ca: Vec::new() },
        ToMaster::Disk(<_>::default()),
        ToMaster::Resync,
    ] {
        write_frame(&mut send, &message).await.unwrap();
    }
    // A status overtakes the messages of its batch, so only the second acknowledgement follows all of them.
    for _ in 0..2 {
        write_frame(&mut send, &failure).await.unwrap();
        loop {
            let message: ToAgent = read_chunked(&mut receive).await.unwrap().unwrap();
            if matches!(message, ToAgent::Acknowledge(_)) {
                break;
            }
            // An ordinary agent serves every app's routes.
            let withheld = if is_restricted { "payroll" } else { "sesame" };
            assert!(!format!("{message:?}").contains(withheld), "{message:?}");
        }
    }
    assert_eq!(master.get("/v2/apps/payroll/tasks")["tasks"][0]["id"], task);
    assert_eq!(master.get(&format!("/v1/bramble/agents/{own_id}"))["name"], "agent1");
    assert_eq!(master.get("/v1/bramble/agents/master1")["occupiedPorts"], other["occupiedPorts"]);
    let volume = master.get("/v1/bramble/volumes/payroll?usage=false");
    assert!(volume["host"] == "master1" && !volume.to_string().contains("forged"), "{volume}");
}
