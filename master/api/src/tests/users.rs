//! Tests of users, passwords, tokens and permissions.

use crate::testing::client::{Client, TestResponse};
use crate::testing::state::{add_app, running};
use crate::testing::{Node, Setup};
use argon2::{Argon2, Params, PasswordHasher};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(super) const JSON: (&str, &str) = ("Content-Type", "application/json");

pub(super) fn basic(name: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}")))
}

/// A request over the local socket, by root.
pub(super) async fn root(
    node: &Node,
    method: &str,
    path: &str,
    body: &serde_json::Value,
) -> TestResponse {
    Client::unix(&node.socket).await.request(method, path, &[JSON], body.to_string()).await
}

/// A request with credentials.
pub(super) async fn with(
    node: &Node,
    login: &str,
    method: &str,
    path: &str,
    body: &str,
) -> TestResponse {
    let headers = [("Authorization", login), JSON];
    Client::tcp(node.http).await.request(method, path, &headers, body.to_string()).await
}

pub(super) async fn node_with_users() -> Node {
    let node = Node::start().await;
    for (name, permissions) in [("joe", json!({"/shop": "operate"})), ("ann", json!({"/": "view"}))]
    {
        let user = json!({"password": format!("{name}-password"), "rights": permissions});
        let response = root(&node, "PUT", &format!("/v1/bramble/users/{name}"), &user).await;
        assert_eq!(response.status, 201, "{response:?}");
        assert!(!response.text.contains("password\":\""), "{response:?}");
    }
    node
}

