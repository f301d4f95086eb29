//! Devices and hardware readings, from directories that look like sysfs. The USB stick is
//! /dev/kmsg: a character device that every kernel has and that containers cannot open by default.

use bramble_tests::{JoinedAgent, Node, e2e, eventually};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

const KMSG: &str = "1:11";

fn write_files(root: &Path, files: &[(&str, &str)]) {
    for (path, content) in files {
        let path = root.join(path);
        fs::create_dir_all(path.parent().expect("below the root")).expect("made");
        fs::write(path, format!("{content}\n")).expect("written");
    }
}

/// Plug a USB serial adapter into a host. It is prepared in another directory, so that no agent
/// sees it half-written.
fn plug(sysfs: &Path) {
    plug_as(sysfs, "4");
}

/// The kernel gives a device a new `number` each time.
pub(crate) fn plug_as(sysfs: &Path, number: &str) {
    let stick = sysfs.join("stick");
    write_files(
        &stick,
        &[
            ("idVendor", "10c4"),
            ("idProduct", "ea60"),
            ("serial", "AB01"),
            ("devnum", number),
            ("if0/tty/ttyUSB0/dev", KMSG),
            ("if0/tty/ttyUSB0/uevent", "MAJOR=1\nMINOR=11\nDEVNAME=ttyUSB0"),
        ],
    );
    fs::create_dir_all(sysfs.join("bus/usb/devices")).expect("made");
    fs::rename(stick, sysfs.join("bus/usb/devices/1-1.4")).expect("plugged in");
}

pub(crate) fn unplug(sysfs: &Path) {
    fs::rename(sysfs.join("bus/usb/devices/1-1.4"), sysfs.join("pulled")).expect("pulled");
}

/// A node and an agent beside it, each with its own hardware.
fn two_nodes_with_sysfs() -> (Node, JoinedAgent, [PathBuf; 2]) {
    let prepared = Node::builder().prepare();
    let trees = ["one", "two"].map(|name| prepared.root().join(name));
    for tree in &trees {
        write_files(tree, &[("class/thermal/thermal_zone0/temp", "48000")]);
    }
    let mut node = prepared;
    node.set_env("BRAMBLE_SYSFS", &trees[0].display().to_string());
    node.up();
    let settings = node.root().join("second.toml");
    fs::write(&settings, format!("sysfs = {:?}\n", trees[1])).expect("written");
    let settings = settings.display().to_string();
    let second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &["--config", &settings]);
    (node, second, trees)
}

