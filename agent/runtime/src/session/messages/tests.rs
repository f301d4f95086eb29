use super::*;
use crate::offers::Withheld;
use crate::reconciler::fake::{Agent as FakeAgent, exited, within};
use crate::reconciler::{ContainerExit, key_of};
use crate::samples::assignment;
use bramble_core::model::{
    AgentId, Assignment, Offer, Resources, TaskId, TaskState, TaskStatus, VolumeId,
};
use bramble_protocol::message::AssignmentSet;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::{DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::task::JoinHandle;

/// Stream buffer size. Small, so that writers block.
const PIPE_BYTES: usize = 256;

fn record() -> Agent {
    Agent {
        registry_logins: Vec::new(),
        storage: None,
        level: 0,
        id: AgentId::new("n1"),
        name: "one".into(),
        total: Resources { cpus_milli: 1000, ..Resources::default() },
        ports: vec![],
        attributes: BTreeMap::new(),
        reachable: true,
        reach: <_>::default(),
        tunnel: None,
    }
}

/// The leader's end of a session.
struct Leader {
    send: WriteHalf<DuplexStream>,
    receive: ReadHalf<DuplexStream>,
    session_task: JoinHandle<Result<(), SessionError>>,
}

impl Leader {
    fn of(agent: &FakeAgent) -> Leader {
        Self::of_images(agent, Arc::default())
    }

    fn of_images(agent: &FakeAgent, images: Arc<Exchange>) -> Leader {
        let (agent_end, leader_end) = duplex(PIPE_BYTES);
        let (receive, send) = split(agent_end);
        let reconciling = agent.handle.clone();
        let session_task = tokio::spawn(async move {
            let (receive, send) = split(leader_end);
            let directory = Directory::default();
            let (base_record, (_, hardware)) = (record(), watch::channel(Arc::default()));
            let context = MessageContext {
                disk: None,
                volumes: None,
                reconciling: &reconciling,
                directory: &directory,
                images: &images,
                puller: None,
                endpoint: None,
                hardware: &hardware,
                withheld: &Withheld::default(),
                base_agent: &base_record,
                gateway: None,
                reach: None,
            };
            exchange_messages(&base_record, context, send, receive).await
        });
        Leader { send, receive, session_task }
    }

    async fn send_frame(&mut self, message: ToAgent) {
        write_frame(&mut self.send, &message).await.unwrap();
    }

    async fn receive_frame(&mut self) -> ToMaster {
        within(read_frame(&mut self.receive)).await.unwrap().unwrap()
    }

    /// Reads messages until `find` returns a value.
    async fn receive_until<T>(&mut self, mut find: impl FnMut(ToMaster) -> Option<T>) -> T {
        loop {
            if let Some(found) = find(self.receive_frame().await) {
                return found;
            }
        }
    }

    async fn offer_at(&mut self, generation: u64) -> Offer {
        self.receive_until(|message| match message {
            ToMaster::Offer(offer) if offer.generation == generation => Some(offer),
            _ => None,
        })
        .await
    }

    async fn status(&mut self, state: TaskState) -> TaskStatus {
        self.receive_until(|message| match message {
            ToMaster::Statuses(statuses) => statuses.into_iter().find(|s| s.state == state),
            _ => None,
        })
        .await
    }
}

fn set(generation: u64, base: Option<u64>, put: Vec<Assignment>) -> ToAgent {
    ToAgent::Assignments(AssignmentSet { generation, base, put, ..<_>::default() })
}

#[tokio::test]
async fn the_handshake_is_hello_then_welcome() {
    let cases = [
        (Some(ToAgent::Welcome), None),
        (Some(ToAgent::Acknowledge(vec![])), Some("the leader sent an unexpected message")),
        (None, Some("the leader closed the session")),
    ];
    for (response, expected) in cases {
        let (agent_end, leader_end) = duplex(PIPE_BYTES);
        let leader = tokio::spawn(async move {
            let (mut receive, mut send) = split(agent_end);
            let hello = read_frame(&mut receive).await.unwrap();
            assert_eq!(
                hello,
                Some(ToMaster::Hello {
                    start: None,
                    disk: None,
                    generation: 3,
                    agent: record(),
                    incarnation: 7,
                    services: true,
                    serves: false,
                    table: None
                })
            );
            if let Some(response) = response {
                write_frame(&mut send, &response).await.unwrap();
            }
        });
        let (mut receive, mut send) = split(leader_end);
        let result =
            within(handshake(&record(), (7, None), 3, (None, None), &mut send, &mut receive)).await;
        assert_eq!(result.err().map(|error| error.to_string()).as_deref(), expected);
        leader.await.unwrap();
    }
}

#[tokio::test]
async fn statuses_are_sent_again_on_every_session_until_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let host = Arc::default();
    let agent = FakeAgent::start(directory.path(), &host, "boot").await;
    let mut leader = Leader::of(&agent);
    leader.send_frame(set(1, None, vec![assignment("a", true)])).await;
    let running = leader.status(TaskState::Running).await;
    drop(leader);

    let mut leader = Leader::of(&agent);
    assert_eq!(leader.status(TaskState::Running).await, running, "sent again");
    leader.send_frame(ToAgent::Acknowledge(vec![key_of(&running)])).await;
    host.exit("a", ContainerExit::Exited(exited(0, false)));
    let finished = leader.status(TaskState::Finished).await;
    assert_eq!(finished.sequence, running.sequence + 1);
    drop(leader);

    let mut leader = Leader::of(&agent);
    match leader.receive_frame().await {
        ToMaster::Statuses(statuses) => assert_eq!(statuses, [finished]),
        other => panic!("{other:?}"),
    }
    agent.leave().await;
}

