//! Named volumes: sharing, archives, moves, replication and adoption.

use bramble_tests::{
    BusyboxImage, Node, OBSERVATION_PERIOD, e2e, eventually, require_btrfs, require_programs,
    succeed, throughout, volume_app,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

/// Creates files with every kind of metadata that an archive must preserve.
const FILES: &str = "mkdir -p d/e && echo text > d/file && ln d/file hard && ln -s d/file soft \
    && chown -h 12:34 d/file soft && chmod 4751 d/file && chmod 700 d/e && mkfifo pipe \
    && setfattr -n user.key -v value d/file && truncate -s 1G sparse && echo end >> sparse \
    && touch -d 2001-02-03 d/file && echo x > \"$(printf 'odd\\n\\377name')\"";
/// Prints that metadata.
const LISTING: &str = "find . -mindepth 1 -printf '%p %y %m %U:%G %l\\n' | LC_ALL=C sort; \
    stat -c '%Y %h' d/file; getfattr -d d/file; tail -c 4 sparse; stat -c %s sparse; \
    [ $(du -k sparse | cut -f1) -lt 1000 ]";

pub fn sh(directory: &Path, line: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", line]).current_dir(directory);
    succeed(command)
}

pub(super) fn create(node: &Node, app: &Value) {
    let response = node.api("POST", "/v2/apps", Some(&app.to_string()));
    assert_eq!(response.status, 201, "{response:?}");
    node.running(app["id"].as_str().expect("the test setup is valid"), 1);
}

fn import(node: &Node, volume: &str, archive: &[u8]) -> Result<String, String> {
    let output = node.bramble_with_input(&["volume", "import", volume], archive);
    let notes = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(notes) } else { Err(notes) }
}

/// Returns an archive of [`FILES`], and their listing.
fn sample(node: &Node) -> (Vec<u8>, String) {
    let directory = node.root().join("sample");
    std::fs::create_dir(&directory).expect("the test setup is valid");
    sh(&directory, &format!("{FILES} && tar --xattrs --sparse -cf ../sample.tar ."));
    (
        std::fs::read(node.root().join("sample.tar")).expect("the test setup is valid"),
        sh(&directory, LISTING),
    )
}

pub(crate) fn snapshot_of_kind(node: &Node, volume: &str, kind: &str) -> String {
    eventually(&format!("a {kind} snapshot"), || {
        let snapshots = node.volume(volume)["snapshots"].take();
        Some(
            snapshots.as_array()?.iter().rfind(|snapshot| snapshot["kind"] == kind)?["id"]
                .as_str()?
                .into(),
        )
    })
}

fn agent_of(node: &Node, app: &str) -> Value {
    node.running(app, 1)[0]["slaveId"].clone()
}

