//! What a container can see and do.

use super::fixture::Fixture;
use crate::agent::{Outcome, expect, text};
use bramble_agent::runtime::{ExecRequest, ExecStreams, exec::read_all};
use bramble_core::model::{TaskCommand, TaskNetwork, Volume, VolumeMode};
use bramble_tests::e2e;
use std::fs;
use tokio::io::AsyncWriteExt;

fn shell(line: &str) -> TaskCommand {
    TaskCommand::Shell(line.to_string())
}

#[e2e(with = Fixture::run_test)]
fn an_image_runs_as_docker_would(fixture: Fixture) -> Outcome {
    let mut launch = fixture.image("t", TaskCommand::Args(vec!["b".into(), "c".into()]))?;
    let image = launch.image.as_mut().ok_or("an image task")?;
    image.entrypoint = vec!["/bin/sh".into(), "-c".into(), "echo $0 $1 $FROM_IMAGE $PWD".into()];
    image.cmd = vec!["unused".into()];
    image.env = vec!["FROM_IMAGE=yes".into(), "GREETING=overridden".into()];
    image.working_dir = Some("/made/for/us".into());
    let record = fixture.run(launch)?;
    let out = fixture.log("t", "stdout");
    expect(record.code == 0 && out == "b c yes /made/for/us\n", format!("{record:?} {out}"))?;

    let mut launch = fixture.image("u", TaskCommand::ImageDefault)?;
    let image = launch.image.as_mut().ok_or("an image task")?;
    let line = "hostname; cat /etc/resolv.conf /etc/hostname; echo $GREETING $HOME; \
                touch /written && echo writable; touch $MESOS_SANDBOX/file; cat /proc/1/comm; \
                ls -d /sys/fs/cgroup/*memory* > /dev/null && echo cgroup";
    image.cmd = vec!["sh".into(), "-c".into(), line.into()];
    fixture.run(launch)?;
    let out = fixture.log("u", "stdout");
    let host = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let host: String = host.lines().map(|line| format!("{line}\n")).collect();
    let want = format!("box\n{host}box\nhello /root\nwritable\nsh\ncgroup\n");
    expect(out == want, format!("{out}{}", fixture.log("u", "stderr")))?;
    expect(fixture.dir.join("sandboxes/u/file").exists(), "the sandbox is mounted")?;
    expect(!fixture.dir.join("layer/written").exists(), "the layer is unchanged")
}

#[e2e(with = Fixture::run_test)]
fn users_are_resolved_in_the_image(fixture: Fixture) -> Outcome {
    let line = "id; touch /mnt/mesos/sandbox/mine && echo mine; echo $HOME; \
                cat /proc/self/status | grep -E 'CapEff|NoNewPrivs'; echo again > /dev/stdout";
    let mut launch = fixture.image("t", shell(line))?;
    launch.assignment.spec.user = Some("web".into());
    fixture.run(launch)?;
    let out = fixture.log("t", "stdout");
    let want = "uid=33(web) gid=34(web) groups=29(audio),34(web)\nmine\n/srv\n\
                CapEff:\t0000000000000000\nNoNewPrivs:\t0\nagain\n";
    expect(out == want, format!("{out}{}", fixture.log("t", "stderr")))?;
    let mut launch = fixture.image("u", shell("id -u; id -g; id -G"))?;
    launch.image.as_mut().ok_or("an image task")?.user = Some("1234:5678".into());
    fixture.run(launch)?;
    let out = fixture.log("u", "stdout");
    expect(out == "1234\n5678\n5678\n", out)?;
    let launch = fixture.image("v", shell("id -G; grep CapEff /proc/self/status"))?;
    fixture.run(launch)?;
    let out = fixture.log("v", "stdout");
    // Docker's 00000000a80425fb without CAP_MKNOD; the groups of a root shell are not passed on.
    expect(out == "0\nCapEff:\t00000000a00425fb\n", out)
}