#[tokio::test]
async fn offers_are_sent_only_when_assignments_change() {
    let directory = tempfile::tempdir().unwrap();
    let agent = FakeAgent::start(directory.path(), &Arc::default(), "boot").await;
    let mut leader = Leader::of(&agent);
    assert_eq!(leader.offer_at(0).await.free.cpus_milli, 1000);
    leader.send_frame(set(5, None, vec![assignment("a", true)])).await;
    assert_eq!(leader.offer_at(5).await.free.cpus_milli, 900);
    // The same set changes nothing, so the next offer comes only after the set that follows.
    leader.send_frame(set(5, None, vec![assignment("a", true)])).await;
    leader.send_frame(set(6, Some(5), vec![assignment("b", true)])).await;
    let next_offer = leader
        .receive_until(|message| match message {
            ToMaster::Offer(offer) => Some(offer),
            _ => None,
        })
        .await;
    assert_eq!((next_offer.generation, next_offer.free.cpus_milli), (6, 800));
    agent.leave().await;
}

#[tokio::test]
async fn a_gap_triggers_a_resync_and_stale_sets_are_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let agent = FakeAgent::start(directory.path(), &Arc::default(), "boot").await;
    let mut leader = Leader::of(&agent);
    leader.send_frame(set(5, None, vec![assignment("a", true)])).await;
    leader.send_frame(set(4, None, vec![])).await;
    leader.send_frame(set(9, Some(7), vec![assignment("b", true)])).await;
    leader.receive_until(|message| (message == ToMaster::Resync).then_some(())).await;
    assert_eq!(agent.handle.allocated.borrow().generation, 5);
    leader.send_frame(set(9, None, vec![assignment("b", true)])).await;
    leader.offer_at(9).await;
    let state_of = |id| agent.handle.task_states.state_of(&TaskId::new(id));
    assert!(state_of("b").is_some());
    assert!(!leader.session_task.is_finished());
    agent.leave().await;
}

