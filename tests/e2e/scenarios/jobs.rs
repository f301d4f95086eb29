//! Jobs: single runs with their output and exit code, missed starts, and runs without a master.

use bramble_tests::{BusyboxImage, Node, cgroup_processes, e2e, eventually, succeed, throughout};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::process::{Output, Stdio};
use std::time::Duration;

const OFFSET: &str = "BRAMBLE_TEST_CLOCK_OFFSET_S";
const HOUR_S: u64 = 3600;

fn put(node: &Node, name: &str, job: &Value) {
    node.api("PUT", &format!("/v1/bramble/jobs/{name}"), Some(&job.to_string())).expect(200);
}

fn job(node: &Node, name: &str) -> Value {
    node.get(&format!("/v1/bramble/jobs/{name}"))
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn code_and_output(output: &Output) -> (Option<i32>, String, String) {
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[e2e(slots = 2)]
fn a_single_run_has_its_output_and_its_exit_code() {
    let node = Node::start();
    node.load(&BusyboxImage::new("tool", &["echo", "the image's own"]));
    let run = |args: &[&str]| code_and_output(&node.bramble(&[&["run"], args].concat()));
    let script = "echo out; echo err >&2; echo $WORD; exit 7";
    let (code, out, err) = run(&["--rm", "-e", "WORD=hello", "tool", "--", "sh", "-c", script]);
    assert_eq!((code, out.as_str(), err.as_str()), (Some(7), "out\nhello\n", "err\n"));
    assert_eq!(run(&["tool"]), (Some(0), "the image's own\n".into(), String::new()));
    let (code, out, err) = run(&["tool", "no-such-program"]);
    assert!(code == Some(125) && out.is_empty() && err.contains("no-such-program"), "{err}");
    let (code, _, err) = run(&["-v", "/data", "tool", "true"]);
    assert!(code == Some(125) && err.contains("/container"), "{err}");
    // Two runs are retained; the first was started with `--rm`.
    let all = node.get("/v1/bramble/jobs");
    assert_eq!(all.as_array().map(Vec::len), Some(2), "{all}");
    assert_eq!(node.get("/v1/scheduler/jobs"), json!([]));

    let mut command = node.command(&["run", "tool", "sleep", "1000"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let running_count = || {
        let all = node.get("/v1/bramble/jobs");
        all.as_array().expect("a list").iter().filter(|job| job["running"] == 1).count()
    };
    eventually("the run", || (running_count() == 1).then_some(()));
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).expect("it runs");
    let (code, _, err) = code_and_output(&child.wait_with_output().expect("the process exits"));
    assert!(code == Some(130) && err.contains("stopped"), "{code:?} {err}");
    eventually("its end", || (running_count() == 0).then_some(()));
    node.wait_clean();
}

#[e2e(slots = 2)]
fn jobs_are_listed_and_run_from_the_cli() {
    let node = Node::start();
    let file = node.root().join("jobs.json");
    let jobs = json!([
        {"name": "report", "command": "echo the report", "parents": ["backup"]},
        {"name": "backup", "command": "echo saved $CHRONOS_JOB_NAME", "arguments": ["all"],
            "schedule": "0 3 1 1 *", "scheduleTimeZone": "Europe/Berlin"},
    ]);
    std::fs::write(&file, format!("\u{feff}{jobs}\r\n")).expect("the file is written");
    let created = succeed(node.command(&["deploy", &file.display().to_string()]));
    assert_eq!(created, "job backup\njob report\n");
    let list = succeed(node.command(&["job", "ls"]));
    assert!(list.contains("0 3 1 1 *") && list.contains("after backup"), "{list}");
    assert_eq!(succeed(node.command(&["job", "run", "backup"])), "saved backup all\n");
    eventually("the report", || (job(&node, "report")["successes"] == 1).then_some(()));
    assert_eq!(succeed(node.command(&["job", "logs", "report"])), "the report\n");
    assert_eq!(
        succeed(node.command(&["job", "run", "backup", "--", "some"])),
        "saved backup some\n"
    );
    let history = succeed(node.command(&["job", "history", "backup"]));
    assert_eq!(history.matches("succeeded").count(), 2, "{history}");
    let failed_runs = succeed(node.command(&["job", "history", "backup", "failed"]));
    assert_eq!(failed_runs.lines().count(), 1, "{failed_runs}");

    std::fs::write(&file, r#"{"name":"bad","command":"true","schedule":"0 0 30 2 *"}"#).unwrap();
    let error = code_and_output(&node.bramble(&["deploy", &file.display().to_string()])).2;
    assert!(error.contains("never matches"), "{error}");
    succeed(node.command(&["job", "rm", "report"]));
    let missing = code_and_output(&node.bramble(&["job", "run", "report"]));
    assert!(missing.0 == Some(1) && missing.2.contains("'report' not found"), "{missing:?}");

    // A failed run raises an alert.
    put(&node, "broken", &json!({"command": "exit 3", "retries": 0}));
    assert_eq!(node.bramble(&["job", "run", "broken"]).status.code(), Some(3));
    let status = succeed(node.command(&["status"]));
    assert!(status.contains("broken: the last run of this job failed"), "{status}");
}

#[e2e]
fn pending_runs_are_explained_and_ctrl_c_stops_only_the_callers_run() {
    let node = Node::start();
    put(&node, "huge", &json!({"command": "true", "cpus": 640}));
    succeed(node.command(&["job", "run", "-d", "huge"]));
    let history = succeed(node.command(&["job", "history", "huge"]));
    assert!(history.contains("no node can run it") && history.contains("cpus"), "{history}");
    let env = json!([{"name": "KEY", "value": {"secret": "none"}}]);
    put(&node, "secret", &json!({"command": "true", "environmentVariables": env}));
    succeed(node.command(&["job", "run", "-d", "secret"]));
    let history = succeed(node.command(&["why", "secret"]));
    assert!(history.contains("waiting for the missing secret none"), "{history}");
    succeed(node.command(&["job", "rm", "secret"]));
    let why = succeed(node.command(&["why", "huge"]));
    assert!(
        why.starts_with("huge: starts on demand\n") && why.contains("no node can run it"),
        "{why}"
    );

    put(
        &node,
        "weak",
        &json!({"command": "echo tried; exit 3", "retries": 1, "retryDelaySeconds": 1}),
    );
    let (code, out, err) = code_and_output(&node.bramble(&["job", "run", "weak"]));
    assert_eq!((code, out.as_str()), (Some(3), "tried\ntried\n"), "{err}");
    assert!(err.contains("attempt 1 failed: Command exited with status 3"), "{err}");

    let first = json!({"command": "sleep 1000", "concurrent": true, "schedule": "R1//P1D"});
    put(&node, "two", &first);
    let running = || job(&node, "two")["running"].as_u64().expect("a number");
    eventually("the first run", || (running() == 1).then_some(()));
    let mut command = node.command(&["job", "run", "two"]);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    eventually("both runs", || (running() == 2).then_some(()));
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).expect("it runs");
    assert_eq!(child.wait_with_output().expect("the process exits").status.code(), Some(130));
    eventually("one run stops", || (running() == 1).then_some(()));

    succeed(node.command(&["job", "kill", "two"]));
    succeed(node.command(&["job", "kill", "huge"]));
    eventually("no more runs", || (running() == 0).then_some(()));
}

#[e2e]
fn redeploying_a_file_starts_nothing_and_an_invalid_file_changes_nothing() {
    let node = Node::start();
    let file = node.root().join("jobs.json");
    let deploy = |jobs: &Value| {
        std::fs::write(&file, jobs.to_string()).expect("the file is written");
        code_and_output(&node.bramble(&["deploy", &file.display().to_string()]))
    };
    let past_job =
        json!({"name": "past", "command": "true", "schedule": "R/2020-01-01T03:00:00Z/P1M"});
    (0..2).for_each(|_| assert_eq!(deploy(&past_job).0, Some(0)));
    assert_eq!(job(&node, "past")["runs"], json!([]));
    let (code, _, err) = deploy(&json!([
        {"name": "good", "command": "true"},
        {"name": "bad", "command": "true", "shedule": "@daily"},
    ]));
    assert!(code == Some(1) && err.contains("/shedule: a job has no such field"), "{err}");
    let volumes = json!([{"hostPath": "/srv", "containerPath": "/srv", "readOnly": true}]);
    let persistent_volumes = json!([{"containerPath": "data", "persistent": {"size": 1}}]);
    for (field, value, expected) in [
        ("parents", json!(["nobody"]), "unknown job nobody"),
        ("parents", json!(["good", "bad"]), "a dependency cycle"),
        ("container", json!({"image": "tool", "volumes": volumes}), "volumes(0)/readOnly"),
        (
            "container",
            json!({"image": "tool", "volumes": persistent_volumes}),
            "cannot have persistent volumes",
        ),
    ] {
        let invalid_job = json!({"name": "bad", "command": "true", field: value});
        let (code, _, err) = deploy(&json!([{"name": "good", "command": "true"}, invalid_job]));
        assert!(code == Some(1) && err.contains(expected), "{err}");
    }
    node.api("GET", "/v1/bramble/jobs/good", None).expect(404);
    // Without the check, this job would run outside its container.
    let container = json!({"img": "tool"});
    let (_, _, err) = deploy(&json!({"name": "a", "command": "id", "container": container}));
    assert!(err.contains("/container/img: a job's container has no such field"), "{err}");
    let (_, _, err) = deploy(&json!({"name": "a", "comand": "id", "schedule": "0 25 * * *"}));
    assert!(err.contains("did you mean command?"), "{err}");
    let (_, _, err) = deploy(&json!({"name": "a", "command": "id", "schedule": "0 25 * * *"}));
    assert!(err.contains("'25' is not a valid hour (0-23)"), "{err}");
    // Redeploying a schedule without a start time does not restart it.
    let hourly = json!({"name": "hourly", "command": "true", "schedule": "R5//PT1H"});
    assert_eq!(deploy(&hourly).0, Some(0));
    let after_first_run = eventually("its first run", || {
        let job = job(&node, "hourly");
        (job["successes"] == 1).then_some(job)
    });
    assert_eq!(deploy(&hourly).0, Some(0));
    assert_eq!(job(&node, "hourly"), after_first_run);
    let with_args = json!({"command": "printf", "shell": false, "arguments": ["none"]});
    put(&node, "words", &with_args);
    let expected =
        succeed(node.command(&["job", "run", "words", "--", "[%s]", "a b", "", "$HOME"]));
    assert_eq!(expected, "[a b][][$HOME]");
    put(&node, "line", &json!({"command": "echo\n", "arguments": ["true"]}));
    assert_eq!(succeed(node.command(&["job", "run", "line"])), "true\n");
}

#[e2e(slots = 2)]
fn missed_runs_follow_the_jobs_policy() {
    let mut node = Node::start();
    for missed in ["skip", "once", "all"] {
        let schedule = "R//PT1H";
        let job = json!({"command": "true", "schedule": schedule, "missed": missed, "cpus": 0.01});
        put(&node, missed, &job);
        eventually("the first run", || (self::job(&node, missed)["successes"] == 1).then_some(()));
    }
    // The clock jumps by ten hours and a half while the node is down.
    node.stop(Signal::SIGTERM);
    node.set_env(OFFSET, &(10 * HOUR_S + HOUR_S / 2).to_string());
    node.up();
    let successes = |name: &str| job(&node, name)["successes"].as_u64().expect("a number");
    eventually("all runs", || (successes("all") == 11 && successes("once") == 2).then_some(()));
    throughout(Duration::from_secs(2), "no more runs", || {
        (successes("skip"), successes("once"), successes("all")) == (1, 2, 11)
    });
    assert_eq!(job(&node, "skip")["skipped"], 1);
}

#[e2e]
fn a_run_that_ended_without_a_master_is_not_started_again() {
    let mut first = Node::start();
    let agent = first.add_joined_agent(&first, "second", "127.0.0.1:7443", &[]);
    first.until_connected(&agent.name, true);
    let log = first.root().join(&agent.name).join("log");
    let log = || std::fs::read_to_string(&log).unwrap_or_default();
    // Each run exits with its code on SIGTERM.
    let mut tasks = Vec::new();
    for (name, code, retries) in [("good", 0, 2), ("bad", 3, 1)] {
        let command = format!("trap 'exit {code}' TERM; while :; do sleep 0.1; done");
        let job = json!({"command": command, "retries": retries, "retryDelaySeconds": 1,
            "constraints": [["hostname", "EQUALS", agent.name]]});
        put(&first, name, &job);
        first.api("POST", &format!("/v1/bramble/jobs/{name}/runs"), None).expect(201);
        tasks.push(eventually("the run", || {
            let run = last_run(&first, name);
            (run["state"] == "running").then(|| run["task"].as_str().expect("an id").to_string())
        }));
    }
    let start_count = |task: &str| {
        let is_start = |line: &&str| line.contains(task) && line.contains("TASK_RUNNING");
        log().lines().filter(is_start).count()
    };
    let terminate = |task: &str| {
        // The first process of a container ignores the signal until it has set its trap.
        let is_sleep = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "sleep\n")
        };
        let processes = eventually("its loop", || {
            let all = cgroup_processes(&format!("{}/{task}", agent.cgroup_parent));
            all.iter().any(is_sleep).then_some(all)
        });
        for pid in processes {
            let _ended = kill(Pid::from_raw(pid), Signal::SIGTERM);
        }
    };
    assert_eq!((start_count(&tasks[0]), start_count(&tasks[1])), (1, 1), "{}", log());
    first.stop(Signal::SIGKILL);
    tasks.iter().for_each(|task| terminate(task));
    // The failed run is retried as often as its job allows.
    eventually("another try", || (start_count(&tasks[1]) == 2).then_some(()));
    terminate(&tasks[1]);
    throughout(Duration::from_secs(6), "no further start", || {
        (start_count(&tasks[0]), start_count(&tasks[1])) == (1, 2)
    });
    first.up();
    let wait_for_exit = |name: &str| {
        eventually("its end", || {
            Some(last_run(&first, name)).filter(|run| run["ended"].is_string())
        })
    };
    let (succeeded_run, failed_run) = (wait_for_exit("good"), wait_for_exit("bad"));
    assert_eq!(
        (&succeeded_run["state"], &succeeded_run["tries"]),
        (&json!("succeeded"), &json!(1)),
        "{succeeded_run}"
    );
    assert_eq!(
        (&failed_run["state"], &failed_run["exitCode"]),
        (&json!("failed"), &json!(3)),
        "{failed_run}"
    );
    assert_eq!(failed_run["tries"], 2, "{failed_run}");
}

/// The last run of a job.
fn last_run(node: &Node, name: &str) -> Value {
    job(node, name)["runs"][0].clone()
}

#[e2e]
fn jobs_are_shown_disabled_and_named_where_apps_are_expected() {
    let node = Node::start();
    let past_job = json!({"name": "old", "command": "true", "schedule": "R1/2020-01-01T00:00:00Z/P1D",
        "epsilon": "PT30M", "container": {}});
    node.api("POST", "/v1/scheduler/iso8601", Some(&past_job.to_string())).expect(204);
    eventually("its run", || (job(&node, "old")["successes"] == 1).then_some(()));
    let definition = node.succeeds(&["job", "show", "old"]);
    assert!(
        node.bramble_with_input(&["deploy", "-"], definition.as_bytes()).status.success(),
        "{definition}"
    );
    assert_eq!(job(&node, "old")["runs"].as_array().map(Vec::len), Some(1));

    node.api("PUT", "/v1/bramble/secrets/key", Some(r#"{"value": "x"}"#)).expect(201);
    put(
        &node,
        "slow",
        &json!({"command": "sleep 1000", "schedule": "@yearly", "maxCompletionTime": 1,
        "environmentVariables": [{"name": "KEY", "value": {"secret": "key"}}]}),
    );
    assert!(node.succeeds(&["secret", "ls"]).contains("job:slow"));
    assert_eq!(node.bramble(&["job", "run", "slow"]).status.code(), Some(137));
    node.succeeds(&["job", "disable", "slow"]);
    assert!(job(&node, "slow")["next"].is_null());
    node.succeeds(&["job", "enable", "slow"]);
    assert!(job(&node, "slow")["next"].is_string());
    for command in ["logs", "rm"] {
        let (code, _, error) = code_and_output(&node.bramble(&[command, "slow"]));
        assert!(code == Some(1) && error.contains("slow is a job"), "{command}: {error}");
    }
    for (file, expected) in [
        (json!({"id": "t", "run": {"cmd": "true"}}), "Metronome"),
        (
            json!({"name": "never", "command": "true", "schedule": "R0//P1D"}),
            "no scheduled runs left",
        ),
        (json!({"name": "x", "command": "true", "maxDisconnectSeconds": 9_000_000}), "7 days"),
    ] {
        let (_, _, error) = code_and_output(
            &node.bramble_with_input(&["deploy", "-"], file.to_string().as_bytes()),
        );
        assert!(error.contains(expected), "{error}");
    }
    assert!(node.api("GET", "/v1/jobs", None).expect(404).json().to_string().contains("Metronome"));
    node.api("POST", "/v1/scheduler/iso8601", Some(r#"{"name": "..", "command": "true"}"#))
        .expect(400);
}