#[e2e(slots = 2)]
fn a_plain_volume_is_shared_imported_exported_and_moved_with_its_metadata() {
    require_programs(&["setfattr"]);
    let node = Node::builder().name("first").start();
    let (archive, listing) = sample(&node);
    node.succeeds(&["volume", "create", "shared", "--node", "first"]);
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    create(&node, &volume_app("one", "shared", "sleep 1000"));
    create(&node, &volume_app("two", "shared", "sleep 1000"));
    node.shell("one", "echo old > data/old");
    assert_eq!(node.shell("two", "cat data/old"), "old\n");
    assert!(node.fails(&["volume", "rm", "shared"]).contains("/one, /two"));

    // An archive that is cut off, even between two files, changes nothing.
    for broken in [&archive[..512], &archive[..1700], b"not an archive", b""] {
        assert!(import(&node, "shared", broken).unwrap_err().contains("nothing was imported"));
    }
    assert!(import(&node, "typo", b"x").is_err() && node.volume("typo").is_null());
    assert_eq!(node.shell("two", "ls data"), "old\n");
    assert!(import(&node, "shared", &archive).unwrap().contains("kept as snapshot"));
    let listed = || node.shell("two", &format!("cd data && {LISTING}"));
    assert_eq!(listed(), listing);

    let before = agent_of(&node, "one");
    node.succeeds(&["volume", "move", "shared", "second"]);
    assert_ne!(agent_of(&node, "one"), before);
    assert_eq!(agent_of(&node, "one"), agent_of(&node, "two"));
    assert_eq!(listed(), listing);
    let exported = node.bramble(&["volume", "export", "shared"]).stdout;
    std::fs::write(node.root().join("exported.tar"), exported).unwrap();
    let unpack = format!("mkdir out && cd out && tar --xattrs -xpf ../exported.tar && {LISTING}");
    assert_eq!(sh(node.root(), &unpack), listing);

    // The replaced data stayed on the first node.
    let replaced = snapshot_of_kind(&node, "shared", "replaced");
    node.succeeds(&["volume", "rollback", "shared", &replaced]);
    assert_eq!(node.shell("one", "ls data"), "old\n");
    node.succeeds(&["volume", "rm", "shared", "--snapshot", &replaced]);
    node.succeeds(&["node", "drain", "second", "--move-volumes", "--wait"]);
    assert_eq!(agent_of(&node, "one"), before);
    node.load(&BusyboxImage::new("tool", &["true"]));
    assert_eq!(
        node.succeeds(&["run", "--rm", "-v", "shared:/d:ro", "tool", "cat", "/d/old"]),
        "old\n"
    );

    for app in ["one", "two"] {
        node.succeeds(&["rm", app, "--wait"]);
    }
    assert!(node.succeeds(&["volume", "ls"]).contains("unused"));
    node.succeeds(&["volume", "rm", "shared"]);
    let directories = [node.data_dir().join("volumes"), node.root().join("second/data/volumes")];
    eventually("all data is deleted", || {
        directories.iter().all(|dir| dir.read_dir().unwrap().next().is_none()).then_some(())
    });
}

#[e2e(seconds = 30)]
fn a_replicated_volume_is_idle_when_unchanged_survives_being_full_and_fails_over() {
    require_btrfs();
    require_programs(&["setfattr"]);
    let mut node = Node::builder().name("first").start();
    let (archive, listing) = sample(&node);
    import(&node, "db", &archive).unwrap();
    create(&node, &volume_app("app", "db", "sleep 1000"));
    assert!(
        node.fails(&["volume", "update", "db", "--copies", "2", "--size", "1M"]).contains("size")
    );
    node.succeeds(&["volume", "update", "db", "--size", "32M", "--interval", "1s"]);
    eventually("an alert", || node.succeeds(&["volume", "inspect", "db"]).find("1 of 2 copies"));
    let mut second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    node.replicated("db");
    let listed = |node: &Node| node.shell("app", &format!("cd data && {LISTING}"));
    assert_eq!(listed(&node), listing);

    // While the data is unchanged, nothing is sent, and neither loop file is written.
    let files = format!("stat -c %y {}/volumes/* second/data/volumes/*", node.data_dir().display());
    let activity =
        || (node.volume("db")["replicas"][0]["sentBytes"].take(), sh(node.root(), &files));
    // The end of writeback has no event, so wait for a pause longer than the interval of 1 s.
    let (mut last, mut since) = (activity(), Instant::now());
    eventually("a pause in writes", || {
        if std::mem::replace(&mut last, activity()) != last {
            since = Instant::now();
        }
        (since.elapsed() > OBSERVATION_PERIOD / 2).then_some(())
    });
    throughout(OBSERVATION_PERIOD, "no activity", || activity() == last);

    let snapshot = node.succeeds(&["volume", "snapshot", "db"]);
    let filled = node.shell("app", "! dd if=/dev/urandom of=data/big bs=1M count=200 2>&1");
    assert!(filled.contains("No space left"), "{filled}");
    eventually("an alert", || node.succeeds(&["volume", "inspect", "db"]).find("almost full"));
    node.succeeds(&["volume", "update", "db", "--size", "128M"]);
    node.shell("app", "dd if=/dev/urandom of=data/more bs=1M count=20");
    node.succeeds(&["volume", "rollback", "db", snapshot.trim()]);
    assert_eq!(listed(&node), listing);
    let replaced = snapshot_of_kind(&node, "db", "replaced");
    node.succeeds(&["volume", "rm", "db", "--snapshot", &replaced]);
    node.succeeds(&["node", "drain", "first", "--wait"]);
    assert_eq!(node.volume("db")["host"], "second");
    assert_eq!(listed(&node), listing);
    node.succeeds(&["node", "undrain", "first"]);
    node.replicated("db");

    // The owner's agent dies, and its task goes on writing.
    node.succeeds(&["volume", "update", "db", "--interval", "1h"]);
    node.replicated("db");
    node.shell("app", "echo late > data/late");
    second.kill();
    eventually("the owner is unreachable", || node.volume("db")["problems"][0].as_str().map(drop));
    assert!(node.fails(&["volume", "failover", "db"]).contains("--force"));
    node.succeeds(&["volume", "failover", "db", "--force"]);
    assert_eq!(listed(&node), listing);
    second.spawn();
    node.succeeds(&["volume", "rollback", "db", &snapshot_of_kind(&node, "db", "diverged")]);
    assert_eq!(node.shell("app", "cat data/late"), "late\n");
    node.replicated("db");
    drop(second);
    assert!(node.down().status.success());
    node.wait_clean();
}