#[tokio::test]
async fn volume_removal_is_confirmed_on_every_session_that_requests_it() {
    let directory = tempfile::tempdir().unwrap();
    let agent = FakeAgent::start(directory.path(), &Arc::default(), "boot").await;
    let ids = vec![VolumeId::new("v1"), VolumeId::new("v2")];
    for _ in 0..2 {
        let mut leader = Leader::of(&agent);
        leader.send_frame(ToAgent::RemoveVolumes(ids.clone())).await;
        let mut removed = Vec::new();
        while removed != ids {
            removed.extend(
                leader
                    .receive_until(|message| match message {
                        ToMaster::VolumesRemoved(ids) => Some(ids),
                        _ => None,
                    })
                    .await,
            );
        }
    }
    agent.leave().await;
}

#[tokio::test]
async fn a_lease_is_requested_when_needed_and_its_ttl_is_capped() {
    let directory = tempfile::tempdir().unwrap();
    let host: Arc<crate::reconciler::fake::FakeHost> = Arc::default();
    let agent = FakeAgent::start(directory.path(), &host, "boot").await;
    let mut leader = Leader::of(&agent);
    leader.send_frame(set(1, None, vec![assignment("plain", true)])).await;
    leader.status(TaskState::Running).await;
    let mut task = assignment("a", true);
    task.spec.disconnect.leased = true;
    leader.send_frame(set(2, Some(1), vec![task])).await;
    let lease_request = |message| match message {
        ToMaster::Renew { requested_ms } => Some(requested_ms),
        _ => None,
    };
    let first = leader.receive_until(lease_request).await;
    // The agent repeats the request whether or not it got a response.
    let second = leader.receive_until(lease_request).await;
    assert!(first < second && second <= uptime_ms());
    // A lease starts at the time of the request and never lasts longer than `LEASE_MS`.
    leader.send_frame(ToAgent::Lease { requested_ms: second, ttl_ms: u64::MAX }).await;
    leader.status(TaskState::Running).await;
    let until = |id: &str| host.with(|state| state.leases.get(&TaskId::new(id)).copied());
    assert_eq!((until("a"), until("plain")), (Some(second + LEASE_MS), None));
    leader.send_frame(ToAgent::Lease { requested_ms: u64::MAX, ttl_ms: LEASE_MS }).await;
    let renewed = |state: &crate::reconciler::fake::FakeHostState| {
        state.leases.get(&TaskId::new("a")).is_some_and(|until| *until > second + LEASE_MS)
    };
    within(host.until(renewed)).await;
    assert!(until("a").is_some_and(|until| until <= uptime_ms() + LEASE_MS));
}

#[tokio::test]
async fn image_queries_use_the_session_and_responses_reach_the_caller() {
    let directory = tempfile::tempdir().unwrap();
    let agent = FakeAgent::start(directory.path(), &Arc::default(), "boot").await;
    let images: Arc<Exchange> = Arc::default();
    let mut leader = Leader::of_images(&agent, Arc::clone(&images));
    leader.offer_at(0).await;
    let image = "x:1".parse().unwrap();
    let query = images.find_holders(&image, None);
    let responder = async {
        let request_id = leader.receive_until(|message| match message {
            ToMaster::FindHolders { request_id, reference, .. } if reference.ends_with("/x:1") => {
                Some(request_id)
            }
            _ => None,
        });
        let request_id = request_id.await;
        leader.send_frame(ToAgent::Holders { request_id, holders: vec![], puller: None }).await;
    };
    let (response, ()) = tokio::join!(query, responder);
    assert_eq!(response, Some(Holders::default()));
    agent.leave().await;
}

#[tokio::test]
async fn closing_the_stream_ends_the_session() {
    let directory = tempfile::tempdir().unwrap();
    let agent = FakeAgent::start(directory.path(), &Arc::default(), "boot").await;
    let Leader { send, receive, session_task } = Leader::of(&agent);
    drop((send, receive));
    assert!(within(session_task).await.unwrap().is_err());
    agent.leave().await;
}
