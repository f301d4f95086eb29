//! Tests of pods, which are scheduled, deployed and reconciled like apps but have a status for each
//! container.

use crate::bench::{TestCluster, agent, app, pod};
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;
use bramble_core::taskenv;

fn report(bench: &mut TestCluster, id: &InstanceId, states: [TaskState; 2]) -> Vec<Event> {
    report_of(bench, id, 0, states)
}

/// Report a pod that its agent has restarted `restarts` times by itself.
fn report_of(
    bench: &mut TestCluster,
    id: &InstanceId,
    restarts: u32,
    states: [TaskState; 2],
) -> Vec<Event> {
    let task = bench.state.instances[id].task.clone().expect("it has a task");
    let container = |(name, state): (&str, TaskState)| ContainerStatus {
        name: name.into(),
        state,
        message: String::new(),
        healthy: None,
        exit_code: None,
    };
    let [first, second] = states;
    let status = TaskStatus {
        task_id: task.id,
        sequence: task.last_sequence + 1,
        state: first.min(second),
        message: String::new(),
        healthy: None,
        ip: None,
        exit_code: None,
        probes: None,
        containers: [("one", first), ("two", second), ("stranger", first)].map(container).into(),
        size: None,
        restarts,
        last_output: String::new(),
        reason: None,
    };
    bench.must(Command::RecordStatus { statuses: vec![status] })
}

#[test]
fn containers_have_states_of_their_own() {
    use TaskState::{Finished, Running, Staging, Starting};
    let mut bench = TestCluster::with(vec![agent("n1", 4000, 4096)]);
    bench.create(pod("/p", 1, "sleep 1", false));
    bench.settle();
    bench.place();
    let id = bench.instances("/p")[0].id.clone();
    let container_states = |bench: &TestCluster| -> Vec<(TaskState, u64)> {
        let task = bench.state.instances[&id].task.as_ref().expect("it has a task");
        task.containers.iter().map(|c| (c.status.state, c.since.0)).collect()
    };
    let placed = bench.clock;
    assert_eq!(container_states(&bench), [(Staging, placed); 2]);
    bench.clock += 10;
    report(&mut bench, &id, [Starting, Staging]);
    assert_eq!(container_states(&bench), [(Starting, placed + 10), (Staging, placed)]);
    bench.clock += 10;
    let events = report(&mut bench, &id, [Running, Running]);
    let changed = events.iter().find_map(|event| match event {
        Event::TaskStatusChanged { changed_containers, .. } => Some(changed_containers.clone()),
        _ => None,
    });
    assert_eq!(changed, Some(vec!["one".into(), "two".into()]));
    bench.clock += 10;
    // An agent that has restarted may report earlier states; the stored states do not go back.
    report(&mut bench, &id, [Finished, Starting]);
    assert_eq!(container_states(&bench), [(Finished, placed + 30), (Running, placed + 20)]);
    assert_eq!(bench.instances("/p").len(), 1, "a finished container does not stop the others");
    // The agent was disconnected and restarted the whole pod: the same task has new containers.
    bench.clock += 10;
    let task = bench.state.instances[&id].task.clone().expect("it has a task");
    report_of(&mut bench, &id, 1, [Running, Starting]);
    assert_eq!(container_states(&bench), [(Running, placed + 40), (Starting, placed + 40)]);
    let updated = bench.state.instances[&id].task.clone().expect("it has a task");
    assert_eq!(
        (&updated.id, updated.state),
        (&task.id, Running),
        "the task itself never goes back"
    );
    // The same report again does not count as another restart.
    report_of(&mut bench, &id, 1, [Finished, Running]);
    report_of(&mut bench, &id, 1, [Starting, Starting]);
    assert_eq!(container_states(&bench), [(Finished, placed + 40), (Running, placed + 40)]);
}

#[test]
fn a_pod_uses_the_sum_of_its_containers_resources() {
    let mut bench = TestCluster::with(vec![agent("n1", 500, 4096)]);
    // Two containers of a tenth of a core each: two pods fit, a third has no room.
    bench.create(pod("/p", 3, "sleep 1", false));
    bench.settle();
    let placement = bench.place();
    assert_eq!((placement.decisions.len(), placement.refused.len()), (2, 1));
    assert_eq!(bench.state.used_on(&AgentId::new("n1")).resources.cpus_milli, 400);
    let assignments = taskenv::assignments_on(&bench.state, &AgentId::new("n1"));
    let names: Vec<&str> = assignments[0].spec.pod.iter().map(|c| c.name.as_str()).collect();
    assert_eq!(names, ["one", "two"]);
    assert_eq!(assignments[0].spec.resources.cpus_milli, 200);
}

#[test]
fn an_id_cannot_switch_between_app_and_pod() {
    let mut bench = TestCluster::with(vec![agent("n1", 4000, 4096)]);
    bench.create(app("/a", 0));
    bench.create(pod("/p", 0, "sleep 1", false));
    let (a, p) = (AppId::new("/a"), AppId::new("/p"));
    let (as_pod, as_app) = (pod("/a", 1, "sleep 1", false), app("/p", 1));
    let rows = [
        (vec![AppChange::Create(as_pod.clone())], Rejection::AppExists(a.clone())),
        (vec![AppChange::Update(as_pod.clone())], Rejection::AppExists(a.clone())),
        (vec![AppChange::Create(as_app.clone())], Rejection::PodExists(p.clone())),
        (vec![AppChange::Update(as_app)], Rejection::PodExists(p)),
        (vec![AppChange::Remove(a.clone()), AppChange::Create(as_pod)], Rejection::AppExists(a)),
    ];
    for (changes, rejection) in rows {
        assert_eq!(bench.change(changes.clone(), true), Err(rejection), "{changes:?}");
    }
}

#[test]
fn deployment_actions_mark_pods() {
    let mut bench = TestCluster::with(vec![agent("n1", 4000, 4096)]);
    let id = bench.change(
        vec![AppChange::Create(pod("/p", 1, "a", false)), AppChange::Create(app("/a", 1))],
        false,
    );
    let deployment = bench.state.deployments[&id.expect("both are created")].clone();
    let actions: Vec<(&str, bool)> = deployment
        .plan
        .steps
        .iter()
        .flat_map(|step| &step.actions)
        .map(|action| (action.app_id.as_str(), action.pod))
        .collect();
    assert_eq!(actions, [("/a", false), ("/p", true), ("/a", false), ("/p", true)]);
    assert!(deployment.is_of_pod(&AppId::new("/p")) && !deployment.is_of_pod(&AppId::new("/a")));
}
