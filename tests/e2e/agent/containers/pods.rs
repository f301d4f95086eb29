//! Containers that share a network namespace: how they are created, and what happens when one
//! exits.

use super::fixture::{Fixture, wait_dead};
use crate::agent::{Outcome, expect, text};
use bramble_agent::runtime::{
    Adopted, ExecRequest, ExecStreams, Launch, Phase, RuntimeError, SharedDirectory, TaskHandle,
    exec::read_all, process,
};
use bramble_core::model::{TaskCommand, TaskNetwork, VolumeMode};
use bramble_protocol::executor::ProcessKey;
use bramble_tests::e2e;
use std::fs;

fn bridge_launch(
    fixture: &Fixture,
    id: &str,
    line: &str,
    network_owner: Option<ProcessKey>,
) -> Outcome<Launch> {
    let mut launch = fixture.image(id, TaskCommand::Shell(line.into()))?;
    launch.assignment.spec.network = TaskNetwork::Bridge(Vec::new());
    launch.pod.network_of = network_owner;
    Ok(launch)
}

fn network_of(pid: i32) -> Outcome<String> {
    let link = fs::read_link(format!("/proc/{pid}/ns/net")).map_err(text)?;
    Ok(link.display().to_string())
}

fn exec(fixture: &Fixture, id: &str, line: &str) -> Outcome<String> {
    let command = ["sh", "-c", line].map(str::to_string).to_vec();
    let request = ExecRequest { command, tty: false, rows: 0, columns: 0, options: <_>::default() };
    fixture.block(async {
        let mut session = fixture.runtime.exec(id, request).await.map_err(text)?;
        let Some(ExecStreams::Pipes { mut stdout, mut stderr, .. }) = session.take_streams() else {
            return Err("pipes".to_string());
        };
        let mut out = read_all(&mut stdout).await.map_err(text)?;
        out.extend(read_all(&mut stderr).await.map_err(text)?);
        session.wait().await.map_err(text)?;
        Ok(String::from_utf8_lossy(&out).into_owned())
    })?
}

fn stop_and_clean(fixture: &Fixture, id: &str, handle: &mut TaskHandle) -> Outcome {
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(handle)?;
    fixture.clean(id)
}

#[e2e(with = Fixture::run_test)]
fn a_network_is_shared_and_outlives_its_creator(fixture: Fixture) -> Outcome {
    let wait = "echo up; while [ ! -f /mnt/mesos/sandbox/go ]; do sleep 0.05; done";
    let mut first = fixture.start(bridge_launch(&fixture, "first", wait, None)?)?;
    let network_owner = Some(first.init());
    let mut second =
        fixture.start(bridge_launch(&fixture, "second", "sleep 1000; true", network_owner)?)?;
    let host = network_of(std::process::id() as i32)?;
    let shared = network_of(first.init().pid)?;
    expect(shared != host, "a separate network namespace")?;
    expect(network_of(second.init().pid)? == shared, "the same network")?;
    let pids = |pid: i32| fs::read_link(format!("/proc/{pid}/ns/pid")).map_err(text);
    expect(pids(first.init().pid)? != pids(second.init().pid)?, "separate PID namespaces")?;

    fixture.wait_log("first", "up")?;
    fs::write(fixture.dir.join("sandboxes/first/go"), "").map_err(text)?;
    let record = fixture.exited(&mut first)?;
    expect(record.code == 0, format!("{record:?}"))?;
    fixture.clean("first")?;
    expect(network_of(second.init().pid)? == shared, "the network outlives its creator")?;
    let output = exec(&fixture, "second", "readlink /proc/self/ns/net; ls /sys/class/net")?;
    expect(output == format!("{shared}\nlo\n"), output)?;
    let network_owner = Some(second.init());
    let mut third =
        fixture.start(bridge_launch(&fixture, "third", "sleep 1000; true", network_owner)?)?;
    expect(
        network_of(third.init().pid)? == shared,
        "the network can be joined through any member",
    )?;
    stop_and_clean(&fixture, "second", &mut second)?;
    stop_and_clean(&fixture, "third", &mut third)
}

