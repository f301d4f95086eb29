//! Full backups in a directory, and their restore onto a new cluster.

use crate::scenarios::compose_files::{deploy, project};
use crate::scenarios::secrets::put;
use crate::scenarios::volumes::{create, sh};
use bramble_tests::{BusyboxImage, Node, e2e, eventually, require_btrfs, volume_app};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Stdio;

const COMPOSE: &str = r#"
services:
  web:
    image: app
    init: true
    mem_limit: 32m
    volumes: ["./motd:/etc/motd:ro", "data:/data"]
    x-bramble: {labels: {BRAMBLE_READY_AFTER: 0s, BRAMBLE_BACKUP_COMMAND: "echo dumped > /data/dump"}}
volumes: {data: {}}
"#;
/// Lists the metadata and the contents of the files in `data`.
const LISTING: &str = "cd data && stat -c '%n %u %a %h' * && cat file && readlink symlink";

pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

pub fn passphrase_file(node: &Node) -> PathBuf {
    let path = node.root().join("passphrase");
    std::fs::write(&path, "correct horse\n").unwrap();
    path
}

/// The workloads of a cluster, with something of everything that a full backup holds.
pub struct Workloads {
    listing: String,
    volume_ids: Vec<Value>,
    digests: Vec<Value>,
}

fn values(node: &Node, path: &str, field: &str) -> Vec<Value> {
    let list = node.get(path);
    let own = list
        .as_array()
        .unwrap()
        .iter()
        .filter(|item| !item["reference"].to_string().contains("restic"));
    let mut values: Vec<Value> = own.map(|item| item[field].clone()).collect();
    values.sort_by_key(Value::to_string);
    values
}

impl Workloads {
    /// The apps record how many files they find at each start.
    pub fn deploy(node: &Node, replicated_on: &str) -> Self {
        require_btrfs();
        node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
        deploy(
            node,
            &project(node, &[("compose.yaml", COMPOSE), ("motd", "hello\n")]),
            &["--wait"],
        );
        put(node, "password", b"open sesame");
        node.succeeds(&["kv", "put", "color", "blue"]);
        node.succeeds(&[
            "volume",
            "create",
            "db",
            "--size",
            "16M",
            "--copies",
            "2",
            "--node",
            replicated_on,
        ]);
        let start = "ls data | wc -l >> data/starts; exec sleep 1000";
        let mut db = volume_app("db", "db", start);
        (db["env"], db["secrets"]) =
            (json!({"PW": {"secret": "pw"}}), json!({"pw": {"source": "password"}}));
        create(node, &db);
        let mut own = volume_app("own", "", start);
        own["container"]["volumes"] =
            json!([{"containerPath": "data", "mode": "RW", "persistent": {"size": 8}}]);
        own["constraints"] = json!([["hostname", "CLUSTER", node.name]]);
        create(node, &own);
        let fill = "cd data && echo content > file && ln -f file hardlink && ln -sf file symlink && chown 70 . file && chmod 750 .";
        node.shell("db", fill);
        node.shell("own", fill);
        node.shell("shop/web", "echo order > /data/orders");
        let job = json!({"name": "nightly", "command": "true", "schedule": "0 4 1 1 *"});
        node.api("PUT", "/v1/bramble/jobs/nightly", Some(&job.to_string())).expect(200);
        Self {
            listing: node.shell("db", LISTING),
            volume_ids: values(node, "/v1/bramble/volumes", "id"),
            digests: values(node, "/v1/bramble/images", "digest"),
        }
    }

    pub fn assert_restored(&self, node: &Node) {
        for app in ["db", "own"] {
            assert_eq!(node.shell(app, LISTING), self.listing, "{app}");
            let starts = node.shell(app, "cat data/starts");
            assert_eq!(
                starts.lines().last(),
                Some("4"),
                "{app} first ran with its files: {starts}"
            );
        }
        assert_eq!(node.shell("db", "stat -c '%u %a' data"), "70 750\n");
        assert_eq!(node.shell("db", "echo $PW"), "open sesame\n");
        assert_eq!(
            node.shell("shop/web", "cat /etc/motd /data/orders /data/dump"),
            "hello\norder\ndumped\n"
        );
        assert_eq!(node.succeeds(&["kv", "get", "color"]).trim(), "blue");
        assert_eq!(node.get("/v1/bramble/jobs/nightly")["name"], "nightly");
        assert_eq!(values(node, "/v1/bramble/volumes", "id"), self.volume_ids);
        assert_eq!(values(node, "/v1/bramble/images", "digest"), self.digests);
        assert_eq!(node.volume("db")["replication"]["copies"], 2);
    }
}

fn backups_in(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| path.is_dir()).collect()
}

