//! The scheduler and executor APIs of Mesos, on one node.

use bramble_tests::{
    BusyboxImage, Node, Scheduler, bramble, e2e, eventually, previous_release, require_programs,
    shell_task, succeed,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/framework.py");
/// Defines a shell function that makes an executor's call: `call TYPE FIELD BODY`.
pub const EXECUTOR_CALL: &str = r#"call() { curl -sN -w '%{http_code}' $MESOS_AGENT_ENDPOINT/api/v1/executor -d '{
    "framework_id": {"value": "'$MESOS_FRAMEWORK_ID'"}, "executor_id": {"value": "'$MESOS_EXECUTOR_ID'"},
    "type": "'$1'", "'$2'": '"$3}"; }; "#;

fn start() -> Node {
    require_programs(&["python3"]);
    Node::builder().arg("--resources=cpus:4;mem:1024").start()
}

fn subscribe(node: &Node, name: &str) -> (Scheduler, Value) {
    let mut scheduler =
        Scheduler::subscribe(node, json!({"name": name, "role": name, "failover_timeout": 600}));
    let offer = scheduler.offers().remove(0);
    (scheduler, offer)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[e2e(slots = 3)]
fn the_example_runs_more_tasks_than_fit_at_once() {
    let node = start();
    let mut example = node.inside(EXAMPLE);
    example.args(["echo hello", "--count", "40"]).env("no_proxy", "*");
    assert_eq!(succeed(example).matches("TASK_FINISHED").count(), 40);
    assert_eq!(node.succeeds(&["logs", "example-39"]), "hello\n");
    assert_eq!(node.get("/frameworks")["completed_frameworks"][0]["name"], "example");
    // A name that has been used before refers to its latest use.
    let mut again = node.inside(EXAMPLE);
    again.args(["echo again", "--count", "1"]).env("no_proxy", "*");
    succeed(again);
    assert_eq!(node.succeeds(&["logs", "example-0"]), "again\n");
    assert_eq!(node.succeeds(&["framework", "tasks", "example"]).matches("FINISHED").count(), 1);
    node.wait_clean();
}

#[e2e]
fn tasks_get_images_ports_logs_and_exec_and_outlive_their_scheduler() {
    let node = start();
    node.load(&BusyboxImage::new("web", &["sleep", "1000"]));
    let (mut scheduler, offer) = subscribe(&node, "first");
    let port =
        &offer["resources"].as_array().unwrap().last().unwrap()["ranges"]["range"][0]["begin"];
    let mut web = shell_task(
        &offer,
        "web",
        "echo $WORD | tee /index.html $MESOS_SANDBOX/word; exec httpd -f -h /",
        1.0,
    );
    web["command"]["environment"] = json!({"variables": {"name": "WORD", "value": "served"}});
    web["container"] = json!({"type": "DOCKER", "docker": {"image": "web", "network": "BRIDGE",
        "port_mappings": [{"host_port": port, "container_port": "80"}]}});
    web["resources"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "ports", "ranges": {"range": {"begin": port, "end": port}}}));
    web["health_check"] = json!({"http": {"port": 80}, "delay_seconds": 0, "interval_seconds": 2, "timeout_seconds": 1});
    web["kill_policy"] = json!({"grace_period": {"nanoseconds": 1}});
    scheduler.launch(&offer, &[web, shell_task(&offer, "fails", "exit 3", 0.5)]);
    while scheduler.until("web", "TASK_RUNNING")["healthy"] != true {}
    let mut page = node.inside("curl");
    page.args(["-sS", "--noproxy", "*", &format!("localhost:{port}")]);
    assert_eq!(
        (succeed(page), node.shell("web", "echo $WORD")),
        ("served\n".into(), "served\n".into())
    );
    let sandboxes = node.get("/files/debug");
    let sandbox =
        sandboxes.as_object().unwrap().keys().find(|path| path.contains("/web/")).unwrap();
    let agent = node.get("/slave(1)/state.json");
    let executors = agent["frameworks"][0]["executors"].as_array().unwrap();
    assert!(
        executors.iter().any(|it| it["tasks"][0]["id"] == "web" && it["directory"] == **sandbox),
        "{agent}"
    );
    let usage = node.get("/monitor/statistics.json");
    let usage = usage.as_array().unwrap().iter().find(|it| it["executor_id"] == "web").unwrap();
    assert!(usage["statistics"]["mem_rss_bytes"].as_u64() > Some(0), "{usage}");
    assert_eq!(
        node.get(&format!("/files/read?path={sandbox}/word&offset=1&length=3"))["data"],
        "erv"
    );
    assert_eq!(
        node.api("GET", &format!("/files/download?path={sandbox}/stdout"), None).body,
        "served\n"
    );
    assert!(node.get(&format!("/files/browse?path={sandbox}")).to_string().contains("/word"));
    node.api("GET", &format!("/files/read?path={sandbox}/../../lock&offset=0"), None).expect(404);

    // An update that was not acknowledged is sent to the next scheduler.
    let (unacknowledged, id) = (scheduler.peek("fails"), json!({"value": scheduler.id}));
    let mut next =
        Scheduler::subscribe(&node, json!({"name": "first", "id": id, "failover_timeout": 600}));
    scheduler.event("error", |event| event["error"]["message"] == "Framework failed over");
    assert_eq!(scheduler.try_call("REVIVE", json!({})).0, 400);
    assert_eq!(next.peek("fails"), unacknowledged);
    next.call("ACKNOWLEDGE", unacknowledged.clone());
    if unacknowledged["state"] != "TASK_FAILED" {
        assert!(text(&next.until("fails", "TASK_FAILED")["message"]).contains('3'));
    }
    next.call(
        "RECONCILE",
        json!({"tasks": [{"task_id": {"value": "web"}}, {"task_id": {"value": "other"}}]}),
    );
    let reconciled = next.peek("web");
    assert_eq!((text(&reconciled["state"]), &reconciled["uuid"]), ("TASK_RUNNING", &Value::Null));
    assert_eq!(next.peek("other")["state"], "TASK_LOST");
    assert!(node.succeeds(&["framework", "tasks", "first"]).contains("TASK_FAILED"));
    assert_eq!(node.get("/slaves")["slaves"][0]["framework_ids"][1], json!(next.id));
    assert_eq!(node.get("/v2/tasks")["tasks"], json!([]));
    assert_eq!(node.get("/metrics/snapshot")["master/cpus_used"], 1.0);
    next.call("KILL", json!({"task_id": {"value": "web"}}));
    next.until("web", "TASK_KILLED");
    node.succeeds(&["framework", "rm", "first"]);
    next.wait_for_end();
    let again = Scheduler::try_subscribe(
        &node,
        "http://localhost:8080",
        json!({"framework_info": {"name": "first", "id": id}}),
    );
    assert!(again.err().unwrap().contains("Framework has been removed"));
    node.wait_clean();
}