#[e2e(slots = 2)]
fn persistent_volumes_keep_their_data_when_the_app_changes_and_replicate_by_label() {
    require_btrfs();
    let node = Node::builder().name("first").start();
    let volume =
        |path: &str| json!({"containerPath": path, "mode": "RW", "persistent": {"size": 16}});
    let mut app = volume_app("db", "", "sleep 1000");
    app["container"]["volumes"] = json!([volume("data")]);
    create(&node, &app);
    node.shell("db", "echo kept > data/file");
    let id = node.tasks("db")[0]["localVolumes"][0]["persistenceId"].clone();
    let _second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    let put = |app: &Value| node.api("PUT", "/v2/apps/db", Some(&app.to_string()));

    app["mem"] = json!(10_000_000);
    assert!(put(&app).json().to_string().contains("does not fit on first"));
    (app["mem"], app["container"]["volumes"]) =
        (json!(48), json!([volume("data"), volume("logs")]));
    app["labels"]["BRAMBLE_REPLICATION"] = json!("copies=2,interval=1s");
    assert_eq!(put(&app).status, 200);
    node.deployed();
    let volumes = node.get("/v1/bramble/volumes");
    let names: Vec<&str> =
        volumes.as_array().unwrap().iter().filter_map(|volume| volume["name"].as_str()).collect();
    assert_eq!(names.len(), 2, "{volumes}");
    names.iter().for_each(|name| drop(node.replicated(name)));
    node.succeeds(&["volume", "move", names[1]]);
    assert_eq!(node.volume(names[0])["host"], "second");
    assert_eq!(node.shell("db", "cat data/file && touch logs/x"), "kept\n");
    assert_eq!(node.tasks("db")[0]["localVolumes"][0]["persistenceId"], id);
}

#[e2e]
fn a_restored_cluster_adopts_volumes_by_their_ids() {
    let mut old = Node::builder().name("old").start();
    let mut app = volume_app("db", "early", "sleep 1000");
    let persistent = json!({"containerPath": "own", "mode": "RW", "persistent": {"size": 5}});
    app["container"]["volumes"].as_array_mut().unwrap().push(persistent);
    create(&old, &app);
    old.shell("db", "echo named > data/file; echo persistent > own/file");
    let (backup, passphrase) = (old.root().join("backup"), old.root().join("passphrase"));
    std::fs::write(&passphrase, "correct horse battery staple").unwrap();
    let arguments = [backup.to_str().unwrap(), "--passphrase-file", passphrase.to_str().unwrap()];
    old.succeeds(&[&["backup", "create"], &arguments[..]].concat());
    create(&old, &volume_app("later", "late", "echo late > data/file; sleep 1000"));
    old.shell("later", "cat data/file");
    let late = old.volume("late")["id"].take();
    assert!(old.down().status.success());

    let mut new = Node::builder().name("new").prepare();
    let data_dir = new.data_dir().display().to_string();
    let restored = crate::scenarios::backup::restore(&new, &backup, &passphrase, true);
    assert!(restored.status.success(), "{restored:?}");
    new.up();
    sh(old.root(), &format!("cp -a {}/volumes {data_dir}/", old.data_dir().display()));
    assert_eq!(new.shell("db", "cat data/file own/file"), "named\npersistent\n");
    eventually("the orphan is adopted", || {
        let created = new.bramble(&["volume", "create", "late", "--from", late.as_str().unwrap()]);
        created.status.success().then_some(())
    });
    create(&new, &volume_app("later", "late", "sleep 1000"));
    assert_eq!(new.shell("later", "cat data/file"), "late\n");
}