#[e2e(seconds = 60, slots = 2)]
fn one_command_restores_everything_onto_other_nodes() {
    let mut old = Node::builder().name("old").arg("--allow-host-volumes").start();
    let second = old.add_joined_agent(&old, "second", "127.0.0.1:7443", &[]);
    let workloads = Workloads::deploy(&old, "second");
    let (directory, passphrase, media) =
        (old.root().join("backups"), passphrase_file(&old), old.root().join("media"));
    sh(old.root(), "mkdir -m 710 media && echo song > media/song");
    let backup =
        ["backup", "create", "--all", text(&directory), "--passphrase-file", text(&passphrase)];
    assert!(old.fails(&backup).contains("Add --pause"));
    let task = old.running("own", 1)[0]["id"].clone();
    let host_dir = format!("old:{}", media.display());
    let report = old.succeeds(&[&backup[..], &["--pause", "--host-dir", &host_dir]].concat());
    let row = |name: &str| {
        report
            .lines()
            .find(|line| line.split_whitespace().nth(1) == Some(name))
            .unwrap_or_else(|| panic!("{report}"))
    };
    assert!(row("db").contains("snapshot") && row("shop_data").contains("paused"), "{report}");
    assert_ne!(old.running("own", 1)[0]["id"], task, "it was stopped, and runs again");
    let [saved] = &backups_in(&directory)[..] else { panic!("one backup") };
    assert_eq!(sh(saved, "grep -rlE 'content|open sesame|order' . || true"), "");

    let restore =
        ["restore", "--all", text(&directory), "--passphrase-file", text(&passphrase), "--yes"];
    assert!(old.fails(&restore).contains("the backup is from this cluster"));
    drop(second);
    old.down();
    sh(old.root(), "rm -r media");
    let new = Node::builder().name("new").arg("--allow-host-volumes").start();

    let wrong = new.root().join("wrong");
    std::fs::write(&wrong, "battery staple").unwrap();
    assert!(new.fails(&[&restore[..4], &[text(&wrong)]].concat()).contains("wrong passphrase"));
    assert!(new.fails(&restore[..5]).contains("then add --yes"));
    new.succeeds(&["volume", "create", "other"]);
    assert!(new.fails(&restore).contains("this one has the volume other"));
    new.succeeds(&["volume", "rm", "other"]);

    // The last volume is the one before the host directory.
    let file = saved.join(sh(saved, "ls *.sealed | tail -2 | head -1").trim());
    let intact = std::fs::read(&file).unwrap();
    std::fs::write(&file, &intact[1..]).unwrap();
    assert!(new.fails(&restore).contains("is truncated"));
    assert_eq!(new.get("/v2/apps")["apps"], json!([]));
    std::fs::write(&file, [&intact[..intact.len() - 1], &[!intact[intact.len() - 1]]].concat())
        .unwrap();
    let error = new.fails(&restore);
    assert!(
        error.contains("run the same command to resume") && error.contains("is damaged"),
        "{error}"
    );
    eventually("an app waits for its data", || {
        new.bramble(&["doctor"])
            .stdout
            .windows(18)
            .any(|text| text == b"waits for its data")
            .then_some(())
    });
    let elsewhere = new.root().join("backups");
    assert!(
        new.fails(&["backup", "create", "--all", text(&elsewhere), "--unencrypted", "--live"])
            .contains("Finish that restore")
    );
    std::fs::write(&file, intact).unwrap();
    new.succeeds(&restore);
    workloads.assert_restored(&new);
    assert_eq!(sh(&media, "stat -c %a . && ls -A && cat song"), "710\nsong\nsong\n");

    new.shell("db", "echo later > data/file");
    new.load(&BusyboxImage::new("app", &["sleep", "2000"]));
    let images = new.get("/v1/bramble/images");
    new.succeeds(&restore);
    assert_eq!(new.shell("db", "cat data/file"), "later\n", "a finished restore changes nothing");
    assert_eq!(new.get("/v1/bramble/images"), images);
    new.succeeds(&[
        "restore",
        "--volume",
        "db",
        text(saved),
        "--passphrase-file",
        text(&passphrase),
    ]);
    assert_eq!(new.shell("db", "cat data/file"), "content\n");
}

