//! Lists of tasks, kills, and the queue.

use crate::testing::Node;
use crate::testing::state;
use bramble_core::command::Command;
use bramble_core::model::*;
use bramble_core::scheduler::{Reason, Unplaced};
use serde_json::json;

async fn two_apps() -> Node {
    let node = Node::start().await;
    node.edit(|all| {
        state::add_agent(all);
        state::add_app(all, "/g/web", 3);
        state::add_app(all, "/idle", 0);
        let web = all.apps.get_mut(&AppId::new("/g/web")).unwrap();
        web.app_mut().port_definitions = [10_001, 10_002]
            .map(|port| PortDefinition {
                port,
                protocol: Protocol::Tcp,
                name: None,
                labels: <_>::default(),
            })
            .to_vec();
        state::running(all, "/g/web", "1");
        state::running(all, "/g/web", "2");
        let third = state::running(all, "/g/web", "3").instance().unwrap();
        let third = all.instances.get_mut(&third).unwrap().task.as_mut().unwrap();
        (third.state, third.started_at) = (TaskState::Staging, None);
    });
    node
}

const ONE: &str = "g_web.instance-1._app.1";
const TWO: &str = "g_web.instance-2._app.1";

fn ids(list: &serde_json::Value) -> Vec<String> {
    let tasks = list["tasks"].as_array().unwrap_or_else(|| panic!("{list}"));
    tasks.iter().map(|task| task["id"].as_str().unwrap().to_string()).collect()
}

#[tokio::test]
async fn lists_in_json_and_text() {
    let node = two_apps().await;
    let rows = [
        ("/v2/tasks", 3),
        ("/v2/tasks?status=running", 2),
        ("/v2/tasks?status%5B%5D=Staging", 1),
        ("/v2/tasks?status=running&status=staging", 3),
        ("/v2/tasks?status=nonsense", 3),
        ("/v2/apps/g/web/tasks", 3),
        ("/v2/apps//g/web/tasks/", 3),
        ("/v2/apps/idle/tasks", 0),
        ("/v2/apps/g/*/tasks", 3),
    ];
    for (path, count) in rows {
        assert_eq!(ids(&node.get(path).await.json()).len(), count, "{path}");
    }
    let all = node.get("/v2/tasks").await.json();
    assert_eq!(all["tasks"][0]["servicePorts"], json!([10_001, 10_002]));
    let app_tasks = node.get("/v2/apps/g/web/tasks").await.json();
    assert_eq!(app_tasks["tasks"][0]["servicePorts"], json!([]));
    assert_eq!(node.get("/v2/apps/nope/tasks").await.status, 404);

    let web = "g_web\t10001\tnode1:31000\tnode1:31000\t\ng_web\t10002\t\n";
    for (path, expected) in
        [("/v2/tasks", format!("{web}idle\t \t\n")), ("/v2/apps/g/web/tasks", web.to_string())]
    {
        let text = node.tcp().await.request("GET", path, &[("Accept", "text/plain")], "").await;
        assert_eq!((text.status, text.header("content-type")), (200, "text/plain"));
        assert_eq!(text.text, expected, "{path}");
    }
}

