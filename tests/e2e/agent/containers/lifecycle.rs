//! Task start and exit, and what happens to a task when its executor or agent dies.

use super::fixture::{Fixture, until, wait_dead};
use crate::agent::{Outcome, expect, text};
use bramble_agent::runtime::{Adopted, Phase, RuntimeError, process};
use bramble_core::model::TaskCommand;
use bramble_tests::e2e;
use std::time::Duration;

#[e2e(with = Fixture::run_test)]
fn exit_codes_and_output(fixture: Fixture) -> Outcome {
    let line = "echo $GREETING from $PWD; echo oops >&2; exit 7";
    let record = fixture.run(fixture.command("t", line))?;
    expect(record.code == 7 && !record.oom && !record.stopped, format!("{record:?}"))?;
    expect(record.failure.is_none(), format!("{record:?}"))?;
    let out = fixture.log("t", "stdout");
    expect(out == "hello from /mnt/mesos/sandbox\n", out)?;
    expect(fixture.log("t", "stderr") == "oops\n", "stderr")?;
    // The init of a pid namespace ignores signals from itself, unlike its children.
    let record =
        fixture.run(fixture.command("u", "kill -SEGV $$; sh -c 'kill -SEGV $$'; exit $?"))?;
    expect(record.code == 139, format!("{record:?}"))?;
    expect(fixture.runtime.list().map_err(text)?.is_empty(), "nothing is listed")
}

#[e2e(with = Fixture::run_test)]
fn creation_fails_cleanly(fixture: Fixture) -> Outcome {
    let args = TaskCommand::Args(vec!["no-such-program".into()]);
    let launch = fixture.image("t", args)?;
    let failed = fixture.block(fixture.runtime.create(launch))?;
    let Err(RuntimeError::NotCreated(reason)) = failed else { return Err(format!("{failed:?}")) };
    expect(reason.contains("no-such-program"), reason)?;
    let mut launch = fixture.image("u", TaskCommand::Args(vec!["true".into()]))?;
    launch.assignment.spec.user = Some("nobody-here".into());
    let failed = fixture.block(fixture.runtime.create(launch))?;
    let Err(RuntimeError::NotCreated(reason)) = failed else { return Err(format!("{failed:?}")) };
    expect(reason.contains("nobody-here"), reason)?;
    expect(fixture.runtime.list().map_err(text)?.is_empty(), "run directories are gone")
}

