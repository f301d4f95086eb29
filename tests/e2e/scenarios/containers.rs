//! Container limits, termination and isolation. `make test-vm` also runs these tests in a guest
//! with only cgroup v2.

use bramble_tests::{BusyboxImage, Node, alive, cgroup_processes, e2e, eventually};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn app(id: &str, cmd: &str, overrides: Value) -> String {
    let mut app = json!({"id": id, "cmd": cmd, "cpus": 0.1, "mem": 32, "instances": 1,
        "backoffSeconds": 3600});
    for (key, value) in overrides.as_object().expect("an object") {
        app[key] = value.clone();
    }
    app.to_string()
}

/// Deploy an app whose task fails, and return its last failure.
fn failure(node: &Node, id: &str, cmd: &str, overrides: Value) -> Value {
    node.api("POST", "/v2/apps", Some(&app(id, cmd, overrides))).expect(201);
    eventually(&format!("the failure of {id}\n{}", node.log()), || {
        node.get(&format!("/v2/apps/{id}"))["app"].get("lastTaskFailure").cloned()
    })
}

/// Run a command inside a task; returns its output and exit code.
fn exec(node: &Node, task: &str, command: &str) -> (String, i32) {
    let output = node.bramble(&["exec", task, "--", "sh", "-c", command]);
    let text = String::from_utf8_lossy(&output.stdout).to_string()
        + &String::from_utf8_lossy(&output.stderr);
    (text, output.status.code().unwrap_or(-1))
}

#[e2e]
fn an_oom_kill_is_reported_as_the_reason() {
    let node = Node::start();
    // The shell grows a string in its own memory.
    let memory_hog = "x=0123456789abcdef; while :; do x=$x$x; done";
    let failure = failure(&node, "eater", memory_hog, json!({"mem": 16}));
    assert_eq!(failure["state"], "TASK_FAILED");
    let message = failure["message"].as_str().expect("a message").to_lowercase();
    assert!(message.contains("memory"), "{failure}");
    node.wait_clean();
}

#[e2e]
fn processes_are_limited() {
    let node = Node::start();
    // Each process is a forked shell that blocks on a read, because exec is slow on emulated hosts.
    let fork_script =
        "mkfifo f; exec 3<>f; i=0; while [ $i -lt 9000 ]; do read x <&3 & i=$((i+1)); done; wait";
    node.api("POST", "/v2/apps", Some(&app("many", fork_script, json!({"mem": 512, "cpus": 2}))))
        .expect(201);
    // Either the shell ends because it cannot fork, or it stays at the limit, but never above it.
    let failure = eventually("the forking shell exits", || {
        assert!(
            cgroup_processes(&node.cgroup_parent).len() < 5_000,
            "the pids limit is not enforced"
        );
        node.get("/v2/apps/many")["app"].get("lastTaskFailure").cloned()
    });
    assert_eq!(failure["state"], "TASK_FAILED", "{failure}");
    node.wait_clean();
}

/// The kernel's limit for the node's only task: from a file of a v1 controller, or from a v2 file.
fn limit(node: &Node, controller: &str, v1: &str, v2: &str) -> Option<String> {
    let pids = cgroup_processes(&node.cgroup_parent);
    let group = std::fs::read_to_string(format!("/proc/{}/cgroup", pids[0])).expect("a cgroup");
    let text = group.lines().find_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next()?, parts.next()?);
        let read = |file: String| std::fs::read_to_string(file).ok();
        if controllers.is_empty() {
            read(format!("/sys/fs/cgroup{path}/{v2}"))
        } else if controllers.split(',').any(|name| name == controller) {
            read(format!("/sys/fs/cgroup/{controller}{path}/{v1}"))
        } else {
            None
        }
    });
    text.map(|text| text.trim().to_string())
}

#[e2e]
fn cpu_is_limited() {
    let node = Node::start();
    node.api("POST", "/v2/apps", Some(&app("busy", "while :; do :; done", json!({"cpus": 0.2}))))
        .expect(201);
    node.running("busy", 1);
    let quota = limit(&node, "cpu", "cpu.cfs_quota_us", "cpu.max").expect("a cpu quota");
    assert_eq!(quota.split_whitespace().next(), Some("20000"), "per 100 ms: {quota}");
}

