//! End-to-end pod tests: several containers with a shared network and shared directories.

use super::fixture::{self, Fixture, IMAGE};
use super::leader::{Leader, LeaderSession};
use super::{RunningAgent, load_image};
use crate::agent::{Outcome, command_task, expect, text};
use bramble_agent::runtime::process;
use bramble_core::model::{
    Assignment, ContainerStatus, HealthCheck, HealthCheckKind, PodTask, PublishedPort, SharedMount,
    TaskCommand, TaskId, TaskImage, TaskNetwork, TaskState, TaskStatus, VolumeMode,
};
use bramble_net::read_frame;
use bramble_protocol::codec;
use bramble_protocol::executor::ProcessKey;
use bramble_protocol::message::{ExecOutput, StreamRequest};
use bramble_tests::e2e;
use std::time::Duration;

/// Delay between polls. The overall test timeout bounds each polling loop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn container(pod: &str, name: &str, line: &str) -> PodTask {
    let id = format!("{pod}.{name}.1");
    let spec = command_task(&id, line).spec;
    PodTask { name: name.into(), task_id: TaskId::new(id), spec, shared: Vec::new() }
}

fn id_of(pod: &Assignment, at: usize) -> &TaskId {
    &pod.spec.pod[at].task_id
}

fn pod_of(instance: &str, containers: Vec<PodTask>) -> Assignment {
    let mut pod = command_task(&format!("{instance}._pod.1"), "");
    pod.spec.pod = containers;
    pod
}

/// Builds a pod in which `once` creates the network and exits, and `web` serves what `writer`
/// writes.
fn website(port: u16) -> Assignment {
    let instance = "site.instance-1";
    let once = container(instance, "once", "echo made");
    let mut web = container(instance, "web", "");
    web.spec.command =
        TaskCommand::Args(["-f", "-p", "80", "-h", "/html"].map(str::to_string).to_vec());
    web.spec.image = Some(TaskImage {
        reference: IMAGE.into(),
        force_pull: false,
        parameters: Vec::new(),
        in_sandbox: false,
        digests: vec![],
        is_pinned: false,
    });
    let mount =
        |path: &str, mode| SharedMount { volume: "html".into(), container_path: path.into(), mode };
    web.shared = vec![mount("/html", VolumeMode::ReadOnly)];
    let line = "echo served > html/index.html; echo written; exec sleep 1000";
    let mut writer = container(instance, "writer", line);
    writer.shared = vec![mount("html", VolumeMode::ReadWrite)];
    let check = HealthCheck {
        kind: HealthCheckKind::MesosHttp,
        path: Some("/index.html".into()),
        port_index: Some(0),
        port: None,
        command: None,
        grace_ms: 30_000,
        interval_ms: 100,
        timeout_ms: 5000,
        max_consecutive_failures: 3,
        delay_ms: 0,
        ignore_http_1xx: false,
        ip_protocol: None,
    };
    let command_check = HealthCheck {
        kind: HealthCheckKind::Command,
        command: Some("test -f html/index.html".into()),
        ..check.clone()
    };
    web.spec.health_checks = vec![check];
    writer.spec.health_checks = vec![command_check];
    let mut pod = pod_of(instance, vec![once, web, writer]);
    let published = PublishedPort { host_port: port, container_port: 80, tcp: true, udp: false };
    pod.spec.network = TaskNetwork::Bridge(vec![published]);
    pod.spec.host_ports = vec![port];
    pod
}

