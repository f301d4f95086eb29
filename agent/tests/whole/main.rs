//! A complete agent with a scripted leader, over real QUIC and with real containers.
//!
//! This binary doubles as the executor, as in the container tests. It first moves into its own
//! network namespace, so that its bridge and ports cannot conflict with other processes.

mod fixture;
mod leader;
mod pods;

use bramble_agent::Agent;
use bramble_core::model::{TaskState, TaskStatus};
use bramble_net::{Directory, Endpoint, Links, read_frame};
use bramble_protocol::message::{ExecOutput, LoadProgress, StreamRequest};
use fixture::{Fixture, Outcome, bridge_task, command_task, text};
use leader::{Leader, LeaderSession};
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;

const NAMES: [&str; 2] = ["an_agent_serves_survives_and_goes_down", pods::NAME];
/// Longest wait before a test fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    // Dispatch to the executor before any other thread can start.
    match (args.first().map(String::as_str), args.get(1)) {
        (Some("executor"), Some(dir)) => exit_with(bramble_agent::executor::main(Path::new(dir))),
        (Some("exec-in"), Some(dir)) => {
            exit_with(bramble_agent::executor::exec_main(Path::new(dir)))
        }
        (Some("bind-dev"), Some(dir)) => {
            exit_with(bramble_agent::executor::devices_main(Path::new(dir)))
        }
        _ => {}
    }
    if args.iter().any(|a| a == "--list") {
        if !args.iter().any(|a| a == "--ignored") {
            NAMES.iter().for_each(|name| println!("{name}: test"));
        }
        return ExitCode::SUCCESS;
    }
    let filters: Vec<&String> = args.iter().filter(|a| !a.starts_with('-')).collect();
    let selected =
        |name: &&str| filters.is_empty() || filters.iter().any(|w| name.contains(w.as_str()));
    let selected: Vec<&str> = NAMES.into_iter().filter(selected).collect();
    if selected.is_empty() {
        return ExitCode::SUCCESS;
    }
    if let Err(why) = fixture::own_network() {
        eprintln!("*** SKIPPED: a whole agent cannot run here: {why} ***");
        let ci = std::env::var("CI").as_deref() == Ok("true");
        return if ci { ExitCode::FAILURE } else { ExitCode::SUCCESS };
    }
    let passed: Vec<bool> = selected.into_iter().map(passes).collect();
    if passed.contains(&false) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn passes(name: &str) -> bool {
    let outcome = Fixture::new().and_then(|fixture| {
        let tokio = tokio::runtime::Runtime::new().map_err(text)?;
        let run = async {
            match name == pods::NAME {
                true => pods::scenario(&fixture).await,
                false => scenario(&fixture).await,
            }
        };
        let with_timeout = async { tokio::time::timeout(TEST_TIMEOUT, run).await };
        let outcome = tokio.block_on(with_timeout).unwrap_or_else(|_| Err("timed out".into()));
        outcome.and(fixture.assert_no_leaks())
    });
    match &outcome {
        Ok(()) => println!("test {name} ... ok"),
        Err(reason) => eprintln!("test {name} ... FAILED: {reason}"),
    }
    outcome.is_ok()
}

fn exit_with(code: i32) -> ! {
    std::process::exit(code)
}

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
        let task = tokio::spawn(agent.serve(endpoint, links, shutdown.clone()));
        Ok(RunningAgent { handle, shutdown, task })
    }

    /// Stops the agent like Ctrl-C does: containers keep running.
    async fn leave(self) -> Outcome {
        self.shutdown.cancel();
        self.task.await.map_err(text)
    }
}

async fn scenario(fixture: &Fixture) -> Outcome {
    let leader = Leader::new(fixture)?;
    let running_agent = RunningAgent::begin(fixture, leader.at()?).await?;
    let mut session = leader.welcome().await?;
    load_image(fixture, &session).await?;
    let tasks = vec![
        command_task("cmd.instance-1._app.1", "echo to be heard; echo $$; exec sleep 1000"),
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
        task_id: status.task_id.clone(),
        command: command.map(str::to_string).to_vec(),
        tty: false,
        rows: 0,
        columns: 0,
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

fn expect(condition: bool, message: impl Into<String>) -> Outcome {
    if condition { Ok(()) } else { Err(message.into()) }
}