#[e2e]
fn a_task_waits_for_a_dead_file_server_without_delaying_other_tasks() {
    let node = Node::start();
    let mut app = volume_app("media", "", "sleep 1000");
    app["instances"] = json!(12);
    app["container"]["volumes"][0]["external"] =
        json!({"provider": "nfs", "name": "media", "options": {"device": "127.0.0.1:/media"}});
    assert_eq!(node.api("POST", "/v2/apps", Some(&app.to_string())).status, 201);
    eventually("the reason", || {
        String::from_utf8_lossy(&node.bramble(&["why", "media"]).stdout)
            .find("127.0.0.1:/media is unreachable")
    });
    create(&node, &volume_app("other", "local", "sleep 1000"));
    node.succeeds(&["rm", "media", "--wait"]);
}

/// Starts an app on the volume `db` that does not stop until `data/stop` exists, so
/// that a test decides how long an operation waits for it. Returns the live data on the host.
fn create_slow_to_stop(node: &Node) -> PathBuf {
    let cmd = "trap 'touch data/stopping' TERM; touch data/started; \
        until [ -e data/stop ]; do sleep 0.05; done";
    let mut app = volume_app("app", "db", cmd);
    app["taskKillGracePeriodSeconds"] = json!(60);
    create(node, &app);
    node.shell("app", "test -e data/started");
    live_data(node)
}

/// Returns the live data of the only replicated volume on a node.
pub(super) fn live_data(node: &Node) -> PathBuf {
    PathBuf::from(sh(&node.run_dir(), "echo $PWD/volumes/*/live").trim())
}

/// Allocates a file that leaves a share of the file system free. The kernel cannot delete snapshots
/// from a file system that is completely full.
fn fill(live: &Path, name: &str, free_percent: u32) {
    let bytes = format!("$(($(stat -f -c '(%a - %b * {free_percent} / 100) * %S' .)))");
    sh(live, &format!("sync -f . && fallocate -l {bytes} {name} && sync -f ."));
}

fn scheduled_snapshots(node: &Node) -> Vec<String> {
    let snapshots = node.volume("db")["snapshots"].take();
    let scheduled = snapshots
        .as_array()
        .into_iter()
        .flatten()
        .filter(|snapshot| snapshot["kind"] == "scheduled");
    scheduled.filter_map(|snapshot| snapshot["id"].as_str().map(Into::into)).collect()
}

/// Runs a replication round by changing the interval, and returns its snapshot.
fn round(node: &Node, interval: &str) -> String {
    let before = scheduled_snapshots(node);
    node.succeeds(&["volume", "update", "db", "--interval", interval]);
    eventually("a round", || scheduled_snapshots(node).pop().filter(|id| !before.contains(id)))
}

fn begin_rollback(node: &Node, live: &Path, snapshot: &str) {
    let request = json!({ "snapshot": snapshot }).to_string();
    node.api("POST", "/v1/bramble/volumes/db/rollback", Some(&request)).expect(202);
    eventually("the app is told to stop", || {
        assert_eq!(node.volume("db")["lastFailure"], Value::Null);
        live.join("stopping").exists().then_some(())
    });
}

