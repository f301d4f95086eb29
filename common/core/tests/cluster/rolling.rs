//! Property tests of rolling updates with tasks that start, fail and stop at random.

use crate::harness::{TestCluster, agent, app, cases, health_check, pod, resident};
use bramble_core::command::{AppChange, Command};
use bramble_core::model::*;
use proptest::prelude::*;

/// One random event in the cluster.
#[derive(Clone, Debug)]
enum Action {
    Deploy,
    Place,
    /// The nth task reaches its next state, or exits if it is being stopped.
    Progress(usize),
    Unhealthy(usize),
    Fail(usize),
    /// An agent cannot resize the nth task.
    Refuse(usize),
    /// A user kills the nth task.
    Kill(usize),
    Promote,
    Withdraw,
    /// A user forces a different instance count.
    Scale(u32),
    Wait,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => Just(Action::Deploy),
        3 => Just(Action::Place),
        8 => any::<usize>().prop_map(Action::Progress),
        1 => any::<usize>().prop_map(Action::Unhealthy),
        1 => any::<usize>().prop_map(Action::Fail),
        1 => any::<usize>().prop_map(Action::Refuse),
        1 => Just(Action::Wait),
    ]
}

/// Adds the requests that users make during a canary or blue/green rollout.
fn action_or_user_request() -> impl Strategy<Value = Action> {
    prop_oneof![
        12 => action(),
        1 => any::<usize>().prop_map(Action::Kill),
        1 => Just(Action::Promote),
        1 => prop::bool::weighted(0.3).prop_map(|w| if w { Action::Withdraw } else { Action::Wait }),
        1 => prop::option::weighted(0.3, 0..6u32).prop_map(|n| n.map_or(Action::Wait, Action::Scale)),
    ]
}

#[derive(Clone, Debug)]
struct Change {
    before: u32,
    after: u32,
    min_ppm: u64,
    over_ppm: u64,
    checked: bool,
    resident: bool,
    /// Only the size changes.
    vertical: bool,
    /// The app is a pod, whose health comes from its containers.
    pod: bool,
    /// The labels of its new version.
    labels: Vec<(&'static str, String)>,
}

/// Generates labels for canary, blue/green and automatic rollback.
fn rollout_labels() -> impl Strategy<Value = Vec<(&'static str, String)>> {
    let after = prop::option::of(1..200u32);
    let strategy = prop_oneof![
        3 => (1..=100u32).prop_map(|p| Some((LABEL_CANARY, format!("{p}%")))),
        1 => (1..4u32).prop_map(|n| Some((LABEL_CANARY, n.to_string()))),
        3 => Just(Some((LABEL_BLUE_GREEN, "true".to_string()))),
        1 => Just(None),
    ];
    (strategy, after).prop_map(|(strategy, after)| {
        let after = after.map(|s| (LABEL_ROLLBACK_AFTER, format!("{s}s")));
        strategy.into_iter().chain(after).collect()
    })
}

fn change() -> impl Strategy<Value = Change> {
    let fraction = || prop_oneof![Just(0), Just(PPM), Just(PPM / 2), 0..=PPM];
    let kinds = (prop::bool::weighted(0.2), any::<bool>(), prop::bool::weighted(0.2));
    (0..6u32, 1..6u32, fraction(), fraction(), any::<bool>(), kinds).prop_map(
        |(before, after, min_ppm, over_ppm, has_check, (resident, vertical, pod))| Change {
            before,
            after,
            min_ppm,
            over_ppm: if resident { 0 } else { over_ppm },
            checked: has_check,
            resident,
            vertical: vertical && (resident || !pod),
            pod: pod && !resident,
            labels: vec![],
        },
    )
}

impl Change {
    fn app(&self, instances: u32, cmd: &str) -> App {
        if self.pod {
            let upgrade =
                UpgradeStrategy { min_health_ppm: self.min_ppm, max_over_ppm: self.over_ppm };
            return App { upgrade, ..pod("/a", instances, cmd, self.checked) };
        }
        let mut app =
            if self.resident { resident("/a", instances, 1) } else { app("/a", instances) };
        if self.vertical {
            app.resources.mem_bytes += cmd.len() as u64 * BYTES_PER_MIB
        } else {
            app.cmd = Some(cmd.into())
        }
        app.upgrade = UpgradeStrategy { min_health_ppm: self.min_ppm, max_over_ppm: self.over_ppm };
        if self.checked {
            app.health_checks = vec![health_check()];
        }
        app
    }

