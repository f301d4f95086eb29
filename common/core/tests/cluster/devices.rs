//! Tests of apps that need devices: placement, exclusive access, and following a device to another
//! agent.

use crate::harness::{TestCluster, agent, app, cases};
use bramble_core::command::{Command, InstancePlacement};
use bramble_core::deploy::{self, DrainStatus};
use bramble_core::event::{Event, RefusedAssignment};
use bramble_core::model::*;
use bramble_core::scheduler::{Policy, Reason, forecast, place};
use bramble_core::taskenv;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const STICK: &str = "usb:10c4:ea60";

fn device(key: &str, ids: &[&str], shared: bool) -> OfferedDevice {
    let ids = ids.iter().map(|id| id.to_string()).collect();
    OfferedDevice { key: key.into(), ids, shared, in_use: false }
}

fn with_devices(id: &str, instances: u32, devices: &str) -> App {
    let mut app = app(id, instances);
    app.port_definitions.clear();
    app.labels.insert(LABEL_DEVICES.into(), devices.into());
    app
}

fn new_cluster(agents: &[&str]) -> TestCluster {
    TestCluster::with(agents.iter().map(|name| agent(name, 4000, 1024)).collect())
}

fn plug(cluster: &mut TestCluster, agent: &str, devices: Vec<OfferedDevice>) {
    cluster.devices.insert(AgentId::new(agent), devices);
}

fn task<'a>(cluster: &'a TestCluster, app: &str) -> Option<&'a Task> {
    cluster.instances(app)[0].task.as_ref()
}

#[test]
fn an_app_follows_its_usb_device() {
    let mut cluster = new_cluster(&["n1", "n2"]);
    cluster.create(with_devices("/zigbee", 1, "usb:10C4:EA60=/dev/zigbee"));
    cluster.settle();
    let refusals = cluster.place().refused;
    let device_missing = Reason::DeviceMissing { id: STICK.into(), in_use: false };
    assert_eq!(refusals[0].per_agent.len(), 2);
    assert!(
        refusals[0].per_agent.iter().all(|(_, reasons)| *reasons == [device_missing.clone()]),
        "{refusals:?}"
    );

    plug(&mut cluster, "n2", vec![device("stick#1", &[STICK], false)]);
    cluster.finish();
    assert_eq!(task(&cluster, "/zigbee").map(|t| t.host.as_str()), Some("n2"));
    let instance = cluster.instances("/zigbee")[0];
    let assignment = taskenv::assignment(&cluster.stored("/zigbee").app, instance).expect("a task");
    let allocated = HeldDevice { key: "stick#1".into(), shared: false };
    let path = Some("/dev/zigbee".to_string());
    assert_eq!(assignment.spec.devices, [TaskDevice { id: STICK.into(), held: allocated, path }]);

    // The device is unplugged. The agent stops the task, and the instance is pending, without
    // backoff, until an agent has the device.
    let id = instance.id.clone();
    plug(&mut cluster, "n2", vec![]);
    cluster.report(&id, TaskState::Killed, None);
    cluster.settle();
    assert_eq!(cluster.place().decisions, []);
    plug(&mut cluster, "n1", vec![device("stick#7", &[STICK], false)]);
    assert_eq!(cluster.place().decisions.len(), 1);
    assert_eq!(task(&cluster, "/zigbee").map(|t| t.host.as_str()), Some("n1"));
}

#[test]
fn exclusive_devices_have_one_task_and_shared_devices_many() {
    let mut cluster = new_cluster(&["n1"]);
    let bus = device("i2c", &["i2c:1"], true);
    plug(&mut cluster, "n1", vec![device("stick", &[STICK, "serial:A1"], false), bus]);
    cluster.create(with_devices("/one", 1, &format!("{STICK},i2c:1")));
    cluster.finish();
    cluster.create(with_devices("/bus", 3, "i2c:1"));
    cluster.finish();
    // The serial id refers to the same USB device.
    cluster.create(with_devices("/two", 1, "serial:A1"));
    cluster.settle();
    let refusals = cluster.place().refused;
    let in_use = Reason::DeviceMissing { id: "serial:A1".into(), in_use: true };
    assert_eq!(refusals[0].per_agent[0].1, std::slice::from_ref(&in_use));
    let prediction = forecast(&cluster.state, cluster.offers(), &cluster.stored("/two").app);
    assert_eq!(prediction.blockers[0].1, [in_use]);

    // The state machine checks the assignment again, whatever the scheduler assumed.
    let id = cluster.instances("/two")[0].id.clone();
    let allocated = |key: &str| HeldDevice { key: key.into(), shared: false };
    for devices in [vec![allocated("stick")], vec![], vec![allocated("a"), allocated("b")]] {
        let (instance_id, agent_id) = (id.clone(), AgentId::new("n1"));
        let placed = InstancePlacement {
            retains_layer: false,
            instance_id,
            agent_id,
            ports: vec![],
            devices,
        };
        let events = cluster.must(Command::Assign { assignments: vec![placed] });
        let reason = RefusedAssignment::DeviceTaken;
        assert!(matches!(&events[0], Event::AssignmentRefused { reason: r, .. } if *r == reason));
    }
    cluster
        .change(vec![bramble_core::command::AppChange::Remove(AppId::new("/one"))], false)
        .expect("removed");
    cluster.finish();
    assert!(task(&cluster, "/two").is_some());
}

