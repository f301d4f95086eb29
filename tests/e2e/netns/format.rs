//! Data directories and backups from earlier releases load without data loss, and the cluster keeps
//! working.
//!
//! `format/N.tar.xz` holds the data directories of a cluster as that release left them: format 1 is commit
//! 00f5759, 2 is 73be8eb, 3 is ad64ad1e, 4 is 51f6c2ed, and 5 is 8d7aaa9f. Each format adds objects to those of
//! the one before. To write an archive with the previous release, run the test of the newest format's
//! snapshot with `BRAMBLE_FORMAT=FILE`.

mod early_projects;
mod fifth;
mod fourth;
mod third;
mod whole_state;

use crate::netns::cluster::{Cluster, hosts};
use bramble_tests::{
    BusyboxImage, e2e, eventually, previous_release, repository_path, require_btrfs,
    require_programs, require_root,
};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Output};
use tempfile::TempDir;

/// The second master is a learner, because two voters would both be needed for a quorum.
const MASTERS: usize = 2;
const VOTERS: usize = 1;
const PASSWORD: &str = "correct horse";
const IMAGE: &str = "shop/menu:1";
/// The number of small log entries to write, enough to trigger a snapshot.
const ENTRIES: usize = 5200;
/// The file in the archive that holds the API token of the user `joe`.
const TOKEN_FILE: &str = "token";
const BACKUP_FILE: &str = "backup";
const PASSPHRASE_FILE: &str = "passphrase";
/// The directory in the archive with the data directories from before the first snapshot.
const LOG_ONLY: &str = "log-only";
const NEWEST: u32 = 5;

fn new_cluster(format: u32) -> Cluster {
    Cluster::of(hosts(MASTERS, usize::from(format >= 5)), VOTERS)
}

fn unpack(format: impl std::fmt::Display) -> TempDir {
    require_root();
    require_programs(&["xz"]);
    let archive = repository_path(&format!("tests/e2e/netns/format/{format}.tar.xz"));
    let files = tempfile::tempdir().expect("a directory can be made");
    tar(&["-xJf", archive.to_str().unwrap()], files.path());
    files
}