#[e2e(with = Fixture::run_test)]
async fn pods_share_live_and_end_as_one(fixture: &Fixture) -> Outcome {
    let leader = Leader::new(fixture)?;
    let running_agent = RunningAgent::begin(fixture, leader.at()?).await?;
    let mut session = leader.welcome().await?;
    load_image(fixture, &session).await?;
    let pod = website(31_081);
    session.assign(None, vec![pod.clone()]).await?;
    let once_has_finished = |s: &TaskStatus| {
        s.healthy == Some(true) && has_container_state(s, "once", TaskState::Finished)
    };
    let status = session.until_where("site", once_has_finished).await?;
    expect(status.state == TaskState::Running && status.ip.is_some(), format!("{status:?}"))?;
    let before = inspect_containers(&session, &pod).await?;
    fixture::get("127.0.0.1:31081").await?;
    session.acknowledge_all().await?;
    drop(session);
    running_agent.leave().await?;

    fixture::get("127.0.0.1:31081").await.map_err(|e| format!("without an agent: {e}"))?;
    let running_agent = RunningAgent::begin(fixture, leader.at()?).await?;
    let mut session = leader.welcome().await?;
    session.assign(None, vec![pod.clone()]).await?;
    let after = inspect_containers(&session, &pod).await?;
    expect(before == after, format!("the same processes: {before:?} {after:?}"))?;
    fixture::get("127.0.0.1:31081").await.map_err(|e| format!("adopted: {e}"))?;
    expect(
        session.statuses.is_empty(),
        format!("nothing new is reported: {:?}", session.statuses),
    )?;

    process::kill(executor_of(fixture, id_of(&pod, 2))?).map_err(text)?;
    let failed = session.until("site", TaskState::Failed).await?;
    expect(failed.message == "container writer: executor died", &failed.message)?;
    let web_was_stopped =
        has_container_state(&failed, "web", TaskState::Killed) && failed.healthy == Some(true);
    expect(web_was_stopped, format!("{failed:?}"))?;
    let logs = session.read_log(id_of(&pod, 0)).await?;
    expect(logs == "made\n", format!("logs outlive their pod: {logs:?}"))?;
    wait_for_cleanup(fixture).await?;

    failed_starts_are_reported(fixture, &mut session).await?;
    partially_exited_pod(fixture, &leader, running_agent, session).await
}

fn has_container_state(status: &TaskStatus, name: &str, state: TaskState) -> bool {
    status.containers.iter().any(|c: &ContainerStatus| c.name == name && c.state == state)
}

/// Executes commands in `web` and `writer` to check their namespaces and the shared files.
async fn inspect_containers(session: &LeaderSession, pod: &Assignment) -> Outcome<[String; 2]> {
    let web = "readlink /proc/1/ns/pid; readlink /proc/1/ns/net; cat /html/index.html; \
               touch /html/x 2> /dev/null || echo read-only";
    let writer = "readlink /proc/1/ns/pid; readlink /proc/1/ns/net; cat html/index.html; \
                  busybox wget -qO- http://127.0.0.1/";
    let web = run(session, id_of(pod, 1), &["/bin/busybox", "sh", "-c", web]).await?;
    let writer = run(session, id_of(pod, 2), &["/bin/sh", "-c", writer]).await?;
    let (web_lines, writer_lines): (Vec<&str>, Vec<&str>) =
        (web.lines().collect(), writer.lines().collect());
    let output_matches = web_lines.get(2..) == Some(&["served", "read-only"][..])
        && writer_lines.get(2..) == Some(&["served", "served"][..]);
    expect(output_matches, format!("{web:?} {writer:?}"))?;
    let separate_pid_ns = web_lines[0] != writer_lines[0];
    expect(separate_pid_ns && web_lines[1] == writer_lines[1], format!("{web:?} {writer:?}"))?;
    let logs = session.read_log(id_of(pod, 2)).await?;
    expect(logs == "written\n", format!("logs: {logs:?}"))?;
    Ok([web, writer])
}

async fn run(session: &LeaderSession, task_id: &TaskId, command: &[&str]) -> Outcome<String> {
    let request = StreamRequest::Exec {
        options: <_>::default(),
        task_id: task_id.clone(),
        command: command.iter().map(|arg| arg.to_string()).collect(),
        tty: false,
        rows: 0,
        columns: 0,
        bulk: false,
    };
    let (_send, mut receive) = session.open(request).await?;
    let mut stdout = String::new();
    loop {
        match read_frame(&mut receive).await.map_err(text)? {
            Some(ExecOutput::Stdout(bytes)) => stdout.push_str(&String::from_utf8_lossy(&bytes)),
            Some(ExecOutput::Exited(0)) => return Ok(stdout),
            other => return Err(format!("exec in {task_id}: {other:?} after {stdout:?}")),
        }
    }
}

fn executor_of(fixture: &Fixture, task_id: &TaskId) -> Outcome<ProcessKey> {
    let path = fixture.dir.join("run/tasks").join(task_id.as_str()).join("pid");
    codec::from_bytes(&std::fs::read(path).map_err(text)?).map_err(text)
}