#[e2e(with = Fixture::run_test)]
fn command_tasks_cannot_see_host_files(fixture: Fixture) -> Outcome {
    let secret = fixture.dir.join("secret");
    fs::write(&secret, "key").map_err(text)?;
    let line = format!(
        "ls -A / | sort | tr '\\n' ' '; echo; \
         cat {} 2>/dev/null && echo LEAK; ls {} 2>/dev/null && echo LEAK; \
         for p in /home /root /var /etc/shadow /etc/ssh /etc/ssl/private /sys /boot /run/* \
           /tmp/*; do test -e $p && echo LEAK $p; done; \
         touch /usr/x /etc/x /x /bin/x 2>/dev/null && echo LEAK writable; \
         touch /tmp/x /run/x /dev/shm/x $MESOS_SANDBOX/x && echo fresh; \
         find / -xdev -type s 2>/dev/null; grep -c . /etc/passwd > /dev/null && echo etc; \
         ls /proc | grep -c '^[0-9]' | grep -q '^[1-9]$' && echo own processes",
        secret.display(),
        fixture.dir.display(),
    );
    let record = fixture.run(fixture.command("t", &line))?;
    let out = fixture.log("t", "stdout");
    let mut lines = out.lines();
    let root = lines.next().unwrap_or_default();
    for entry in root.split_whitespace() {
        let allowed = ["bin", "sbin", "usr", "etc", "dev", "proc", "run", "tmp", "mnt"];
        expect(allowed.contains(&entry) || entry.starts_with("lib"), format!("/{entry} is there"))?;
    }
    let rest: Vec<&str> = lines.collect();
    expect(rest == ["fresh", "etc", "own processes"], format!("{record:?} {out}"))?;
    let mut launch = fixture.command("u", "true");
    launch.sandbox = "/usr/share".into();
    let result = fixture.block(fixture.runtime.create(launch))?;
    expect(result.is_err(), "a data directory that tasks can read is refused")
}

#[e2e(with = Fixture::run_test)]
fn a_missing_volume_is_named_in_the_error(fixture: Fixture) -> Outcome {
    let mut launch = fixture.command("t", "true");
    launch.assignment.spec.volumes = vec![Volume::Host {
        container_path: "/data".into(),
        host_path: "/nonexistent/data".into(),
        mode: VolumeMode::ReadOnly,
    }];
    match fixture.block(fixture.runtime.create(launch))? {
        Ok(_) => Err("it was created".into()),
        Err(error) => expect(error.to_string().contains("/nonexistent/data"), error.to_string()),
    }
}

#[e2e(with = Fixture::run_test)]
fn command_tasks_run_as_host_users(fixture: Fixture) -> Outcome {
    let mut launch = fixture.command("t", "id -un; pwd; touch mine && echo mine");
    launch.assignment.spec.user = Some("nobody".into());
    fixture.run(launch)?;
    let out = fixture.log("t", "stdout");
    expect(
        out == "nobody\n/mnt/mesos/sandbox\nmine\n",
        format!("{out}{}", fixture.log("t", "stderr")),
    )
}

#[e2e(with = Fixture::run_test)]
fn host_devices_are_inaccessible(fixture: Fixture) -> Outcome {
    // 254:0 and 8:0 are disks, 4:0 a console, 1:1 memory; 1:3 is /dev/null, for which mknod is also
    // denied.
    let line = "for d in 'b 254 0' 'b 8 0' 'c 4 0' 'c 1 1' 'c 1 3' 'c 10 200'; do \
                for dir in /tmp /dev /mnt/mesos/sandbox; do \
                mknod $dir/n $d 2>/dev/null && echo MADE $dir $d; done; done; \
                head -c 1 /dev/kcore 2>/dev/null | grep -q . && echo MEMORY; \
                ls /dev | sort | tr '\\n' ' '; echo x > /dev/null && echo null works";
    let allowed_devices =
        "core fd full kcore mqueue null ptmx pts random shm stderr stdin stdout tty urandom zero";
    for (id, launch) in [("t", fixture.command("t", line)), ("u", fixture.image("u", shell(line))?)]
    {
        let record = fixture.run(launch)?;
        let out = fixture.log(id, "stdout");
        let is_expected =
            |w: &str| allowed_devices.split(' ').any(|s| s == w) || ["null", "works"].contains(&w);
        let unexpected: Vec<&str> = out.split_whitespace().filter(|w| !is_expected(w)).collect();
        let has_unexpected = unexpected.iter().any(|w| !["sort:", "tr:"].contains(w));
        expect(!out.contains("MADE") && !has_unexpected, format!("{id} {record:?} {out}"))?;
        expect(out.contains("null works"), out)?;
    }
    // A device node that another program created in a writable place cannot be opened.
    let launch = fixture.command("v", "cat node > /dev/null 2>&1 && echo OPENED; echo done");
    let node = launch.sandbox.join("node");
    let mode = nix::sys::stat::Mode::from_bits_truncate(0o666);
    let zero = nix::sys::stat::makedev(1, 5);
    nix::sys::stat::mknod(&node, nix::sys::stat::SFlag::S_IFCHR, mode, zero).map_err(text)?;
    fixture.run(launch)?;
    expect(fixture.log("v", "stdout") == "done\n", fixture.log("v", "stdout"))
}