fn finish_rollback(node: &Node, live: &Path) {
    sh(live, "touch stop");
    let volume = eventually("the rollback ends", || {
        Some(node.volume("db")).filter(|volume| volume.is_object() && volume["operation"].is_null())
    });
    assert_eq!(volume["lastFailure"], Value::Null);
}

#[e2e]
fn the_target_of_a_rollback_does_not_expire_even_across_a_restart() {
    require_btrfs();
    let mut node = Node::start();
    node.succeeds(&["volume", "create", "db", "--size", "32M", "--copies", "1"]);
    let live = create_slow_to_stop(&node);
    let write = |node: &Node, version: u32| {
        sh(&live, &format!("echo {version} > file"));
        round(node, &format!("{version}h"))
    };
    // The first snapshot of each hour is retained anyway.
    let snapshots = [1, 2, 3, 4].map(|version| write(&node, version));
    begin_rollback(&node, &live, &snapshots[1]);
    write(&node, 5);
    node.stop(Signal::SIGKILL);
    node.up();
    eventually("the agent reports", || scheduled_snapshots(&node).pop());
    for version in [6, 7] {
        write(&node, version);
    }
    eventually("a newer snapshot expires", || {
        (!scheduled_snapshots(&node).contains(&snapshots[3])).then_some(())
    });
    finish_rollback(&node, &live);
    assert_eq!(sh(&live, "cat file"), "2\n");
    sh(&live, "touch stop");
}

#[e2e]
fn a_full_volume_keeps_a_snapshot_that_is_being_exported() {
    require_btrfs();
    let node = Node::start();
    node.succeeds(&["volume", "create", "db", "--size", "128M", "--copies", "1"]);
    create(&node, &volume_app("app", "db", "sleep 1000"));
    let live = live_data(&node);
    sh(&live, "for name in a b c; do head -c 8M /dev/urandom > $name; done");
    let (exported, checksums) = (round(&node, "1h"), sh(&live, "cksum a b c"));
    sh(&live, "touch later");
    let later = round(&node, "2h");

    // The export stalls, because nothing reads its output.
    let mut export = node.command(&["volume", "export", "db", "--snapshot", &exported]);
    let mut export = export.stdout(Stdio::piped()).spawn().unwrap();
    let mut archive = vec![0];
    export.stdout.as_mut().unwrap().read_exact(&mut archive).unwrap();
    fill(&live, "filler", 4);
    let exists = |id: &str| sh(&live, "ls ..").contains(&format!("{id}-"));
    eventually("space is freed", || (!exists(&later)).then_some(()));
    assert!(exists(&exported));
    archive.extend(export.wait_with_output().unwrap().stdout);
    std::fs::write(node.root().join("exported.tar"), archive).unwrap();
    assert_eq!(
        sh(node.root(), "mkdir out; cd out; tar -xf ../exported.tar; cksum a b c"),
        checksums
    );
}

#[e2e]
fn a_full_volume_keeps_the_target_of_a_rollback() {
    require_btrfs();
    let node = Node::start();
    node.succeeds(&["volume", "create", "db", "--size", "128M", "--copies", "1"]);
    let live = create_slow_to_stop(&node);
    sh(&live, "echo good > file");
    let good = round(&node, "1h");
    sh(&live, "echo bad > file");
    // From here on, only the newest snapshot is retained.
    fill(&live, "ballast", 40);
    begin_rollback(&node, &live, &good);
    assert_eq!(scheduled_snapshots(&node).last(), Some(&good), "the rollback started a round");
    let bad = round(&node, "2h");
    fill(&live, "filler", 4);
    eventually("space is freed", || (!scheduled_snapshots(&node).contains(&bad)).then_some(()));
    finish_rollback(&node, &live);
    assert_eq!(sh(&live, "cat file"), "good\n");
    sh(&live, "touch stop");
}