#[tokio::test]
async fn the_paths_of_admin_router_respond_like_their_targets() {
    let node = node_with_users().await;
    let (app, job) =
        (r#"{"id": "/invalid"}"#, r#"{"name": "a", "command": "true", "schedule": "R//P1D"}"#);
    for (prefix, method, path, body) in [
        ("/marathon", "GET", "/v2/apps?id=a", ""),
        ("/marathon", "POST", "/v2/apps", app),
        ("/service/marathon", "GET", "/ping", ""),
        ("/service/marathon", "DELETE", "/v2/leader", ""),
        ("/service/chronos", "GET", "/scheduler/jobs", ""),
        ("/service/chronos", "POST", "/v1/scheduler/iso8601", job),
    ] {
        for login in [basic("ann", "ann-password"), basic("ann", "wrong")] {
            let (target, alias) = (
                with(&node, &login, method, path, body).await,
                with(&node, &login, method, &format!("{prefix}{path}"), body).await,
            );
            assert!(
                target.status != 404
                    && (alias.status, &alias.text) == (target.status, &target.text),
                "{alias:?} {target:?}"
            );
        }
    }
    let created =
        root(&node, "POST", "/service/marathon/v2/apps", &json!({"id": "a", "cmd": "true"})).await;
    assert_eq!(created.status, 201);
    let location = created.headers["location"].to_str().unwrap();
    assert!(location.ends_with("/service/marathon/v2/apps/a"), "{location}");
    for path in ["/marathon/v1/bramble/users", "/service/chronos/v2/apps", "/marathonv2/apps"] {
        assert_eq!(root(&node, "GET", path, &json!({})).await.status, 404, "{path}");
    }
}

#[tokio::test]
async fn only_administrators_reach_the_backup_job_and_its_data() {
    let node = node_with_users().await;
    let operator = json!({"password": "max-password", "rights": {"/": "operate"}});
    assert_eq!(root(&node, "PUT", "/v1/bramble/users/max", &operator).await.status, 201);
    let job = |name: &str| json!({"name": name, "command": "true", "schedule": "0 4 1 1 *"});
    assert_eq!(
        root(&node, "PUT", "/v1/bramble/jobs/bramble-backup", &job("bramble-backup")).await.status,
        200
    );
    let reader = json!({"id": "/reader", "cmd": "env", "env": {"A": {"secret": "a"}},
        "secrets": {"a": {"source": "bramble-backup/env/RESTIC_PASSWORD"}}});
    let loan = json!({"containerPath": "data", "mode": "RO", "external": {"name": "/etc", "provider": "bramble-loan"}});
    let borrower = json!({"id": "/borrower", "cmd": "true", "container": {"type": "MESOS", "volumes": [loan]}});
    for (method, path, body, status) in [
        ("PUT", "/v1/bramble/jobs/own", job("own"), 200),
        ("PUT", "/v1/bramble/jobs/bramble-backup", job("bramble-backup"), 403),
        (
            "POST",
            "/v1/scheduler/iso8601",
            json!({"name": "bramble-backup", "command": "true", "schedule": "R//P1D"}),
            403,
        ),
        ("POST", "/v1/bramble/jobs/bramble-backup/runs", json!({}), 403),
        ("POST", "/v1/bramble/tasks/@jobs_bramble-backup.instance-1.1/exec?arg=sh", json!({}), 403),
        ("PUT", "/v1/bramble/secrets/bramble-backup/passphrase", json!({"value": "mine"}), 403),
        ("POST", "/v2/apps", reader, 403),
        ("POST", "/v2/apps", borrower, 422),
    ] {
        let response =
            with(&node, &basic("max", "max-password"), method, path, &body.to_string()).await;
        assert_eq!(response.status, status, "{method} {path}: {response:?}");
    }
}

#[tokio::test]
async fn users_change_their_groups_and_see_no_others() {
    let node = node_with_users().await;
    let (joe, ann) = (basic("joe", "joe-password"), basic("ann", "ann-password"));
    let app = |id: &str| json!({"id": id, "cmd": "true"}).to_string();
    for (login, id, status) in
        [(&joe, "/shop/web", 201), (&joe, "/shopping", 403), (&ann, "/shop/db", 403)]
    {
        let response = with(&node, login, "POST", "/v2/apps", &app(id)).await;
        assert_eq!(response.status, status, "{id}: {response:?}");
    }
    assert_eq!(
        root(&node, "POST", "/v2/apps", &json!({"id": "/own", "cmd": "true"})).await.status,
        201
    );
    let ids = |response: TestResponse| {
        let apps = response.json()["apps"].as_array().expect("apps").clone();
        apps.iter().map(|app| app["id"].as_str().expect("an id").to_string()).collect::<Vec<_>>()
    };
    assert_eq!(ids(with(&node, &joe, "GET", "/v2/apps", "").await), ["/shop/web"]);
    assert_eq!(ids(with(&node, &ann, "GET", "/v2/apps", "").await), ["/own", "/shop/web"]);
    let groups = with(&node, &joe, "GET", "/v2/groups", "").await;
    assert!(groups.text.contains("/shop/web") && !groups.text.contains("/own"), "{groups:?}");
    for (method, path, body) in [
        ("DELETE", "/v2/apps/own", ""),
        ("PUT", "/v2/groups/", r#"{"id": "/", "apps": []}"#),
        (
            "PUT",
            "/v2/apps",
            r#"[{"id": "/shop/web", "instances": 2}, {"id": "/own", "instances": 2}]"#,
        ),
        ("DELETE", "/v1/bramble/secrets/other", ""),
        ("GET", "/v2/events", ""),
        ("PUT", "/v1/bramble/users/joe", r#"{"rights": {"/": "admin"}}"#),
        ("GET", "/v1/bramble/backup", ""),
        ("GET", "/v1/bramble/certificates", ""),
        ("GET", "/v1/bramble/tasks/own.instance-1._app.1/logs", ""),
        (
            "POST",
            "/v2/apps",
            r#"{"id": "/shop/x", "cmd": "true", "labels": {"BRAMBLE_CERTIFICATE": "own/tls"}}"#,
        ),
        ("POST", "/v2/groups", r#"{"id": "/other"}"#),
    ] {
        let response = with(&node, &joe, method, path, body).await;
        assert_eq!(response.status, 403, "{method} {path}: {response:?}");
    }
    let group = r#"{"id": "/shop/new", "apps": [{"id": "a", "cmd": "true", "instances": 0}]}"#;
    let created = with(&node, &joe, "POST", "/v2/groups", group).await;
    assert_eq!(created.status, 201, "{created:?}");
    // A secret belongs to the group that prefixes its name.
    let app_with_secret = |secret: &str| {
        json!({"id": "/shop/reads", "cmd": "true", "env": {"PW": {"secret": "pw"}},
            "secrets": {"pw": {"source": secret}}})
        .to_string()
    };
    for (secret, status) in [("db/password", 403), ("shop/password", 201)] {
        let response = with(&node, &joe, "POST", "/v2/apps", &app_with_secret(secret)).await;
        assert_eq!(response.status, status, "{secret}: {response:?}");
    }
    // The app retains secrets that an administrator gave it.
    let definition: serde_json::Value =
        serde_json::from_str(&app_with_secret("db/password")).expect("JSON");
    assert_eq!(root(&node, "PUT", "/v2/apps/shop/reads?force=true", &definition).await.status, 200);
    let scaled = with(&node, &joe, "PUT", "/v2/apps/shop/reads?force=true", r#"{"instances": 2}"#);
    assert_eq!(scaled.await.status, 200);
    // A name prefix never matches tasks in other groups.
    node.edit(|state| {
        add_app(state, "/shopping/cart", 1);
        running(state, "/shopping/cart", "1");
    });
    let exec = "/v1/bramble/tasks/shop/exec?arg=sh";
    let headers =
        [("Authorization", joe.as_str()), ("Connection", "upgrade"), ("Upgrade", "bramble-exec/1")];
    let rejected = Client::tcp(node.http).await.request("POST", exec, &headers, "").await;
    assert_eq!(rejected.status, 404, "{rejected:?}");
    let requesters = node.memory.requesters.lock().clone();
    let requesters: Vec<_> =
        requesters.iter().map(|requesters| requesters.user.as_deref()).collect();
    assert!(requesters.contains(&Some("joe")) && requesters.contains(&None), "{requesters:?}");
}

#[tokio::test]
async fn app_history_records_the_user() {
    let node = node_with_users().await;
    let joe = basic("joe", "joe-password");
    let app = |instances: u32| json!({"id": "/shop/web", "cmd": "true", "instances": instances});
    with(&node, &joe, "POST", "/v2/apps", &app(0).to_string()).await;
    let path = "/v2/apps/shop/web?force=true";
    assert_eq!(root(&node, "PUT", path, &app(3)).await.status, 200);
    assert_eq!(
        with(&node, &joe, "POST", "/v2/apps/shop/web/restart?force=true", "").await.status,
        200
    );
    let history = with(&node, &joe, "GET", "/v1/bramble/history/shop/web", "").await.json();
    let history = |field: &str| {
        let changes = history["changes"].as_array().expect("changes").iter();
        changes.map(|change| change[field].clone()).collect::<Vec<_>>()
    };
    assert_eq!(history("what"), ["restarted", "changed", "created"]);
    assert_eq!(history("user"), [json!("joe"), json!(null), json!("joe")]);
    assert_eq!(history("differs")[1], json!(["instances: 0 -> 3"]));
}

#[tokio::test]
async fn tokens_and_passwords_authenticate_users() {
    let node = node_with_users().await;
    let token = root(&node, "PUT", "/v1/bramble/users/joe/tokens/ci", &json!({"days": 1})).await;
    let token = token.json()["token"].as_str().expect("a token").to_string();
    let whoami = async |login: &str| {
        with(&node, login, "GET", "/v1/bramble/whoami", "").await.json()["user"].clone()
    };
    for login in [
        basic("joe", "joe-password"),
        basic("joe", &token),
        format!("Bearer {token}"),
        format!("token={token}"),
    ] {
        assert_eq!(whoami(&login).await, "joe", "{login}");
    }
    // Root on the host remains trusted even if it sends invalid credentials.
    for login in [basic("joe", "wrong"), basic("ann", &token), "Bearer x".into()] {
        assert!(whoami(&login).await.is_null(), "{login}");
    }
    let password_change = json!({"password": "another-password"}).to_string();
    assert_eq!(
        with(&node, &basic("joe", "joe-password"), "PUT", "/v1/bramble/whoami", &password_change)
            .await
            .status,
        204
    );
    assert_eq!(whoami(&basic("joe", "another-password")).await, "joe");
    let deleted = root(&node, "DELETE", "/v1/bramble/users/joe/tokens/ci", &json!({})).await;
    assert_eq!(deleted.status, 204);
    assert!(whoami(&format!("Bearer {token}")).await.is_null());
    assert_eq!(root(&node, "DELETE", "/v1/bramble/users/joe", &json!({})).await.status, 204);
    assert!(whoami(&basic("joe", "another-password")).await.is_null());
    // A new user with the same name does not inherit the old password.
    let next = json!({"password": "a-third-password", "rights": {"/": "view"}});
    assert_eq!(root(&node, "PUT", "/v1/bramble/users/joe", &next).await.status, 201);
    assert!(whoami(&basic("joe", "another-password")).await.is_null());
    assert_eq!(whoami(&basic("joe", "a-third-password")).await, "joe");
}

#[tokio::test]
async fn the_web_ui_has_a_session_login() {
    let node = node_with_users().await;
    let html = ("Accept", "text/html,application/xhtml+xml");
    let mut client = Client::tcp(node.http).await;
    let form = "user=joe&password=joe-password&next=%2Fui%2Fapps";
    let wrong_form = form.replace("joe-password", "wrong-password");
    let rejected = client.request("POST", "/ui/login", &[html], wrong_form).await;
    assert!(
        rejected.status == 403 && rejected.text.contains("Incorrect username or password"),
        "{rejected:?}"
    );
    let logged_in = client.request("POST", "/ui/login", &[html], form).await;
    assert_eq!(
        (logged_in.status, logged_in.header("location")),
        (303, "/ui/apps"),
        "{logged_in:?}"
    );
    let cookie = logged_in.header("set-cookie").to_string();
    assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"), "{cookie}");
    let cookie = cookie.split(';').next().expect("its value");
    let page = client.request("GET", "/ui/", &[("Cookie", cookie), html], "").await;
    assert!(page.status == 200 && page.text.contains(">joe</span>"), "{page:?}");
    assert!(page.header("content-security-policy").contains("default-src 'none'"));
    // Another site can make a browser send the cookie, but cannot forge the Origin header.
    let app = r#"{"id": "/shop/web", "cmd": "true"}"#;
    for (origin, status) in
        [("", 403), ("http://evil.example", 403), ("http://localhost:8080", 201)]
    {
        let headers = [("Cookie", cookie), JSON, ("Origin", origin)];
        let headers = if origin.is_empty() { &headers[..2] } else { &headers[..] };
        let response = client.request("POST", "/v2/apps", headers, app).await;
        assert_eq!(response.status, status, "{origin}: {response:?}");
    }
    for (path, origin, status) in [
        ("/ui/live/", "http://localhost:8080", 101),
        ("/ui/live/", "http://localhost:8000", 403),
        ("/ui/logs/shop/web", "http://localhost:8080", 101),
        ("/ui/logs/bank/web", "http://localhost:8080", 404),
    ] {
        let upgrade =
            [("Connection", "Upgrade"), ("Upgrade", "websocket"), ("Sec-WebSocket-Key", "a2V5")];
        let headers = [&upgrade[..], &[("Cookie", cookie), ("Origin", origin)]].concat();
        let response = Client::tcp(node.http).await.open("GET", path, &headers, "").await;
        assert_eq!(response.status(), status, "{path} from {origin}");
    }
    let origin = ("Origin", "http://localhost:8080");
    let logout = client.request("POST", "/ui/logout", &[("Cookie", cookie), origin], "").await;
    assert_eq!(logout.status, 303, "{logout:?}");
    let whoami = client.request("GET", "/v1/bramble/whoami", &[("Cookie", cookie)], "").await;
    assert!(whoami.json()["user"].is_null());
}

#[tokio::test]
async fn the_setup_code_creates_exactly_one_user() {
    let node = Node::start().await;
    let code = async || root(&node, "POST", "/v1/bramble/first-user", &json!({})).await;
    let first = code().await.json()["code"].as_str().expect("a code").to_string();
    assert_eq!(code().await.json()["code"], json!(first), "the setup code is stable");
    let mut client = Client::tcp(node.http).await;
    let login_page = client.request("GET", "/ui/login", &[], "").await;
    assert!(
        login_page.text.contains("/ui/first-user") && !login_page.text.contains(&first),
        "{login_page:?}"
    );
    let typed_code = format!("{}-{}", first[..4].to_lowercase(), &first[4..]);
    for (code, password, status) in [
        ("AAAA-AAAA", "long enough", 403),
        (typed_code.as_str(), "short", 403),
        (typed_code.as_str(), "long enough", 303),
        (typed_code.as_str(), "long enough", 403),
    ] {
        let password = password.replace(' ', "+");
        let login_page = format!("code={code}&user=ann&password={password}");
        let response = client.request("POST", "/ui/first-user", &[], login_page).await;
        assert_eq!(response.status, status, "{code} {password}: {response:?}");
    }
    let whoami = with(&node, &basic("ann", "long enough"), "GET", "/v1/bramble/whoami", "").await;
    assert_eq!(whoami.json(), json!({"user": "ann", "rights": {"/": "admin"}}));
    assert_eq!(code().await.status, 409);
    let login_page = client.request("GET", "/ui/login", &[], "").await;
    assert!(login_page.text.contains("action=\"/ui/login\""), "{login_page:?}");
}

#[tokio::test]
async fn a_chosen_setup_code_or_its_hash_creates_the_first_user() {
    // From crypt(3).
    let hash = "$y$j75$abcdefghijklmnop1234A.$xySnsZx6A2sNJZd.QB94YhFcEe55n99D9D5AU7IE3GC";
    for chosen in ["thorny berries", hash] {
        let node = Node::set_up(Setup { setup_code: Some(chosen), ..Setup::default() }).await;
        let mut client = node.tcp().await;
        assert!(client.request("GET", "/ui/login", &[], "").await.text.contains("/ui/first-user"));
        for (code, status) in
            [("", 403), (hash, 403), ("thorny+berries", 303), ("thorny+berries", 403)]
        {
            let form = format!("code={code}&user=ann&password=ann-password");
            let response = client.request("POST", "/ui/first-user", &[], form).await;
            assert_eq!(response.status, status, "{code}: {response:?}");
        }
    }
}

/// The headers of a browser that reaches the node over HTTP by its name.
const BROWSER: [(&str, &str); 2] = [("Host", "pi-1.local:8080"), ("Accept", "text/html")];

#[tokio::test]
async fn forms_on_http_pages_lead_to_a_link_instead_of_a_redirect_to_https() {
    let node = Node::set_up(Setup { https: true, ..Setup::default() }).await;
    let user = json!({"password": "ann-password", "rights": {"/": "view"}});
    assert_eq!(root(&node, "PUT", "/v1/bramble/users/ann", &user).await.status, 201);
    let mut client = node.tcp().await;
    // The login, logout and search forms end at these pages.
    for path in ["/ui/", "/ui/login", "/ui/apps?q=web"] {
        let url = format!("https://pi-1.local:8080{path}");
        let from = |referer| [&BROWSER[..], &[("Referer", referer)]].concat();
        let page = client.request("GET", path, &from("http://pi-1.local:8080/ui/"), "").await;
        assert!(page.status == 200 && page.text.contains(&format!("href=\"{url}\"")), "{page:?}");
        for headers in [BROWSER.to_vec(), from("http://wiki.lan/")] {
            let response = client.request("GET", path, &headers, "").await;
            assert_eq!((response.status, response.header("location")), (303, url.as_str()));
        }
    }
}

#[tokio::test]
async fn invalid_users_are_rejected_with_the_reason() {
    let node = Node::start().await;
    let put = async |name: &str, body: serde_json::Value| {
        root(&node, "PUT", &format!("/v1/bramble/users/{name}"), &body).await
    };
    let valid = json!({"password": "long enough", "rights": {"/": "view"}});
    for (name, body, expected) in [
        ("a:b", valid.clone(), "invalid name"),
        ("joe", json!({"password": "short", "rights": {"/": "view"}}), "8 characters"),
        ("joe", json!({"password": "long enough"}), "rights"),
        ("joe", json!({"password": "hidden-word", "right": 1}), "operate"),
        ("joe", json!({"rights": {"/a b": "view"}}), "invalid group"),
        ("joe", json!({"rights": {"/": "root"}}), "operate"),
    ] {
        let response = put(name, body).await;
        assert_eq!(response.status, 422, "{response:?}");
        assert!(
            response.text.contains(expected) && !response.text.contains("hidden-word"),
            "{response:?}"
        );
    }
    assert_eq!(put("joe", valid).await.status, 201);
}

#[tokio::test]
async fn a_client_that_times_out_during_the_password_check_succeeds_later() {
    let node = node_with_users().await;
    let joe = basic("joe", "joe-password");
    // Verifying a hash with this many passes takes longer than the client waits. Identifying the
    // local client must not, even on a busy host with a large socket table.
    let slow = Argon2::from(Params::new(19 * 1024, 150, 1, None).unwrap());
    let hash = slow.hash_password(b"joe-password").unwrap().to_string();
    node.edit(|state| state.users.get_mut("joe").unwrap().password = Some(hash));
    let client_timeout = Duration::from_millis(400);
    for _ in 0..300 {
        let result = timeout(client_timeout, with(&node, &joe, "GET", "/v2/apps", "")).await;
        if let Ok(response) = result {
            return assert_eq!(response.status, 200, "{response:?}");
        }
        sleep(client_timeout).await;
    }
    panic!("the login never succeeds");
}

#[tokio::test]
async fn volumes_are_protected_by_the_permissions_of_their_group() {
    const VOLUMES: &str = "/v1/bramble/volumes";
    let node = node_with_users().await;
    let (joe, ann) = (basic("joe", "joe-password"), basic("ann", "ann-password"));
    assert_eq!(root(&node, "POST", VOLUMES, &json!({"name": "payroll"})).await.status, 201);
    for (group, status) in [("/", 403), ("/shop", 201)] {
        let volume = json!({"name": "cart", "group": group}).to_string();
        assert_eq!(with(&node, &joe, "POST", VOLUMES, &volume).await.status, status, "{group}");
    }
    for (login, count) in [(&joe, 1), (&ann, 2)] {
        let listed = with(&node, login, "GET", VOLUMES, "").await.json();
        assert_eq!(listed.as_array().unwrap().len(), count, "{listed}");
        for (method, path, body) in [
            ("GET", "/archive", ""),
            ("PUT", "/archive", ""),
            ("POST", "/snapshots", ""),
            ("DELETE", "/snapshots/1.1", ""),
            ("POST", "/rollback", r#"{"snapshot": "1.1"}"#),
            ("PATCH", "", r#"{"size": "1G"}"#),
            ("DELETE", "?force=true", ""),
        ] {
            let path = format!("{VOLUMES}/payroll{path}");
            let response = with(&node, login, method, &path, body).await;
            assert_eq!(response.status, 403, "{method} {path}: {response:?}");
        }
    }
    for (volume, status) in [("payroll", 403), ("cart", 201)] {
        let mount = json!({"containerPath": "data", "mode": "RO", "external": {"name": volume}});
        let container = json!({"type": "MESOS", "volumes": [mount]});
        let app = json!({"id": "/shop/web", "cmd": "true", "container": container}).to_string();
        let response = with(&node, &joe, "POST", "/v2/apps", &app).await;
        assert_eq!(response.status, status, "{volume}: {response:?}");
    }
}

#[tokio::test]
async fn a_token_is_revoked_with_all_that_derive_from_it() {
    let node = node_with_users().await;
    let bearer = |body: serde_json::Value| format!("Bearer {}", body["token"].as_str().unwrap());
    let (own, of_joe) = ("/v1/bramble/whoami/tokens", "/v1/bramble/users/joe/tokens");
    let other = bearer(root(&node, "PUT", &format!("{of_joe}/other"), &json!({})).await.json());
    let mut token = bearer(root(&node, "PUT", &format!("{of_joe}/ci"), &json!({})).await.json());
    for name in ["second", "third"] {
        token = bearer(with(&node, &token, "PUT", &format!("{own}/{name}"), "{}").await.json());
    }
    for name in ["second", "ci"] {
        assert_eq!(with(&node, &token, "DELETE", &format!("{own}/{name}"), "").await.status, 204);
    }
    assert_eq!(
        with(&node, &other, "DELETE", &format!("{own}/ci?derived=true"), "").await.status,
        204
    );
    let left = with(&node, &other, "GET", own, "").await.json();
    assert_eq!(
        Vec::from_iter(left["tokens"].as_array().unwrap().iter().map(|token| &token["name"])),
        ["other"]
    );
}