#[e2e(with = Fixture::run_test)]
fn stop_kills_an_init_that_ignores_sigterm(fixture: Fixture) -> Outcome {
    let mut handle = fixture.start(fixture.command("t", "sleep 1000; true"))?;
    let before = std::time::Instant::now();
    fixture.block(handle.stop(600_000))?.map_err(text)?;
    let record = fixture.exited(&mut handle)?;
    expect(record.stopped && record.code == 137, format!("{record:?}"))?;
    expect(before.elapsed() < Duration::from_secs(120), "the grace period was skipped")?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn stop_lets_a_handler_finish(fixture: Fixture) -> Outcome {
    let line = "trap 'echo bye; exit 3' TERM; echo ready; while :; do sleep 0.05; done";
    // Like tini, the init process waits for signals without a handler, and forwards them.
    let mut with_init = fixture.image("v", TaskCommand::Shell(line.into()))?;
    let image = with_init.assignment.spec.image.as_mut().ok_or("an image")?;
    image.parameters.push(("init".into(), "true".into()));
    for (id, launch) in [
        ("t", fixture.command("t", line)),
        ("u", fixture.image("u", TaskCommand::Shell(line.into()))?),
        ("v", with_init),
    ] {
        let mut handle = fixture.start(launch)?;
        fixture.wait_log(id, "ready")?;
        fixture.block(handle.stop(20_000))?.map_err(text)?;
        let record = fixture.exited(&mut handle)?;
        expect(record.stopped && record.code == 3, format!("{id} {record:?}"))?;
        expect(fixture.log(id, "stdout").contains("bye"), "the handler ran")?;
        fixture.clean(id)?;
    }
    Ok(())
}

#[e2e(with = Fixture::run_test)]
fn stop_can_shorten_the_grace_period(fixture: Fixture) -> Outcome {
    let line = "trap 'echo no' TERM; echo ready; while :; do sleep 0.05; done";
    let mut handle = fixture.start(fixture.command("t", line))?;
    fixture.wait_log("t", "ready")?;
    fixture.block(handle.stop(600_000))?.map_err(text)?;
    fixture.wait_log("t", "no")?;
    until("the stopping phase", || handle.phase() == Some(Phase::Stopping))?;
    // A shorter grace period replaces a longer one.
    fixture.block(handle.stop(50))?.map_err(text)?;
    let record = fixture.exited(&mut handle)?;
    expect(record.stopped && record.code == 137, format!("{record:?}"))?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn stop_reaches_every_process(fixture: Fixture) -> Outcome {
    // Init does not handle SIGTERM. Its child does, and gets the grace period.
    let child = "trap \"echo child ends; exit 0\" TERM; echo ready; while :; do sleep 0.05; done";
    let line = format!("sh -c '{child}' & wait; sleep 1000; true");
    let mut handle = fixture.start(fixture.command("t", &line))?;
    fixture.wait_log("t", "ready")?;
    fixture.block(handle.stop(20_000))?.map_err(text)?;
    let record = fixture.exited(&mut handle)?;
    expect(record.stopped, format!("{record:?}"))?;
    expect(fixture.log("t", "stdout").contains("child ends"), "the child got its grace period")?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn stop_before_start(fixture: Fixture) -> Outcome {
    let launch = fixture.command("t", "echo ran");
    let mut handle = fixture.block(fixture.runtime.create(launch))?.map_err(text)?;
    expect(handle.phase() == Some(Phase::Created), "created")?;
    fixture.block(handle.stop(20_000))?.map_err(text)?;
    let record = fixture.exited(&mut handle)?;
    expect(record.stopped && fixture.log("t", "stdout").is_empty(), format!("{record:?}"))?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn executor_death_kills_the_container(fixture: Fixture) -> Outcome {
    let image = fixture.image("u", TaskCommand::Shell("echo up; sleep 1000 & wait".into()))?;
    for (id, launch) in [("t", fixture.command("t", "echo up; sleep 1000; true")), ("u", image)] {
        let handle = fixture.start(launch)?;
        fixture.wait_log(id, "up")?;
        let init = handle.init();
        process::kill(fixture.executor_of(id)?).map_err(text)?;
        let exit = fixture.block(handle.wait())?;
        expect(exit.is_none(), format!("{exit:?}"))?;
        wait_dead(init)?;
        let adopted = fixture.block(fixture.runtime.adopt(id))?.map_err(text)?;
        expect(matches!(adopted, Adopted::Dead), format!("{adopted:?}"))?;
        fixture.clean(id)?;
    }
    expect(fixture.runtime.list().map_err(text)?.is_empty(), "run directories are gone")?;
    let work_dir = fixture.dir.join("work");
    let leftovers = std::fs::read_dir(work_dir).map_err(text)?.count();
    expect(leftovers == 0, format!("{leftovers} overlay directories are left"))
}

#[e2e(with = Fixture::run_test)]
fn container_death_is_an_exit(fixture: Fixture) -> Outcome {
    let mut handle = fixture.start(fixture.command("t", "sleep 1000; true"))?;
    process::kill(handle.init()).map_err(text)?;
    let record = fixture.exited(&mut handle)?;
    expect(record.code == 137 && !record.stopped && !record.oom, format!("{record:?}"))?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn a_restarted_agent_adopts_tasks(fixture: Fixture) -> Outcome {
    let line = "trap 'exit 5' TERM; echo up; while :; do sleep 0.05; done";
    let first = fixture.start(fixture.command("t", line))?;
    fixture.wait_log("t", "up")?;
    let init = first.init();
    drop(first);
    let agent = fixture.restart()?;
    let ids = agent.list().map_err(text)?;
    expect(ids == ["t"], format!("{ids:?}"))?;
    let adopted = fixture.block(agent.adopt("t"))?.map_err(text)?;
    let Adopted::Live(mut handle) = adopted else { return Err(format!("{adopted:?}")) };
    expect(handle.init() == init && handle.phase() == Some(Phase::Running), "the same init runs")?;
    fixture.block(handle.stop(20_000))?.map_err(text)?;
    expect(fixture.exited(&mut handle)?.code == 5, "the task's exit code is reported")?;

    // The exit record is on disk even if no agent was running.
    let second = fixture.restart()?;
    let adopted = fixture.block(second.adopt("t"))?.map_err(text)?;
    let Adopted::Exited(record) = adopted else { return Err(format!("{adopted:?}")) };
    expect(record.code == 5 && record.stopped, format!("{record:?}"))?;
    let executor = fixture.executor_of("t")?;
    wait_dead(executor)?;
    fixture.clean("t")?;
    let unknown = fixture.block(second.adopt("never"))?.map_err(text)?;
    expect(matches!(unknown, Adopted::Dead), format!("{unknown:?}"))
}

#[e2e(with = Fixture::run_test)]
fn long_task_ids(fixture: Fixture) -> Outcome {
    let id = format!("{}.instance-1._app.1", "long_name_".repeat(40));
    let mut launch = fixture.command("t", "echo ok");
    launch.assignment.task_id = bramble_core::model::TaskId::new(&id);
    let mut handle = fixture.start(launch)?;
    let ids = fixture.runtime.list().map_err(text)?;
    expect(ids == [id.clone()], format!("{ids:?}"))?;
    fixture.exited(&mut handle)?;
    fixture.clean(&id)?;
    until("an empty list", || fixture.runtime.list().is_ok_and(|l| l.is_empty()))
}
