//! The writable layer of a Compose service, which lasts until its container is recreated.

use crate::scenarios::compose_files::project;
use crate::scenarios::full_backup::text;
use bramble_tests::{BusyboxImage, Node, e2e, eventually};

const PROJECT: &str = "
services:
  web:
    image: app
    network_mode: host
    stop_grace_period: 0s
    command: [sh, -c, 'echo started >> /starts; sync; until test -e /crash && rm /crash; do sleep 0.1; done; exit 1']
";

#[e2e(seconds = 30)]
fn a_container_keeps_its_files_until_it_is_recreated() {
    let mut node = Node::builder().own_boot().start();
    node.load(&BusyboxImage::new("app", &["sleep", "1000"]));
    let file = project(&node, &[("compose.yaml", PROJECT)]).join("compose.yaml");
    let compose = |node: &Node, arguments: &[&str]| {
        node.succeeds(&[&["compose", "-f", text(&file)], arguments].concat())
    };
    let wait_for_start = |node: &Node, number: usize| {
        eventually(&format!("start {number} in one layer"), || {
            (node.shell("shop/web", "cat /starts").lines().count() == number).then_some(())
        });
    };
    compose(&node, &["up", "-d"]);
    wait_for_start(&node, 1);
    compose(&node, &["restart"]);
    wait_for_start(&node, 2);
    compose(&node, &["stop"]);
    compose(&node, &["up", "-d"]);
    wait_for_start(&node, 3);
    node.bramble(&["exec", "shop/web", "--", "sh", "-c", "touch /crash"]);
    wait_for_start(&node, 4);

    node.shell("shop/web", "echo synced | dd of=/note conv=fsync");
    node.power_off();
    node.reboot();
    node.up();
    assert_eq!(node.shell("shop/web", "cat /note"), "synced\n");

    for stops_first in [false, true] {
        node.shell("shop/web", "touch /note");
        if stops_first {
            compose(&node, &["stop"]);
        }
        compose(&node, &["up", "-d", "--wait", "--force-recreate"]);
        assert_eq!(node.shell("shop/web", "test -e /note; echo $?"), "1\n");
    }

    let layers = || node.data_dir().join("work/layers").read_dir().unwrap().count();
    eventually("the removal of the earlier layers", || (layers() == 1).then_some(()));
    compose(&node, &["stop"]);
    compose(&node, &["down"]);
    eventually("the removal of the last layer", || (layers() == 0).then_some(()));
}