#[test]
fn a_new_version_waits_for_the_device_of_the_old() {
    let mut cluster = new_cluster(&["n1", "n2"]);
    plug(&mut cluster, "n1", vec![device("stick", &[STICK], false)]);
    let mut app = with_devices("/a", 1, STICK);
    cluster.create(app.clone());
    cluster.finish();
    app.cmd = Some("sleep 2".into());
    cluster.update(app.clone());
    cluster.finish();
    assert_eq!(cluster.instances("/a").len(), 1);
    // The forecast counts the device that the replaced task will free.
    app.cmd = Some("sleep 3".into());
    let prediction = forecast(&cluster.state, cluster.offers(), &app);
    assert_eq!((prediction.unplaced, prediction.placements.len()), (0, 1));
}

#[test]
fn a_drained_agent_keeps_tasks_that_use_its_devices() {
    let mut cluster = new_cluster(&["n1", "n2"]);
    plug(&mut cluster, "n1", vec![device("stick", &[STICK], false)]);
    cluster.create(with_devices("/a", 1, STICK));
    cluster.finish();
    let agent_id = AgentId::new("n1");
    cluster.must(Command::Drain { agent_id: agent_id.clone() });
    cluster.settle();
    let remaining = deploy::remaining_tasks(&cluster.state, &agent_id);
    assert_eq!((remaining.len(), &remaining[0].status), (1, &DrainStatus::Device));
    assert!(!remaining[0].status.leaves_automatically());
}

fn plugged() -> impl Strategy<Value = Vec<OfferedDevice>> {
    let device_strategy = (prop::collection::btree_set(0..5u8, 1..4), any::<bool>(), any::<bool>());
    prop::collection::vec(device_strategy, 0..5).prop_map(|devices| {
        let device = |(at, (ids, shared, in_use)): (usize, (BTreeSet<u8>, bool, bool))| {
            let ids = ids.into_iter().map(|id| format!("i2c:{id}")).collect();
            // An agent never marks shared devices as taken.
            OfferedDevice { key: format!("d{at}"), ids, shared, in_use: in_use && !shared }
        };
        devices.into_iter().enumerate().map(device).collect()
    })
}

/// Whether the free devices can meet all requests, found by trying every combination.
fn can_satisfy(requests: &[String], free: &[OfferedDevice]) -> bool {
    let Some((first, rest)) = requests.split_first() else { return true };
    free.iter().enumerate().filter(|(_, device)| device.ids.contains(first)).any(|(at, device)| {
        let mut remaining = free.to_vec();
        if !device.shared {
            remaining.remove(at);
        }
        can_satisfy(rest, &remaining)
    })
}

proptest! {
    #![proptest_config(cases(400))]

    /// Every placement gives each request a matching device, exclusive ones only once; no app is
    /// refused that could get its devices.
    #[test]
    fn devices_are_allocated_once_and_whenever_possible(
        plugged in prop::collection::vec(plugged(), 1..3),
        requested in prop::collection::vec(prop::collection::vec(0..5u8, 1..4), 1..6),
    ) {
        let apps: Vec<App> = requested.iter().enumerate().map(|(at, ids)| {
            let ids: Vec<String> = ids.iter().map(|id| format!("i2c:{id}")).collect();
            with_devices(&format!("/a{at}"), 1, &ids.join(","))
        }).collect();
        let cluster = new_cluster(&["n0", "n1"]);
        let offers: Vec<Offer> = cluster.offers().into_iter().zip(&plugged)
            .map(|(offer, devices)| Offer { devices: devices.clone(), ..offer }).collect();
        let demands: Vec<Demand<'_>> = apps.iter().enumerate().map(|(at, app)| Demand {
            instance_id: InstanceId::new(format!("i{at}")),
            app,
            reservation: None,
            placed: vec![],
            placed_across_versions: None,
            missing_secrets: vec![],
            ineligible: <_>::default(),
            avoided: <_>::default(),
            preferred: None,
        }).collect();
        let placement = place(&offers, &demands, &Policy::default());
        let mut free: BTreeMap<AgentId, Vec<OfferedDevice>> = offers.iter().map(|offer| {
            let free = offer.devices.iter().filter(|d| !d.in_use).cloned().collect();
            (offer.agent_id.clone(), free)
        }).collect();
        for demand in &demands {
            let requests: Vec<String> = demand.app.policy().devices().into_iter().map(|r| r.id).collect();
            let decision = placement.decisions.iter().find(|p| p.instance_id == demand.instance_id);
            let Some(decision) = decision else {
                for (agent, free) in &free {
                    prop_assert!(!can_satisfy(&requests, free), "{agent} could serve {requests:?}");
                }
                continue;
            };
            prop_assert_eq!(decision.devices.len(), requests.len());
            let free = free.get_mut(&decision.agent_id).expect("offered");
            for (request, allocated) in requests.iter().zip(&decision.devices) {
                let at = free.iter().position(|device| device.key == allocated.key);
                let at = at.expect("the device is free and not allocated twice");
                prop_assert!(free[at].ids.contains(request) && free[at].shared == allocated.shared);
                if !allocated.shared {
                    free.remove(at);
                }
            }
        }
    }
}