fn run_ok(node: &Node, arguments: &[&str]) -> String {
    let output = node.bramble(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The app's only task, when it runs on this host.
fn running_on(node: &Node, app: &str, host: &str) -> Value {
    eventually(&format!("{app} on {host}\n{}", node.log()), || {
        let task = node.tasks(app).into_iter().next()?;
        (task["host"] == host && task["state"] == "TASK_RUNNING").then_some(task)
    })
}

fn wait_for_reason(node: &Node, app: &str, part: &str) {
    eventually(&format!("{part} in why {app}"), || {
        run_ok(node, &["why", app]).contains(part).then_some(())
    });
}

#[e2e]
fn an_app_has_exclusive_use_of_its_device_and_follows_it() {
    let (node, second, [local_sysfs, remote_sysfs]) = two_nodes_with_sysfs();
    let zigbee = json!({"id": "zigbee", "cpus": 0.1, "mem": 16, "backoffSeconds": 0,
        "cmd": "[ $BRAMBLE_DEVICE_0 = /dev/zigbee ] && : > /dev/zigbee && exec sleep 100000",
        "user": "nobody",
        "labels": {"BRAMBLE_DEVICES": "usb:10C4:EA60=/dev/zigbee"}});
    node.api("POST", "/v2/apps", Some(&zigbee.to_string())).expect(201);
    wait_for_reason(
        &node,
        "zigbee",
        "device usb:10c4:ea60 not found (connect usb:10c4:ea60 to this node)",
    );

    plug(&remote_sysfs);
    let task = running_on(&node, "zigbee", "second");
    let id = task["id"].as_str().expect("an id").to_string();
    let device_table = run_ok(&node, &["node", "devices", "second"]);
    let row = device_table.lines().nth(1).unwrap_or_default();
    for part in ["second", "usb:10c4:ea60", "serial:AB01", &id] {
        assert!(row.contains(part), "{part} in {device_table}");
    }

    // Another name for the same stick, which is already in use.
    let other_app = json!({"id": "other", "cpus": 0.1, "mem": 16, "cmd": "sleep 100000",
        "labels": {"BRAMBLE_DEVICES": "serial:AB01"}});
    node.api("POST", "/v2/apps", Some(&other_app.to_string())).expect(201);
    wait_for_reason(&node, "other", "second: device serial:AB01 is in use by another task");
    node.api("DELETE", "/v2/apps/other", None).expect(200);
    // A container has only the devices that its label names.
    let listing = run_ok(&node, &["exec", "zigbee", "--", "sh", "-c", "ls -l /dev"]);
    assert!(listing.contains("zigbee") && !listing.contains("ttyUSB0"), "{listing}");

    unplug(&remote_sysfs);
    wait_for_reason(&node, "zigbee", "device usb:10c4:ea60 not found");
    plug(&local_sysfs);
    let moved_task = running_on(&node, "zigbee", &node.name);
    assert_ne!(moved_task["id"], id.as_str());
    let log = fs::read_to_string(node.root().join("second/log")).unwrap_or_default();
    assert!(log.contains("device usb:10c4:ea60: no longer connected to this node"), "{log}");

    // A restarted agent takes over its task again, and notices that a device was removed meanwhile.
    drop(second);
    let mut node = node;
    node.stop(nix::sys::signal::Signal::SIGKILL);
    node.up();
    assert_eq!(running_on(&node, "zigbee", &node.name)["id"], moved_task["id"]);
    node.stop(nix::sys::signal::Signal::SIGKILL);
    unplug(&local_sysfs);
    node.up();
    eventually("the end of the task", || node.tasks("zigbee").is_empty().then_some(()));
    node.wait_clean();
}

#[e2e]
fn nodes_report_hardware_health() {
    let (node, _second, [local_sysfs, _]) = two_nodes_with_sysfs();
    let throttled = "devices/platform/soc/soc:firmware/get_throttled";
    let hardware = || node.get(&format!("/v1/bramble/agents/{}", node.name));
    let agent = eventually("readings", || {
        let agent = hardware();
        agent["hardware"].is_object().then_some(agent)
    });
    assert_eq!(agent["hardware"]["temperature"], 48);
    assert_eq!(agent["hardware"].get("undervoltage"), None);
    let page_size = agent["hardware"]["pageSize"].as_u64().expect("a number");
    assert_eq!(agent["attributes"]["page_size"], page_size.to_string());

    write_files(
        &local_sysfs,
        &[
            (throttled, "50005"),
            ("class/thermal/thermal_zone0/temp", "82500"),
            ("block/mmcblk0/device/life_time", "0x09 0x02"),
        ],
    );
    // The node can take a sample between two of these writes.
    let expected =
        json!({"undervoltage": "now", "throttled": "now", "temperature": 82, "diskWear": 90});
    eventually(&format!("the readings {expected}"), || {
        let agent = hardware();
        let has_all = expected.as_object()?.iter().all(|(name, it)| agent["hardware"][name] == *it);
        (has_all && agent["attributes"]["undervoltage"] == "yes").then_some(())
    });
    assert!(run_ok(&node, &["node", "resources"]).contains("82C"));
    let output = node.bramble(&["doctor"]);
    assert_eq!(output.status.code(), Some(1));
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    for part in
        ["undervoltage detected now", "CPU throttling detected now", "82 degrees", "90% of its"]
    {
        let prefix = format!("{}: ", node.name);
        let line = stdout.lines().find(|line| line.contains(part));
        assert!(line.is_some_and(|line| line.starts_with(&prefix)), "{part} in {stdout}");
    }
    // Constraints can use the readings.
    let constrained_app = json!({"id": "strong", "cpus": 0.1, "mem": 16, "cmd": "sleep 100000",
        "constraints": [["undervoltage", "UNLIKE", "yes"]]});
    node.api("POST", "/v2/apps", Some(&constrained_app.to_string())).expect(201);
    running_on(&node, "strong", "second");
    write_files(&local_sysfs, &[(throttled, "50000")]);
    eventually("the undervoltage clears", || {
        (hardware()["hardware"]["undervoltage"] == "earlier").then_some(())
    });
}

#[e2e]
fn a_label_that_cannot_be_read_is_refused() {
    let node = Node::start();
    let invalid_app = json!({"id": "bad", "cmd": "true", "labels": {"BRAMBLE_DEVICES": "usb:xyz"}});
    let response = node.api("POST", "/v2/apps", Some(&invalid_app.to_string())).expect(422);
    let body = response.json().to_string();
    assert!(body.contains("/labels/BRAMBLE_DEVICES") && body.contains("10c4:ea60"), "{body}");
}
