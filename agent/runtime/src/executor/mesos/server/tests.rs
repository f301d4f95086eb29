use super::*;
use bramble_protocol::mesos::encoding::take_record;
use bramble_protocol::mesos::event::id;
use futures_util::FutureExt;
use std::pin::pin;
use tokio::net::UnixListener;

fn server(directory: &Path) -> Server {
    let leader = Leader {
        socket: directory.join("api"),
        task_id: "runner".into(),
        framework_id: "f".into(),
        executor_id: "e".into(),
    };
    Server::new(leader, Journal::of(directory), <_>::default())
}

fn request(kind: &str, body: Value) -> Request<Full<Bytes>> {
    let mut call = event::event(kind, body);
    (call["framework_id"], call["executor_id"]) = (id("f"), id("e"));
    Request::new(Full::from(call.to_string()))
}

fn update(task: &str, data: &str) -> Value {
    json!({"status": {"task_id": id(task), "state": "TASK_FINISHED", "uuid": task, "data": data}})
}

/// Accepts every update as a leader would, while the server forwards them. Never returns.
async fn commit_updates(server: &Server) {
    let listener = UnixListener::bind(&server.leader.socket).unwrap();
    let accept = |request: Request<Incoming>| async {
        request.collect().await.map(|_| reply(StatusCode::ACCEPTED, ""))
    };
    let serve = async {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(Builder::new().serve_connection(TokioIo::new(socket), service_fn(accept)));
        }
    };
    tokio::join!(serve, server.forward_updates());
}

/// Returns the tasks whose updates the stream has acknowledged since the last call.
fn acknowledged(stream: &mut Reply) -> Vec<Value> {
    let next = || {
        let frame = stream.body_mut().frame().now_or_never()??.ok()?;
        Some(
            take_record(&mut frame.into_data().ok()?.into())?["acknowledged"]["task_id"]["value"]
                .take(),
        )
    };
    std::iter::from_fn(next).collect()
}

#[tokio::test]
async fn an_update_that_cannot_be_written_is_acknowledged_only_once_it_is_committed() {
    let directory = tempfile::tempdir().unwrap();
    let (server, obstacle) = (server(directory.path()), directory.path().join("executor-updates"));
    let mut stream = server.call(request("SUBSCRIBE", json!({}))).await.unwrap();
    std::fs::write(&obstacle, "").unwrap();
    // An executor repeats an update until it is acknowledged.
    for _ in 0..2 {
        server.call(request("UPDATE", update("lost", ""))).await.unwrap();
    }
    std::fs::remove_file(&obstacle).unwrap();
    server.call(request("UPDATE", update("kept", ""))).await.unwrap();
    assert_eq!(acknowledged(&mut stream), ["kept"]);

    tokio::select! {
        () = commit_updates(&server) => unreachable!(),
        () = server.flushed() => assert_eq!(acknowledged(&mut stream), ["lost"]),
    }
}

#[tokio::test]
async fn a_subscription_with_more_updates_than_the_journal_holds_waits_for_the_leader() {
    let directory = tempfile::tempdir().unwrap();
    let server = server(directory.path());
    let tasks = Vec::from_iter((0..10).map(|number| format!("tsk{number}")));
    let updates = Vec::from_iter(tasks.iter().map(|task| update(task, &"A".repeat(200 << 10))));
    let mut subscription =
        pin!(server.call(request("SUBSCRIBE", json!({"unacknowledged_updates": updates}))));
    assert!(subscription.as_mut().now_or_never().is_none());
    assert_eq!(server.journal.read().len(), 6, "the journal holds 1 MiB and one more update");

    tokio::select! {
        () = commit_updates(&server) => unreachable!(),
        stream = subscription => assert_eq!(acknowledged(&mut stream.unwrap()), tasks),
    }
}
