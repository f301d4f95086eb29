//! Hosts that differ from a developer's: no CA roots, no DNS at boot, a kernel that rejects rules.

use crate::scenarios::volumes::sh;
use bramble_tests::{BusyboxImage, Node, e2e, eventually, repository_path, succeed};
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;

/// Covers a file of the host with an empty one in the node's mount namespace, and returns it.
fn mask_host_file(node: &Node, path: &str) -> PathBuf {
    let file = node.root().join(path.replace('/', "_"));
    std::fs::write(&file, "").expect("a file can be written");
    let mut mount = node.inside("mount");
    mount.arg("--bind").arg(&file).arg(path);
    succeed(mount);
    file
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[e2e]
fn running_tasks_get_the_dns_servers_that_dhcp_delivers_later() {
    let mut node = Node::builder().own_boot().prepare();
    let resolv_conf = mask_host_file(&node, "/etc/resolv.conf");
    node.up();
    node.load(&BusyboxImage::new("sleeper:1", &["sleep", "1000"]));
    let docker = json!({"type": "DOCKER", "docker": {"image": "sleeper:1", "network": "HOST"}});
    for app in [
        json!({"id": "command", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16}),
        json!({"id": "container", "container": docker, "cpus": 0.1, "mem": 16}),
    ] {
        node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
        node.running(app["id"].as_str().expect("an id"), 1);
    }
    std::fs::write(resolv_conf, "nameserver 192.0.2.53\n").expect("it is rewritten");
    for app in ["command", "container"] {
        eventually(&format!("the new server in {app}"), || {
            let contents = node.bramble(&["exec", app, "--", "cat", "/etc/resolv.conf"]).stdout;
            (contents == b"nameserver 192.0.2.53\n").then_some(())
        });
    }
}

#[e2e]
fn a_join_name_is_resolved_in_the_background() {
    let mut node = Node::builder().own_boot().prepare();
    mask_host_file(&node, "/etc/resolv.conf");
    let hosts = mask_host_file(&node, "/etc/hosts");
    node.up();
    node.stop(nix::sys::signal::Signal::SIGTERM);
    node.spawn_with(&["--join", "first.lan:7443"]);
    eventually("a member that runs although the name is unknown", || {
        assert!(node.is_up(), "{}", node.log());
        let has_leader = node.try_api("GET", "/v2/leader", None)?.status == 200;
        (has_leader && node.log().contains("lists no DNS server")).then_some(())
    });
    let status = || node.bramble(&["--url", "http://first.lan:8080", "status"]);
    assert!(text(&status().stderr).contains("cannot resolve first.lan"), "{:?}", status());
    std::fs::write(hosts, "127.0.0.1 first.lan\n").expect("it is rewritten");
    assert!(!text(&status().stderr).contains("cannot resolve"), "{:?}", status());
}

#[e2e]
fn a_rejected_ruleset_is_an_alert() {
    // This nft behaves like one on a kernel that lacks a module.
    let programs = tempfile::tempdir().expect("a directory can be made");
    let nft = programs.path().join("nft");
    let script = "#!/bin/sh\necho 'Error: Could not process rule: No such file' >&2\nexit 1\n";
    std::fs::write(&nft, script).expect("a script can be written");
    std::fs::set_permissions(&nft, PermissionsExt::from_mode(0o755)).expect("it is ours");
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH").expect("PATH"));
    let node = Node::builder().env("PATH", path.as_ref()).start();
    node.load(&BusyboxImage::new("sleeper:1", &["sleep", "1000"]));
    let app = json!({"id": "bridged", "cpus": 0.1, "mem": 16,
        "container": {"type": "DOCKER", "docker": {"image": "sleeper:1", "network": "BRIDGE"}}});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running("bridged", 1);
    let report = eventually("an alert", || {
        let report = text(&node.bramble(&["doctor"]).stdout);
        report.contains("rejected an nftables ruleset").then_some(report)
    });
    assert!(
        report.contains("Could not process rule") && report.contains("check-kernel"),
        "{report}"
    );
    assert!(succeed(node.command(&["status"])).contains("container networking is degraded"));

    let output = node.check_kernel().env("PATH", path).output().expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stdout).contains("FAILED  nftables rules"), "{output:?}");
}

#[e2e]
fn executors_are_recognizable_in_process_lists() {
    let node = Node::start();
    let app = json!({"id": "idle", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running("idle", 1);
    let executors = bramble_tests::processes_with_argument("executor");
    let belongs_to_node = |pid: &i32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        text(&line).contains(&*node.run_dir().to_string_lossy())
    };
    let pid = executors.into_iter().find(belongs_to_node).expect("the task has an executor");
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).expect("it runs");
    assert_eq!(name.trim(), "bramble-exec");
}

