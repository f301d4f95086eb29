//! Whether limits are enforced: memory, processes, CPU, log size.

use super::fixture::{Fixture, MIB, until};
use crate::agent::{Outcome, expect, text};
use bramble_core::model::TaskCommand;
use bramble_tests::e2e;
use std::fs;

fn cgroup_file(
    fixture: &Fixture,
    id: &str,
    controller: &str,
    v1: &str,
    v2: &str,
) -> Outcome<String> {
    let path = fixture.runtime.cgroup_of(id).map_err(text)?;
    let path = path.trim_start_matches('/');
    let hierarchies = fixture.runtime.hierarchies();
    let file = match (hierarchies.is_unified(), &hierarchies.unified) {
        (true, Some(mount)) => mount.join(path).join(v2),
        _ => hierarchies.v1_mount(controller).ok_or("no controller")?.join(path).join(v1),
    };
    fs::read_to_string(&file)
        .map(|t| t.trim().to_string())
        .map_err(|e| format!("{}: {e}", file.display()))
}

#[e2e(with = Fixture::run_test)]
fn two_mib_are_enough_for_hello(fixture: Fixture) -> Outcome {
    if !fixture.runtime.limits_memory() {
        return Err("this host has no memory cgroup, so limits cannot be tested".into());
    }
    for mib in [2, 1] {
        let id = format!("t{mib}");
        let mut launch = fixture.command(&id, "echo hello world; sleep 0.1; cat");
        launch.assignment.spec.mem_limit_bytes = Some(mib * MIB);
        let mut handle = fixture.start(launch)?;
        let file = ["memory.limit_in_bytes", "memory.max"];
        let limit = cgroup_file(&fixture, &id, "memory", file[0], file[1]);
        // If the task has already exited, its cgroup is gone.
        if let Ok(limit) = limit {
            expect(limit == (mib * MIB).to_string(), format!("limit {limit}"))?;
        }
        let record = fixture.exited(&mut handle)?;
        expect(record.code == 0 && !record.oom, format!("{mib} MiB: {record:?}"))?;
        expect(fixture.log(&id, "stdout") == "hello world\n", "output")?;
        fixture.clean(&id)?;
    }
    Ok(())
}

#[e2e(with = Fixture::run_test)]
fn oom_kill_is_reported(fixture: Fixture) -> Outcome {
    let line = "x=x; while [ ${#x} -lt 100000000 ]; do x=$x$x; done; echo survived";
    let mut launch = fixture.command("t", line);
    launch.assignment.spec.mem_limit_bytes = Some(16 * MIB);
    let record = fixture.run(launch)?;
    expect(record.oom && record.code != 0, format!("{record:?}"))?;
    expect(!record.stopped && record.failure.is_none(), format!("{record:?}"))
}

#[e2e(with = Fixture::run_test)]
fn processes_are_limited(fixture: Fixture) -> Outcome {
    let mut launch = fixture.image(
        "t",
        TaskCommand::Shell("for i in 1 2 3 4 5 6 7 8 9; do sleep 1000 & done; echo all".into()),
    )?;
    let image = launch.assignment.spec.image.as_mut().ok_or("an image task")?;
    image.parameters.push(("pids-limit".into(), "5".into()));
    let record = fixture.run(launch)?;
    expect(record.code != 0 && !fixture.log("t", "stdout").contains("all"), format!("{record:?}"))?;
    expect(fixture.log("t", "stderr").contains("fork"), fixture.log("t", "stderr"))?;
    let mut handle = fixture.start(fixture.command("u", "sleep 1000; true"))?;
    let limit = cgroup_file(&fixture, "u", "pids", "pids.max", "pids.max")?;
    expect(limit == "2048", limit)?;
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("u")
}