#[e2e(with = Fixture::run_test)]
fn seccomp_blocks_system_calls(fixture: Fixture) -> Outcome {
    // perl, which every Debian has, makes system calls by number; busybox covers mount.
    let line = "mount -t tmpfs none /tmp 2>/dev/null && echo MOUNTED; \
                unshare -m true 2>/dev/null && echo UNSHARED; \
                unshare -U true 2>/dev/null && echo USERNS; \
                grep -E '^Seccomp:' /proc/self/status; echo done";
    let launch = fixture.image("t", shell(line))?;
    fixture.run(launch)?;
    let out = fixture.log("t", "stdout");
    expect(out == "Seccomp:\t2\ndone\n", out)?;
    if !cfg!(target_arch = "x86_64") || !std::path::Path::new("/usr/bin/perl").exists() {
        return Ok(());
    }
    // keyctl(250), bpf(321), personality(135) with ADDR_NO_RANDOMIZE, clone3(435), getpid(39).
    let perl = "perl -e 'for my $c ([250,0],[321,0],[135,0x40000],[435,0],[39,0]) { \
                my $r = syscall($c->[0], $c->[1], 0, 0); print $c->[0], \" \", \
                $r < 0 ? $!+0 : \"ok\", \"\\n\"; }'";
    let launch = fixture.command("u", perl);
    fixture.run(launch)?;
    let out = fixture.log("u", "stdout");
    let want = "250 1\n321 1\n135 1\n435 38\n39 ok\n";
    expect(out == want, format!("{out}{}", fixture.log("u", "stderr")))
}

#[e2e(with = Fixture::run_test)]
fn bridge_tasks_have_their_own_network(fixture: Fixture) -> Outcome {
    let line = "ls /sys/class/net; cat /proc/net/dev | grep -c :";
    let mut launch = fixture.image("t", shell(line))?;
    launch.assignment.spec.network = TaskNetwork::Bridge(Vec::new());
    fixture.run(launch)?;
    let out = fixture.log("t", "stdout");
    expect(out.starts_with("lo\n"), format!("{out}{}", fixture.log("t", "stderr")))
}

#[e2e(with = Fixture::run_test)]
fn host_volumes_follow_their_mode(fixture: Fixture) -> Outcome {
    let shared = fixture.dir.join("shared");
    fs::create_dir(&shared).map_err(text)?;
    fs::write(shared.join("file"), "from the host\n").map_err(text)?;
    let volume = |container_path: &str, mode| Volume::Host {
        container_path: container_path.into(),
        host_path: shared.display().to_string(),
        mode,
    };
    let line = "cat /ro/file; touch /ro/x 2>/dev/null && echo WRITTEN; touch /rw/y && echo rw";
    let mut launch = fixture.image("t", shell(line))?;
    launch.assignment.spec.volumes =
        vec![volume("/ro", VolumeMode::ReadOnly), volume("/rw", VolumeMode::ReadWrite)];
    let mut forbidden = launch.clone();
    fixture.run(launch)?;
    let out = fixture.log("t", "stdout");
    expect(out == "from the host\nrw\n", format!("{out}{}", fixture.log("t", "stderr")))?;
    forbidden.allow_host_volumes = false;
    let forbidden = fixture.block(fixture.runtime.create(forbidden))?;
    let message = forbidden.err().map(text).unwrap_or_default();
    expect(message.contains("allow-host-volumes=true"), message)
}

fn request(command: &[&str], tty: bool) -> ExecRequest {
    let command = command.iter().map(|s| s.to_string()).collect();
    ExecRequest { command, tty, rows: 33, columns: 77, options: <_>::default() }
}

