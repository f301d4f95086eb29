//! `deploy` with the files of a Compose project: overrides, env files, builds and dry runs.

use bramble_tests::{BusyboxImage, Node, e2e, eventually, require_programs, succeed};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

pub fn project(node: &Node, files: &[(&str, &str)]) -> PathBuf {
    let directory = node.root().join("shop");
    std::fs::create_dir_all(&directory).expect("it is writable");
    for (name, text) in files {
        std::fs::write(directory.join(name), text).expect("it is writable");
    }
    directory
}

pub fn deploy(node: &Node, directory: &Path, arguments: &[&str]) -> String {
    let mut command = node.command(&[&["deploy"], arguments].concat());
    command.current_dir(directory);
    succeed(command)
}

pub fn exec(node: &Node, app: &str, command: &[&str]) -> String {
    eventually("the output of exec", || {
        let output = node.bramble(&[&["exec", app, "--"], command].concat());
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    })
}

#[e2e]
fn a_container_gets_the_variables_of_all_files_and_no_others() {
    let node = Node::start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let service = "services: {web: {image: app, ports: ['8030:3000'], env_file: web.env, \
                   environment: {GREETING: $GREETING}, x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s}}}}";
    let directory = project(
        &node,
        &[
            ("compose.yaml", service),
            ("compose.override.yaml", "services: {web: {environment: [MODE=override]}}"),
            (".env", "\u{feff}GREETING=hello # a comment\r\n"),
            ("web.env", "MODE=file\nOTHER='a b'"),
        ],
    );
    deploy(&node, &directory, &["--wait"]);
    let variables =
        exec(&node, "shop/web", &["sh", "-c", "echo $GREETING $MODE $OTHER $HOST$PORT"]);
    assert_eq!(variables, "hello override a b\n");
    let plan = deploy(&node, &directory, &["-f", "compose.yaml", "--dry-run"]);
    assert!(plan.contains("update and restart") && plan.contains("env.MODE"), "{plan}");

    // An env file can select the files, and a service with an inactive profile is not an orphan.
    let other = "services: {web: {profiles: [front]}, db: {image: app}}";
    project(&node, &[("other.yaml", other), ("other.env", "COMPOSE_FILE=compose.yaml:other.yaml")]);
    let plan =
        deploy(&node, &directory, &["--env-file", "other.env", "--remove-orphans", "--dry-run"]);
    assert!(plan.contains("/shop/db") && !plan.contains("/shop/web"), "{plan}");
}

#[e2e]
fn a_dry_run_reports_the_changes_and_makes_none() {
    let node = Node::start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = |services: &str| {
        let base = "{image: app, labels: {BRAMBLE_READY_AFTER: 0s}}";
        let text = format!("x-app: &app {base}\nservices: {{same: *app, {services}}}");
        project(&node, &[("compose.yaml", &text)])
    };
    let db = "db: {<<: *app, volumes: ['/data', 'logs:/logs']}";
    let first =
        file(&format!("{db}, changed: *app, more: *app, smaller: {{<<: *app, mem_limit: 64m}}"));
    deploy(&node, &first, &["--wait"]);
    let before = node.get("/v2/apps");
    let plan = |directory: &Path| -> Vec<Value> {
        let plan = deploy(&node, directory, &["--dry-run", "--json", "--remove-orphans"]);
        let plan: Value = serde_json::from_str(&plan).expect("JSON");
        let changes = plan["changes"].as_array().expect("a list").iter();
        changes
            .map(|change| {
                json!([change["id"], change["action"], change["fields"], change["volumes"]])
            })
            .collect()
    };
    let second = file(
        "changed: {<<: *app, environment: [A=1]}, more: {<<: *app, scale: 2}, new: *app, \
         smaller: {<<: *app, mem_limit: 32m}",
    );
    let expected = [
        json!(["/shop/changed", "restart", ["env.A"], []]),
        json!(["/shop/db", "remove", [], ["/data"]]),
        json!(["/shop/more", "scale", [], []]),
        json!(["/shop/new", "create", [], []]),
        json!(["/shop/same", "unchanged", [], []]),
        json!(["/shop/smaller", "update", ["resourceLimits.mem"], []]),
    ];
    assert_eq!(plan(&second), expected);
    assert_eq!(node.get("/v2/apps"), before);

    node.succeeds(&["rm", "shop/db", "--wait"]);
    let text = deploy(&node, &file(db), &["--dry-run", "--project-name", "shop"]);
    assert!(text.contains("/data: reused from the removed app; shop_logs: kept"), "{text}");
    let others = [
        (
            json!({"id": "pod", "containers": [{"name": "a", "resources": {"cpus": 0.1, "mem": 32},
            "exec": {"command": {"shell": "sleep 1000"}}}]}),
            "/v2/pods",
        ),
        (json!({"name": "job", "command": "true", "schedule": "@daily"}), "/v1/bramble/jobs"),
    ];
    for (definition, list) in others {
        let directory = project(&node, &[("other.json", &definition.to_string())]);
        assert!(deploy(&node, &directory, &["other.json", "--dry-run"]).contains("create"));
        assert_eq!(node.get(list), json!([]));
    }
}

#[e2e(full, slots = 2)]
fn an_image_is_built_when_it_is_missing_or_on_request() {
    require_programs(&["buildah"]);
    let node = Node::start();
    let directory = project(
        &node,
        &[
            (
                "compose.yaml",
                "services: {web: {build: {args: [WORD=arg]}, labels: [BRAMBLE_READY_AFTER=0s]}}",
            ),
            (
                "Dockerfile",
                "FROM scratch\nARG WORD\nCOPY busybox page /\nCOPY page /$WORD\n\
                 CMD [\"/busybox\", \"sleep\", \"1000\"]",
            ),
        ],
    );
    std::fs::copy("/bin/busybox", directory.join("busybox")).expect("busybox is installed");
    // The only builder on the PATH is buildah, with its storage in the node's directory.
    let tools = node.root().join("tools");
    std::fs::create_dir(&tools).expect("it is writable");
    std::os::unix::fs::symlink("/usr/bin/nsenter", tools.join("nsenter")).expect("it is writable");
    let command = |arguments: &[&str]| {
        let mut command = node.command(&[&["deploy", "--wait"], arguments].concat());
        command.current_dir(&directory).env("PATH", &tools);
        command
    };
    let error = command(&[]).output().expect("it runs").stderr;
    let advice = "docker build --tag=shop-web --build-arg=WORD=arg . && docker save shop-web |";
    assert!(
        String::from_utf8_lossy(&error).contains(advice),
        "{}",
        String::from_utf8_lossy(&error)
    );

    let root = node.root().display();
    let script = format!(
        "#!/bin/sh\nPATH=/usr/sbin:/usr/bin exec buildah --storage-driver vfs --root {root}/images \
         --runroot {root}/images-run \"$@\"\n"
    );
    let mut install = std::process::Command::new("sh");
    install
        .args(["-c", "printf %s \"$0\" >buildah && chmod +x buildah", &script])
        .current_dir(&tools);
    succeed(install);
    for (page, arguments, expected) in
        [("one", &[][..], "one"), ("two", &[], "one"), ("two", &["--build"], "two")]
    {
        project(&node, &[("page", page)]);
        succeed(command(arguments));
        assert_eq!(exec(&node, "shop/web", &["/busybox", "cat", "/arg"]), expected);
    }
}
