//! Tests of the lab itself: injected faults really affect the hosts.

use bramble_tests::lab::{Host, Lab};
use bramble_tests::{Leftovers, e2e, eventually};

/// Returns whether `to` replies to a single ping from `from`.
fn reaches(lab: &Lab, from: usize, to: usize) -> bool {
    let mut ping = lab.node(from).inside("busybox");
    ping.args(["ping", "-c", "1", "-W", "1", lab.address(to)]);
    ping.output().expect("ping runs").status.success()
}

#[e2e(slots = 2)]
fn the_lab_controls_links_addresses_and_power() {
    let mut lab = Lab::new(["a", "b", "c"].map(|name| Host::new(name, "up").nat()).to_vec());
    eventually("connectivity", || reaches(&lab, 0, 1).then_some(()));
    lab.cut(1);
    assert!(!reaches(&lab, 0, 1));
    lab.reconnect(1);
    eventually("connectivity after the repair", || reaches(&lab, 0, 1).then_some(()));
    // Packet loss in either direction is enough to lose the reply.
    lab.drop_outgoing(1, true);
    assert!(!reaches(&lab, 0, 1));
    lab.drop_outgoing(1, false);
    lab.drop_incoming(1, true);
    assert!(!reaches(&lab, 0, 1));
    lab.drop_incoming(1, false);
    assert!(reaches(&lab, 0, 1));
    lab.split(&[&[0], &[1, 2]]);
    assert!(!reaches(&lab, 0, 1) && reaches(&lab, 1, 2));
    lab.unite();
    assert!(reaches(&lab, 0, 1));
    lab.renumber(1);
    eventually("connectivity after renumbering", || reaches(&lab, 0, 1).then_some(()));
    lab.rotate_addresses();
    eventually("connectivity after rotating addresses", || reaches(&lab, 0, 1).then_some(()));
    lab.power_off(2);
    assert!(!reaches(&lab, 0, 2));
    lab.boot(2);
    eventually("connectivity after the boot", || reaches(&lab, 0, 2).then_some(()));
    lab.slow(0, Some(256));
    assert!(reaches(&lab, 0, 2));
    lab.slow(0, None);
}

#[e2e(slots = 2)]
fn a_power_cut_leaves_no_resources_behind() {
    let mut lab = Lab::new(vec![Host::new("alone", "up")]);
    lab.node_mut(0).up();
    let clients = lab.clients(2);
    let app = r#"{"id":"here","cmd":"sleep 1000","cpus":0.1,"mem":16,"instances":2}"#;
    lab.node(0).api("POST", "/v2/apps", Some(app)).expect(201);
    lab.node(0).running("here", 2);
    let (parent, root) = (lab.node(0).cgroup_parent.clone(), lab.node(0).root().to_path_buf());
    assert!(Leftovers::of(&parent, &root, &root.join("run")).processes.len() >= 2);
    lab.power_off(0);
    let no_leftovers = Leftovers::default();
    assert_eq!(Leftovers::of(&parent, &root, &root.join("run")), no_leftovers);
    // The disk is unchanged: the app runs again.
    lab.power_on(0);
    eventually("a leader", || {
        (lab.node(0).try_api("GET", "/v2/leader", None)?.status == 200).then_some(())
    });
    lab.node(0).running("here", 2);
    let history = clients.stop();
    bramble_tests::history::check(&history, bramble_tests::lab::INITIAL).expect("linearizable");
    println!("{} requests", history.len());
    drop(lab);
    assert_eq!(Leftovers::of(&parent, &root, &root.join("run")), no_leftovers);
    assert!(!root.exists());
}
