//! The CLI's nouns and verbs against a real node.

use bramble_tests::eventually;
use bramble_tests::{BusyboxImage, Node, bramble, e2e, require_programs, succeed};
use serde_json::json;
use std::path::Path;

const APP: &str = "paperless-ngx/webserver";

/// Runs a shell script in which `bramble` is this binary, and talks to the node.
fn shell(node: &Node, binary: &Path, script: &str) -> String {
    let directory = tempfile::tempdir_in(node.root()).unwrap();
    std::os::unix::fs::symlink(binary, directory.path().join("bramble")).unwrap();
    let mut bash = node.inside("bash");
    bash.env("PATH", format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap()));
    bash.env("BRAMBLE_RUN_DIR", node.run_dir()).env("NO_COLOR", "1");
    bash.arg("-ec").arg(format!("cd {}; {script}", node.root().display()));
    succeed(bash)
}

fn run(node: &Node, line: &str) -> String {
    shell(node, &bramble(), &format!("bramble {line}"))
}

fn on_terminal(node: &Node, line: &str) -> String {
    require_programs(&["script"]);
    shell(node, &bramble(), &format!("script -qec 'bramble {line}' /dev/null")).replace('\r', "")
}

/// Returns the cells of a table's column.
fn column(table: &str, header: &str) -> Vec<String> {
    let mut lines = table.lines().take_while(|line| !line.is_empty());
    let start = format!("  {}  ", lines.next().unwrap())
        .find(&format!("  {header}  "))
        .unwrap_or_else(|| panic!("no {header} in {table}"));
    let cells =
        Vec::from_iter(lines.map(|line| line[start..].split("  ").next().unwrap().to_string()));
    assert!(!cells.is_empty(), "{table}");
    cells
}

/// Starts a node with one object of each kind, except frameworks.
fn populated() -> Node {
    let node = Node::start();
    let image = BusyboxImage::new("tool:1", &["sh"]).save(node.root());
    let app = json!({"id": APP, "cmd": "echo hello; sleep 10000", "cpus": 0.1, "mem": 16, "portDefinitions": [{"port": 0}], "labels": {"HAPROXY_0_VHOST": "docs.test"}});
    let pod = json!({"id": "pair", "containers": [{"name": "main", "resources": {"cpus": 0.1, "mem": 32}, "exec": {"command": {"shell": "sleep 10000"}}}]});
    for (file, definition) in
        [("app", app), ("pod", pod), ("job", json!({"name": "nightly", "command": "echo ran"}))]
    {
        std::fs::write(node.root().join(format!("{file}.json")), definition.to_string()).unwrap();
        run(&node, &format!("{file} create {file}.json --wait --timeout 2m"));
    }
    for line in [
        &format!("load -i {}", image.display()),
        "volume create data",
        "network create backend",
        "secret create shop/key app.json",
        "user create ann --no-password",
        "role create batch --mem 2G",
        "job run nightly",
    ] {
        run(&node, line);
    }
    node
}