#[e2e]
fn memory_and_processes_have_limits_in_the_kernel() {
    let node = Node::start();
    node.api("POST", "/v2/apps", Some(&app("small", "sleep 1000; true", json!({"mem": 2}))))
        .expect(201);
    node.running("small", 1);
    let memory = limit(&node, "memory", "memory.limit_in_bytes", "memory.max");
    assert_eq!(memory.as_deref(), Some("2097152"), "Mesos raised it to 32 MB");
    let pids = limit(&node, "pids", "pids.max", "pids.max").expect("a limit of processes");
    assert!(pids.parse::<u32>().is_ok(), "{pids}");
    // Missing on v1, which counts swap together with memory.
    if let Some(controllers) = limit(&node, "", "", "cgroup.controllers")
        && controllers.split(' ').any(|name| name == "memory")
    {
        let swap = limit(&node, "", "", "memory.swap.max");
        assert_eq!(swap.as_deref(), Some("0"), "swap would soften the limit");
        assert!(["cpu", "pids"].iter().all(|c| controllers.contains(c)), "{controllers}");
    }
}

#[e2e]
fn a_task_that_handles_sigterm_exits_before_the_grace_period() {
    let node = Node::start();
    let trap_script = "trap 'echo bye; exit 0' TERM; echo ready; while :; do sleep 0.1; done";
    let overrides = json!({"taskKillGracePeriodSeconds": 300});
    node.api("POST", "/v2/apps", Some(&app("heeds", trap_script, overrides))).expect(201);
    let task = node.running("heeds", 1).remove(0)["id"].as_str().expect("id").to_string();
    eventually("the trap is set", || {
        let output = node.bramble(&["logs", &task]);
        String::from_utf8_lossy(&output.stdout).contains("ready").then_some(())
    });
    let started = Instant::now();
    node.api("DELETE", "/v2/apps/heeds", None).expect(200);
    node.wait_clean();
    assert!(started.elapsed() < Duration::from_secs(120), "it waited for the grace period");
    // The master has no record of the app any more; the task's output stays on its node.
    let log = node.data_dir().join("sandboxes").join(&task).join("stdout");
    assert_eq!(std::fs::read_to_string(log).expect("its output"), "ready\nbye\n");
}

#[e2e]
fn a_task_that_ignores_sigterm_is_killed_after_the_grace() {
    let node = Node::start();
    let ignore = "trap 'echo no' TERM; echo ready; while :; do sleep 0.1; done";
    let overrides = json!({"taskKillGracePeriodSeconds": 2});
    node.api("POST", "/v2/apps", Some(&app("stubborn", ignore, overrides))).expect(201);
    node.running("stubborn", 1);
    eventually("the trap is set", || {
        let output = node.bramble(&["logs", "stubborn"]);
        String::from_utf8_lossy(&output.stdout).contains("ready").then_some(())
    });
    let started = Instant::now();
    node.api("DELETE", "/v2/apps/stubborn", None).expect(200);
    node.wait_clean();
    assert!(started.elapsed() >= Duration::from_millis(1_900), "the grace period was not honored");
}

#[e2e(slots = 2)]
fn a_command_task_sees_little_of_the_host() {
    let node = Node::start();
    node.api("POST", "/v2/apps", Some(&app("view", "sleep 1000", json!({})))).expect(201);
    let task = node.running("view", 1).remove(0)["id"].as_str().expect("id").to_string();
    let (sandbox, code) =
        exec(&node, &task, "echo $MESOS_SANDBOX; cd $MESOS_SANDBOX && touch mine && pwd");
    assert_eq!(code, 0, "{sandbox}");
    let (data, run) = (node.data_dir(), node.run_dir());
    for hidden in [
        data.display().to_string(),
        run.display().to_string(),
        "/root/.bashrc".into(),
        "/etc/shadow".into(),
        "/boot".into(),
    ] {
        let (text, code) = exec(&node, &task, &format!("ls -d {hidden}"));
        assert_ne!(code, 0, "{hidden} is visible: {text}");
    }
    let forbidden = [
        "touch /usr/mine",
        "touch /bin/mine",
        "mknod /tmp/disk b 254 0 && head -c 1 /tmp/disk",
        "mknod /tmp/tty c 4 0 && head -c 0 < /tmp/tty && echo hi > /tmp/tty",
        "mount -t tmpfs none /tmp",
        "cat /dev/kmsg",
        "echo 1 > /proc/sys/kernel/sysrq",
    ];
    for command in forbidden {
        let (text, code) = exec(&node, &task, command);
        assert_ne!(code, 0, "{command}: {text}");
    }
    let (processes, _) = exec(&node, &task, "ls -d /proc/[0-9]* | wc -l");
    let count: u32 = processes.trim().parse().expect("a number");
    assert!(count < 10, "it sees the host's processes: {count}");
    let (status, _) = exec(&node, &task, "grep -E 'NoNewPrivs|Seccomp:' /proc/self/status");
    let values: Vec<&str> = status.split_whitespace().collect();
    assert_eq!(values, ["NoNewPrivs:", "1", "Seccomp:", "2"]);
}

