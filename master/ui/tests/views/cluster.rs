//! Sample clusters, and helpers that render their pages.

use bramble_core::alerts::{AlertKind, derived_alerts};
use bramble_core::model::*;
use bramble_protocol::native::{NetworkView, ReplicaView, SnapshotView, VolumeView};
use bramble_ui::{ClusterSnapshot, Language, Page, Request, Usage, Used};

pub const NOW: Time = Time(1_798_000_000_000);
const EARLIER: Time = Time(NOW.0 - 600_000);

#[derive(Default)]
pub struct Sample {
    pub state: State,
    pub usage: Usage,
    pub networks: Vec<NetworkView>,
    pub volumes: Vec<VolumeView>,
    pub events: Vec<bramble_protocol::journal::JournalEntry>,
}

impl Sample {
    /// Two nodes, an app, jobs, a network and a volume, with `text` in every free-form field.
    pub fn small(text: &str) -> Self {
        let mut sample = Self::default();
        sample.add_node("pi-1").attributes.insert(text.into(), text.into());
        sample.add_node(text).reach.host = text.into();
        let app = sample.add_app("/shop/web", &["pi-1", "pi-1"]).app_mut();
        app.labels.insert(text.into(), text.into());
        app.env.insert(text.into(), EnvValue::Plain(text.into()));
        app.cmd = Some(text.into());
        sample.task("/shop/web").message = text.into();
        sample.add_exit("/shop/web", ExitReason::StartFailed, text);
        add_jobs(&mut sample.state, text);
        sample.networks.push(NetworkView { name: text.into(), ..NetworkView::default() });
        let replica = ReplicaView {
            agent_id: text.into(),
            host: text.into(),
            reachable: true,
            state: "stale".into(),
            snapshot: None,
            age_seconds: Some(600),
            current: false,
            sent_bytes: 0,
            comparison: <_>::default(),
        };
        sample.volumes.push(VolumeView {
            id: "data".into(),
            name: Some(text.into()),
            scope: "/shop".into(),
            host: "pi-1".into(),
            replicas: vec![replica],
            snapshots: vec![SnapshotView {
                id: "1.1".into(),
                kind: "manual".into(),
                taken_at: String::new(),
                hosts: vec![text.into()],
            }],
            problems: vec![text.into()],
            ..VolumeView::default()
        });
        sample
    }

    /// 50 nodes and 1,000 apps with 5,000 tasks. Some nodes and apps have failed.
    pub fn large() -> Self {
        let mut sample = Self::default();
        let names: Vec<String> = (1..=50).map(|number| format!("node-{number}")).collect();
        for (index, name) in names.iter().enumerate() {
            sample.add_node(name).reach.host = format!("10.0.0.{}", index + 11);
            let used = Used { cpus_milli: 40 * index as u64, mem_bytes: (30 + index as u64) << 26 };
            sample.usage.nodes.insert(AgentId::new(name), used);
        }
        for number in 0..1000 {
            let nodes: Vec<&str> =
                (0..5).map(|index| &*names[(number * 7 + index * 11) % 50]).collect();
            let id = format!("/team-{:02}/service-{number:03}", number % 40);
            sample.add_app(&id, &nodes);
            match number % 97 {
                1 => sample.task(&id).healthy = Some(false),
                2 if number < 400 => sample.crash(&id, ExitReason::OutOfMemory, ""),
                _ => {}
            }
        }
        sample.unplug("node-17");
        sample
    }

    pub fn add_node(&mut self, name: &str) -> &mut Agent {
        let agent = Agent {
            registry_logins: Vec::new(),
            storage: None,
            level: 0,
            id: AgentId::new(name),
            name: name.into(),
            total: Resources {
                cpus_milli: 4000,
                mem_bytes: 8 << 30,
                disk_bytes: 32 << 30,
                gpus: 0,
            },
            ports: Vec::new(),
            attributes: <_>::default(),
            reachable: true,
            reach: <_>::default(),
            tunnel: None,
        };
        self.state.agents.entry(agent.id.clone()).or_insert(agent)
    }

    pub fn unplug(&mut self, name: &str) {
        self.state.agents.get_mut(&AgentId::new(name)).expect("the node").reachable = false;
        self.state.unreachable_since.insert(AgentId::new(name), EARLIER);
    }

    /// Adds an app with a running task on each of the nodes.
    pub fn add_app(&mut self, id: &str, nodes: &[&str]) -> &mut AppRecord {
        let id = AppId::new(id);
        let resources = Resources { cpus_milli: 30, mem_bytes: 64 << 20, ..Resources::default() };
        for (number, node) in nodes.iter().enumerate() {
            let instance_id = InstanceId::compose(&id, &format!("a4{number}f09"));
            let mut task = Task::staging(instance_id.task(1), AgentId::new(*node), node, EARLIER);
            (task.state, task.resources, task.ports) =
                (TaskState::Running, resources, vec![31_000]);
            let instance = Instance::waiting(instance_id.clone(), id.clone(), EARLIER, EARLIER);
            self.state.instances.insert(instance_id, Instance { task: Some(task), ..instance });
        }
        let instances = nodes.len() as u32;
        let app = App { version: EARLIER, instances, resources, ..App::with_defaults(id.clone()) };
        self.state.apps.entry(id).or_insert(AppRecord::new(app))
    }