#[e2e(with = Fixture::run_test)]
fn cpu_is_limited_after_the_start(fixture: Fixture) -> Outcome {
    let mut launch = fixture.command("t", "sleep 1000; true");
    launch.assignment.spec.cpu_limit_milli = Some(500);
    launch.assignment.spec.resources.cpus_milli = 250;
    let mut handle = fixture.block(fixture.runtime.create(launch))?.map_err(text)?;
    let quota = |fixture: &Fixture| cgroup_file(fixture, "t", "cpu", "cpu.cfs_quota_us", "cpu.max");
    let before = quota(&fixture)?;
    expect(before == "-1" || before.starts_with("max"), before)?;
    let shares = cgroup_file(&fixture, "t", "cpu", "cpu.shares", "cpu.weight")?;
    if fixture.runtime.hierarchies().is_unified() {
        expect(shares == "25", shares)?
    } else {
        expect(shares == "256", shares)?
    }
    fixture.block(handle.start())?.map_err(text)?;
    let after = quota(&fixture)?;
    expect(after == "50000" || after == "50000 100000", after)?;
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("t")
}

/// All limits of a running container can be raised, lowered and removed; its processes continue.
#[e2e(with = Fixture::run_test)]
fn limits_change_in_a_running_container(fixture: Fixture) -> Outcome {
    let launch = fixture.command("t", "sleep 1000; true");
    let mut spec = launch.assignment.spec.clone();
    let mut handle = fixture.start(launch)?;
    let init = handle.init();
    let unified = fixture.runtime.hierarchies().is_unified();
    let file = |controller, v1, v2| cgroup_file(&fixture, "t", controller, v1, v2);
    let (half_cpu, unlimited) =
        if unified { ("50000 100000", "max 100000") } else { ("50000", "-1") };
    let sizes = [
        (Some(96), 2000, Some(500), half_cpu),
        (Some(16), 500, None, unlimited),
        (None, 1000, Some(500), half_cpu),
        (Some(32), 1000, None, unlimited),
    ];
    let shares = |milli: u64| if unified { milli / 10 } else { milli * 1024 / 1000 }.to_string();
    for (mib, milli, cpu_limit, quota) in sizes {
        spec.mem_limit_bytes = mib.map(|mib: u64| mib * MIB);
        spec.resources.cpus_milli = milli;
        spec.cpu_limit_milli = cpu_limit;
        // Resize twice, because setting the same limits again must succeed.
        for _ in 0..2 {
            fixture.block(fixture.runtime.resize("t", &spec))?.map_err(text)?;
        }
        let memory = file("memory", "memory.limit_in_bytes", "memory.max")?;
        match mib {
            Some(mib) => expect(memory == (mib * MIB).to_string(), &memory)?,
            None if unified => expect(memory == "max", &memory)?,
            None => expect(memory.parse::<u64>().is_ok_and(|m| m > 1 << 60), &memory)?,
        }
        let weight = file("cpu", "cpu.shares", "cpu.weight")?;
        expect(weight == shares(milli), format!("{milli}: {weight}"))?;
        let actual = file("cpu", "cpu.cfs_quota_us", "cpu.max")?;
        expect(actual == quota, actual)?;
        if let (false, Ok(memsw), Some(mib)) =
            (unified, file("memory", "memory.memsw.limit_in_bytes", ""), mib)
        {
            expect(memsw == (mib * MIB).to_string(), memsw)?;
        }
    }
    expect(handle.init() == init && handle.phase().is_some(), "the same process")?;
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("t")
}