#[e2e(slots = 2, seconds = 30)]
fn every_listed_identifier_is_accepted() {
    let node = populated();
    let of_tasks = ["inspect @", "logs @", "exec @ true", "cp @:/etc/hosts - > /dev/null"];
    let of_nodes = [
        "node inspect @",
        "inspect @",
        "node set @ a=b",
        "node unset @ a",
        "node devices @",
        "node drain @",
        "node undrain @",
        "settings --node @",
    ];
    let of_apps = [
        "app inspect @",
        "inspect @",
        "ps @",
        "why @",
        "logs @",
        "exec @ true",
        "app versions @",
        "app history @",
        "app outdated @",
        "scale @=2 --wait",
        "app rollback @ --wait",
        "restart @ --wait",
        "stop @ --wait",
        "start @ --wait",
        "app rm @",
    ];
    let check = |table: String, header: &str, commands: &[&str]| {
        for identifier in column(&table, header) {
            for command in commands {
                run(&node, &command.replace('@', &format!("'{identifier}'")));
            }
        }
    };
    check(on_terminal(&node, "ps"), "TASK", &of_tasks);
    check(on_terminal(&node, "job history nightly"), "RUN", &["job logs nightly --run @"]);
    let listings: &[(&str, &str, &[&str])] = &[
        ("ps", "TASK", &of_tasks),
        ("certificate ls", "HOST", &["certificate inspect @"]),
        ("app ls", "ID", &of_apps),
        (
            "pod ls",
            "POD",
            &["pod inspect @", "inspect @", "ps @", "why @", "logs @", "stop @ --wait", "pod rm @"],
        ),
        ("job history nightly", "RUN", &["job logs nightly --run @"]),
        (
            "job ls",
            "JOB",
            &[
                "job inspect @",
                "job show @",
                "job logs @",
                "why @",
                "job disable @",
                "job enable @",
                "job kill @",
                "job rm @",
            ],
        ),
        ("node ls", "NAME", &of_nodes),
        ("node ls", "ID", &of_nodes),
        ("node resources", "ID", &of_nodes[..1]),
        ("node masters", "ID", &of_nodes[..1]),
        ("image ls", "DIGEST", &["image inspect @"]),
        (
            "image ls",
            "IMAGE",
            &["image inspect @", "image pull @", "run --rm @ sh -c :", "image rm -f @"],
        ),
        (
            "volume ls",
            "VOLUME",
            &["volume inspect @", "volume snapshots @", "volume update @ --size 1G", "volume rm @"],
        ),
        ("network ls", "NETWORK", &["network inspect @", "inspect @", "network rm @"]),
        ("secret ls", "NAME", &["secret inspect @", "secret rm -f @"]),
        ("role ls", "ROLE", &["role inspect @", "role set @ --weight 2", "role rm @"]),
        (
            "user ls",
            "NAME",
            &["user inspect @", "user token @ ci", "user rm-token @ ci", "user rm @"],
        ),
    ];
    for (listing, header, commands) in listings {
        check(run(&node, listing), header, commands);
    }
    node.deployed();
    node.api("POST", "/v2/apps", Some(r#"{"id": "big", "cmd": "true", "cpus": 9999}"#)).expect(201);
    check(run(&node, "deployment ls"), "DEPLOYMENT", &["deployment inspect @", "deployment rm @"]);
}

#[e2e(slots = 2)]
fn dockers_habits_work() {
    let node = populated();
    assert!(run(&node, "version").contains(&format!("({})", node.name)));
    let table = on_terminal(&node, "ps");
    assert!(table.contains("PORTS") && table.lines().all(|line| line.len() <= 100), "{table}");
    assert_eq!(
        column(&run(&node, "ps --filter name=pai --filter status=running"), "APP"),
        ["/pair"]
    );
    assert!(node.fails(&["ps", "-q", "--filter", "node=other"]).contains("no node named other"));
    assert!(
        node.fails(&["why", "paperless-ngx/websrever"]).contains(&format!("Did you mean {APP}?"))
    );
    let app_file = node.root().join("app.json").display().to_string();
    assert!(node.fails(&["job", "create", &app_file]).contains("defines apps"));
    assert!(node.fails(&["nodes"]).contains("'node'"));
    for (typed, expected) in [
        ("deplo", "deployment deploy"),
        ("app rollback pap", APP),
        ("settings webhook-", "webhook-format="),
        ("node drain ''", &node.name),
    ] {
        let script = format!(
            "source <(bramble completion bash); COMP_WORDS=(bramble {typed}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); \
             _clap_complete_bramble bramble \"${{COMP_WORDS[-1]}}\"; echo ${{COMPREPLY[@]}}"
        );
        let completions = shell(&node, &bramble(), &script);
        assert!(completions.starts_with(expected), "{typed}: {completions}");
    }

    assert!(
        on_terminal(&node, &format!("stop {APP} --wait"))
            .contains(&format!("scaling {APP} to 0: done"))
    );
    // On a drained node, the next deployment cannot finish.
    run(&node, &format!("node drain {}", node.name));
    assert!(run(&node, &format!("scale {APP}=3")).contains("(deployment "));
    run(&node, &format!("stop {APP} --wait"));
    assert!(node.fails(&["pod", "rm", APP]).contains("does not exist"));
    assert!(node.fails(&["rm", "-f", APP, "missing", "pair"]).contains("missing"));
    assert_eq!((&node.get("/v2/apps")["apps"], node.get("/v2/pods")), (&json!([]), json!([])));

    run(&node, "volume prune -f");
    assert!(node.fails(&["volume", "prune", "--all"]).contains("--yes"));
    assert!(run(&node, "volume prune -ay").contains("removed data"));
    std::fs::write(node.root().join("compose.yaml"), "services: {web: {image: 'tool:1'}}").unwrap();
    run(&node, "deploy -p shop");
    assert_eq!(column(&run(&node, "compose ls"), "NAME"), ["shop"]);
}

#[e2e]
fn down_stops_nothing_if_its_arguments_name_two_nodes() {
    let mut node = Node::start();
    let mut other = Node::start();
    let data = node.data_dir();
    let down = ["down", "--data-dir", data.to_str().unwrap()];
    assert!(other.fails(&down).contains("Nothing was stopped"));
    assert!(other.down().status.success());
    assert!(other.fails(&down).contains("Pass --run-dir"));
    assert!(
        node.fails(&[&down[..], &["--url", "http://127.0.0.1:1"]].concat())
            .contains("without --url")
    );
    assert!(node.is_up());
}

#[e2e]
fn exited_tasks_and_stopped_apps_can_be_scripted() {
    let node = Node::start();
    shell(
        &node,
        &bramble(),
        r#"echo '{"id": "a", "cmd": "exit 3", "mem": 16}' | bramble deploy -"#,
    );
    let id = eventually("an exit", || {
        run(&node, "ps -q --filter status=exited").lines().next().map(String::from)
    });
    assert!(run(&node, &format!("inspect {id}")).contains(r#""exitCode": 3"#));
    run(&node, "stop a; bramble start a; bramble stop a --wait");
    assert!(run(&node, "restart a 2>&1").contains("bramble start a"));
}