/// Waits for cleanup, which happens after the exit is reported. Only the overall test timeout
/// applies.
async fn wait_for_cleanup(fixture: &Fixture) -> Outcome {
    while !fixture.leftovers().is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let work_dir = fixture.dir.join("data/work");
    let leftovers = std::fs::read_dir(work_dir).map_err(text)?.count();
    expect(leftovers == 0, format!("{leftovers} work directories are left"))
}

/// Checks that the error names a missing image or executable, and that the pod's other containers
/// are removed.
async fn failed_starts_are_reported(fixture: &Fixture, session: &mut LeaderSession) -> Outcome {
    let mut absent = container("noimage.instance-2", "absent", "");
    absent.spec.image = Some(TaskImage {
        reference: "127.0.0.1:1/nothing:here".into(),
        force_pull: false,
        parameters: Vec::new(),
        in_sandbox: false,
        digests: vec![],
        is_pinned: false,
    });
    let good = container("noimage.instance-2", "good", "echo ran");
    let image = pod_of("noimage.instance-2", vec![good, absent]);
    let mut missing = container("nofile.instance-3", "missing", "");
    missing.spec.command = TaskCommand::Args(vec!["/no/such/file".into()]);
    let good = container("nofile.instance-3", "good", "echo ran");
    let file = pod_of("nofile.instance-3", vec![good, missing]);
    let good = id_of(&file, 0).clone();
    session.assign(None, vec![image, file]).await?;
    for (name, prefix, fragment) in [
        ("noimage", "container absent: ", "127.0.0.1:1/nothing:here"),
        ("nofile", "container missing: ", "/no/such/file"),
    ] {
        let failed = session.until(name, TaskState::Failed).await?;
        let matches = failed.message.starts_with(prefix) && failed.message.contains(fragment);
        expect(matches, failed.message)?;
    }
    wait_for_cleanup(fixture).await?;
    let logs = session.read_log(&good).await?;
    expect(logs.is_empty(), format!("it ran: {logs:?}"))
}

/// One container exits while no agent is running. The other uses its grace period when stopped.
async fn partially_exited_pod(
    fixture: &Fixture,
    leader: &Leader,
    running_agent: RunningAgent,
    mut session: LeaderSession,
) -> Outcome {
    let instance = "half.instance-4";
    let wait_script = "while [ ! -f go ]; do sleep 0.05; done";
    let handler = "trap 'echo bye; exit 0' TERM; echo ready; while :; do sleep 0.05; done";
    let (first, second) =
        (container(instance, "first", wait_script), container(instance, "second", handler));
    let pod = pod_of(instance, vec![first, second]);
    session.assign(None, vec![pod.clone()]).await?;
    session.until("half", TaskState::Running).await?;
    while session.read_log(id_of(&pod, 1)).await? != "ready\n" {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    session.acknowledge_all().await?;
    let generation = session.generation;
    drop(session);
    let executor = executor_of(fixture, id_of(&pod, 0))?;
    running_agent.leave().await?;
    let sandbox = fixture.dir.join("data/sandboxes").join(id_of(&pod, 0).as_str());
    std::fs::write(sandbox.join("go"), "").map_err(text)?;
    while process::is_alive(executor) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let running_agent = RunningAgent::begin(fixture, leader.at()?).await?;
    let mut session = leader.welcome().await?;
    session.generation = generation;
    session.assign(None, vec![pod.clone()]).await?;
    let status = session
        .until_where("half", |s| has_container_state(s, "first", TaskState::Finished))
        .await?;
    expect(has_container_state(&status, "second", TaskState::Running), format!("{status:?}"))?;
    session.assign(None, vec![Assignment { run: false, ..pod.clone() }]).await?;
    let killed = session.until("half", TaskState::Killed).await?;
    expect(has_container_state(&killed, "first", TaskState::Finished), format!("{killed:?}"))?;
    let logs = session.read_log(id_of(&pod, 1)).await?;
    expect(logs == "ready\nbye\n", logs)?;
    wait_for_cleanup(fixture).await?;
    running_agent.handle.stop_all().await.map_err(text)?;
    drop(session);
    running_agent.leave().await
}