#[e2e(with = Fixture::run_test)]
fn a_network_that_is_gone_is_not_joined(fixture: Fixture) -> Outcome {
    let mut first = fixture.start(bridge_launch(&fixture, "first", "sleep 1000; true", None)?)?;
    let key = first.init();
    let other = ProcessKey { start_ticks: key.start_ticks + 1, ..key };
    let expect_failure = |key| {
        let launch = bridge_launch(&fixture, "second", "true", Some(key))?;
        match fixture.block(fixture.runtime.create(launch))? {
            Err(RuntimeError::NotCreated(reason)) => {
                expect(reason.contains("the process has exited"), reason)
            }
            other => Err(format!("{other:?}")),
        }
    };
    // Simulates PID reuse.
    expect_failure(other)?;
    stop_and_clean(&fixture, "first", &mut first)?;
    expect_failure(key)?;
    expect(fixture.runtime.list().map_err(text)?.is_empty(), "nothing is left")
}

#[e2e(with = Fixture::run_test)]
fn waiting_containers_are_adopted_in_their_network(fixture: Fixture) -> Outcome {
    let line = "echo ran; sleep 1000; true";
    let create = |launch| fixture.block(fixture.runtime.create(launch))?.map_err(text);
    let first = create(bridge_launch(&fixture, "first", line, None)?)?;
    let second = create(bridge_launch(&fixture, "second", line, Some(first.init()))?)?;
    let shared = network_of(first.init().pid)?;
    drop((first, second));
    let agent = fixture.restart()?;
    let mut adopted = Vec::new();
    for id in ["first", "second"] {
        match fixture.block(agent.adopt(id))?.map_err(text)? {
            Adopted::Live(handle) => adopted.push(handle),
            other => return Err(format!("{id}: {other:?}")),
        }
        expect(fixture.log(id, "stdout").is_empty(), "the container has not started")?;
    }
    for handle in &adopted {
        expect(handle.phase() == Some(Phase::Created), format!("{:?}", handle.phase()))?;
        expect(network_of(handle.init().pid)? == shared, "the same network")?;
        fixture.block(handle.start())?.map_err(text)?;
    }
    fixture.wait_log("second", "ran")?;
    // When an executor dies, only its container is killed, not the rest of the pod.
    process::kill(fixture.executor_of("first")?).map_err(text)?;
    wait_dead(adopted[0].init())?;
    expect(process::is_alive(adopted[1].init()), "the other container keeps running")?;
    fixture.clean("first")?;
    stop_and_clean(&fixture, "second", &mut adopted[1])
}

#[e2e(with = Fixture::run_test)]
fn directories_are_shared_by_users_and_modes(fixture: Fixture) -> Outcome {
    let host_path = fixture.dir.join("shared");
    fs::create_dir(&host_path).map_err(text)?;
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    fs::set_permissions(&host_path, mode).map_err(text)?;
    let directory = |path: &str, mode| SharedDirectory {
        host_path: host_path.clone(),
        container_path: path.into(),
        mode,
    };
    let mut writer =
        fixture.image("writer", TaskCommand::Shell("echo hello > /out/file".into()))?;
    writer.assignment.spec.user = Some("web".into());
    writer.allow_host_volumes = false;
    writer.pod.shared = vec![directory("/out", VolumeMode::ReadWrite)];
    let record = fixture.run(writer)?;
    expect(record.code == 0, format!("{record:?} {}", fixture.log("writer", "stderr")))?;
    let line = "cat in/file; touch in/other 2> /dev/null || echo read-only";
    let mut reader = fixture.command("reader", line);
    reader.pod.shared = vec![directory("in", VolumeMode::ReadOnly)];
    fixture.run(reader)?;
    let out = fixture.log("reader", "stdout");
    expect(out == "hello\nread-only\n", format!("{out}{}", fixture.log("reader", "stderr")))
}
