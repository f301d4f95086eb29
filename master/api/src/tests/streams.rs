//! Logs, exec and images, relayed to an agent over real QUIC.

use crate::testing::agent::{Agents, UNREAD, UNREAD_OUTPUTS, Upload, image};
use crate::testing::client::Client;
use crate::testing::{Node, state};
use axum::body::Body;
use bramble_core::model::{AgentId, TaskState};
use bramble_net::{read_frame, write_frame};
use bramble_protocol::message::{DiskChange, DiskUse};
use bramble_protocol::message::{ExecInput, ExecOutput, OsRequest, StreamRequest};
use bramble_protocol::native::{EXEC_UPGRADE, ImageView, LoadLine};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::io::AsyncWriteExt;

const TASK: &str = "a.instance-1._app.1";

async fn node() -> Node {
    let node = Node::start_with(Agents::one().await).await;
    node.edit(|all| {
        state::add_agent(all);
        state::add_app(all, "/a", 1);
        state::running(all, "/a", "1");
        state::add_app(all, "/b", 2);
        state::running(all, "/b", "21");
        state::running(all, "/b", "22");
    });
    node
}

#[tokio::test]
async fn logs_come_from_the_tasks_agent() {
    let node = node().await;
    for name in ["a", "/a", TASK, "a.instance-1"] {
        let logs = node.get(&format!("/v1/bramble/tasks/{name}/logs?stderr=true&tail=5")).await;
        assert_eq!((logs.status, logs.text.as_str()), (200, "one\ntwo\n"), "{name}");
        assert_eq!(logs.header("content-type"), "text/plain; charset=utf-8");
    }
    let requests = node.agents.requests.lock().clone();
    let expected = StreamRequest::Logs {
        since: None,
        timestamps: false,
        task_id: bramble_core::model::TaskId::new(TASK),
        stderr: true,
        follow: false,
        tail_lines: Some(5),
    };
    assert_eq!(requests, vec![expected; 4]);
}

