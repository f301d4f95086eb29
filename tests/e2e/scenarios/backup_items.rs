//! Single items of backups: their restore into a running cluster, their verification, and unusual files.

use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::{passphrase_file, text};
use crate::scenarios::local_paths::started;
use crate::scenarios::project_record::{SERVICE, here};
use crate::scenarios::scheduled_backup::env_file;
use crate::scenarios::volume_faults::alert;
use crate::scenarios::volumes::{create, sh};
use bramble_tests::{
    Node, ResticServer, default_restic_image, e2e, require_btrfs, succeed, volume_app,
};
use serde_json::json;
use std::path::{Path, PathBuf};

const UNUSUAL_FILES: &str = r#"mknod null c 1 3 && mkfifo fifo && truncate -s 100M sparse && mkdir -m 1770 empty &&
    echo one > 'a b, ü' && ln 'a b, ü' hard && ln -s /nowhere dangling && echo two > ./-setuid && chown 70:71 . ./-setuid &&
    chmod 4751 ./-setuid && python3 -c 'import os; [os.setxattr(p, n, b"x") for p in (".", "hard") for n in ("user.note", "trusted.note")]' &&
    touch -d 2001-02-03 . hard"#;
const DESCRIBE: &str = r#"stat -c '%N %F %a %u:%g %t,%T %Y' . ./* && stat -c '%s %h' sparse hard && cat hard &&
    [ $(stat -c %b sparse) -lt 9999 ] && python3 -c 'import os; print([os.getxattr(p, n) for p in (".", "hard") for n in ("user.note", "trusted.note")])'"#;

/// A project with the unusual files in a bound path, a plain volume and a replicated one.
struct Shop {
    node: Node,
    expected: Vec<String>,
}

impl Shop {
    fn deploy() -> Self {
        require_btrfs();
        let node = started("n1");
        let file = format!(
            "services: {{web: {{{SERVICE}, volumes: ['./files:/a', 'plain:/b', 'copied:/c', './motd:/motd', './pipe:/pipe']}}}}\n\
             volumes: {{plain: {{}}, copied: {{x-bramble: {{size: 16M, copies: 1}}}}}}"
        );
        sh(
            &project(&node, &[("compose.yaml", &file), ("motd", "hello")]),
            "mkfifo pipe && touch -d 2001-02-03 motd",
        );
        succeed(here(&node, "up -d --wait"));
        let mut shop = Self { node, expected: Vec::new() };
        shop.in_each_item(UNUSUAL_FILES);
        shop.expected = shop.describe();
        shop
    }

    fn in_each_item(&self, script: &str) -> Vec<String> {
        let (node, id) =
            (&self.node, |name| self.node.volume(name)["id"].as_str().unwrap().to_string());
        let mounts =
            PathBuf::from(format!("/proc/{}/root{}/volumes", node.pid(), node.run_dir().display()));
        let live = std::fs::read_dir(mounts)
            .unwrap()
            .map(|entry| entry.unwrap().path().join("live"))
            .find(|path| path.exists());
        [
            node.root().join("shop/files"),
            node.data_dir().join("volumes").join(id("shop_plain")),
            live.unwrap(),
        ]
        .map(|path| sh(&path, script))
        .into()
    }

    fn describe(&self) -> Vec<String> {
        let single = sh(&self.node.root().join("shop"), "stat -c '%F %a %Y' motd pipe && cat motd");
        [self.in_each_item(DESCRIBE), vec![single]].concat()
    }

    fn spoil_and_restore(&self, source: &[&str]) {
        self.in_each_item("rm null sparse && echo later > hard");
        self.node.shell("shop/web", "echo later > /motd");
        let restore = [&["restore", "--project", "shop"], source].concat();
        assert!(self.node.fails(&restore).contains("Add --yes"));
        self.node.succeeds(&[&restore[..], &["--yes"]].concat());
        assert_eq!(self.describe(), self.expected);
        assert_eq!(self.node.shell("shop/web", "cat /a/hard /motd"), "one\nhello");
        assert_eq!(
            sh(self.node.root(), "cat shop/files.replaced-*/hard shop/motd.replaced-*"),
            "later\nlater\n"
        );
    }
}

fn damage(directory: &Path, listing: &str) {
    sh(directory, &format!("printf damage | dd of=$({listing}) bs=1 seek=99 conv=notrunc"));
}

