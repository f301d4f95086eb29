//! Tests of pods, which are scheduled, deployed and reconciled like apps but have a status for each
//! container.

use crate::harness::{TestCluster, agent, app, pod};
use bramble_core::command::{AppChange, Command, Rejection};
use bramble_core::event::Event;
use bramble_core::model::*;
use bramble_core::taskenv;

fn report(cluster: &mut TestCluster, id: &InstanceId, states: [TaskState; 2]) -> Vec<Event> {
    report_with_restarts(cluster, id, 0, states)
}

/// Report a pod that its agent has restarted `restarts` times by itself.
fn report_with_restarts(
    cluster: &mut TestCluster,
    id: &InstanceId,
    restarts: u32,
    states: [TaskState; 2],
) -> Vec<Event> {
    let task = cluster.state.instances[id].task.clone().expect("the pod has a task");
    let container = |(name, state): (&str, TaskState)| ContainerStatus {
        name: name.into(),
        state,
        message: String::new(),
        healthy: None,
        exit_code: None,
    };
    let [first, second] = states;
    let status = TaskStatus {
        containers: [("one", first), ("two", second), ("unknown", first)].map(container).into(),
        restarts,
        ..TaskStatus::new(task.id, task.last_sequence + 1, first.min(second))
    };
    cluster.must(Command::RecordStatus { statuses: vec![status] })
}

#[test]
fn containers_have_states_of_their_own() {
    use TaskState::{Finished, Running, Staging, Starting};
    let mut cluster = TestCluster::with(vec![agent("n1", 4000, 4096)]);
    cluster.create(pod("/p", 1, "sleep 1", false));
    cluster.settle();
    cluster.place();
    let id = cluster.instances("/p")[0].id.clone();
    let container_states = |cluster: &TestCluster| -> Vec<(TaskState, u64)> {
        let task = cluster.state.instances[&id].task.as_ref().expect("the pod has a task");
        task.containers.iter().map(|c| (c.status.state, c.since.0)).collect()
    };
    let placed = cluster.clock;
    assert_eq!(container_states(&cluster), [(Staging, placed); 2]);
    cluster.clock += 10;
    report(&mut cluster, &id, [Starting, Staging]);
    assert_eq!(container_states(&cluster), [(Starting, placed + 10), (Staging, placed)]);
    cluster.clock += 10;
    let events = report(&mut cluster, &id, [Running, Running]);
    let changed = events.iter().find_map(|event| match event {
        Event::TaskStatusChanged { changed_containers, .. } => Some(changed_containers.clone()),
        _ => None,
    });
    assert_eq!(changed, Some(vec!["one".into(), "two".into()]));
    cluster.clock += 10;
    // An agent that has restarted may report earlier states; the stored states do not regress.
    report(&mut cluster, &id, [Finished, Starting]);
    assert_eq!(container_states(&cluster), [(Finished, placed + 30), (Running, placed + 20)]);
    assert_eq!(cluster.instances("/p").len(), 1, "a finished container does not stop the others");
    // The agent was disconnected and restarted the whole pod: the same task has new containers.
    cluster.clock += 10;
    let task = cluster.state.instances[&id].task.clone().expect("the pod has a task");
    report_with_restarts(&mut cluster, &id, 1, [Running, Starting]);
    assert_eq!(container_states(&cluster), [(Running, placed + 40), (Starting, placed + 40)]);
    let updated = cluster.state.instances[&id].task.clone().expect("the pod has a task");
    assert_eq!(
        (&updated.id, updated.state),
        (&task.id, Running),
        "the task's own state never regresses"
    );
    // The same report again does not count as another restart.
    report_with_restarts(&mut cluster, &id, 1, [Finished, Running]);
    report_with_restarts(&mut cluster, &id, 1, [Starting, Starting]);
    assert_eq!(container_states(&cluster), [(Finished, placed + 40), (Running, placed + 40)]);
}

#[test]
fn a_pod_uses_the_sum_of_its_containers_resources() {
    let mut cluster = TestCluster::with(vec![agent("n1", 500, 4096)]);
    // Two containers of a tenth of a core each: two pods fit, a third has no room.
    cluster.create(pod("/p", 3, "sleep 1", false));
    cluster.settle();
    let placement = cluster.place();
    assert_eq!((placement.decisions.len(), placement.refused.len()), (2, 1));
    assert_eq!(cluster.state.used_on(&AgentId::new("n1")).resources.cpus_milli, 400);
    let assignments = taskenv::assignments_on(&cluster.state, &AgentId::new("n1"));
    let names: Vec<&str> = assignments[0].spec.pod.iter().map(|c| c.name.as_str()).collect();
    assert_eq!(names, ["one", "two"]);
    assert_eq!(assignments[0].spec.resources.cpus_milli, 200);
}

#[test]
fn an_id_cannot_switch_between_app_and_pod() {
    let mut cluster = TestCluster::with(vec![agent("n1", 4000, 4096)]);
    cluster.create(app("/a", 0));
    cluster.create(pod("/p", 0, "sleep 1", false));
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
        assert_eq!(cluster.change(changes.clone(), true), Err(rejection), "{changes:?}");
    }
}

#[test]
fn deployment_actions_mark_pods() {
    let mut cluster = TestCluster::with(vec![agent("n1", 4000, 4096)]);
    let id = cluster.change(
        vec![AppChange::Create(pod("/p", 1, "a", false)), AppChange::Create(app("/a", 1))],
        false,
    );
    let deployment = cluster.state.deployments[&id.expect("both are created")].clone();
    let actions: Vec<(&str, bool)> = deployment
        .plan
        .steps
        .iter()
        .flat_map(|step| &step.actions)
        .map(|action| (action.app_id.as_str(), action.pod))
        .collect();
    assert_eq!(actions, [("/a", false), ("/p", true), ("/a", false), ("/p", true)]);
    assert!(
        deployment.affects_pod(&AppId::new("/p")) && !deployment.affects_pod(&AppId::new("/a"))
    );
}