#[e2e]
fn a_container_that_is_killed_is_replaced() {
    let node = Node::start();
    let sleeper = app("sleeper", "sleep 1000", json!({"backoffSeconds": 0}));
    node.api("POST", "/v2/apps", Some(&sleeper)).expect(201);
    let first = node.running("sleeper", 1).remove(0);
    for pid in cgroup_processes(&node.cgroup_parent) {
        let pid = nix::unistd::Pid::from_raw(pid);
        // The process may already have exited because another one was killed.
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL);
    }
    let second = eventually("another task in its place", || {
        let tasks = node.tasks("sleeper");
        tasks.into_iter().find(|t| t["id"] != first["id"] && t["state"] == "TASK_RUNNING")
    });
    assert_eq!(second["appId"], "/sleeper");
    node.api("DELETE", "/v2/apps/sleeper", None).expect(200);
    node.wait_clean();
    assert!(cgroup_processes(&node.cgroup_parent).into_iter().all(|pid| !alive(pid)));
}

#[e2e]
fn environment_ports_and_user_are_set() {
    let node = Node::start();
    let show = "id -u; echo $FOO; echo $PORT0 $PORTS $MARATHON_APP_ID; pwd; sleep 1000";
    let overrides = json!({"user": "nobody", "env": {"FOO": "bar"}, "portDefinitions": [{"port": 0, "name": "a"}, {"port": 0, "name": "b"}]});
    node.api("POST", "/v2/apps", Some(&app("env", show, overrides))).expect(201);
    let task = node.running("env", 1).remove(0);
    let ports: Vec<u64> =
        task["ports"].as_array().expect("ports").iter().filter_map(Value::as_u64).collect();
    assert!(ports.len() == 2 && ports.iter().all(|p| (31_000..=32_000).contains(p)), "{ports:?}");
    let lines = eventually("its output", || {
        let output = node.bramble(&["logs", "env"]);
        let text = String::from_utf8_lossy(&output.stdout).to_string();
        (text.lines().count() == 4).then_some(text)
    });
    let expected = format!("65534\nbar\n{} {},{} /env\n", ports[0], ports[0], ports[1]);
    assert!(lines.starts_with(&expected), "{lines}");
}