    /// Returns the same app with the rollout labels.
    fn app_with_rollout(&self, instances: u32, cmd: &str) -> App {
        let mut app = self.app(instances, cmd);
        app.labels = self.labels.iter().map(|(k, v)| (k.to_string(), v.clone())).collect();
        app
    }

    /// Returns (minimum ready instances, maximum instances) according to Marathon's contract.
    /// During a staged rollout the larger count applies, and blue/green may double it.
    fn bounds(&self, state: &State) -> (usize, usize) {
        let id = AppId::new("/a");
        let desired = state.apps[&id].app.instances;
        let staged = state.staged_rollout(&id);
        let n = u64::from(staged.map_or(desired, |staged| desired.max(staged.stable_instances)));
        let min = (n * self.min_ppm).div_ceil(PPM) as usize;
        let max = (n * (PPM + self.over_ppm) / PPM) as usize;
        let (min, max) = match (min == max, self.resident) {
            (false, _) => (min, max),
            (true, false) => (min, max + 1),
            (true, true) => (min.saturating_sub(1), max),
        };
        match staged.filter(|staged| staged.kind == RolloutKind::BlueGreen) {
            Some(staged) => (min, max.max((desired + staged.stable_instances) as usize)),
            None => (min, max),
        }
    }
}

/// Instances that run, are stopping, or wait to be placed.
fn unparked(state: &State) -> usize {
    state.instances.values().filter(|i| !i.is_parked()).count()
}

fn ready_count(state: &State) -> usize {
    state
        .instances
        .values()
        .filter(|i| i.goal == Goal::Running)
        .filter(|i| {
            let app = state.app_of(i).expect("every instance has its definition");
            i.task.as_ref().is_some_and(|t| app.is_ready(t))
        })
        .count()
}

/// Counts the instances with the goal `Running` that have the current configuration or, if
/// `current` is false, an outdated one.
fn running(state: &State, current: bool) -> usize {
    let all = state.instances.values().filter(|i| i.goal == Goal::Running);
    all.filter(|i| state.is_current(i) == current).count()
}

/// Checks one command of the deployer. The bounds apply only to restarts, not to scaling.
fn check_command(change: &Change, before: &State, command: &Command, after: &State) {
    let actions = before.deployments.values().flat_map(|deployment| deployment.current_actions());
    if !actions.into_iter().any(|action| action.kind == ActionKind::Restart) {
        return;
    }
    let (min, max) = change.bounds(before);
    match command {
        Command::Decommission { .. } => {
            let (working_before, working_after) = (ready_count(before), ready_count(after));
            assert!(
                working_after >= min.min(working_before),
                "{working_before} -> {working_after} working, at least {min}"
            );
        }
        Command::AddInstances { ids, .. } => {
            let working_after = unparked(after);
            assert!(working_after <= max, "{working_after} instances, at most {max}");
            assert_eq!(working_after, unparked(before) + ids.len(), "every id adds an instance");
            let id = AppId::new("/a");
            let desired = after.apps[&id].app.instances;
            let max_new = after
                .staged_rollout(&id)
                .map_or(desired, |staged| staged.desired_new_instances(desired));
            assert!(running(after, true) <= max_new as usize, "at most {max_new} new ones");
        }
        Command::AddStable { ids, .. } => {
            let working_after = unparked(after);
            assert!(working_after <= max, "{working_after} instances, at most {max}");
            assert_eq!(working_after, unparked(before) + ids.len(), "every id adds an instance");
        }
        _ => {}
    }
}

fn nth(
    cluster: &TestCluster,
    n: usize,
    predicate: impl Fn(&Instance, &Task) -> bool,
) -> Option<Instance> {
    let matching: Vec<&Instance> = cluster
        .state
        .instances
        .values()
        .filter(|i| i.task.as_ref().is_some_and(|t| predicate(i, t)))
        .collect();
    (!matching.is_empty()).then(|| matching[n % matching.len()].clone())
}

fn perform(cluster: &mut TestCluster, change: &Change, step: &Action) {
    cluster.clock += 100;
    match step {
        Action::Deploy => {
            cluster.settle_with(|before, command, after| {
                check_command(change, before, command, after)
            });
            assert_eq!(cluster.deployer(), [], "a second pass proposes nothing");
        }
        Action::Place => {
            cluster.place();
        }
        Action::Wait => cluster.clock += 60_000,
        Action::Kill(n) => {
            let Some(instance) = nth(cluster, *n, |_, _| true) else { return };
            cluster.must(Command::Decommission { ids: vec![instance.id] });
        }
        Action::Promote => cluster.promote_all(),
        Action::Withdraw => {
            let Some(id) = cluster.state.deployments.keys().next().cloned() else { return };
            let _ = cluster.roll_back(&id, RollbackReason::Withdrawn);
        }
        Action::Scale(instances) => {
            let app = App { instances: *instances, ..(*cluster.stored("/a").app).clone() };
            cluster.change(vec![AppChange::Update(app)], true).expect("force overrides");
        }
        Action::Progress(n) => {
            let Some(instance) = nth(cluster, *n, |_, _| true) else { return };
            let task = instance.task.as_ref().expect("chosen by its task");
            let (state, healthy) = match (instance.goal, task.state) {
                (Goal::Decommissioned | Goal::Stopped, _) => (TaskState::Killed, None),
                (_, TaskState::Staging) => (TaskState::Starting, None),
                (_, TaskState::Starting) => (TaskState::Running, None),
                _ => (TaskState::Running, Some(true)),
            };
            cluster.report(&instance.id, state, healthy);
        }
        Action::Unhealthy(n) => {
            let running = |_: &Instance, t: &Task| t.state == TaskState::Running;
            let Some(instance) = nth(cluster, *n, running) else { return };
            cluster.report(&instance.id, TaskState::Running, Some(false));
        }
        Action::Refuse(n) => {
            let resizing = |_: &Instance, t: &Task| t.resizing().is_some();
            let Some(instance) = nth(cluster, *n, resizing) else { return };
            cluster.refuse_size(&instance.id);
        }
        Action::Fail(n) => {
            let Some(instance) = nth(cluster, *n, |_, _| true) else { return };
            cluster.report(&instance.id, TaskState::Failed, None);
        }
    }
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn a_rolling_update_respects_its_bounds_and_finishes(
        change in change(),
        actions in prop::collection::vec(action(), 0..120),
    ) {
        let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096), agent("n2", 10_000, 4096)]);
        cluster.create(change.app(change.before, "sleep 1"));
        cluster.finish();
        let app = change.app(change.after, "sleep 20");
        let id = cluster.update(app);
        for step in &actions {
            if !cluster.state.deployments.contains_key(&id) {
                break;
            }
            perform(&mut cluster, &change, step);
        }
        // From now on every task follows its assignment.
        for _ in 0..200 {
            if cluster.state.deployments.is_empty() {
                break;
            }
            perform(&mut cluster, &change, &Action::Deploy);
            perform(&mut cluster, &change, &Action::Place);
            cluster.obey();
            cluster.clock += 400_000;
        }
        prop_assert!(cluster.state.deployments.is_empty(), "the deployment does not finish");
        let config = cluster.stored("/a").app.last_config_change;
        prop_assert_eq!(unparked(&cluster.state), change.after as usize);
        let mut active = cluster.instances("/a");
        active.retain(|i| !i.is_parked());
        prop_assert!(active.iter().all(|i| i.version >= config));
        // Parked instances hold earlier data; there are never more than the largest count.
        let max = if change.resident { change.before.max(change.after) } else { change.after };
        prop_assert!(cluster.instances("/a").len() <= max as usize);
    }

    /// The bounds hold whatever users request, and the rollout finishes once users promote every
    /// waiting phase.
    #[test]
    fn a_staged_rollout_respects_its_bounds_and_finishes(
        (change, labels) in (change(), rollout_labels()),
        actions in prop::collection::vec(action_or_user_request(), 0..150),
    ) {
        let staged = labels.iter().any(|(label, _)| *label == LABEL_BLUE_GREEN);
        let change = Change { resident: change.resident && !staged, labels, ..change };
        let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096), agent("n2", 10_000, 4096)]);
        cluster.create(change.app_with_rollout(change.before, "sleep 1"));
        cluster.finish();
        cluster.update(change.app_with_rollout(change.after, "sleep 20"));
        for step in &actions {
            perform(&mut cluster, &change, step);
        }
        // From now on every task follows its assignment, and users promote.
        for _ in 0..200 {
            if cluster.state.deployments.is_empty() {
                break;
            }
            perform(&mut cluster, &change, &Action::Deploy);
            perform(&mut cluster, &change, &Action::Promote);
            perform(&mut cluster, &change, &Action::Place);
            cluster.obey();
            cluster.clock += 400;
        }
        prop_assert!(cluster.state.deployments.is_empty(), "the deployment does not finish");
        // Tasks stopped by an overridden deployment may not have exited yet.
        cluster.finish();
        prop_assert_eq!(unparked(&cluster.state) as u32, cluster.stored("/a").app.instances);
        prop_assert_eq!(running(&cluster.state, false), 0);
    }

    #[test]
    fn the_instance_count_is_maintained(
        instances in 0..6u32,
        actions in prop::collection::vec(action(), 0..80),
        kills in prop::collection::vec(any::<usize>(), 0..4),
    ) {
        let change = Change {
            before: 0, after: instances, min_ppm: 0, over_ppm: PPM, checked: false, resident: false,
            labels: vec![],
            vertical: false,
            pod: false,
        };
        let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
        cluster.create(change.app(instances, "sleep 1"));
        cluster.finish();
        for (at, step) in actions.iter().enumerate() {
            if let Some(instance) =
                kills.get(at).and_then(|n| nth(&cluster, *n, |_, _| true))
            {
                cluster.must(Command::Decommission { ids: vec![instance.id] });
            }
            match step {
                Action::Deploy => cluster.settle(),
                step => perform(&mut cluster, &change, step),
            }
            let desired =
                cluster.state.instances.values().filter(|i| i.goal == Goal::Running).count();
            prop_assert!(desired <= instances as usize);
        }
        cluster.finish();
        prop_assert_eq!(cluster.instances("/a").len(), instances as usize);
    }

    #[test]
    fn repeated_forced_updates_converge(
        counts in prop::collection::vec(0..5u32, 1..5),
        actions in prop::collection::vec(action(), 0..60),
    ) {
        let change = Change {
            before: 0, after: 0, min_ppm: PPM, over_ppm: 0, checked: true, resident: false,
            labels: vec![],
            vertical: false,
            pod: false,
        };
        let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
        cluster.create(change.app(2, "sleep 1"));
        let mut actions = actions.iter();
        let mut last = 2;
        for (nth, count) in counts.iter().enumerate() {
            for step in actions.by_ref().take(15) {
                match step {
                    Action::Deploy => cluster.settle(),
                    step => perform(&mut cluster, &change, step),
                }
            }
            // Every other change only scales.
            let cmd = format!("sleep {}", nth / 2 + 1);
            last = *count;
            cluster
                .change(vec![AppChange::Update(change.app(last, &cmd))], true)
                .expect("force overrides");
        }
        cluster.finish();
        let config = cluster.stored("/a").app.last_config_change;
        prop_assert_eq!(cluster.instances("/a").len(), last as usize);
        prop_assert!(cluster.instances("/a").iter().all(|i| i.version >= config));
    }
}