/// A file system in memory that is unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(directory: PathBuf, size: &str) -> Self {
        std::fs::create_dir_all(&directory).expect("the test setup is valid");
        sh(&directory, &format!("mount -t tmpfs -o size={size} tmpfs $PWD"));
        Self(directory)
    }

    fn resize(&self, size: &str) {
        sh(&self.0, &format!("mount -o remount,size={size} $PWD"));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Returns the size of the file system of the only volume that a node has mounted.
fn file_system_mib(run_dir: &Path) -> u64 {
    let size = sh(run_dir, "df -m --output=size volumes/* | tail -1");
    size.trim().parse().expect("df prints a number")
}

#[e2e]
fn a_volume_grows_to_a_small_size_and_keeps_its_size_if_a_disk_is_too_full() {
    require_btrfs();
    let node = Node::builder().name("first").start();
    let _disk = SmallDisk::mount(node.root().join("second/data/volumes"), "300M");
    let second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    node.succeeds(&["volume", "create", "db", "--size", "50M", "--copies", "2", "--node", "first"]);
    node.replicated("db");
    let sizes = || [file_system_mib(&node.run_dir()), file_system_mib(&second.run_dir)];

    node.succeeds(&["volume", "update", "db", "--size", "100M"]);
    assert_eq!(sizes(), [256, 256]);
    let error = node.fails(&["volume", "update", "db", "--size", "350M"]);
    assert!(error.contains("on second: it needs 444 MiB more disk space"), "{error}");
    assert_eq!(sizes(), [256, 256]);
    assert_eq!(node.volume("db")["reservedBytes"], 100 << 20);
    node.succeeds(&["volume", "move", "db", "second"]);
}

#[e2e]
fn a_volume_that_cannot_grow_to_its_recorded_size_works_until_it_can() {
    require_btrfs();
    let mut node = Node::builder().name("first").start();
    let disk = SmallDisk::mount(node.data_dir().join("volumes"), "100M");
    let mut app = volume_app("app", "db", "sleep 1000");
    app["labels"]["BRAMBLE_REPLICATION"] = json!("copies=1,interval=1s");
    app["container"]["volumes"][0]["external"]["size"] = json!(32);
    create(&node, &app);
    node.shell("app", "echo kept > data/file");

    // A size in a definition is recorded without a check of the disk.
    app["container"]["volumes"][0]["external"]["size"] = json!(100);
    node.api("PUT", "/v2/apps/app", Some(&app.to_string())).expect(200);
    let has_problem =
        |node: &Node| node.volume("db")["problems"].to_string().contains("cannot grow");
    eventually("the problem is reported", || has_problem(&node).then_some(()));
    node.deployed();
    node.stop(Signal::SIGKILL);
    node.up();
    eventually("the problem is reported again", || has_problem(&node).then_some(()));
    let before = scheduled_snapshots(&node).pop();
    assert_eq!(node.shell("app", "cat data/file && date +%N > data/new"), "kept\n");
    eventually("a round", || (scheduled_snapshots(&node).pop() != before).then_some(()));
    node.succeeds(&["volume", "snapshot", "db"]);
    assert!(has_problem(&node));

    disk.resize("300M");
    eventually("the problem is gone", || (!has_problem(&node)).then_some(()));
    assert_eq!(file_system_mib(&node.run_dir()), 256);
}

#[e2e]
fn an_app_waits_for_a_volume_whose_first_import_was_interrupted() {
    let node = Node::start();
    let mut command = node.command(&["volume", "import", "db"]);
    let mut client = command.stdin(std::process::Stdio::piped()).spawn().unwrap();
    eventually("the new volume", || node.volume("db").is_object().then_some(()));
    client.kill().unwrap();
    client.wait().unwrap();

    let app = volume_app("app", "db", "exec sleep 1000");
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.doctor_reports("waits for its data");
    assert!(node.tasks("app").is_empty());
    sh(node.root(), "mkdir files && echo imported > files/row && tar -cf db.tar -C files .");
    let archive = std::fs::read(node.root().join("db.tar")).unwrap();
    assert!(node.bramble_with_input(&["volume", "import", "db"], &archive).status.success());
    assert_eq!(node.shell("app", "cat data/row"), "imported\n");
}