#[tokio::test]
async fn logs_are_refused_with_a_reason() {
    let node = node().await;
    node.edit(|all| {
        let id = state::running(all, "/a", "far");
        let remote = all.instances.get_mut(&id.instance().unwrap()).unwrap();
        remote.task.as_mut().unwrap().agent_id = AgentId::new("gone");
    });
    let rows = [
        ("/v1/bramble/tasks/nope/logs", 404, r#"{"message":"Task 'nope' does not exist"}"#),
        ("/v1/bramble/tasks/a/logs?tail=0", 404, r#"{"message":"no log"}"#),
        (
            "/v1/bramble/tasks/a.instance-far/logs",
            503,
            r#"{"message":"agent gone is not connected"}"#,
        ),
        (
            "/v1/bramble/tasks/b.instance-2/logs",
            409,
            r#"{"message":"'b.instance-2' could be any of: b.instance-21._app.1, b.instance-22._app.1","candidates":["b.instance-21._app.1","b.instance-22._app.1"]}"#,
        ),
    ];
    for (path, status, text) in rows {
        let response = node.get(path).await;
        assert_eq!((response.status, response.text.as_str()), (status, text), "{path}");
    }
    let post = node.request("POST", "/v1/bramble/tasks/a/logs", "").await;
    assert_eq!(post.status, 405);
}

#[tokio::test]
async fn a_followed_log_arrives_at_once_and_ends_with_its_reader() {
    let node = node().await;
    let mut client = node.tcp().await;
    let response = client.open("GET", "/v1/bramble/tasks/a/logs?follow=true", &[], "").await;
    let mut body = response.into_body();
    let mut text = Vec::new();
    while text.len() < 8 {
        text.extend_from_slice(body.frame().await.unwrap().unwrap().data_ref().unwrap());
    }
    assert_eq!(text, b"one\ntwo\n");
    drop((body, client));
    node.agents.unfollowed.notified().await;
}

fn set_task_state(node: &Node, state: TaskState) {
    let id = bramble_core::model::TaskId::new(TASK).instance().unwrap();
    node.edit(|all| all.instances.get_mut(&id).unwrap().task.as_mut().unwrap().state = state);
}

#[tokio::test]
async fn the_log_of_a_starting_task_is_empty_and_following_it_waits_for_the_start() {
    let node = node().await;
    set_task_state(&node, TaskState::Staging);
    let (mut client, mut other) = (node.tcp().await, node.tcp().await);
    let starts = client.open("GET", "/v1/bramble/tasks/a/logs?follow=true&tail=1", &[], "").await;
    let fails = other.open("GET", "/v1/bramble/tasks/a/logs?follow=true&tail=0", &[], "").await;
    let empty = node.get("/v1/bramble/tasks/a/logs?tail=0").await;
    assert_eq!((empty.status, empty.text.as_str()), (200, ""));

    set_task_state(&node, TaskState::Running);
    let first = starts.into_body().frame().await.unwrap().unwrap();
    assert!(first.data_ref().unwrap().starts_with(b"one"));
    assert_eq!(fails.into_body().collect().await.unwrap().to_bytes(), "");
}

#[tokio::test]
async fn a_followed_log_does_not_hold_up_a_shutdown() {
    let node = node().await;
    let mut client = node.tcp().await;
    let response = client.open("GET", "/v1/bramble/tasks/a/logs?follow=true", &[], "").await;
    node.stop.cancel();
    node.served.await.unwrap();
    assert!(response.into_body().collect().await.is_ok(), "it ends cleanly");
}

const UPGRADE: [(&str, &str); 2] = [("Connection", "Upgrade"), ("Upgrade", EXEC_UPGRADE)];

#[tokio::test]
async fn exec_relays_frames_both_ways() {
    let node = node().await;
    for mut client in [node.tcp().await, node.unix().await] {
        let path = "/v1/bramble/tasks/a/exec?arg=sh&arg=-c&arg=echo+hi&tty=true&rows=50";
        let response = client.open("POST", path, &UPGRADE, "").await;
        assert_eq!(response.status(), 101);
        assert_eq!(response.headers()["upgrade"], EXEC_UPGRADE);
        let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        write_frame(&mut stream, &ExecInput::Stdin(b"hello".to_vec())).await.unwrap();
        let output: Option<ExecOutput> = read_frame(&mut stream).await.unwrap();
        assert_eq!(output, Some(ExecOutput::Stdout(b"hello".to_vec())));
        write_frame(&mut stream, &ExecInput::StdinClosed).await.unwrap();
        let output: Option<ExecOutput> = read_frame(&mut stream).await.unwrap();
        assert_eq!(output, Some(ExecOutput::Exited(7)));
        let last_frame: Option<ExecOutput> = read_frame(&mut stream).await.unwrap();
        assert_eq!(last_frame, None);
    }
    let requests = node.agents.requests.lock().clone();
    let expected = StreamRequest::Exec {
        options: <_>::default(),
        task_id: bramble_core::model::TaskId::new(TASK),
        command: ["sh", "-c", "echo hi"].map(str::to_string).to_vec(),
        tty: true,
        rows: 50,
        columns: 80,
        bulk: false,
    };
    assert_eq!(requests, vec![expected; 2]);
}

#[tokio::test]
async fn unread_input_does_not_lose_command_output() {
    let node = node().await;
    for mut client in [node.tcp().await, node.unix().await] {
        let response = client.open("POST", "/v1/bramble/tasks/a/exec?arg=x", &UPGRADE, "").await;
        let stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        let (mut reader, mut writer) = tokio::io::split(stream);
        let input_task = tokio::spawn(async move {
            write_frame(&mut writer, &ExecInput::Stdin(UNREAD.to_vec())).await.unwrap();
            let chunk = ExecInput::Stdin(vec![b'y'; 1 << 14]);
            // Far more than all buffers between client and agent hold.
            for _ in 0..512 {
                write_frame(&mut writer, &chunk).await.unwrap();
            }
            std::future::pending::<()>().await;
        });
        for _ in 0..UNREAD_OUTPUTS {
            let output: Option<ExecOutput> = read_frame(&mut reader).await.unwrap();
            assert!(matches!(output, Some(ExecOutput::Stdout(_))), "{output:?}");
        }
        let last_frame: Option<ExecOutput> = read_frame(&mut reader).await.unwrap();
        assert_eq!(last_frame, Some(ExecOutput::Exited(7)));
        input_task.abort();
    }
}

#[tokio::test]
async fn exec_needs_an_upgrade_a_command_and_a_running_task() {
    let node = node().await;
    node.edit(|all| {
        let id = state::running(all, "/a", "0");
        let task = all.instances.get_mut(&id.instance().unwrap()).unwrap().task.as_mut().unwrap();
        task.state = TaskState::Staging;
    });
    type Row<'a> = (&'a str, &'a [(&'a str, &'a str)], u16, &'a str);
    let rows: [Row<'_>; 4] = [
        (
            "a/exec?arg=ls",
            &[],
            426,
            "this endpoint requires a connection upgrade to bramble-exec/1",
        ),
        (
            "a/exec?arg=ls",
            &[("Connection", "Upgrade"), ("Upgrade", "websocket")],
            426,
            "this endpoint requires a connection upgrade to bramble-exec/1",
        ),
        ("a/exec", &UPGRADE, 422, "no command given. Pass it as one or more arg= parameters"),
        ("a.instance-0/exec?arg=ls", &UPGRADE, 409, "task a.instance-0._app.1 is not running"),
    ];
    for (path, headers, status, message) in rows {
        let path = format!("/v1/bramble/tasks/{path}");
        let response = node.tcp().await.request("POST", &path, headers, "").await;
        assert_eq!(response.status, status, "{path}: {}", response.text);
        assert_eq!(response.json()["message"], message, "{path}");
    }
}

fn expected_image() -> ImageView {
    let image = image();
    ImageView {
        reference: image.reference,
        digest: image.digest,
        platform: image.platform,
        size_bytes: image.size_bytes,
        created_unix_s: image.created_unix_s,
        agents: vec![state::AGENT.into()],
    }
}

async fn load(client: &mut Client, path: &str, archive: Body) -> Vec<LoadLine> {
    let response = client.request("POST", path, &[], archive).await;
    assert_eq!(response.status, 200, "{}", response.text);
    assert_eq!(response.header("content-type"), "application/x-ndjson");
    response.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn archive(first: &'static [u8], mebibytes: usize) -> Body {
    let padding = Bytes::from(vec![b'x'; 1 << 20]);
    let chunks = std::iter::once(Bytes::from_static(first))
        .chain(std::iter::repeat_n(padding, mebibytes))
        .map(Ok::<_, String>);
    Body::from_stream(futures_util::stream::iter(chunks))
}

#[tokio::test]
async fn images_are_listed_and_loaded() {
    let node = node().await;
    let list: Vec<ImageView> =
        serde_json::from_value(node.get("/v1/bramble/images").await.json()).unwrap();
    assert_eq!(list, [expected_image()]);
    // Far more than the limit for other bodies.
    for path in ["/v1/bramble/images", "/v1/bramble/images?agent=node1"] {
        let lines = load(&mut node.tcp().await, path, archive(b"tar", 32)).await;
        let bytes = (32 << 20) + 3;
        assert_eq!(
            lines,
            [
                LoadLine::Read(bytes),
                LoadLine::Note("unpacked".into()),
                LoadLine::Done(vec![expected_image()])
            ]
        );
        assert_eq!(node.agents.upload().await, Upload::Begun);
        assert_eq!(node.agents.upload().await, Upload::Whole(bytes as usize));
    }
}

#[tokio::test]
async fn a_bad_archive_is_rejected_during_the_upload() {
    let node = node().await;
    let mut client = node.tcp().await;
    let lines = load(&mut client, "/v1/bramble/images", archive(b"bad", 16)).await;
    assert_eq!(lines, [LoadLine::Failed("not an archive".into())]);
    let unknown_agent = node.request("POST", "/v1/bramble/images?agent=nobody", "").await;
    assert_eq!(unknown_agent.status, 422);
    assert_eq!(unknown_agent.json()["message"], "agent 'nobody' does not exist");
}

#[tokio::test]
async fn a_truncated_archive_is_detected() {
    let node = node().await;
    let mut client = tokio::net::TcpStream::connect(node.http).await.unwrap();
    let begin =
        "POST /v1/bramble/images HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\ntar";
    client.write_all(begin.as_bytes()).await.unwrap();
    assert_eq!(node.agents.upload().await, Upload::Begun);
    drop(client);
    assert_eq!(node.agents.upload().await, Upload::Aborted);
}

#[tokio::test]
async fn loading_an_image_requires_a_connected_agent() {
    let node = Node::start().await;
    assert_eq!(node.get("/v1/bramble/images").await.text, "[]");
    let response = node.request("POST", "/v1/bramble/images", "").await;
    assert_eq!(
        (response.status, response.text.as_str()),
        (503, r#"{"message":"no agent is connected"}"#)
    );
}

#[tokio::test]
async fn os_images_are_listed_staged_and_tried() {
    let node = node().await;
    let all = node.get("/v1/bramble/os").await.json();
    assert_eq!((&all[0]["host"], &all[0]["slots"]["board"]), (&json!("node1"), &json!("x86")));
    let node_os = node.get("/v1/bramble/agents/node1/os").await.json();
    assert_eq!(node_os["slots"]["slot"], "a");
    let mut client = node.unix().await;
    let lines = load(&mut client, "/v1/bramble/agents/node1/os", archive(b"tar", 16)).await;
    assert!(matches!(lines.last(), Some(LoadLine::Done(_))), "{lines:?}");
    let response = node.request("POST", "/v1/bramble/agents/node1/os/try?alone=true", "").await;
    assert_eq!(response.status, 503, "{}", response.text);
    assert!(response.text.contains("the spare slot is empty"), "{}", response.text);
    let response = node.request("POST", "/v1/bramble/agents/node1/os/confirm", "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    let requests = node.agents.requests.lock().clone();
    assert!(
        requests
            .contains(&StreamRequest::Os(OsRequest::Try { self_confirm: true, drained: false })),
        "{requests:?}"
    );
    assert_eq!(node.get("/v1/bramble/agents/nobody/os").await.status, 404);
    assert_eq!(node.request("DELETE", "/v1/bramble/agents/node1/os", "").await.status, 405);
}

#[tokio::test]
async fn a_nodes_power_log_and_disks_are_managed() {
    let (node, os) = (node().await, "/v1/bramble/agents/node1/os");
    assert_eq!(node.get(&format!("{os}/log?saved=true")).await.json()["text"], "<b>saved: true\n");
    assert_eq!(node.get(&format!("{os}/disks")).await.json()["disks"][0]["id"], "1a");
    let change =
        DiskChange { id: "1a".into(), purpose: DiskUse::Data, name: String::new(), erase: true };
    let body = r#"{"id": "1a", "use": "data", "erase": true}"#;
    for (method, path, body, request) in [
        ("POST", format!("{os}/reboot"), "", OsRequest::Reboot),
        ("POST", format!("{os}/shutdown"), "", OsRequest::ShutDown),
        ("POST", "/v1/bramble/os/shutdown".into(), "", OsRequest::ShutDown),
        ("PUT", format!("{os}/disks/sda"), body, OsRequest::UseDisk { disk: "sda".into(), change }),
    ] {
        node.agents.requests.lock().clear();
        let response = node.request(method, &path, body).await;
        assert_eq!(response.status, 200, "{path}: {}", response.text);
        assert_eq!(node.agents.requests.lock().last(), Some(&StreamRequest::Os(request)));
    }
    let without_id = node.request("PUT", &format!("{os}/disks/sda"), r#"{"use": "data"}"#).await;
    assert!(without_id.status == 422 && without_id.text.contains("`id`"), "{without_id:?}");
    let refused = node.request("DELETE", &format!("{os}/mounts/media"), "").await;
    assert!(refused.status == 409 && refused.text.contains("/mnt/media"), "{refused:?}");

    let id = node.get(os).await.json()["agentId"].as_str().unwrap().to_string();
    for (part, text) in [("os", "&lt;b&gt;SSD"), ("os-log", "&lt;b&gt;saved")] {
        let page = node.get(&format!("/ui/part/{part}/{id}")).await.text;
        assert!(page.contains(text) && !page.contains("<b>S"), "{page}");
    }
}