/// The first pass of a rolling update stops and starts as many instances as Marathon's contract
/// specifies.
#[test]
fn the_first_pass_of_a_restart_matches_marathon() {
    // (n, min, over, stopped at once, started at once)
    let cases = [
        (4, PPM, PPM, 0, 4),
        (4, 0, 0, 4, 0),
        (4, PPM, 0, 0, 1),
        (4, PPM / 2, 0, 2, 0),
        (4, PPM / 2, PPM / 2, 2, 2),
        (3, PPM / 2, PPM / 2, 1, 1),
        (1, PPM, PPM, 0, 1),
        (1, PPM, 0, 0, 1),
    ];
    for (n, min_ppm, over_ppm, stopped, started) in cases {
        let change = Change {
            before: n,
            after: n,
            min_ppm,
            over_ppm,
            checked: false,
            resident: false,
            labels: vec![],
            vertical: false,
            pod: false,
        };
        let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
        cluster.create(change.app(n, "sleep 1"));
        cluster.finish();
        cluster.update(change.app(n, "sleep 2"));
        cluster.settle();
        let instances = cluster.instances("/a");
        let stopping = instances.iter().filter(|i| i.goal == Goal::Decommissioned).count();
        let waiting = instances.iter().filter(|i| i.task.is_none()).count();
        assert_eq!((stopping, waiting), (stopped, started), "n {n} min {min_ppm} over {over_ppm}");
    }
}

/// A task keeps serving while it is resized, so surplus tasks whose resize has not begun are
/// stopped first.
#[test]
fn scaling_down_keeps_tasks_that_are_being_resized() {
    let sized = |instances, mib| {
        let mut app = app("/a", instances);
        app.resources.mem_bytes = mib * BYTES_PER_MIB;
        app.kill_selection = KillSelection::OldestFirst;
        app
    };
    let mut cluster = TestCluster::with(vec![agent("n1", 10_000, 4096)]);
    cluster.create(sized(3, 16));
    cluster.finish();
    cluster.update(sized(4, 17));
    cluster.settle();
    cluster.place();
    cluster.change(vec![AppChange::Update(sized(3, 17))], true).expect("force overrides");
    cluster.settle();
    assert_eq!((ready_count(&cluster.state), running(&cluster.state, true)), (3, 3));
}