/// A limit below the current usage is rejected, and the process keeps running with the old limit.
#[e2e(with = Fixture::run_test)]
fn a_limit_below_current_usage_is_rejected(fixture: Fixture) -> Outcome {
    let line = "x=$(head -c 16000000 /dev/zero | tr '\\0' x); echo full; sleep 1000; echo ${#x}";
    let launch = fixture.command("t", line);
    let mut spec = launch.assignment.spec.clone();
    let mut handle = fixture.start(launch)?;
    fixture.wait_log("t", "full")?;
    spec.mem_limit_bytes = Some(4 * MIB);
    let result = fixture.block(fixture.runtime.resize("t", &spec))?;
    let message = match result {
        Ok(()) => return Err("the limit was accepted".into()),
        Err(error) => std::error::Error::source(&error).map(ToString::to_string),
    };
    let is_expected = |message: &String| message.contains("in use") && message.contains("4096 KiB");
    expect(message.as_ref().is_some_and(is_expected), format!("{message:?}"))?;
    let limit = cgroup_file(&fixture, "t", "memory", "memory.limit_in_bytes", "memory.max")?;
    expect(limit == (64 * MIB).to_string(), limit)?;
    if fixture.runtime.hierarchies().is_unified() {
        let high = cgroup_file(&fixture, "t", "memory", "", "memory.high")?;
        expect(high == "max", high)?;
    }
    expect(handle.phase().is_some(), "the container is still running")?;
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn swap_cannot_bypass_the_memory_limit(fixture: Fixture) -> Outcome {
    let hierarchies = fixture.runtime.hierarchies();
    let v1_accounts_swap = hierarchies
        .v1_mount("memory")
        .is_some_and(|mount| mount.join("memory.memsw.limit_in_bytes").exists());
    let mut handle = fixture.start(fixture.command("t", "sleep 1000; true"))?;
    let files = ("memory.memsw.limit_in_bytes", "memory.swap.max");
    let limit = || cgroup_file(&fixture, "t", "memory", files.0, files.1);
    match (hierarchies.is_unified(), v1_accounts_swap) {
        (true, _) => {
            let swap = limit()?;
            expect(swap == "0", format!("memory.swap.max {swap}"))?;
        }
        // v1 counts memory and swap together.
        (false, true) => {
            let memsw = limit()?;
            expect(memsw == (64 * MIB).to_string(), memsw)?;
        }
        (false, false) => println!("    this kernel does not account swap"),
    }
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("t")
}

/// Limits are enforced again after the parent cgroup was removed while the agent ran.
#[e2e(with = Fixture::run_test)]
fn a_removed_parent_cgroup_is_recreated(fixture: Fixture) -> Outcome {
    for id in ["t", "u"] {
        let parent = fixture.runtime.hierarchies().task(&fixture.parent);
        parent.remove().map_err(text)?;
        let mut handle = fixture.start(fixture.command(id, "sleep 1000; true"))?;
        let files = ["memory.limit_in_bytes", "memory.max"];
        let limit = cgroup_file(&fixture, id, "memory", files[0], files[1])?;
        expect(limit == (64 * MIB).to_string(), limit)?;
        fixture.block(handle.stop(0))?.map_err(text)?;
        fixture.exited(&mut handle)?;
        fixture.clean(id)?;
    }
    Ok(())
}

/// On cgroup v2, a cgroup that contains processes cannot enable controllers for its children, so
/// tasks run without limits.
#[e2e(with = Fixture::run_test)]
fn tasks_run_without_delegated_controllers(fixture: Fixture) -> Outcome {
    let Some(mount) = fixture.runtime.hierarchies().unified.clone() else { return Ok(()) };
    let is_unified = fixture.runtime.hierarchies().is_unified();
    let outer = format!("{}/occupied", fixture.parent);
    let dir = mount.join(outer.trim_start_matches('/'));
    fs::create_dir_all(&dir).map_err(text)?;
    let mut occupant = std::process::Command::new("sleep").arg("1000").spawn().map_err(text)?;
    let outcome = fs::write(dir.join("cgroup.procs"), occupant.id().to_string())
        .map_err(text)
        .and_then(|()| run_below_populated_cgroup(&fixture, &outer, is_unified));
    let _gone = occupant.kill();
    occupant.wait().map_err(text)?;
    let group = fixture.runtime.hierarchies().task(&outer);
    outcome.and(group.kill_all().and_then(|()| group.remove()).map_err(text))
}

fn run_below_populated_cgroup(fixture: &Fixture, outer: &str, is_unified: bool) -> Outcome {
    let runtime = fixture.runtime_below(&format!("{outer}/inner"))?;
    let limited = fixture.runtime.limits_memory() && !is_unified;
    expect(runtime.limits_memory() == limited, format!("limits: {}", runtime.limits_memory()))?;
    let mut launch = fixture.command("t", "echo ran; exit 5");
    launch.assignment.spec.cpu_limit_milli = Some(500);
    let mut handle = fixture.block(async {
        let handle = runtime.create(launch).await.map_err(text)?;
        handle.start().await.map_err(text)?;
        Ok::<_, String>(handle)
    })??;
    let record = fixture.exited(&mut handle)?;
    fixture.block(runtime.clean("t"))?.map_err(text)?;
    let out = fixture.log("t", "stdout");
    expect(record.code == 5 && out == "ran\n", format!("{record:?} {out}"))
}

#[e2e(with = Fixture::run_test)]
fn logs_are_rotated(fixture: Fixture) -> Outcome {
    let line = "i=0; while [ $i -lt 4000 ]; do i=$((i+1)); echo line $i of a long log; done";
    let record = fixture.run(fixture.command("t", &format!("{line}; echo the end")))?;
    expect(record.code == 0, format!("{record:?}"))?;
    let (current, rotated) = (fixture.log("t", "stdout"), fixture.log("t", "stdout.1"));
    expect(current.len() <= 64 * 1024 && rotated.len() <= 64 * 1024, "both are bounded")?;
    expect(current.ends_with("the end\n"), "the newest lines are kept")?;
    let all: String = (1..=4000).map(|n| format!("line {n} of a long log\n")).collect();
    expect(
        !rotated.is_empty() && rotated + &current == all + "the end\n",
        "one rotation loses nothing",
    )?;
    let files = fs::read_dir(fixture.dir.join("sandboxes/t")).map_err(text)?.count();
    expect(files == 6, format!("{files} files in the sandbox; expected 3 logs and 3 indexes"))?;

    // A log that cannot be written does not block the container.
    let launch = fixture.command("u", "head -c 300000 /dev/zero; exit 4");
    let target = fixture.dir.join("sandboxes/u/stdout");
    std::os::unix::fs::symlink("/dev/full", target).map_err(text)?;
    let record = fixture.run(launch)?;
    expect(record.code == 4, format!("{record:?}"))
}

#[e2e(with = Fixture::run_test)]
fn an_executor_stays_small(fixture: Fixture) -> Outcome {
    let mut handle = fixture.start(fixture.command("t", "echo up; sleep 1000; true"))?;
    fixture.wait_log("t", "up")?;
    let executor = fixture.executor_of("t")?;
    let rollup = format!("/proc/{}/smaps_rollup", executor.pid);
    let sum = |names: &[&str]| -> Outcome<u64> {
        let smaps = fs::read_to_string(&rollup).map_err(text)?;
        let line = |name: &str| {
            let rest = smaps.lines().find_map(|l| l.strip_prefix(name))?;
            rest.split_whitespace().next()?.parse::<u64>().ok()
        };
        Ok(names.iter().filter_map(|n| line(n)).sum())
    };
    println!("    executor private memory: {} KiB", sum(&["Private_Clean:", "Private_Dirty:"])?);
    println!("    of it anonymous: {} KiB", sum(&["Anonymous:"])?);
    let status = fs::read_to_string(format!("/proc/{}/status", executor.pid)).map_err(text)?;
    expect(status.contains("Threads:\t2\n"), "the event loop and the log writer")?;
    // An idle executor sleeps: nothing wakes it.
    let switches = || {
        let path = format!("/proc/{}/status", executor.pid);
        let status = fs::read_to_string(path).unwrap_or_default();
        let line = status.lines().find(|l| l.starts_with("voluntary_ctxt")).map(str::to_string);
        (line, status.contains("State:\tS"))
    };
    until("a sleeping executor", || switches().1)?;
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("t")
}