    /// Adds a deployment of an app whose canary is in this phase.
    pub fn add_canary(&mut self, id: &str, phase: RolloutPhase) {
        let (app_id, app) = (AppId::new(id), self.record(id).app.clone());
        let rollout = Rollout {
            kind: RolloutKind::Canary { count: 1 },
            phase,
            stable: EARLIER,
            stable_instances: app.instances,
            rollback_after_ms: None,
            deadline: None,
            stable_delay: LaunchDelay::default(),
        };
        let restart =
            DeploymentAction { kind: ActionKind::Restart, app_id: app_id.clone(), pod: false };
        let group = Group { apps: [(app_id.clone(), app)].into(), ..Group::default() };
        let deployment = Deployment {
            id: DeploymentId::new("canary"),
            version: NOW,
            plan: Plan { steps: vec![Step { actions: vec![restart] }] },
            current_step: 0,
            original: group.clone(),
            target: group,
            rollouts: [(app_id, rollout)].into(),
            image_waits: <_>::default(),
            rollback_of: None,
        };
        self.state.deployments.insert(deployment.id.clone(), deployment.into());
    }

    pub fn record(&mut self, id: &str) -> &mut AppRecord {
        self.state.apps.get_mut(&AppId::new(id)).expect("the app")
    }

    /// Returns the app's first instance.
    pub fn instance(&mut self, id: &str) -> &mut Instance {
        self.state
            .instances
            .get_mut(&InstanceId::compose(&AppId::new(id), "a40f09"))
            .expect("an instance")
    }

    pub fn task(&mut self, id: &str) -> &mut Task {
        self.instance(id).task.as_mut().expect("a task")
    }

    fn add_exit(&mut self, id: &str, reason: ExitReason, output: &str) {
        let Task { id: task_id, agent_id, host, .. } = self.task(id).clone();
        self.record(id).exits.push(TaskExit {
            task_id,
            agent_id,
            host,
            state: TaskState::Failed,
            message: output.into(),
            exit_code: Some(1),
            started_at: None,
            at: NOW,
            restarts: 0,
            last_output: output.into(),
            reason: Some(reason),
        });
    }

    /// Ends the app's first task for the third time, so that it waits for a restart.
    pub fn crash(&mut self, id: &str, reason: ExitReason, output: &str) {
        self.add_exit(id, reason, output);
        let task = self.instance(id).task.take().expect("a task");
        let record = self.record(id);
        record.failures.insert(task.agent_id, Failures { count: 3, last: NOW });
        record.delay = LaunchDelay { delay_ms: 40_000, until: NOW.plus_ms(40_000) };
    }

    /// Renders a URL without its `/ui/`, for a user with one role in a group.
    pub fn page(&self, url: &str, language: Language, (group, role): (&str, Role)) -> Page {
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = pairs.map(|(key, value)| (key.into(), value.into())).collect();
        let permissions = Permissions::from([(GroupId::new(group), role)]);
        let state = self.state.filtered_for(&permissions);
        let mut alerts = derived_alerts(&state, &[], NOW.into());
        alerts.retain(|alert| alert.kind != AlertKind::NodeDisconnected);
        let snapshot = ClusterSnapshot {
            alerts: &alerts,
            frameworks: &[],
            roles: &[],
            state: &state,
            unfiltered: &self.state,
            leader: None,
            offers: &[],
            usage: &self.usage,
            events: &self.events,
            networks: &self.networks,
            volumes: &self.volumes,
            now: NOW,
        };
        let user = Some(("joe", &permissions));
        bramble_ui::render(
            snapshot,
            Request {
                path,
                query: &query,
                host: "pi-1",
                language,
                user,
                needs_setup: false,
                session: None,
            },
        )
    }

    /// Renders a URL in English, for an administrator.
    pub fn html(&self, url: &str) -> String {
        self.page(url, Language::English, ("/", Role::Admin)).html
    }
}

/// Adds a job with a past run, and a job that depends on it.
fn add_jobs(state: &mut State, text: &str) {
    let schedule =
        Schedule { rule: Rule::Cron("0 3 * * *".into()), zone: text.into(), times: None };
    let parents = Trigger::Parents([JobName::new("nightly")].into());
    for (name, trigger) in [("nightly", Trigger::Schedule(schedule)), ("report", parents)] {
        let mut job = Job::new(JobName::new(name), trigger, App::with_defaults(AppId::new("/x")));
        (job.command, job.description) = (text.into(), text.into());
        let run = PastRun {
            reason: None,
            instance_id: InstanceId::new("@jobs_x.instance-1"),
            cause: Cause::Parents,
            due: Time(5),
            started: Some(Time(6)),
            ended: Time(7),
            outcome: Outcome::Failed,
            tries: 1,
            processed: 0,
            exit_code: Some(1),
            message: text.into(),
            last: Some((
                TaskId::new("@jobs_x.instance-1._app.1"),
                AgentId::new("pi-1"),
                text.into(),
            )),
        };
        let counts = RunCounts {
            errors: 1,
            errors_since_success: 1,
            last_error: Some(Time(7)),
            ..<_>::default()
        };
        let succeeded_parents = <_>::default();
        let (next, remaining, runs) = (Some(Time(30_000)), None, [run].into());
        let record = JobRecord {
            job,
            next,
            left: remaining,
            counts,
            succeeded_parents,
            runs,
            skips: <_>::default(),
        };
        state.jobs.insert(JobName::new(name), record.into());
    }
}