fn stdout_of(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn tar(arguments: &[&str], directory: &Path) {
    let done = Command::new("tar").arg("-C").arg(directory).args(arguments).status();
    assert!(done.expect("tar runs").success(), "tar {arguments:?}");
}

/// An app whose task writes its secret to a file in a volume.
fn stateful_app() -> Value {
    json!({
        "id": "store", "cpus": 0.1, "mem": 16, "instances": 1,
        "cmd": "echo \"$PW\" >> data/said; sleep 100000",
        "env": {"PW": {"secret": "pw"}, "PLAIN": "shown"},
        "secrets": {"pw": {"source": "prod/password"}},
        "container": {"type": "MESOS", "volumes": [
            {"containerPath": "data", "mode": "RW", "persistent": {"size": 10}}]},
    })
}

fn populate(cluster: &Cluster) {
    let node = cluster.lab.node(0);
    let output =
        node.bramble_with_input(&["secret", "create", "prod/password"], PASSWORD.as_bytes());
    assert!(output.status.success(), "{output:?}");
    node.load(&fourth::with_restic(BusyboxImage::new(IMAGE, &["sleep", "100000"])));
    let menu = json!({
        "id": "menu", "cpus": 0.1, "mem": 16, "labels": {"HAPROXY_GROUP": "external"},
        "container": {"type": "DOCKER", "docker": {"image": IMAGE}},
        "upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0.5},
    });
    let shop = json!({
        "id": "shop", "dependencies": [], "apps": [stateful_app(), menu],
        "groups": [{"id": "later", "apps": [
            {"id": "rests", "cmd": "sleep 100000", "cpus": 0.1, "mem": 16, "instances": 0}]}],
    });
    cluster.write(&[0], "POST", "/v2/groups", &shop.to_string());
    let pod = json!({
        "id": "/pair", "scaling": {"kind": "fixed", "instances": 1},
        "containers": [{"name": "one", "resources": {"cpus": 0.1, "mem": 16},
            "exec": {"command": {"shell": "sleep 100000"}}}],
    });
    cluster.write(&[0], "POST", "/v2/pods", &pod.to_string());
    node.deployed();
    write_entries(cluster, 0..10);
    cluster.write(&[0], "PUT", "/v2/apps/shop/menu", r#"{"instances":2}"#);
    node.deployed();
}

fn write_entries(cluster: &Cluster, entries: std::ops::Range<usize>) {
    for entry in entries {
        let value = json!({"value": entry.to_string()}).to_string();
        let path = format!("/v1/bramble/secrets/many/{}", entry % 10);
        let status = if entry < 10 { 201 } else { 200 };
        cluster.lab.node(0).api("PUT", &path, Some(&value)).expect(status);
    }
}

/// Adds what format 1 lacks, and writes the token and a backup to `files`.
fn populate_users_and_jobs(cluster: &Cluster, files: &Path) {
    let node = cluster.lab.node(0);
    for (name, role) in [("ann", "admin"), ("joe", "operate:/shop")] {
        stdout_of(node.bramble_with_input(&["user", "create", name, role], PASSWORD.as_bytes()));
    }
    let token = stdout_of(node.bramble(&["user", "token", "joe", "ci"]));
    std::fs::write(files.join(TOKEN_FILE), token.trim()).expect("the token can be written");
    let export = json!({"command": "true", "mem": 16, "schedule": "R/2099-01-01T00:00:00Z/P1D"});
    cluster.write(&[0], "PUT", "/v1/bramble/jobs/export", &export.to_string());
    let report = json!({"command": "echo reported", "mem": 16, "parents": ["export"]});
    cluster.write(&[0], "PUT", "/v1/bramble/jobs/report", &report.to_string());
    stdout_of(node.bramble(&["job", "run", "export"]));
    eventually("a run of the dependent job", || {
        (node.get("/v1/bramble/jobs/report")["successes"] == 1).then_some(())
    });
    std::fs::write(files.join(PASSPHRASE_FILE), PASSWORD).expect("the passphrase can be written");
    let mut backup = node.command(&["backup", "create"]);
    backup.arg(files.join(BACKUP_FILE)).arg("--passphrase-file").arg(files.join(PASSPHRASE_FILE));
    stdout_of(backup.output().expect("bramble backup runs"));
}

fn check_users_and_jobs(cluster: &Cluster, files: &Path) {
    let node = cluster.lab.node(0);
    let token = std::fs::read_to_string(files.join(TOKEN_FILE)).expect("the archive has a token");
    let whoami = |credentials: &[&str]| {
        let mut curl = node.inside("curl");
        curl.arg("-sSf").args(credentials).arg("http://127.0.0.1:8080/v1/bramble/whoami");
        stdout_of(curl.output().expect("curl runs"))
    };
    let ann = whoami(&["-u", &format!("ann:{PASSWORD}")]);
    assert!(ann.contains("\"ann\"") && ann.contains("admin"), "{ann}");
    let joe = whoami(&["-H", &format!("Authorization: Bearer {token}")]);
    assert!(joe.contains("\"joe\"") && joe.contains("/shop"), "{joe}");
    let (export, report) =
        (node.get("/v1/bramble/jobs/export"), node.get("/v1/bramble/jobs/report"));
    assert_eq!(export["next"], "2099-01-01T00:00:00.000Z", "{export}");
    assert_eq!((&report["parents"], &report["successes"]), (&json!(["export"]), &json!(1)));
}

fn check_definitions(cluster: &Cluster) {
    let wait_for_get = |path: &str| eventually(path, || cluster.try_get(0, path));
    let app = |id: &str| wait_for_get(&format!("/v2/apps/{id}"))["app"].clone();
    let menu = app("shop/menu");
    assert_eq!(menu["instances"], 2);
    assert_eq!(menu["labels"]["HAPROXY_GROUP"], "external");
    assert_eq!(menu["container"]["docker"]["image"], IMAGE);
    assert_eq!(menu["upgradeStrategy"]["maximumOverCapacity"], 0.5);
    let versions = wait_for_get("/v2/apps/shop/menu/versions");
    assert_eq!(versions["versions"].as_array().map(Vec::len), Some(2), "{versions}");
    assert_eq!(app("shop/later/rests")["instances"], 0);
    assert_eq!(wait_for_get("/v2/groups/shop")["apps"].as_array().map(Vec::len), Some(2));
    assert_eq!(wait_for_get("/v2/pods/pair")["containers"][0]["name"], "one");
    let secrets = wait_for_get("/v1/bramble/secrets").to_string();
    assert!(secrets.contains("prod/password") && secrets.contains("many/9"), "{secrets}");
}

/// Tasks start again on the nodes that have their images, data and secrets.
fn check_tasks(cluster: &Cluster, volume_count: usize) {
    let node = cluster.lab.node(0);
    // The image is for x86_64 only.
    if cfg!(target_arch = "x86_64") {
        node.running("shop/menu", 2);
    }
    node.running("shop/store", 1);
    let volumes = node.get("/v1/bramble/volumes");
    assert_eq!(volumes.as_array().map(Vec::len), Some(volume_count), "{volumes}");
    let stdout = eventually("a second line in the stateful app's volume", || {
        let output = node.bramble(&["exec", "shop/store", "--", "cat", "data/said"]);
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        (stdout.lines().count() >= 2).then_some(stdout)
    });
    assert!(stdout.lines().all(|line| line == PASSWORD), "{stdout}");
}

fn write_release_fixture(to: &str) {
    let binary = previous_release();
    let all = tempfile::tempdir().expect("a directory can be made");
    let _host_files = fourth::HostFiles::mount(all.path());
    let mut cluster = new_cluster(NEWEST);
    for host in cluster.lab.all_hosts() {
        cluster.lab.node_mut(host).set_program(&binary);
    }
    cluster.start_some(MASTERS);
    populate(&cluster);
    third::populate(&cluster, all.path());
    fourth::populate(&cluster);
    fifth::populate(&mut cluster);
    populate_users_and_jobs(&cluster, all.path());
    fourth::back_up(&cluster, &all.path().join(PASSPHRASE_FILE), IMAGE);
    save_data(&mut cluster, &all.path().join(LOG_ONLY));
    cluster.lab.start(cluster.lab.all_hosts());
    cluster.wait_healthy();
    write_entries(&cluster, 10..ENTRIES);
    cluster.lab.node(0).deployed();
    save_data(&mut cluster, all.path());
    // The large window finds what the data directories have in common.
    let xz = "xz --lzma2=preset=6,dict=192MiB";
    tar(&["--sparse", "--use-compress-program", xz, "-cf", to, "."], all.path());
}

/// Stops all nodes, and copies their data directories.
fn save_data(cluster: &mut Cluster, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory can be made");
    for host in cluster.lab.all_hosts().rev() {
        let node = cluster.lab.node_mut(host);
        stdout_of(node.down());
        copy(&node.data_dir(), &to.join(&node.name));
    }
}

fn copy(from: &Path, to: &Path) {
    let done = Command::new("cp").args(["-aT", "--sparse=always"]).args([from, to]).status();
    assert!(done.expect("cp runs").success());
}

/// Starts a cluster on the data directories in `files`.
fn start_on(format: u32, files: &Path) -> Cluster {
    let mut cluster = new_cluster(format);
    for host in cluster.lab.all_hosts() {
        let node = cluster.lab.node(host);
        copy(&files.join(&node.name), &node.data_dir());
        cluster.lab.node_mut(host).set_env("BRAMBLE_UPDATE_GRACE", "1s");
    }
    cluster.lab.start(cluster.lab.all_hosts());
    cluster.wait_healthy();
    cluster
}

#[e2e(slots = 2)]
fn data_directories_of_format_1_open() {
    let cluster = start_on(1, unpack(1).path());
    check_definitions(&cluster);
    check_tasks(&cluster, 1);
}

#[e2e(slots = 2)]
fn data_directories_of_format_2_open() {
    let files = unpack(2);
    let cluster = start_on(2, files.path());
    check_definitions(&cluster);
    check_users_and_jobs(&cluster, files.path());
    check_tasks(&cluster, 1);
}

#[e2e(slots = 2)]
fn data_directories_of_format_3_open() {
    require_btrfs();
    let files = unpack(3);
    let cluster = start_on(3, files.path());
    check_definitions(&cluster);
    third::check_definitions(&cluster);
    check_users_and_jobs(&cluster, files.path());
    check_tasks(&cluster, 3);
    third::check_first_up(&cluster, files.path());
    third::check_tasks(&cluster, files.path());
}

#[e2e(slots = 2, seconds = 30)]
fn data_directories_of_format_4_open() {
    require_btrfs();
    let files = unpack(4);
    let _host_files = fourth::HostFiles::mount(files.path());
    let cluster = start_on(4, files.path());
    check_definitions(&cluster);
    third::check_definitions(&cluster);
    check_users_and_jobs(&cluster, files.path());
    check_tasks(&cluster, 6);
    third::check_tasks(&cluster, files.path());
    fourth::check(&cluster);
}

#[e2e(slots = 3, seconds = 30)]
fn data_directories_of_format_5_open_from_a_snapshot() {
    require_btrfs();
    if let Ok(to) = std::env::var("BRAMBLE_FORMAT") {
        write_release_fixture(&to);
    }
    open_format_5(".");
}

#[e2e(slots = 3, seconds = 30)]
fn data_directories_of_format_5_open_from_only_a_log() {
    require_btrfs();
    open_format_5(LOG_ONLY);
}

fn open_format_5(variant: &str) {
    let files = unpack(5);
    let _host_files = fourth::HostFiles::mount(files.path());
    let data = files.path().join(variant);
    for master in ["master1", "master2"].map(|name| data.join(name)) {
        let snapshots = std::fs::read_dir(master.join("master/raft/snapshots")).unwrap();
        assert_eq!(snapshots.count() == 0, variant == LOG_ONLY);
        whole_state::check_data_directory(&master);
    }
    let cluster = start_on(5, &data);
    check_definitions(&cluster);
    third::check_definitions(&cluster);
    check_users_and_jobs(&cluster, files.path());
    check_tasks(&cluster, fifth::VOLUMES);
    third::check_tasks(&cluster, files.path());
    fourth::check(&cluster);
    fifth::check_definitions(&cluster);
    fifth::check_tasks(&cluster);
}

#[e2e(slots = 2)]
fn a_backup_of_format_5_is_restored() {
    let cluster = restore_and_check(5);
    third::check_definitions(&cluster);
    fifth::check_definitions(&cluster);
}

#[e2e(slots = 3, seconds = 30)]
fn a_full_backup_of_format_5_is_restored_from_a_directory() {
    restore_all_and_check(5, fourth::FullBackup::Directory);
}

#[e2e(full, slots = 3, seconds = 90)]
fn a_full_backup_of_format_5_is_restored_from_a_repository() {
    restore_all_and_check(5, fourth::FullBackup::Repository);
}

#[e2e(slots = 2)]
fn a_backup_of_format_4_is_restored() {
    third::check_definitions(&restore_and_check(4));
}

#[e2e(slots = 2, seconds = 30)]
fn a_full_backup_of_format_4_is_restored_from_a_directory() {
    restore_all_and_check(4, fourth::FullBackup::Directory);
}

#[e2e(full, slots = 2, seconds = 90)]
fn a_full_backup_of_format_4_is_restored_from_a_repository() {
    restore_all_and_check(4, fourth::FullBackup::Repository);
}

fn restore_all_and_check(format: u32, backup: fourth::FullBackup) {
    require_btrfs();
    if !cfg!(target_arch = "x86_64") {
        bramble_tests::skip("the image in the backup is for x86_64");
    }
    let files = unpack(format);
    let _host_files = fourth::HostFiles::mount(files.path());
    whole_state::check_full_backup(&files.path().join("host/directory"), PASSWORD);
    let mut cluster = new_cluster(format);
    cluster.start_all();
    fourth::restore(&cluster, backup, &files.path().join(PASSPHRASE_FILE));
    check_definitions(&cluster);
    check_users_and_jobs(&cluster, files.path());
    if format >= 5 {
        check_tasks(&cluster, fifth::VOLUMES);
        fifth::check_definitions(&cluster);
        fifth::check_tasks(&cluster);
    } else {
        check_tasks(&cluster, 6);
    }
    assert_eq!(cluster.lab.node(0).shell("ledger", "cat data/entries"), "before\n");
    fourth::check(&cluster);
}

#[e2e(slots = 2)]
fn a_backup_of_format_2_is_restored() {
    restore_and_check(2);
}

#[e2e(slots = 2)]
fn a_backup_of_format_3_is_restored() {
    third::check_definitions(&restore_and_check(3));
}

fn restore_and_check(format: u32) -> Cluster {
    let files = unpack(format);
    whole_state::check_backup(&files.path().join(BACKUP_FILE), PASSWORD);
    let mut cluster = Cluster::of(hosts(1, 0), VOTERS);
    let node = cluster.lab.node(0);
    let mut restore = node.command(&["restore", "--yes", "--name", &node.name]);
    restore.arg(files.path().join(BACKUP_FILE)).arg("--data-dir").arg(node.data_dir());
    restore.arg("--passphrase-file").arg(files.path().join(PASSPHRASE_FILE));
    stdout_of(restore.output().expect("bramble restore runs"));
    cluster.lab.start([0]);
    cluster.leader();
    check_definitions(&cluster);
    let confirmed = cluster.lab.node(0).succeeds(&["backup", "confirm", "--yes"]);
    assert!(confirmed.contains("joe/"), "{confirmed}");
    check_users_and_jobs(&cluster, files.path());
    cluster
}

fn wait_for_level(node: &bramble_tests::Node) {
    eventually("the new feature level", || {
        let agents = node.try_api("GET", "/v1/bramble/agents", None)?.json();
        (agents[0]["featureLevel"] == bramble_core::level::LEVEL).then_some(())
    });
}