#[e2e]
fn logs_have_timestamps_and_exits_have_reasons() {
    let node = Node::start();
    let script = "echo first; until [ -e go ]; do sleep 0.05; done; echo second; exit 3";
    node.api("POST", "/v2/apps", Some(&app("timed", script, json!({})))).expect(201);
    let task = node.running("timed", 1).remove(0)["id"].as_str().expect("id").to_string();
    let logs = |flags: &[&str]| node.succeeds(&[&["logs", &task], flags].concat());
    eventually("the first line", || (logs(&[]) == "first\n").then_some(()));
    std::fs::write(node.data_dir().join("sandboxes").join(&task).join("go"), "").unwrap();
    eventually("the second line", || (logs(&[]) == "first\nsecond\n").then_some(()));

    let stamped = logs(&["--timestamps"]);
    let lines: Vec<_> = stamped.lines().filter_map(|line| line.split_once(' ')).collect();
    let [(first, "first"), (second, "second")] = lines[..] else { panic!("{stamped}") };
    assert!(first < second, "{stamped}");
    assert_eq!(logs(&["--since", second]), "second\n");
    assert_eq!(logs(&["--since", "1h", "--tail", "all"]), "first\nsecond\n");
    node.api("GET", &format!("/v1/bramble/tasks/{task}/logs?since=soon"), None).expect(422);
    eventually("the exit reason", || {
        node.succeeds(&["why", "timed", "--json"]).contains(r#""reason": "exited""#).then_some(())
    });
}

#[e2e]
fn output_is_bounded() {
    let node = Node::start();
    let chatty = "while :; do head -c 1000000 /dev/zero | tr '\\0' 'x'; echo; done";
    node.api("POST", "/v2/apps", Some(&app("chatty", chatty, json!({"cpus": 1, "mem": 64}))))
        .expect(201);
    let task = node.running("chatty", 1).remove(0)["id"].as_str().expect("id").to_string();
    let sandbox = node.data_dir().join("sandboxes").join(&task);
    eventually("a rotated log", || sandbox.join("stdout.1").exists().then_some(()));
    // The task writes far more than is kept; the kept output never exceeds its limit.
    let started = Instant::now();
    let mut largest = 0;
    eventually("three seconds of writing", || {
        let size = |name: &str| std::fs::metadata(sandbox.join(name)).map_or(0, |m| m.len());
        largest = largest.max(size("stdout") + size("stdout.1"));
        (started.elapsed() > Duration::from_secs(3)).then_some(())
    });
    assert!(largest < 64 << 20, "{largest} bytes of output are kept");
}

#[e2e]
fn files_and_volumes_are_mounted_over_dangling_symlinks() {
    let node = Node::start();
    let mut image = BusyboxImage::new("links", &["true"]);
    let links = [
        ("etc/resolv.conf", "../run/systemd/resolve/stub-resolv.conf"),
        ("etc/hosts", "/missing/hosts"),
        ("etc/hostname", "hostname.real"),
        ("data", "var/lib/data"),
    ];
    image.links = links.map(|(path, target)| (path.into(), target.into())).into();
    node.load(&image);
    let script = "cat /etc/resolv.conf /etc/hostname /etc/hosts && echo written > /data/sub/file";
    for network in ["host", "bridge"] {
        let run = ["run", "--rm", "--network", network, "-v", "data:/data/sub", "links"];
        let output = node.succeeds(&[&run[..], &["sh", "-c", script]].concat());
        assert!(output.contains("localhost"), "{network}: {output}");
    }
}

#[e2e(seconds = 25)]
fn a_leak_cannot_exceed_the_offer_and_a_lower_offer_kills_nothing() {
    let mut node = Node::builder().prepare();
    node.set_env("BRAMBLE_RESOURCES", "cpus:2;mem:200");
    node.up();
    let unlimited = |mem: u32| json!({"mem": mem, "resourceLimits": {"mem": "unlimited"}});
    let hold = "perl -e 'vec($x, 130 << 20, 8) = 1; $| = 1; print qq(full\\n); sleep 1000'";
    bramble_tests::require_programs(&["perl"]);
    node.api("POST", "/v2/apps", Some(&app("large", hold, unlimited(150)))).expect(201);
    let large = node.running("large", 1);
    eventually("the allocation", || node.succeeds(&["logs", "large"]).find("full"));

    // The leak is smaller than the other app when they reach the limit. It is one allocation, because
    // the kernel can evict and reload an interpreter's code for minutes before it kills anything.
    let leak = "perl -e 'vec($x, 300 << 20, 8) = 1; sleep 1000'";
    let failure = failure(&node, "leak", leak, unlimited(16));
    assert!(failure["message"].as_str().unwrap().contains("out of memory"), "{failure}");

    node.stop(nix::sys::signal::Signal::SIGTERM);
    node.set_env("BRAMBLE_RESOURCES", "cpus:2;mem:100");
    node.up();
    node.doctor_reports("too much to be limited to 100 MiB");
    assert_eq!(node.running("large", 1)[0]["id"], large[0]["id"]);
}

#[cfg(target_arch = "x86_64")]
#[e2e]
fn system_calls_that_docker_denies_are_denied() {
    bramble_tests::require_programs(&["perl"]);
    let node = Node::start();
    node.api("POST", "/v2/apps", Some(&app("web", "exec sleep 1000", json!({})))).expect(201);
    // socket(AF_ALG), kcmp, pidfd_getfd, process_madvise and socket(AF_INET).
    let perl = r#"perl -e 'for ([41,38,5],[312,1,1],[438,-1,0],[440,-1,0],[41,2,1]) {
        my ($number, @arguments) = @$_; print syscall($number, @arguments, 0, 0, 0) < 0 ? $!+0 : "ok", " " }'"#;
    assert_eq!(node.shell("web", perl), "1 1 1 1 ok ");
}

#[e2e(seconds = 20)]
fn a_program_starts_with_its_cpu_limit() {
    let node = Node::start();
    let read = "for file in /sys/fs/cgroup/cpu.max /sys/fs/cgroup/cpu*/cpu.cfs_quota_us; do
        [ -e $file ] && read quota _ < $file && break; done; echo $quota";
    node.load(&BusyboxImage::new("quota", &["sh", "-c", read]));
    for _ in 0..20 {
        assert_eq!(node.succeeds(&["run", "--rm", "--cpus", "0.5", "quota"]), "50000\n");
    }
}

/// Joining a task creates its cgroups if they are missing.
#[e2e(seconds = 35)]
fn commands_that_start_while_a_task_ends_leave_no_cgroups() {
    let node = Node::start();
    let check = json!({"protocol": "COMMAND", "command": {"value": "true"}, "intervalSeconds": 1});
    node.api(
        "POST",
        "/v2/apps",
        Some(&app("web", "exec sleep 1000", json!({"healthChecks": [check]}))),
    )
    .expect(201);
    for _ in 0..10 {
        let task = node.running("web", 1)[0]["id"].as_str().unwrap().to_string();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| while exec(&node, &task, "true").1 == 0 {});
            }
            exec(&node, &task, "true");
            node.api("DELETE", &format!("/v2/apps/web/tasks/{task}"), None).expect(200);
        });
    }
    node.api("DELETE", "/v2/apps/web?force=true", None).expect(200);
    node.wait_clean();
}