#[e2e(seconds = 30)]
fn a_backup_that_fails_keeps_the_earlier_one_and_resumes_the_apps() {
    let node = Node::builder().name("first").start();
    let mut second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    node.succeeds(&["volume", "create", "big", "--node", "second"]);
    let mut app = volume_app("app", "big", "exec sleep 1000");
    app["labels"]["BRAMBLE_BACKUP_COMMAND"] =
        "if [ -e data/fail ]; then echo no database >&2; exit 3; fi".into();
    create(&node, &app);
    let directory = node.root().join("backups");
    let backup =
        ["backup", "create", "--all", text(&directory), "--unencrypted", "--pause", "--keep", "1"];
    node.succeeds(&backup);
    node.running("app", 1);
    let first = backups_in(&directory);
    node.succeeds(&backup);
    let complete = backups_in(&directory);
    assert!(complete.len() == 1 && complete != first, "{complete:?}");

    node.shell("app", "touch data/fail");
    assert!(
        node.fails(&backup).contains("the backup command of /app failed: exit code 3: no database")
    );
    node.shell("app", "rm data/fail && head -c 64000000 /dev/zero | tr '\\0' x > data/file");

    // A client that stops reading in the middle of the copy, and then dies.
    let mut client = node.command(&backup).stderr(Stdio::null()).spawn().unwrap();
    eventually("the pause", || {
        (node.volume("big")["operation"]["tasksStopped"] == true).then_some(())
    });
    sh(node.root(), &format!("kill -STOP {}", client.id()));
    // `tasksStopped` is set when the stop is requested.
    eventually("the end of the task", || node.tasks("app").is_empty().then_some(()));
    let other = node.root().join("other");
    assert!(
        node.fails(&["backup", "create", "--all", text(&other), "--unencrypted", "--live"])
            .contains("another backup is running")
    );
    let mut beside = volume_app("beside", "small", "exec sleep 1000");
    beside["constraints"] = json!([["hostname", "CLUSTER", "second"]]);
    create(&node, &beside);
    assert_eq!(node.shell("beside", "echo responsive"), "responsive\n");
    assert_eq!(node.tasks("app"), Vec::<Value>::new());
    client.kill().and_then(|()| client.wait()).unwrap();
    node.running("app", 1);

    second.kill();
    node.until_connected("second", false);
    let error = node.fails(&backup);
    assert!(error.contains("it is partial") && error.contains("second is"), "{error}");
    let mut remaining = backups_in(&directory);
    remaining.sort();
    assert!(
        remaining.len() == 2 && remaining[0] == complete[0],
        "the complete one and the last partial one: {remaining:?}"
    );
}

#[e2e(slots = 2)]
fn a_restore_adds_the_saved_settings_to_those_of_the_new_cluster() {
    let mut old = Node::start();
    old.succeeds(&[
        "settings",
        "trusted-proxies=10.1.0.0/16",
        "dropout-tolerance=30s",
        "allow-privileged=true",
    ]);
    let directory = old.root().join("backup");
    let passphrase = passphrase_file(&old);
    let source = ["--all", text(&directory), "--passphrase-file", text(&passphrase)];
    old.succeeds(&[&["backup", "create"], &source[..]].concat());
    let own_settings = ["settings", "allow-host-volumes=true", "dropout-tolerance=40s"];
    old.succeeds(&own_settings);
    let expected = old.succeeds(&["settings"]);
    old.down();

    let new = Node::start();
    new.succeeds(&own_settings);
    new.succeeds(&[&["restore", "--yes"], &source[..]].concat());
    assert_eq!(new.succeeds(&["settings"]), expected);
}

#[e2e(slots = 2, seconds = 30)]
fn the_id_of_an_anonymous_volume_works_in_every_command() {
    let node = Node::start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    node.succeeds(&["run", "-d", "--init", "--name", "db", "-v", "/var/data", "app"]);
    node.shell("db", "echo saved > /var/data/file");
    let listing = node.succeeds(&["volume", "ls"]);
    let id = listing.split_whitespace().find(|word| word.contains("#/var/data#")).unwrap();
    let passphrase = passphrase_file(&node);
    let with_passphrase = |arguments: &[&str]| {
        node.succeeds(&[arguments, &["--passphrase-file", text(&passphrase)]].concat())
    };
    let [whole, partial] = ["whole", "partial"].map(|name| node.root().join(name));
    with_passphrase(&["backup", "create", "--all", text(&whole), "--live"]);
    // A volume that is in use and included would need --live or --pause.
    with_passphrase(&["backup", "create", "--all", text(&partial), "--exclude", id]);
    node.shell("db", "echo exported > /var/data/file");
    let exported = node.bramble(&["volume", "export", id]);
    assert!(exported.status.success(), "{exported:?}");

    with_passphrase(&["restore", "--volume", id, text(&whole)]);
    assert_eq!(node.shell("db", "cat /var/data/file"), "saved\n");
    let imported = node.bramble_with_input(&["volume", "import", id], &exported.stdout);
    assert!(imported.status.success(), "{imported:?}");
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    node.succeeds(&["volume", "move", id, "second"]);
    assert_eq!(node.shell("db", "cat /var/data/file"), "exported\n");
}