pub fn schedule(node: &Node, repository: &str, mode: &str) {
    node.load(&default_restic_image());
    let mut command = node.command(&[
        "backup",
        "schedule",
        mode,
        "--restic-image",
        "restic",
        "--repository",
        repository,
    ]);
    command
        .arg("--env-file")
        .arg(env_file(node, "thorny"))
        .arg("--passphrase-file")
        .arg(passphrase_file(node));
    succeed(command);
}

#[e2e(seconds = 40, slots = 2)]
fn unusual_files_return_from_a_directory_into_any_cluster_or_none() {
    let mut shop = Shop::deploy();
    let [saved, inside, out] =
        ["saved", "shop/files/saved", "out"].map(|name| shop.node.root().join(name));
    let back_up = |target| ["backup", "create", "--all", text(target), "--unencrypted", "--pause"];
    assert!(shop.node.fails(&back_up(&inside)).contains("which the backup contains"));
    shop.node.succeeds(&back_up(&saved));
    shop.spoil_and_restore(&[text(&saved)]);
    shop.node.succeeds(&back_up(&saved));
    shop.node.down();

    let (old, from) = (&shop.node, format!("--from={}", saved.display()));
    assert!(old.succeeds(&["backup", "files", "shop_plain", &from]).contains("./dangling"));
    old.succeeds(&["backup", "extract", "shop_plain", &from, "--to", text(&out)]);
    assert_eq!(sh(&out, DESCRIBE), shop.expected[1]);
    let (file, single) = (old.root().join("shop/files/a b, ü"), old.root().join("single"));
    old.succeeds(&["backup", "extract", text(&file), &from, "--to", text(&single)]);
    assert_eq!(sh(&single, "cat ./*"), "one\n");
    old.succeeds(&["backup", "verify", &from]);
    damage(&saved, "ls bramble-*/00002.tar.sealed | tail -1");
    assert!(old.fails(&["backup", "verify", &from]).contains("is damaged"));

    sh(old.root(), "cd shop && rm -r files* && mkdir files && touch files/.gitkeep");
    let strict = Node::builder().env("BRAMBLE_ALLOW_HOST_VOLUMES", Path::new("false")).start();
    assert!(
        strict.fails(&["restore", "--all", "--yes", text(&saved)]).contains("own configuration")
    );
    drop(strict);
    let new = Node::builder().name("new").start();
    assert!(new.fails(&["restore", "--all", "--yes", text(&saved)]).contains("is damaged"));
    new.succeeds(&[
        "restore",
        "--all",
        "--yes",
        text(&saved.join(sh(&saved, "ls | head -1").trim())),
    ]);
    assert_eq!(new.shell("shop/web", "cat /a/hard /b/hard /c/hard"), "one\none\none\n");
    let prediction = new.succeeds(&["node", "what-if"]);
    assert!(
        prediction.contains("has a backup") && !prediction.contains("no known backup"),
        "{prediction}"
    );
}

