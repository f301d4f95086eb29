//! Tests that render the web UI's views from sample states.

use super::*;
use bramble_core::model::{
    Agent, App, AppRecord, Cause, Instance, InstanceId, Job, JobRecord, Outcome, PastRun,
    Resources, Rule, Schedule, Task, TaskId, TaskState, Trigger,
};

/// A name that would inject HTML if it were not escaped.
const HOSTILE: &str = "</td><script>alert('1')</script>&\"\u{202e}";

fn state(name: &str) -> State {
    let mut state = State::default();
    let id = AppId::new("/shop/web");
    let mut app = App { version: Time(5), instances: 2, ..App::with_defaults(id.clone()) };
    app.labels.insert(name.into(), name.into());
    app.cmd = Some(name.into());
    state.apps.insert(id.clone(), AppRecord::new(app));
    let total = Resources { cpus_milli: 4000, mem_bytes: 1 << 30, disk_bytes: 1 << 33, gpus: 0 };
    for node_name in ["pi-1", name] {
        let agent = Agent {
            id: AgentId::new(node_name),
            name: node_name.into(),
            total,
            ports: Vec::new(),
            attributes: [(name.to_string(), name.to_string())].into(),
            reachable: node_name == "pi-1",
            reach: Default::default(),
            tunnel: None,
        };
        state.agents.insert(agent.id.clone(), agent);
    }
    for (number, healthy) in [(1, Some(true)), (2, Some(false))] {
        let instance_id = InstanceId::new(format!("shop_web.instance-{number}"));
        let mut instance = Instance::waiting(instance_id.clone(), id.clone(), Time(5), Time(6));
        let task_id = TaskId::new(format!("shop_web.instance-{number}._app.1"));
        let mut task = Task::staging(task_id, AgentId::new("pi-1"), "pi-1", Time(6));
        (task.state, task.healthy, task.message) = (TaskState::Running, healthy, name.into());
        task.ports = vec![31_000];
        instance.task = Some(task);
        state.instances.insert(instance_id, instance);
    }
    add_jobs(&mut state, name);
    state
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
        let (counts, succeeded_parents) = Default::default();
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

fn render_as_admin(state: &State, path: &str, language: Language) -> Option<String> {
    let vitals = BTreeMap::new();
    let snapshot = ClusterSnapshot {
        state,
        unfiltered: state,
        leader: None,
        offers: &[],
        vitals: &vitals,
        now: Time(20_000),
    };
    let permissions = Permissions::from([(bramble_core::model::GroupId::root(), Role::Admin)]);
    render_with_permissions(snapshot, path, language, &permissions)
}

fn render_with_permissions(
    snapshot: ClusterSnapshot<'_>,
    path: &str,
    language: Language,
    permissions: &Permissions,
) -> Option<String> {
    let request = Request {
        path,
        search: "",
        page: 1,
        host: "pi-1.local",
        texts: language.texts(),
        user: Some(("joe", permissions)),
    };
    view(snapshot, request).map(|view| frame(&view, request, "1"))
}

#[test]
fn each_view_shows_its_content() {
    let state = state("rack");
    for (path, parts) in [
        ("", &["/ui/apps/shop/web", "pi-1", "unreachable", "unhealthy", "&#10005;"][..]),
        ("apps", &["rack=rack", "2 of 2", "/ui/apps?q=/shop/"]),
        ("apps/shop/web", &["data-path=\"/v2/apps/shop/web\"", "31000", "unhealthy", "Destroy"]),
        ("apps/shop/web", &["/ui/terminal/shop_web.instance-1._app.1", "web-shop.marathon.mesos"]),
        ("jobs", &["/ui/jobs/nightly", "0 3 * * *", "Run now", "data-method=\"PUT\"", "<rect"]),
        (
            "jobs/nightly",
            &["after other jobs", "Disable", "/ui/jobs/report", "&quot;schedule&quot;"],
        ),
        ("machines", &["rack:rack", "/ui/part/join"]),
        ("machines/pi-1", &["/drain", "/v1/bramble/nodes/pi-1", "/shop/web"]),
        ("deployments", &["No active deployments."]),
        ("create", &["data-at=\"cmd\"", "name=\"json\"", "/ui/create.js"]),
        ("images", &["/ui/part/images", "type=\"file\""]),
        ("volumes", &["/ui/part/volumes"]),
        ("secrets", &["/v1/bramble/secrets/{name}"]),
        ("events", &["id=\"events\""]),
        ("settings", &["/v1/bramble/users/{name}", "/ui/backup"]),
        ("terminal/shop_web.instance-1._app.1", &["/ui/terminal.js", "/ui/apps/shop/web"]),
    ] {
        let html = render_as_admin(&state, path, Language::English).expect("a view");
        for part in parts {
            assert!(html.contains(part), "{path}: no {part} in {html}");
        }
    }
    for path in ["x", "apps/none", "machines/x", "terminal"] {
        assert!(render_as_admin(&state, path, Language::English).is_none(), "{path}");
    }
    let korean = render_as_admin(
        &state,
        "machines",
        Language::from_accept_language("ko-KR,ko;q=0.9,en;q=0.8"),
    )
    .expect("a view");
    assert!(korean.contains("<html lang=\"ko\">") && korean.contains("노드"));
}

#[test]
fn buttons_are_hidden_without_permission() {
    let state = state("rack");
    let vitals = BTreeMap::new();
    let snapshot = ClusterSnapshot {
        state: &state,
        unfiltered: &state,
        leader: None,
        offers: &[],
        vitals: &vitals,
        now: Time(5),
    };
    let permissions =
        |role| Permissions::from([(bramble_core::model::GroupId::new("/shop"), role)]);
    for (role, path, buttons) in [
        (Role::View, "apps/shop/web", false),
        (Role::Operate, "apps/shop/web", true),
        (Role::Operate, "machines/pi-1", false),
    ] {
        let html = render_with_permissions(snapshot, path, Language::English, &permissions(role))
            .expect("a view");
        assert_eq!(html.contains("data-method"), buttons, "{path}: {html}");
    }
}

#[test]
fn long_lists_are_paginated() {
    let mut state = state("rack");
    for number in 0..250 {
        let id = AppId::new(format!("/many/app-{number:03}"));
        state.apps.insert(id.clone(), AppRecord::new(App::with_defaults(id)));
    }
    let vitals = BTreeMap::new();
    let snapshot = ClusterSnapshot {
        state: &state,
        unfiltered: &state,
        leader: None,
        offers: &[],
        vitals: &vitals,
        now: Time(5),
    };
    let rows = |search: &str, page: usize| {
        let texts = Language::English.texts();
        let request = Request { path: "apps", search, page, host: "pi", texts, user: None };
        let html = view(snapshot, request).expect("a view").html;
        (html.matches("<tr><td>").count(), html.contains("Next"))
    };
    assert_eq!([1, 3, 9].map(|page| rows("", page)), [(100, true), (51, false), (51, false)]);
    assert_eq!(rows("/many/ app-24", 1), (10, false));
    assert_eq!(rows("RACK=rack", 1), (1, false));
    assert_eq!(rows("nothing", 1), (0, false));
}

#[test]
fn names_are_escaped() {
    let state = state(HOSTILE);
    for path in ["", "apps", "apps/shop/web", "machines", "machines/pi-1", "jobs", "jobs/nightly"] {
        let html = render_as_admin(&state, path, Language::English).expect("a view");
        assert!(!html.contains("<script>") && !html.contains('\u{202e}'), "{path}: {html}");
        assert!(html.contains("&lt;script&gt;"), "{path}");
    }
    for first in [false, true] {
        let error = Some((HOSTILE, HOSTILE));
        let form = login(Language::English.texts(), LoginForm { next: HOSTILE, error, first });
        assert!(!form.contains("<script>a") && form.contains("wrong"));
        assert_eq!(form.contains("name=\"code\""), first);
    }
}