#[tokio::test]
async fn kills_without_scale_keep_the_instance_count() {
    let node = two_apps().await;
    let killed = node.request("DELETE", &format!("/v2/apps/g/web/tasks/{ONE}"), "").await;
    assert_eq!((killed.status, &killed.json()["task"]["id"]), (200, &json!(ONE)));
    let body = format!(r#"{{"ids":["{TWO}","g_web.instance-unknown._app.1"]}}"#);
    let by_ids = node.request("POST", "/v2/tasks/delete", &body).await;
    assert_eq!((by_ids.status, ids(&by_ids.json())), (200, vec![TWO.to_string()]));
    node.store.read(|state| {
        let goals: Vec<Goal> = state.instances.values().map(|i| i.goal).collect();
        assert_eq!(goals, [Goal::Decommissioned, Goal::Decommissioned, Goal::Running]);
        assert_eq!(state.apps[&AppId::new("/g/web")].app.instances, 3);
    });
    let other_host = node.request("DELETE", "/v2/apps/g/web/tasks?host=other", "").await;
    assert_eq!((other_host.status, other_host.text.as_str()), (200, r#"{"tasks":[]}"#));
    let all = node.request("DELETE", "/v2/apps/g/web/tasks?host=*", "").await;
    assert_eq!(ids(&all.json()).len(), 3);
}

#[tokio::test]
async fn kills_with_scale_decommission_the_selected_instances() {
    let node = two_apps().await;
    let response =
        node.request("DELETE", &format!("/v2/apps/g/web/tasks/{ONE}?scale=True"), "").await;
    assert_eq!(response.status, 200, "{}", response.text);
    assert_eq!(response.json()["deploymentId"], response.header("marathon-deployment-id"));
    node.store.read(|state| {
        assert_eq!(state.apps[&AppId::new("/g/web")].app.instances, 2);
        assert_eq!(state.task(&TaskId::new(ONE)).map(|(i, _)| i.goal), Some(Goal::Decommissioned));
    });
    // The deployment of the first kill locks the app: the second kills nothing.
    let body = format!(r#"{{"ids":["{TWO}"]}}"#);
    let locked = node.request("POST", "/v2/tasks/delete?scale=true", &body).await;
    assert_eq!(locked.status, 409);
    let goal =
        |node: &Node| node.store.read(|state| state.task(&TaskId::new(TWO)).map(|(i, _)| i.goal));
    assert_eq!(goal(&node), Some(Goal::Running));
    let forced = node.request("POST", "/v2/tasks/delete?scale=true&force=true", &body).await;
    assert_eq!(forced.status, 200, "{}", forced.text);
    assert_eq!(goal(&node), Some(Goal::Decommissioned));
    node.store.read(|state| assert_eq!(state.apps[&AppId::new("/g/web")].app.instances, 1));
}

#[tokio::test]
async fn invalid_kills_are_rejected() {
    let node = two_apps().await;
    let rows = [
        (
            "DELETE",
            "/v2/apps/g/web/tasks?scale=true&wipe=true",
            "",
            400,
            "You cannot use scale and wipe at the same time.",
        ),
        ("DELETE", "/v2/apps/nope/tasks", "", 404, "App '/nope' does not exist"),
        ("DELETE", "/v2/apps/g/web/tasks/t.1", "", 404, "Task 't.1' does not exist"),
        (
            "DELETE",
            "/v2/apps/idle/tasks/g_web.instance-1._app.1",
            "",
            404,
            "Task 'g_web.instance-1._app.1' does not exist",
        ),
        ("POST", "/v2/tasks/delete", "{", 400, "Invalid JSON"),
        ("POST", "/v2/tasks/delete", r#"{"ids":["x"]}"#, 400, "Invalid task id 'x'."),
    ];
    for (method, path, body, status, message) in rows {
        let response = node.request(method, path, body).await;
        assert_eq!(response.status, status, "{path}: {}", response.text);
        let text = response.json()["message"].as_str().unwrap().to_string();
        assert!(text.starts_with(message), "{path}: {text}");
    }
    assert!(node.memory.commands.lock().is_empty());
}

fn offer() -> Offer {
    Offer {
        id: "o1".into(),
        agent_id: AgentId::new(state::AGENT),
        hostname: "node1".into(),
        free: Resources { cpus_milli: 500, mem_bytes: 100 * BYTES_PER_MIB, ..<_>::default() },
        ports: vec![PortRange { begin: 31000, end: 31009 }],
        attributes: [("rack".to_string(), "r1".to_string())].into(),
        roles: <_>::default(),
        generation: 1,
        devices: <_>::default(),
        vitals: <_>::default(),
        own_ports: vec![],
        occupied_ports: vec![],
        denied: <_>::default(),
        knows_jobs: true,
        kv: <_>::default(),
        api_port: None,
        tunnels: <_>::default(),
    }
}

#[tokio::test]
async fn the_queue_reports_declined_offers_and_their_resources() {
    let node = Node::start().await;
    assert_eq!(node.get("/v2/queue").await.text, r#"{"queue":[]}"#);
    node.edit(|all| {
        state::add_app(all, "/big", 2);
        let instance_id = state::waiting(all, "/big", "1");
        state::waiting(all, "/big", "2");
        let unplaced = Unplaced {
            instance_id,
            app_id: AppId::new("/big"),
            per_agent: vec![(
                AgentId::new(state::AGENT),
                vec![Reason::InsufficientMemory {
                    need_bytes: 256 * BYTES_PER_MIB,
                    free_bytes: 100 * BYTES_PER_MIB,
                }],
            )],
        };
        let leader_state = node.api.leader_state();
        let mut entries = leader_state.diagnostics.pending_apps();
        let entry = entries.entry(AppId::new("/big")).or_default();
        entry.refuse(&unplaced, &[offer()], Time(7000));
    });
    let item = node.get("/v2/queue?embed=lastUnusedOffers").await.json()["queue"][0].clone();
    assert_eq!((&item["app"]["id"], &item["count"]), (&json!("/big"), &json!(2)));
    assert_eq!(item["since"], "1970-01-01T00:00:02.000Z");
    assert_eq!(item["delay"], json!({ "timeLeftSeconds": 0, "overdue": true }));
    let summary = &item["processedOffersSummary"];
    assert_eq!(
        (&summary["processedOffersCount"], &summary["unusedOffersCount"]),
        (&json!(1), &json!(1))
    );
    assert_eq!(
        summary["rejectSummaryLastOffers"][5],
        json!({ "reason": "InsufficientMemory", "declined": 1, "processed": 1 })
    );
    let unused = &item["lastUnusedOffers"][0];
    assert_eq!(unused["reason"], json!(["InsufficientMemory"]));
    assert_eq!(
        unused["offer"]["resources"][1],
        json!({ "name": "mem", "role": "*", "scalar": 100.0 })
    );
    assert_eq!(
        unused["offer"]["resources"][4]["ranges"],
        json!([{ "begin": 31000, "end": 31009 }])
    );
}

#[tokio::test]
async fn a_delay_is_shown_and_reset() {
    let node = Node::start().await;
    node.edit(|all| {
        state::add_app(all, "/g/a", 1);
        state::waiting(all, "/g/a", "1");
        state::add_app(all, "/b", 1);
        all.now = Time(u64::MAX / 2);
        let until = all.now.plus_ms(3_600_000);
        all.apps.get_mut(&AppId::new("/g/a")).unwrap().delay =
            LaunchDelay { delay_ms: 3_600_000, until };
    });
    let delay = node.get("/v2/queue").await.json()["queue"][0]["delay"].clone();
    assert_eq!(delay["overdue"], false);
    assert!((3000..=3600).contains(&delay["timeLeftSeconds"].as_u64().unwrap()), "{delay}");
    let reset = node.request("DELETE", "/v2/queue//g/a/delay", "").await;
    assert_eq!((reset.status, reset.text.as_str()), (204, ""));
    let last = node.memory.commands.lock().last().cloned();
    assert_eq!(last, Some(Command::ResetDelay { app_id: AppId::new("/g/a") }));
    let not_found = node.request("DELETE", "/v2/queue/b/delay", "").await;
    let text = r#"{"message":"Application /b not found in tasks queue."}"#;
    assert_eq!((not_found.status, not_found.text.as_str()), (404, text));
}
