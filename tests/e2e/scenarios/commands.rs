//! CLI commands: text output, JSON and exit codes.

use bramble_tests::{BusyboxImage, Node, e2e, eventually};
use serde_json::{Value, json};
use std::process::{Output, Stdio};

fn stdout_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).to_string()
}

fn expect_success(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    stdout_text(&output)
}

const WEB: &str = r#"{"id":"/shop/web","cmd":"echo to out; echo to err >&2; sleep 10000","cpus":0.1,"mem":16,"instances":1}"#;

#[e2e]
fn an_app_from_deploy_to_rm() {
    let node = Node::start();
    let file = node.root().join("web.json");
    std::fs::write(&file, WEB).expect("written");
    let file = file.display().to_string();
    assert!(expect_success(node.bramble(&["deploy", &file, "--wait"])).ends_with(": done\n"));
    let apps = expect_success(node.bramble(&["app", "ls"]));
    assert!(apps.starts_with("ID ") && apps.contains("/shop/web"), "{apps}");
    let ps = expect_success(node.bramble(&["ps"]));
    assert!(ps.contains("/shop/web") && ps.contains("running"), "{ps}");
    let json: Value =
        serde_json::from_str(&expect_success(node.bramble(&["ps", "--json"]))).expect("JSON");
    let task = json["tasks"][0]["id"].as_str().expect("a task").to_string();
    assert_eq!(expect_success(node.bramble(&["logs", "/shop/web"])), "to out\n");
    assert_eq!(expect_success(node.bramble(&["logs", "--stderr", &task])), "to err\n");
    // Deploying a changed file changes the app.
    std::fs::write(&file, WEB.replace("\"instances\":1", "\"instances\":2")).expect("written");
    assert!(expect_success(node.bramble(&["deploy", &file, "--wait"])).ends_with(": done\n"));
    node.running("shop/web", 2);
    assert!(expect_success(node.bramble(&["scale", "shop/web=1", "--wait"])).ends_with(": done\n"));
    node.running("shop/web", 1);
    assert!(expect_success(node.bramble(&["restart", "shop/web", "--wait"])).ends_with(": done\n"));
    let status = expect_success(node.bramble(&["status"]));
    assert!(status.contains(&node.name) && status.contains("connected"), "{status}");
    let token = expect_success(node.bramble(&["token"]));
    assert!(token.starts_with("BRAMBLE-1-"), "{token}");
    assert!(expect_success(node.bramble(&["rm", "shop/web", "--wait"])).ends_with(": done\n"));
    node.wait_clean();
}

#[e2e]
fn exec_passes_input_output_and_exit_code() {
    let node = Node::start();
    node.bramble_with_input(&["deploy", "-", "--wait"], WEB.as_bytes());
    node.running("shop/web", 1);
    let output = node.bramble_with_input(
        &["exec", "/shop/web", "--", "sh", "-c", "cat; echo err >&2; exit 3"],
        b"from here\n",
    );
    assert_eq!(stdout_text(&output), "from here\n");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "err\n");
    assert_eq!(output.status.code(), Some(3));
    let missing = node.bramble(&["exec", "/shop/web", "--", "/no/such/program"]);
    assert!(!missing.status.success() && !missing.stderr.is_empty(), "{missing:?}");
    // With `-t`, the command has a terminal.
    let tty = node.bramble_with_input(
        &["exec", "-t", "/shop/web", "--", "sh", "-c", "test -t 1 && echo tty"],
        b"",
    );
    assert!(stdout_text(&tty).contains("tty"), "{tty:?}");
}

