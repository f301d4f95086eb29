//! A complete agent with a scripted leader, over real QUIC and with real containers.

mod fixture;
mod leader;
mod pods;

use super::{Outcome, command_task, expect, text};
use bramble_agent::Agent;
use bramble_core::model::{TaskState, TaskStatus};
use bramble_net::{Directory, Endpoint, Links, read_frame};
use bramble_protocol::message::{ExecOutput, LoadProgress, StreamRequest};
use bramble_tests::e2e;
use fixture::{Fixture, bridge_task};
use leader::{Leader, LeaderSession};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;

/// A running agent and its shutdown token.
struct RunningAgent {
    handle: bramble_agent::AgentHandle,
    shutdown: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

impl RunningAgent {
    async fn begin(fixture: &Fixture, at: SocketAddr) -> Outcome<RunningAgent> {
        let local = ([127, 0, 0, 1], 0).into();
        let endpoint = Endpoint::bind(local, Some(fixture.agent.clone())).map_err(text)?;
        let agent = Agent::open(fixture.config(), &fixture.agent.key).await.map_err(text)?;
        let handle = agent.handle();
        let shutdown = CancellationToken::new();
        let (endpoint, directory) = (Arc::new(endpoint), Arc::new(Directory::default()));
        directory.seed(at);
        let links = Arc::new(Links::new(Arc::clone(&endpoint), directory));
        let task = tokio::spawn(agent.serve(endpoint, links, None, shutdown.clone()));
        Ok(RunningAgent { handle, shutdown, task })
    }

    /// Stops the agent like Ctrl-C does: containers keep running.
    async fn leave(self) -> Outcome {
        self.shutdown.cancel();
        self.task.await.map_err(text)
    }
}

#[e2e(with = Fixture::run_test)]
async fn an_agent_serves_survives_and_goes_down(fixture: &Fixture) -> Outcome {
    let leader = Leader::new(fixture)?;
    let running_agent = RunningAgent::begin(fixture, leader.at()?).await?;
    let mut session = leader.welcome().await?;
    load_image(fixture, &session).await?;
    let tasks = vec![
        command_task("cmd.instance-1._app.1", "echo to be heard; exec sleep 1000"),
        bridge_task("web.instance-2._app.1", 31_080),
    ];
    session.assign(None, tasks.clone()).await?;
    let command = session.until("cmd", TaskState::Running).await?;
    let web = session.until("web", TaskState::Running).await?;
    expect(command.ip.is_none() && web.ip.is_some(), format!("{command:?} {web:?}"))?;
    let before = logs_and_exec(&session, &command).await?;
    session.until_where("web", |status| status.healthy == Some(true)).await?;
    fixture::get("127.0.0.1:31080").await?;
    session.acknowledge_all().await?;
    drop(session);
    running_agent.leave().await?;

    fixture::get("127.0.0.1:31080").await.map_err(|e| format!("without an agent: {e}"))?;
    let running_agent = RunningAgent::begin(fixture, leader.at()?).await?;
    let mut session = leader.welcome().await?;
    session.assign(None, tasks).await?;
    let after = logs_and_exec(&session, &command).await?;
    expect(before == after, format!("the same process keeps running: {before:?} {after:?}"))?;
    fixture::get("127.0.0.1:31080").await.map_err(|e| format!("adopted: {e}"))?;
    expect(
        session.statuses.is_empty(),
        format!("nothing new is reported: {:?}", session.statuses),
    )?;

    running_agent.handle.stop_all().await.map_err(text)?;
    for name in ["cmd", "web"] {
        let killed = session.until(name, TaskState::Killed).await?;
        expect(killed.message == "node went down", killed.message)?;
    }
    let logs = session.read_log(&command.task_id).await?;
    expect(logs.starts_with("to be heard\n"), format!("logs outlive their task: {logs:?}"))?;
    drop(session);
    running_agent.leave().await?;
    let stopped = Agent::stop_all(fixture.config(), &fixture.agent.key).await;
    expect(stopped.map_err(text)? == 0, "nothing was left to stop")
}

/// Returns a task's log and the output of a command executed in its container.
async fn logs_and_exec(session: &LeaderSession, status: &TaskStatus) -> Outcome<(String, String)> {
    let logs = session.read_first_log(&status.task_id).await?;
    expect(logs.starts_with("to be heard\n"), format!("logs: {logs:?}"))?;
    let command =
        ["/bin/sh", "-c", "echo inside; cat /proc/1/comm; readlink /proc/1/ns/pid; exit 7"];
    let request = StreamRequest::Exec {
        options: <_>::default(),
        task_id: status.task_id.clone(),
        command: command.map(str::to_string).to_vec(),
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
            Some(ExecOutput::Exited(7)) => break,
            other => return Err(format!("exec: {other:?} after {stdout:?}")),
        }
    }
    expect(stdout.starts_with("inside\nsleep\n"), format!("exec: {stdout:?}"))?;
    Ok((logs, stdout))
}

async fn load_image(fixture: &Fixture, session: &LeaderSession) -> Outcome {
    let archive = fixture.archive()?;
    let (mut send, mut receive) = session.open(StreamRequest::LoadImage).await?;
    send.write_all(&archive).await.map_err(text)?;
    send.shutdown().await.map_err(text)?;
    loop {
        match read_frame(&mut receive).await.map_err(text)? {
            Some(LoadProgress::Done(images)) if images.len() == 1 => return Ok(()),
            Some(LoadProgress::Read(_) | LoadProgress::Note(_)) => {}
            other => return Err(format!("load: {other:?}")),
        }
    }
}