#[e2e]
fn tasks_create_their_network_and_their_volume() {
    let node = start();
    node.load(&BusyboxImage::new("tool", &["sh"]));
    let (mut scheduler, offer) = subscribe(&node, "stateful");
    let mut task = shell_task(&offer, "task", "ip address > /data/address", 0.1);
    task["container"] = json!({"type": "MESOS", "mesos": {"image": {"docker": {"name": "tool"}}},
        "network_infos": {"name": "backend"},
        "volumes": {"container_path": "/data", "source": {"docker_volume": {"name": "data"}}}});
    let mut server = shell_task(&offer, "server", "exec sleep 1000", 0.1);
    server["container"] = json!({"type": "DOCKER", "network_infos": {"name": "backend"},
        "docker": {"image": "tool", "parameters": {"key": "network-alias", "value": "api"}}});
    scheduler.launch(&offer, &[task, server]);
    let status = scheduler.until("task", "TASK_FINISHED");
    let address =
        text(&status["container_status"]["network_infos"][0]["ip_addresses"][0]["ip_address"]);
    assert!(
        address.starts_with("10.")
            && node.succeeds(&["volume", "export", "data"]).contains(address),
        "{status}"
    );
    assert!(node.succeeds(&["network", "ls"]).contains("backend"));
    scheduler.until("server", "TASK_RUNNING");
    assert!(node.succeeds(&["--json", "network", "inspect", "backend"]).contains(r#""api""#));
    assert!(node.fails(&["network", "rm", "backend"]).contains(&scheduler.id));
}

#[e2e]
fn bad_calls_get_the_responses_of_mesos() {
    let node = start();
    let mut scheduler = Scheduler::subscribe(&node, json!({"name": "bad"}));
    let offer = scheduler.offers().remove(0);
    let task = |id, cpus| shell_task(&offer, id, "exec sleep 1000", cpus);
    let with = |id, field: &str, value| {
        let mut task = task(id, 0.1);
        task[field] = value;
        task
    };
    let privileged = json!({"type": "DOCKER", "docker": {"image": "a", "privileged": "true"}});
    let port = json!([{"name": "ports", "ranges": {"range": [{"begin": 22, "end": 22}]}}]);
    let tasks = [
        task("good", 3.0),
        task("good", 0.1),
        task("large", 1.1),
        task("negative", -1.0),
        with("privileged", "container", privileged),
        with("port", "resources", port),
        with("elsewhere", "agent_id", json!({"value": "x"})),
        with("limits", "limits", json!({"cpus": {"value": 0.05}})),
    ];
    scheduler.launch(&offer, &tasks);
    for (id, expected) in [
        ("good", "duplicate"),
        ("large", "more than available"),
        ("negative", "resources[0].scalar.value"),
        ("privileged", "--allow-privileged"),
        ("port", "Port 22"),
        ("elsewhere", "agent_id"),
        ("limits", "'limits.cpus.value'"),
    ] {
        let status = scheduler.until(id, "TASK_ERROR");
        assert!(text(&status["message"]).contains(expected), "{status}");
        assert_eq!(status["agent_id"], offer["agent_id"]);
    }
    scheduler.until("good", "TASK_RUNNING");
    scheduler.launch(&offer, &[task("reused", 0.1)]);
    assert_eq!(scheduler.until("reused", "TASK_LOST")["reason"], "REASON_INVALID_OFFERS");
    for (kind, body, named) in [
        ("ACCEPT", json!({"operations": [{"type": "RESERVE"}]}), "RESERVE"),
        ("UPDATE_FRAMEWORK", json!({}), "UPDATE_FRAMEWORK"),
        ("KILL", json!({}), "kill.task_id.value"),
    ] {
        let (status, message) = scheduler.try_call(kind, body);
        assert!(status == 400 && message.contains(named), "{status} {message}");
    }
    scheduler.id = "unknown".into();
    assert_eq!(scheduler.try_call("REVIVE", json!({})).0, 403);
    // Without a failover timeout, the tasks end with the connection.
    drop(scheduler);
    node.wait_clean();
}

#[e2e]
fn a_hoarder_delays_neither_apps_nor_frameworks_and_quotas_hold() {
    let node = start();
    let (mut hoarder, hoarded) = subscribe(&node, "hoarder");
    node.succeeds(&["role", "set", "small", "--cpus", "1.5"]);
    let app = json!({"id": "app", "cmd": "sleep 1000", "cpus": 1, "mem": 16, "role": "small", "instances": 2});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running_during_deployment("app", 1);
    hoarder.event("rescind", |event| event["rescind"]["offer_id"] == hoarded["id"]);
    eventually("the reason", || {
        String::from_utf8_lossy(&node.bramble(&["why", "app"]).stdout).find("quota of role small")
    });
    let (mut small, offer) = subscribe(&node, "small");
    assert_eq!(offer["resources"][0]["scalar"]["value"], 0.5);
    small.launch(&offer, &[shell_task(&offer, "rest", "true", 0.5)]);
    small.until("rest", "TASK_FINISHED");
    node.succeeds(&["role", "rm", "small"]);
    node.running("app", 2);
    assert!(node.fails(&["role", "set", "small", "--weight", "0"]).contains("weight must be"));
}

#[e2e]
fn a_custom_executor_runs_tasks_and_only_it_reaches_its_endpoint() {
    let node = start();
    let (mut scheduler, offer) = subscribe(&node, "custom");
    let task = |id| {
        let mut task = shell_task(&offer, id, "", 1.0);
        // The brackets keep the pattern from matching itself in the SUBSCRIBED event.
        let command = format!(
            "{EXECUTOR_CALL} call SUBSCRIBE subscribe {{}} | tee events & \
             until grep -qs SHUTDOW[N] events; do sleep 0.5; done; exit 7"
        );
        (task["command"], task["data"]) = (Value::Null, "ZGF0YQ==".into());
        task["executor"] =
            json!({"executor_id": {"value": "runner"}, "command": {"value": command}});
        task
    };
    scheduler.launch(
        &offer,
        &[task("one"), task("two"), shell_task(&offer, "other", "exec sleep 1000", 0.5)],
    );
    let received = |expected: &str| {
        eventually(expected, || {
            let path = node
                .get("/files/debug")
                .as_object()?
                .keys()
                .find(|path| path.contains("/runner/"))?
                .clone();
            node.api("GET", &format!("/files/download?path={path}/stdout"), None)
                .body
                .find(expected)
        })
    };
    received("ZGF0YQ==");
    let used = || node.get("/v1/bramble/frameworks/custom")["used"]["cpus"].clone();
    assert_eq!(used(), 2.5);
    let status = json!({"status": {"task_id": {"value": "one"}, "state": "TASK_FINISHED", "uuid": "AA==", "data": "b2s="}});
    let update = format!("{EXECUTOR_CALL} call UPDATE update '{status}'");
    scheduler.until("other", "TASK_RUNNING");
    let variables = format!(
        "MESOS_AGENT_ENDPOINT=127.0.0.1:8080 MESOS_EXECUTOR_ID=runner MESOS_FRAMEWORK_ID={};",
        scheduler.id
    );
    assert!(node.shell("other", &format!("{variables} {update}")).ends_with("403"));
    let own_endpoint =
        variables.replace("127.0.0.1:8080", node.shell("one", "echo $MESOS_AGENT_ENDPOINT").trim());
    assert!(
        own_endpoint != variables
            && node.shell("other", &format!("{own_endpoint} {update}")).ends_with("403")
    );
    assert_eq!(
        node.shell("one", "echo $MESOS_DIRECTORY"),
        node.shell("one", "echo $MESOS_SANDBOX")
    );
    assert_eq!(node.shell("one", &update), "202");
    assert_eq!(scheduler.until("one", "TASK_FINISHED")["data"], "b2s=");
    assert_eq!(used(), 1.5);
    assert_eq!(
        node.shell("two", &format!(r#"{EXECUTOR_CALL} call MESSAGE message '{{"data": "dXA="}}'"#)),
        "202"
    );
    scheduler.event("message", |event| event["message"]["data"] == "dXA=");
    let executor = json!({"agent_id": offer["agent_id"], "executor_id": {"value": "runner"}, "data": "ZG93bg=="});
    scheduler.call("MESSAGE", executor.clone());
    scheduler.call("KILL", json!({"task_id": {"value": "two"}}));
    for expected in ["ACKNOWLEDGED", "ZG93bg==", r#""KILL""#] {
        received(expected);
    }
    scheduler.call("SHUTDOWN", executor);
    let killed = scheduler.until("two", "TASK_KILLED");
    assert_eq!(killed["reason"], "REASON_EXECUTOR_TERMINATED");
    assert_eq!(killed["message"], "Command exited with status 7", "it exits by itself");
    scheduler.event("failure", |event| event["failure"]["executor_id"]["value"] == "runner");
    scheduler.call("TEARDOWN", json!({}));
    node.wait_clean();
}

#[e2e(full)]
fn an_executor_survives_the_upgrade() {
    let mut node = Node::builder().prepare();
    node.set_program(&previous_release());
    node.up();
    let (scheduler, offer) = subscribe(&node, "old");
    let mut task = shell_task(&offer, "one", "", 0.1);
    let command = format!(
        "{EXECUTOR_CALL} while :; do call SUBSCRIBE subscribe {{}} >> events; sleep 0.2; done"
    );
    task["command"] = Value::Null;
    task["executor"] = json!({"executor_id": {"value": "runner"}, "command": {"value": command}});
    scheduler.launch(&offer, &[task]);
    let received = |node: &Node, text| {
        eventually(text, || {
            node.bramble(&["exec", "one", "--", "grep", "-q", text, "events"])
                .status
                .success()
                .then_some(())
        });
    };
    received(&node, r#""type":"LAUNCH""#);
    node.stop(Signal::SIGTERM);
    node.set_program(&bramble());
    node.up();
    let mut scheduler =
        Scheduler::subscribe(&node, json!({"name": "old", "id": {"value": scheduler.id}}));
    scheduler.call("KILL", json!({"task_id": {"value": "one"}}));
    received(&node, r#""type":"KILL""#);
    let status =
        json!({"status": {"task_id": {"value": "one"}, "state": "TASK_KILLED", "uuid": "AA=="}});
    assert_eq!(node.shell("one", &format!("{EXECUTOR_CALL} call UPDATE update '{status}'")), "202");
    assert_eq!(scheduler.until("one", "TASK_KILLED")["source"], "SOURCE_EXECUTOR");
}

#[e2e]
fn tasks_get_names_limits_and_the_states_of_mesos() {
    let node = Node::builder()
        .arg("--attributes=rack:3")
        .arg("--mesos=127.0.0.1:5050,127.0.0.1:5051")
        .start();
    node.load(&BusyboxImage::new("tool", &["sh"]));
    let info = json!({"name": "My Batch", "capabilities": [{"type": "TASK_KILLING_STATE"}]});
    let mut scheduler =
        Scheduler::try_subscribe(&node, "http://localhost:5051", json!({"framework_info": info}))
            .unwrap();
    let offer = scheduler.offers().remove(0);
    assert!(!offer.to_string().contains("allocation_info"), "{offer}");
    assert!(
        offer["attributes"]
            .as_array()
            .unwrap()
            .contains(&json!({"name": "rack", "type": "SCALAR", "scalar": {"value": 3.0}}))
    );
    let [mut db, mut slow, mut outside] =
        ["db", "slow", "outside"].map(|id| shell_task(&offer, id, "exec sleep 1000", 0.1));
    let volume = |path| json!([{"container_path": "/data", "host_path": path, "mode": "RW"}]);
    db["container"] = json!({"type": "DOCKER", "hostname": "db1", "docker": {"image": "tool", "network": "BRIDGE"}, "volumes": volume("a/b"),
        "linux_info": {"effective_capabilities": {"capabilities": ["CHOWN"]}},
        "rlimit_info": {"rlimits": [{"type": "RLMT_NOFILE", "soft": 77, "hard": 88}]}});
    db["discovery"] = json!({"name": "main.db", "ports": {"ports": [{"number": 5432, "name": "sql", "protocol": "tcp"}]}});
    db["health_check"] = json!({"delay_seconds": 0, "interval_seconds": 2, "timeout_seconds": 1,
        "command": {"shell": false, "value": "test", "arguments": ["test", "-d", "/data"]}});
    db["kill_policy"] = json!({"grace_period": {"nanoseconds": 1}});
    slow["max_completion_time"] = json!({"nanoseconds": 1_000_000});
    outside["container"] = json!({"type": "MESOS", "volumes": volume("../..")});
    scheduler.launch(&offer, &[db, slow, outside]);
    assert!(
        text(&scheduler.until("outside", "TASK_FAILED")["message"])
            .contains("must not contain '..'")
    );
    scheduler.until("slow", "TASK_KILLING");
    assert_eq!(
        scheduler.until("slow", "TASK_FAILED")["reason"],
        "REASON_MAX_COMPLETION_TIME_REACHED"
    );
    while scheduler.until("db", "TASK_RUNNING")["healthy"] != true {}
    let facts = node.shell("db", "hostname; echo x > /data/f; cat $MESOS_SANDBOX/a/b/f; grep CapEff /proc/1/status; grep files /proc/1/limits");
    assert_eq!(
        Vec::from_iter(facts.split_whitespace()).join(" "),
        "db1 x CapEff: 0000000000000001 Max open files 77 88 files"
    );
    let service = node.get("/mesos_dns/v1/services/_sql._main-db._tcp.mybatch.mesos");
    assert_eq!(service[0]["port"], "5432");
    for name in ["main-db.mybatch.mesos", text(&service[0]["host"])] {
        assert_eq!(node.get(&format!("/mesos_dns/v1/hosts/{name}"))[0]["ip"], service[0]["ip"]);
    }
    eventually("the gateway's record", || {
        node.shell("db", "nslookup -type=a main-db.mybatch.mesos; true").find("Name:")
    });
    assert_eq!(node.get("/tasks?task_id=db")["tasks"][0]["discovery"]["name"], "main.db");
    assert!(node.succeeds(&["ps", "db"]).contains("framework:My Batch"));
    assert!(node.succeeds(&["why", "slow"]).contains("Max completion time"));
    let diagnosis = node.succeeds(&["why", "My Batch"]);
    assert!(diagnosis.starts_with("framework My Batch: connected"), "{diagnosis}");
    assert!(diagnosis.contains("task slow: TASK_FAILED"), "{diagnosis}");

    assert!(node.succeeds(&["framework", "kill", "db"]).contains("My Batch"));
    scheduler.until("db", "TASK_KILLING");
    scheduler.until("db", "TASK_KILLED");
    for command in [&["framework", "kill", "db"][..], &["exec", "db", "--", "true"]] {
        assert!(node.fails(command).contains("task db is not running"), "{command:?}");
    }
    assert!(node.succeeds(&["ps", "db"]).contains("killed"));
    assert_eq!(node.get("/mesos_dns/v1/hosts/main-db.mybatch.mesos")[0]["ip"], "");
    let metrics = node.get("/metrics/snapshot");
    assert_eq!(
        ["failed", "killed", "lost"].map(|state| metrics[format!("master/tasks_{state}")].clone()),
        [2.0, 1.0, 0.0]
    );
}

#[e2e]
fn a_drain_ends_idle_executors_and_can_kill_tasks() {
    let node = start();
    let (mut scheduler, offer) = subscribe(&node, "services");
    let status = json!({"status": {"task_id": {"value": "short"}, "state": "TASK_FINISHED", "uuid": "AA=="}});
    let mut short = shell_task(&offer, "short", "", 0.1);
    short["command"] = Value::Null;
    short["executor"] = json!({"executor_id": {"value": "idle"}, "shutdown_grace_period": {"nanoseconds": 1},
        "command": {"value": format!("{EXECUTOR_CALL} call UPDATE update '{status}'; exec sleep 1000")}});
    scheduler.launch(&offer, &[short, shell_task(&offer, "web", "exec sleep 1000", 0.1)]);
    scheduler.until("short", "TASK_FINISHED");
    scheduler.until("web", "TASK_RUNNING");
    let agent = text(&offer["agent_id"]["value"]);
    let listed = node.succeeds(&["node", "drain", agent]);
    assert!(
        listed.lines().any(|line| line.starts_with("web ") && line.contains("framework services")),
        "{listed}"
    );
    scheduler.event("failure", |event| event["failure"]["executor_id"]["value"] == "idle");
    node.succeeds(&["node", "drain", agent, "--kill-framework-tasks", "--wait"]);
    scheduler.until("web", "TASK_KILLED");
}

#[e2e(slots = 2, seconds = 30)]
fn only_operators_and_granted_tasks_subscribe() {
    let mut node = Node::builder().arg("--mesos=0.0.0.0:5050").prepare();
    node.connect("10.97.0.1/24");
    node.up();
    for (name, role) in
        [("joe", "operate"), ("ann", "operate"), ("shop", "operate:/shop"), ("bob", "view")]
    {
        let added = node.bramble_with_input(&["user", "create", name, role], b"long-password");
        assert!(added.status.success(), "{added:?}");
    }
    let subscribe = |name: Option<&str>, secret: &str| {
        let credentials = name.map(|name| json!([{"principal": name, "secret": secret}]));
        let body = json!({"framework_info": {"name": "remote", "id": {"value": "remote"}}, "credentials": credentials});
        Scheduler::try_subscribe(&node, "http://10.97.0.1:5050", body)
    };
    let mut joe = subscribe(Some("joe"), "long-password").unwrap();
    joe.call("REVIVE", json!({}));
    for (name, secret, status) in [
        (None, "", "401"),
        (Some("joe"), "wrong", "401"),
        (Some("bob"), "long-password", "403"),
        (Some("shop"), "long-password", "403"),
        (Some("ann"), "long-password", "403"),
    ] {
        assert!(subscribe(name, secret).err().unwrap().contains(status), "{name:?}");
    }
    let status = |arguments: &[&str], path: &str| {
        let mut curl = node.inside("curl");
        curl.args(["-s", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}"])
            .args(arguments);
        curl.arg(format!("http://10.97.0.1:5050{path}"));
        succeed(curl)
    };
    for (path, expected) in [
        ("/version", "200"),
        ("/master/health", "200"),
        ("/state", "401"),
        ("/slaves", "401"),
        ("/files/debug", "401"),
    ] {
        assert_eq!(status(&[], path), expected, "{path}");
    }
    node.succeeds(&["user", "rm", "joe"]);
    joe.wait_for_end();

    let app = |id: &str, grant: &str| {
        json!({"id": id, "cmd": "sleep 1000", "cpus": 0.1, "mem": 64, "labels": {"BRAMBLE_FRAMEWORK": grant}}).to_string()
    };
    let as_shop = [
        "-u",
        "shop:long-password",
        "-H",
        "Content-Type: application/json",
        "-d",
        &app("/shop/a", "true"),
    ];
    assert_eq!(status(&as_shop, "/v2/apps"), "403");
    let call = r#"curl -sN -D- localhost:8080/api/v1/scheduler -d '{"type": "SUBSCRIBE", "subscribe": {"framework_info": {"name": "a"}}}' | head -n 1"#;
    for (id, grant, expected) in [("granted", "true", " 200"), ("plain", "false", " 401")] {
        node.api("POST", "/v2/apps", Some(&app(id, grant))).expect(201);
        node.running(id, 1);
        assert!(node.shell(id, call).contains(expected), "{id}");
        assert!(node.shell(id, "curl -si localhost:8080/v2/apps").contains(" 401"), "{id}");
    }
}