#[e2e]
fn exec_and_its_command_exit_together() {
    let node = Node::start();
    node.bramble_with_input(&["deploy", "-", "--wait"], WEB.as_bytes());
    // An open stdin, such as a terminal, does not delay the exit.
    let mut open_stdin = node.command(&["exec", "-t", "/shop/web", "--", "sh", "-c", "exit 7"]);
    let mut open_stdin = open_stdin.stdin(Stdio::piped()).spawn().expect("starts");
    let exit = eventually("exec -t exits", || open_stdin.try_wait().ok().flatten());
    assert_eq!(exit.code(), Some(7));
    // If the command does not read its input, its output and exit code still arrive.
    let mut unread_stdin =
        node.command(&["exec", "/shop/web", "--", "sh", "-c", "echo out; exit 5"]);
    let input = node.root().join("unread");
    std::fs::write(&input, vec![b'x'; 16 << 20]).expect("written");
    for _ in 0..5 {
        let output = unread_stdin.stdin(std::fs::File::open(&input).expect("opens")).output();
        let output = output.expect("it runs");
        assert_eq!(
            (stdout_text(&output).as_str(), output.status.code()),
            ("out\n", Some(5)),
            "{output:?}"
        );
    }
    // A command that prints nothing is still terminated when its client exits.
    let mut sleeper = node.command(&["exec", "/shop/web", "--", "sleep", "54321"]);
    let mut sleeper = sleeper.stdin(Stdio::null()).spawn().expect("starts");
    let is_running = || {
        let all = ["exec", "/shop/web", "--", "sh", "-c", "cat /proc/[0-9]*/cmdline"];
        stdout_text(&node.bramble(&all)).contains("54321")
    };
    eventually("the silent command", || is_running().then_some(()));
    sleeper.kill().expect("killed");
    sleeper.wait().expect("ended");
    eventually("the silent command exits", || (!is_running()).then_some(()));
}

/// A command does what was requested or names the right command; an ambiguous name deletes nothing.
#[e2e]
fn versions_images_and_groups_are_distinguished() {
    let node = Node::start();
    let run = |arguments: &[&str]| {
        let output = node.bramble(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).to_string()
    };
    let error_of = |arguments: &[&str]| {
        let output = node.bramble(arguments);
        assert!(!output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stderr).to_string()
    };
    let line = "echo 192.0.2.7 more >> /etc/hosts; cat /etc/hosts; exec sleep 1000";
    for name in ["web:1", "web:2"] {
        node.load(&BusyboxImage::new(name, &["sh", "-c", line]));
        let docker = json!({"image": name, "parameters": [{"key": "add-host",
            "value": "machine:host-gateway"}]});
        let app = json!({"id": "/shop/web", "cpus": 0.1, "mem": 16,
            "labels": {"BRAMBLE_READY_AFTER": "0s"},
            "container": {"type": "DOCKER", "docker": docker}});
        node.bramble_with_input(&["deploy", "-", "--wait"], app.to_string().as_bytes());
    }
    // As in Docker: a container gets more host names, and can add its own.
    let hosts = eventually("its names", || {
        let hosts = run(&["logs", "--stdout", "shop/web"]);
        hosts.contains("192.0.2.7 more").then_some(hosts)
    });
    assert!(hosts.contains("127.0.0.1\tmachine"), "{hosts}");

    // A restart creates a version, but a rollback skips it.
    run(&["restart", "shop/web", "--wait"]);
    run(&["app", "rollback", "shop/web", "--wait"]);
    let app = node.get("/v2/apps/shop/web")["app"].clone();
    assert_eq!(app["container"]["docker"]["image"], "web:1");

    assert!(error_of(&["image", "rm", "web:1"]).contains("image web:1 is in use by /shop/web"));
    assert!(run(&["image", "rm", "web:2"]).contains("from 1 node\n"));
    assert!(error_of(&["rm", "shop"]).contains("rm --group shop"));
    run(&["rm", "--group", "shop", "--wait"]);
    assert!(run(&["image", "rm", "web:1"]).contains("removed"));

    // The log of a finished task is still available.
    let one_shot_app =
        r#"{"id":"once","cmd":"echo result 42","cpus":0.1,"mem":16,"backoffSeconds":300}"#;
    node.api("POST", "/v2/apps", Some(one_shot_app)).expect(201);
    eventually("the log of a finished task", || {
        let output = node.bramble(&["logs", "--stdout", "once"]);
        String::from_utf8_lossy(&output.stdout).contains("result 42").then_some(())
    });
}