#[e2e(with = Fixture::run_test)]
fn exec_runs_inside_the_container(fixture: Fixture) -> Outcome {
    let mut launch = fixture.image("t", shell("echo up; sleep 1000; true"))?;
    launch.assignment.spec.user = Some("web".into());
    let mut handle = fixture.start(launch)?;
    fixture.wait_log("t", "up")?;
    let line = "id -u; id -G; echo $GREETING $PWD; cat; \
                grep -E '^(Seccomp|NoNewPrivs|CapEff|CapBnd):' /proc/self/status; \
                cat /proc/1/comm; mount -t tmpfs none /tmp 2>/dev/null; exit 42";
    let (code, out, err) = fixture.block(async {
        let mut session =
            fixture.runtime.exec("t", request(&["sh", "-c", line], false)).await.map_err(text)?;
        let Some(ExecStreams::Pipes { mut stdin, mut stdout, mut stderr }) = session.take_streams()
        else {
            return Err("pipes".to_string());
        };
        stdin.write_all(b"typed\n").await.map_err(text)?;
        drop(stdin);
        let out = read_all(&mut stdout).await.map_err(text)?;
        let err = read_all(&mut stderr).await.map_err(text)?;
        let code = session.wait().await.map_err(text)?;
        Ok((code, String::from_utf8_lossy(&out).into_owned(), err))
    })??;
    let want = "33\n34 29\nhello /\ntyped\nCapEff:\t0000000000000000\n\
                CapBnd:\t00000000a00425fb\nNoNewPrivs:\t0\nSeccomp:\t2\nsh\n";
    let sorted_groups = out.replace("29 34", "34 29");
    expect(code == 42 && sorted_groups == want, format!("{code} {out} {err:?}"))?;

    let missing = fixture.block(async {
        let mut session =
            fixture.runtime.exec("t", request(&["absent"], false)).await.map_err(text)?;
        let Some(ExecStreams::Pipes { mut stderr, .. }) = session.take_streams() else {
            return Err("pipes".to_string());
        };
        let err = read_all(&mut stderr).await.map_err(text)?;
        let code = session.wait().await.map_err(text)?;
        Ok((code, String::from_utf8_lossy(&err).into_owned()))
    })??;
    expect(missing.0 == 127 && missing.1.contains("absent"), format!("{missing:?}"))?;
    let unknown_task = fixture.block(fixture.runtime.exec("nope", request(&["sh"], false)))?;
    expect(unknown_task.is_err(), "no such task")?;
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn exec_on_a_terminal(fixture: Fixture) -> Outcome {
    let mut handle = fixture.start(fixture.image("t", shell("echo up; sleep 1000; true"))?)?;
    fixture.wait_log("t", "up")?;
    let (code, out) = fixture.block(async {
        let line = "tty; stty size; echo $TERM; read x; echo got $x; stty size; exit 3";
        let mut session =
            fixture.runtime.exec("t", request(&["sh", "-c", line], true)).await.map_err(text)?;
        let Some(ExecStreams::Terminal(mut terminal)) = session.take_streams() else {
            return Err("a terminal".to_string());
        };
        session.resize(44, 88).map_err(text)?;
        terminal.write_all(b"word\n").await.map_err(text)?;
        let out = read_all(&mut terminal).await.map_err(text)?;
        let code = session.wait().await.map_err(text)?;
        Ok((code, String::from_utf8_lossy(&out).replace('\r', "")))
    })??;
    let output_matches =
        out.contains("/dev/pts/0") && out.contains("44 88") && out.contains("got word");
    expect(code == 3 && output_matches && out.contains("xterm"), format!("{code} {out}"))?;
    fixture.block(handle.stop(0))?.map_err(text)?;
    fixture.exited(&mut handle)?;
    fixture.clean("t")
}

#[e2e(with = Fixture::run_test)]
fn a_task_with_a_terminal(fixture: Fixture) -> Outcome {
    let mut launch = fixture.image("t", shell("tty; echo out; echo err >&2; exit 6"))?;
    launch.assignment.spec.tty = true;
    let record = fixture.run(launch)?;
    let out = fixture.log("t", "stdout").replace('\r', "");
    expect(record.code == 6, format!("{record:?} {out}"))?;
    expect(out == "/dev/console\nout\nerr\n" || out == "/dev/pts/0\nout\nerr\n", out)
}