#[e2e(full, seconds = 120, slots = 2)]
fn unusual_files_return_from_a_repository_and_its_damage_is_found() {
    let shop = Shop::deploy();
    let (node, out) = (&shop.node, shop.node.root().join("out"));
    let server = ResticServer::start(node, &node.root().join("server"));
    schedule(node, ResticServer::URL, "--live");
    shop.spoil_and_restore(&[]);
    node.succeeds(&["backup", "extract", "shop_plain", "hard", "--to", text(&out)]);
    assert_eq!(sh(&out, "cat ./*"), "one\n");
    let (files, single) = (node.root().join("shop/files"), node.root().join("single"));
    let absolute = files.join("hard");
    node.succeeds(&["backup", "extract", text(&files), text(&absolute), "--to", text(&single)]);
    assert_eq!(sh(&single, "cat ./*"), "one\n");
    node.shell("shop/web", "rm /b/hard");
    node.api("POST", "/v1/bramble/restore/item", Some(r#"{"item": "shop_plain"}"#)).expect(200);
    assert_eq!(node.shell("shop/web", "cat /b/hard"), "one\n");

    assert!(here(node, "stop").status().unwrap().success());
    std::fs::rename(&files, node.root().join("away")).unwrap();
    let warning = here(node, "up -d").output().unwrap().stderr;
    assert!(String::from_utf8_lossy(&warning).contains("is missing, and starts empty"));

    node.succeeds(&["backup", "verify"]);
    damage(&server.directory, "ls -S data/*/* | head -1");
    assert!(node.fails(&["backup", "run"]).contains("the repository is damaged"));
    assert!(alert(node, "backup-failed").unwrap().to_string().contains("restic check"));
}

#[e2e(full, seconds = 80, slots = 2)]
fn a_pause_does_not_wait_for_a_repository_behind_the_paused_app() {
    let node = Node::start();
    let _server = ResticServer::start(&node, &node.root().join("server"));
    let mut tunnel =
        volume_app("tunnel", "state", "exec busybox nc -ll -p 9001 -e busybox nc 127.0.0.1 9000");
    tunnel["mem"] = 64.into();
    create(&node, &tunnel);
    node.shell("tunnel", "echo saved > data/file");
    schedule(&node, &ResticServer::URL.replace("9000", "9001"), "--pause");
    assert!(node.succeeds(&["backup", "files", "state"]).contains("state/file"));
}

#[e2e(seconds = 30, slots = 2)]
fn a_pause_ends_at_its_limit_and_the_other_items_are_saved() {
    let node = Node::start();
    let mut slow = volume_app("slow", "large", "exec sleep 1000");
    slow["labels"]["BRAMBLE_BACKUP_PAUSE_LIMIT"] = json!("1s");
    create(&node, &slow);
    create(&node, &volume_app("other", "small", "exec sleep 1000"));
    node.shell("slow", "head -c 32000000 /dev/zero | tr '\\0' x > data/file");
    let task = node.running("slow", 1)[0]["id"].clone();
    // A client that reads nothing until the app runs again.
    let mut curl = node.inside("curl");
    curl.args(["-sN", "--json", r#"{"plainVolumes": "pause"}"#, "--unix-socket"])
        .arg(node.run_dir().join("bramble.sock"));
    let client = curl
        .arg("http://localhost/v1/bramble/backups/data?partial=true")
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    bramble_tests::eventually("a new task", || {
        node.tasks("slow").into_iter().find(|new| new["id"] != task)
    });
    let frames = client.wait_with_output().unwrap().stdout;
    let frames = String::from_utf8_lossy(&frames);
    assert!(
        frames.contains("the volume large: the copy took longer")
            && frames.contains("copying the volume small")
    );
}

#[e2e(full, seconds = 80, slots = 2)]
fn a_copy_that_restic_has_repaired_is_not_restored() {
    let node = Node::start();
    let server = ResticServer::start(&node, &node.root().join("server"));
    create(&node, &volume_app("db", "db", "exec sleep 1000"));
    node.shell("db", "echo first > data/file && busybox ln data/file data/link");
    schedule(&node, ResticServer::URL, "--live");
    let restic = bramble_tests::Client::restic().path("restic");
    let restic = format!("RESTIC_PASSWORD=thorny {} --no-cache -r .", restic.display());
    // A tag also gives a snapshot a new ID.
    sh(
        &server.directory,
        &format!(
            "{restic} tag --add mine --tag bramble-item=/backup/volumes/db && ls data/*/* > ../before"
        ),
    );
    node.shell("db", "head -c 3000000 /dev/urandom > data/file");
    node.succeeds(&["backup", "run"]);
    sh(&server.directory, "rm $(ls -S data/*/* | grep -vFf ../before | head -1)");
    sh(&server.directory, &format!("{restic} repair index && {restic} repair snapshots --forget"));

    assert!(node.fails(&["backup", "verify"]).contains("removed data from the newest backup"));
    node.doctor_reports("the backup repository is damaged");
    let restored = node.bramble(&["restore", "--volume", "db"]);
    let messages = String::from_utf8_lossy(&restored.stderr);
    assert!(messages.contains("is partial, and lacks db"), "{messages}");
    assert_eq!(node.shell("db", "cat data/file"), "first\n");
    node.succeeds(&["backup", "run"]);
    node.succeeds(&["backup", "verify"]);
}

#[e2e(seconds = 20)]
fn a_backup_without_its_state_file_is_damaged() {
    let node = Node::start();
    node.succeeds(&["volume", "create", "db"]);
    create(&node, &volume_app("app", "db", "sleep 1000"));
    let saved = node.root().join("saved");
    for content in ["older", "newer"] {
        node.shell("app", &format!("echo {content} > data/file"));
        node.succeeds(&["backup", "create", "--all", text(&saved), "--unencrypted", "--pause"]);
    }
    sh(&saved, "rm $(ls -d bramble-* | tail -1)/cluster.backup");
    assert!(node.fails(&["backup", "verify", "--from", text(&saved)]).contains("cluster.backup"));
    assert!(node.fails(&["restore", "--volume", "db", text(&saved)]).contains("cluster.backup"));
    assert_eq!(node.shell("app", "cat data/file"), "newer\n");
}