#[e2e]
fn a_closed_pipe_is_not_an_error() {
    let node = Node::start();
    node.bramble_with_input(&["deploy", "-", "--wait"], WEB.as_bytes());
    let log: &[&str] = &["logs", "--stdout", "shop/web"];
    let rows: [&[&str]; 6] =
        [&["app", "ls"], &["ps", "--json"], &["images"], &["status"], &["token"], log];
    for arguments in rows {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let output = node.command(arguments).stdout(writer).stderr(Stdio::piped()).output();
        let output = output.expect("it runs");
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {output:?}");
        assert!(output.stderr.is_empty(), "{arguments:?}: {output:?}");
    }
}

#[e2e(seconds = 20)]
fn a_failed_deploy_reports_the_reason() {
    let node = Node::start();
    let unhealthy = r#"{"id":"sick","cmd":"sleep 100","cpus":0.1,"mem":16,"healthChecks":[{"protocol":"COMMAND","command":{"value":"false"},"delaySeconds":0,"gracePeriodSeconds":0,"intervalSeconds":1,"maxConsecutiveFailures":0}]}"#;
    let rows = [
        (r#"{"id":"fails","cmd":"exit 9","cpus":0.1,"mem":16}"#, "30", 1, "exited with status 9"),
        (r#"{"id":"late","cmd":"sleep 0.3; exit 8","cpus":0.1,"mem":16}"#, "30", 1, "status 8"),
        (r#"[{"id":"huge","cmd":"sleep 9","cpus":9000}]"#, "60", 1, "/huge: 1 unschedulable"),
        (r#"[{"id":"slow","cmd":"sleep 9","cpus":9000}]"#, "1", 4, "/slow: 1 unschedulable"),
        (unhealthy, "12", 4, "sick: 1/1 running, 0 healthy"),
    ];
    for (app, seconds, code, reason) in rows {
        let wait = ["deploy", "-", "--wait", "--timeout", seconds];
        let output = node.bramble_with_input(&wait, app.as_bytes());
        assert_eq!(output.status.code(), Some(code), "{app}: {output:?}");
        let stderr = String::from_utf8_lossy(&output.stderr).to_string();
        assert!(stderr.contains(reason), "{app}: {stderr}");
    }
    // An app that cannot be deployed can be removed, although its deployment has not ended.
    assert!(expect_success(node.bramble(&["rm", "huge", "--wait"])).ends_with(": done\n"));
}

#[e2e]
fn logs_follow() {
    let node = Node::start();
    let app = r#"{"id":"ticker","cmd":"i=0; while :; do echo tick $i; i=$((i+1)); sleep 0.2; done","cpus":0.1,"mem":16}"#;
    node.bramble_with_input(&["deploy", "-", "--wait"], app.as_bytes());
    let file = std::fs::File::create(node.root().join("follow")).expect("created");
    let mut child =
        node.command(&["logs", "-f", "-n", "1", "ticker"]).stdout(file).spawn().expect("starts");
    eventually("ticks written after the start", || {
        let text = std::fs::read_to_string(node.root().join("follow")).ok()?;
        (text.lines().count() >= 4).then_some(())
    });
    // `logs -f` ends when the task ends.
    node.api("DELETE", "/v2/apps/ticker", None).expect(200);
    eventually("logs -f exits", || child.try_wait().ok().flatten());
}

#[e2e]
fn exit_codes_tell_scripts_what_happened() {
    let node = Node::start();
    let rows: [(&[&str], i32); 8] = [
        (&["app", "ls"], 0),
        (&["load", "/tmp"], 1),
        (&["rm", "none"], 1),
        (&["scale", "none=2"], 1),
        (&["logs", "none"], 1),
        (&["no-such-verb"], 2),
        (&["scale", "web"], 2),
        (&["app", "ls", "--url", "http://127.0.0.1:1"], 3),
    ];
    for (arguments, code) in rows {
        let output = node.bramble(arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
        if code != 0 {
            assert!(!output.stderr.is_empty(), "{arguments:?}");
        }
    }
    for (name, text) in [("no.json", "{"), ("noid.json", "{}"), ("number.json", "7")] {
        let file = node.root().join(name);
        std::fs::write(&file, text).expect("written");
        let output = node.bramble(&["deploy", &file.display().to_string()]);
        assert_eq!(output.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&output.stderr).contains(name), "{output:?}");
    }
}

#[e2e]
fn docker_style_commands_work() {
    let node = Node::start();
    let inspect = |name| serde_json::from_str::<Value>(&node.succeeds(&["inspect", name])).unwrap();
    let pod = json!({"id": "/pod", "scaling": {"kind": "fixed", "instances": 2}, "containers": [
        {"name": "a", "exec": {"command": {"shell": "sleep 1000"}}, "resources": {"cpus": 0.1, "mem": 16}}]});
    node.api("POST", "/v2/pods", Some(&pod.to_string())).expect(201);
    let app = WEB.replace("\"instances\":1", "\"instances\":2");
    node.api("POST", "/v2/apps", Some(&app)).expect(201);
    node.deployed();
    assert!(node.succeeds(&["exec", "-it", "shop/web", "echo", "inside"]).contains("inside"));
    for (name, count) in [("shop/web", "/instances"), ("pod", "/spec/scaling/instances")] {
        for (command, instances) in [("stop", 0), ("stop", 0), ("start", 2), ("start", 2)] {
            node.succeeds(&[command, name, "--wait"]);
            assert_eq!(inspect(name).pointer(count), Some(&json!(instances)), "{command} {name}");
        }
    }
    assert_eq!(inspect(&node.name)["master"]["leader"], true);
    let nodes = node.succeeds(&["node", "ls"]);
    let row: Vec<&str> = nodes.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row[2..5], ["ready", "master,agent", "leader"], "{nodes}");
    for command in ["inspect", "start", "stop"] {
        assert_eq!(node.bramble(&[command, "missing"]).status.code(), Some(1), "{command}");
    }
}

#[e2e]
fn validation_errors_are_sentences() {
    let node = Node::start();
    for (definition, sentence) in [
        (r#"{"id": "My_App", "cmd": "true"}"#, "may contain only lowercase letters"),
        (r#"{"id": "a", "cmd": "true", "mem": "lots"}"#, "/mem: must be a number"),
        (
            r#"{"id": "a", "cmd": "true", "portDefinitions": [{"port": 0, "name": "A"}]}"#,
            "lowercase",
        ),
    ] {
        let output = node.bramble_with_input(&["deploy", "-"], definition.as_bytes());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(sentence), "{error}");
        assert!(!error.contains("error.") && !error.contains("regular expression"), "{error}");
    }
}

#[e2e]
fn cp_never_writes_through_a_link_that_a_task_has_chosen() {
    use crate::scenarios::volumes::{create, sh};
    let node = Node::start();
    create(&node, &serde_json::json!({"id": "a", "cmd": "sleep 1000", "mem": 64}));
    let root = node.root().display();
    sh(node.root(), "mkdir -m 700 copies outside && echo mine > outside/file");
    let copies = format!("{root}/copies");
    let links = format!(
        "cd /tmp && mkdir tree && ln -s {root}/outside/file file && ln -s {root}/outside dir && cp -P file dir tree"
    );
    node.shell("a", &links);
    let error = node.fails(&["cp", "a:/tmp/dir", &format!("{copies}/named")]);
    assert!(error.contains("symbolic link"), "{error}");
    for source in ["a:/tmp/file", "a:/tmp/dir", "a:/tmp/tree"] {
        node.succeeds(&["cp", source, &copies]);
    }

    node.shell("a", "cd /tmp && rm file dir tree/* && mkdir -m 777 dir && echo app | tee file dir/file && cp -a file dir tree");
    for source in ["a:/tmp/file", "a:/tmp/dir"] {
        node.succeeds(&["cp", source, &copies]);
    }
    let _may_refuse_the_nested_link = node.bramble(&["cp", "a:/tmp/tree", &copies]);
    assert_eq!(sh(node.root(), "cat copies/file copies/dir/file"), "app\napp\n");
    assert_eq!(sh(node.root(), "cat outside/* && stat -c %a outside"), "mine\n700\n");
}