#[e2e]
fn images_run_with_all_directories_on_overlayfs() {
    let mut node = Node::builder().prepare();
    let mount = "for d in data run; do mkdir $d $d.l $d.u $d.w && \
                 mount -t overlay -o lowerdir=$d.l,upperdir=$d.u,workdir=$d.w overlay $d || exit; done";
    sh(node.root(), mount);
    node.up();
    let image = BusyboxImage::new("app", &["sleep", "1000"]);
    node.load(&image.file("etc/.wh.deleted", b"").file("www/.wh..wh..opq", b""));
    node.succeeds(&["run", "-d", "--init", "--name", "web", "app"]);
    node.shell("web", "echo written > /file");
    node.stop(nix::sys::signal::Signal::SIGTERM);
    node.up();
    assert_eq!(node.shell("web", "cat /file"), "written\n");
    assert!(node.down().status.success());
    sh(node.root(), "umount data/images data run");
}

#[e2e(slots = 2)]
fn a_trial_as_root_leaves_the_hosts_node_alone() {
    let node = Node::start();
    let app = json!({ "id": "web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16, "ports": [0] });
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    node.running("web", 1);
    let tables = || {
        let mut nft = node.inside("nft");
        nft.args(["list", "tables"]);
        succeed(nft)
    };
    let before = eventually("the node's rules", || Some(tables()).filter(|text| !text.is_empty()));
    // By default, both have the same cgroup parent, which also names the bridge and the tables.
    let trial = |arguments: &[&str]| {
        let mut command = node.inside(&bramble_tests::bramble().display().to_string());
        command.args(arguments).args([
            "--isolation",
            "none",
            "--cgroup-parent",
            &node.cgroup_parent,
        ]);
        command.env("XDG_DATA_HOME", node.root());
        command
    };
    let mut up = trial(&["up", "--http", "127.0.0.1:0"]).stdout(Stdio::piped()).spawn().unwrap();
    let banner = BufReader::new(up.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    assert!(banner.contains("TRIAL MODE"), "{banner}");
    succeed(trial(&["uninstall", "--yes"]));
    assert!(up.wait().unwrap().success());
    let after = tables();
    assert!(before.lines().all(|table| after.lines().any(|kept| kept == table)), "{before}{after}");
    assert_eq!(node.shell("web", "echo running"), "running\n");
}

#[e2e]
fn the_installer_limits_dirty_pages_only_on_request() {
    let installer = std::fs::read_to_string(repository_path("cross/packaging/install.sh")).unwrap();
    let functions = installer.strip_suffix("main \"$@\"\n").expect("the script ends with main");
    for (options, is_written) in
        [("", false), ("--dirty-limit auto", false), ("--dirty-limit=always", true)]
    {
        let directory = tempfile::tempdir().expect("a directory can be made");
        let file = directory.path().join("sysctl.d/limit.conf");
        let script = format!(
            "{functions}\nsysctl() {{ :; }}\ndirty_limit_file={}\nparse {options}\nlimit_dirty_pages",
            file.display()
        );
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &script]);
        succeed(shell);
        let expected = "vm.dirty_bytes=8388608\nvm.dirty_background_bytes=2097152\n";
        assert_eq!(std::fs::read_to_string(file).ok().as_deref(), is_written.then_some(expected));
    }
}

/// A loop device stands in for the card. `make test-vm` runs this on a kernel without limits for devices.
#[e2e(alone, seconds = 5)]
fn a_node_limits_the_unwritten_data_of_a_removable_disk_while_it_runs() {
    use std::os::unix::fs::{MetadataExt, symlink};
    let (disk, sysfs) = (bramble_tests::Disk::create(), tempfile::tempdir().unwrap());
    let number = disk.mount_point().metadata().unwrap().dev();
    let name =
        format!("dev/block/{}:{}", nix::sys::stat::major(number), nix::sys::stat::minor(number));
    let (card, bdi) =
        (sysfs.path().join(&name), std::path::Path::new("/sys").join(name).join("bdi"));
    std::fs::create_dir_all(&card).unwrap();
    std::fs::write(card.join("removable"), "1\n").unwrap();
    symlink(&bdi, card.join("bdi")).unwrap();
    let settings = if bdi.join("max_bytes").exists() {
        ["max_bytes", "max_ratio", "strict_limit"].map(|name| bdi.join(name))
    } else {
        ["dirty_bytes", "dirty_ratio", "dirty_background_ratio"]
            .map(|name| format!("/proc/sys/vm/{name}").into())
    };
    let read = || {
        settings
            .each_ref()
            .map(|path| std::fs::read_to_string(path).unwrap().trim().parse::<u64>().unwrap())
    };
    let before = read();
    let mut node = Node::builder()
        .env("BRAMBLE_SYSFS", sysfs.path())
        .data_dir(&disk.mount_point().join("data"))
        .start();
    // The kernel keeps a device's limit as a ratio of the free memory.
    let is_limited = || (4 << 20..16 << 20).contains(&read()[0]).then_some(());
    eventually("the limit", is_limited);
    node.stop(nix::sys::signal::Signal::SIGKILL);
    node.up();
    eventually("the limit", is_limited);
    node.down();
    assert_eq!(read()[1..], before[1..]);
}
