//! Users work with the cluster from another host.

use bramble_tests::{Node, e2e, succeed};
use std::io::Write;
use std::process::{Output, Stdio};

const ADDRESS: &str = "10.97.0.1";
const PASSWORD: &str = "joe-password";

/// Runs a command as a remote user, who has a home directory but no node.
fn run_remotely(node: &Node, arguments: &[&str], input: &str) -> Output {
    let mut command = node.inside(&bramble_tests::bramble().display().to_string());
    command.args(arguments).args(["--run-dir", "/nowhere"]);
    command.env("HOME", node.root().join("home")).env_remove("XDG_CONFIG_HOME");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    // It may end without reading.
    let _ = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
    child.wait_with_output().expect("the process exits")
}

fn combined_output(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

#[e2e(slots = 2, seconds = 20)]
fn a_login_follows_the_api_to_its_new_port() {
    let mut node = Node::builder().prepare();
    node.connect(&format!("{ADDRESS}/24"));
    node.up();
    assert!(
        node.bramble_with_input(&["user", "create", "joe", "admin"], PASSWORD.as_bytes())
            .status
            .success()
    );
    let (url, fingerprint) =
        (format!("https://{ADDRESS}:8080"), node.succeeds(&["ca", "--fingerprint"]));
    let remotely = |arguments: &[&str]| {
        let output = run_remotely(&node, arguments, PASSWORD);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        combined_output(&output)
    };
    remotely(&["login", &url, "--user", "joe", "--fingerprint", fingerprint.trim()]);
    for port in ["8880", "9123"] {
        node.succeeds(&["settings", &format!("api-port={port}")]);
        // Another port than the usual two is found by mDNS, which the node announces soon after its start.
        let found = bramble_tests::eventually("the API", || {
            let output = run_remotely(&node, &["app", "ls"], "");
            output.status.success().then(|| combined_output(&output))
        });
        assert!(found.contains(&format!("the API has moved to {ADDRESS}:{port}")), "{found}");
    }
    remotely(&["settings", "api-port=9124"]);
    assert!(!remotely(&["app", "ls"]).contains("moved"));
}

#[e2e(slots = 2, seconds = 20)]
fn a_user_logs_in_from_another_host() {
    let mut node = Node::builder().prepare();
    node.connect(&format!("{ADDRESS}/24"));
    node.up();
    let url = format!("https://{ADDRESS}:8080");
    let added = node.bramble_with_input(&["user", "create", "joe", "operate"], PASSWORD.as_bytes());
    assert!(added.status.success(), "{added:?}");

    let ca_fingerprint = succeed(node.command(&["ca", "--fingerprint"]));
    let login = |fingerprint: &str, password: &str| {
        let args = ["login", &url, "--user", "joe", "--fingerprint", fingerprint];
        run_remotely(&node, &args, password)
    };
    let (rest, last) = ca_fingerprint.trim().split_at(ca_fingerprint.trim().len() - 1);
    let wrong_fingerprint =
        login(&format!("{rest}{}", if last == "0" { "1" } else { "0" }), PASSWORD);
    assert!(
        combined_output(&wrong_fingerprint).contains("CA fingerprint mismatch"),
        "{wrong_fingerprint:?}"
    );
    let wrong_password = login(ca_fingerprint.trim(), "wrong-password");
    assert!(
        combined_output(&wrong_password).contains("invalid user name, password or token"),
        "{wrong_password:?}"
    );
    let logged_in = login(ca_fingerprint.trim(), PASSWORD);
    assert!(logged_in.status.success(), "{logged_in:?}");

    // Every command works remotely, with the user's permissions.
    let app = r#"{"id": "/web", "cmd": "sleep 1000", "cpus": 0.1, "mem": 16}"#;
    let deployed = run_remotely(&node, &["deploy", "-", "--wait"], app);
    assert!(deployed.status.success(), "{deployed:?}");
    assert!(combined_output(&run_remotely(&node, &["app", "ls"], "")).contains("/web"));
    let error = combined_output(&run_remotely(&node, &["user", "rm", "ann"], ""));
    assert!(error.contains("needs the 'admin' role on /"), "{error}");

    // Jobs belong to no group, so the error names the permission that would cover them.
    let added =
        node.bramble_with_input(&["user", "create", "sam", "operate:/shop"], b"sam-password");
    assert!(added.status.success(), "{added:?}");
    let job = r#"{"name": "report", "command": "true", "schedule": "R//P1D"}"#;
    let mut curl = node.inside("curl");
    curl.args([
        "-sSk",
        "-u",
        "sam:sam-password",
        "-H",
        "Content-Type: application/json",
        "-d",
        job,
    ]);
    curl.arg(format!("{url}/v1/scheduler/iso8601"));
    let error = succeed(curl);
    assert!(error.contains("'operate' role on /") && !error.contains("@jobs"), "{error}");

    // Users manage their own tokens, which do not outlast the login unless they give the password.
    let limited =
        combined_output(&run_remotely(&node, &["user", "token", "joe", "ci", "--permanent"], ""));
    assert!(limited.contains("expires with your login"), "{limited}");
    let long_lived =
        run_remotely(&node, &["user", "token", "joe", "cd", "--confirm-password"], PASSWORD);
    assert!(long_lived.status.success() && long_lived.stderr.is_empty(), "{long_lived:?}");
    assert!(run_remotely(&node, &["user", "rm-token", "joe", "ci"], "").status.success());
    let listing = combined_output(&run_remotely(&node, &["user", "ls"], ""));
    assert!(
        listing.contains("cd (until") && listing.contains("login-") && !listing.contains("ci ("),
        "{listing}"
    );

    // Marathon clients use basic authentication over HTTPS, or with the setting over HTTP.
    node.succeeds(&["settings", "allow-http-credentials=true"]);
    let ca = node.root().join("ca.pem");
    std::fs::write(&ca, succeed(node.command(&["ca"]))).expect("the file is written");
    let user = format!("joe:{PASSWORD}");
    for url in [format!("http://{ADDRESS}:8080/v2/apps"), format!("{url}/v2/apps")] {
        let mut curl = node.inside("curl");
        curl.args(["-sSf", "-u", &user, "--cacert"]).arg(&ca).arg(&url);
        assert!(succeed(curl).contains("/web"), "{url}");
    }
    // Browsers are redirected to HTTPS; other clients are not.
    let mut browser = node.inside("curl");
    browser.args(["-sS", "-H", "Accept: text/html", "-w", "%{http_code} %{redirect_url}"]);
    browser.arg(format!("http://{ADDRESS}:8080/ui/apps"));
    assert_eq!(succeed(browser), format!("303 {url}/ui/apps"));

    // The CA is rotated, and the previous CA vouches for the new one.
    let next = node.root().join("next.pem");
    let mut openssl = node.inside("openssl");
    openssl.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]);
    openssl.args(["-nodes", "-days", "99", "-subj", "/O=Home/CN=Another authority", "-keyout"]);
    openssl.arg(&next).arg("-out").arg(node.root().join("certificate.pem"));
    succeed(openssl);
    let certificate = std::fs::read(node.root().join("certificate.pem")).expect("a certificate");
    let pair = [certificate, std::fs::read(&next).expect("a key")].concat();
    let invalid_put =
        node.bramble_with_input(&["secret", "create", "https-authority", "-"], b"no authority");
    assert!(
        !invalid_put.status.success() && combined_output(&invalid_put).contains("PEM"),
        "{invalid_put:?}"
    );
    let valid_put = node.bramble_with_input(&["secret", "create", "https-authority", "-"], &pair);
    assert!(valid_put.status.success(), "{valid_put:?}");
    let login = || std::fs::read_to_string(node.root().join("home/.config/bramble/logins.json"));
    let before = login().expect("a login");
    for _ in 0..2 {
        assert!(combined_output(&run_remotely(&node, &["app", "ls"], "")).contains("/web"));
        assert_ne!(login().expect("a login"), before, "the login stores the new CA");
    }

    // Scripts use a token instead of a login.
    let token = succeed(node.command(&["user", "token", "joe", "ci"]));
    let fingerprint = succeed(node.command(&["ca", "--fingerprint"]));
    assert_ne!(fingerprint, ca_fingerprint);
    for (fingerprint, should_succeed) in [(&fingerprint, true), (&ca_fingerprint, false)] {
        let mut command = node.inside(&bramble_tests::bramble().display().to_string());
        command
            .args(["app", "ls", "--url", &url])
            .env("HOME", "/nowhere")
            .env_remove("XDG_CONFIG_HOME");
        command.env("BRAMBLE_TOKEN", token.trim()).env("BRAMBLE_FINGERPRINT", fingerprint.trim());
        let output = command.output().expect("it runs");
        assert_eq!(output.status.success(), should_succeed, "{output:?}");
        assert_eq!(combined_output(&output).contains("/web"), should_succeed, "{output:?}");
    }

    let out = run_remotely(&node, &["logout"], "");
    assert!(out.status.success(), "{out:?}");
    let users = succeed(node.command(&["user", "ls"]));
    assert!(users.contains("joe") && !users.contains("login-"), "{users}");
}

#[e2e]
fn an_open_api_does_not_let_anonymous_clients_become_administrators() {
    let mut node = Node::builder().arg("--open-api").prepare();
    node.connect(&format!("{ADDRESS}/24"));
    node.up();
    let added = node.bramble_with_input(&["user", "create", "joe", "admin"], PASSWORD.as_bytes());
    assert!(added.status.success(), "{added:?}");
    let status = |method: &str, path: &str, credentials: &[&str]| {
        let mut curl = node.inside("curl");
        curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "-X", method, "-d", "{}"]);
        curl.args(["-H", "Content-Type: application/json"]).args(credentials);
        curl.arg(format!("http://{ADDRESS}:8080/v1/bramble/users/{path}"));
        succeed(curl)
    };
    for path in ["new", "joe", "joe/tokens/ci"] {
        for method in ["PUT", "DELETE"] {
            assert_eq!(status(method, path, &[]), "403", "{method} {path}");
            assert_eq!(status(method, path, &["-u", "joe:wrong"]), "403", "{method} {path}");
        }
    }
    assert_eq!(status("PUT", "joe/tokens/ci", &["-u", &format!("joe:{PASSWORD}")]), "201");
}

#[e2e]
fn an_operator_cannot_choose_the_image_of_a_system_workload() {
    let node = Node::builder().start();
    node.succeeds(&["user", "create", "joe", "operate", "--no-password"]);
    let token = node.succeeds(&["user", "token", "joe", "laptop"]);
    let fingerprint = node.succeeds(&["ca", "--fingerprint"]);
    for (name, is_allowed) in [("restic/restic:0.18.1", false), ("other", true)] {
        let mut load = node.inside(&bramble_tests::bramble().display().to_string());
        load.args(["image", "load"])
            .arg(bramble_tests::BusyboxImage::new(name, &["true"]).save(node.root()));
        load.envs([
            ("BRAMBLE_URL", "https://localhost:8080"),
            ("BRAMBLE_TOKEN", token.trim()),
            ("BRAMBLE_FINGERPRINT", fingerprint.trim()),
        ]);
        let output = load.output().unwrap();
        assert_eq!(output.status.success(), is_allowed, "{output:?}");
    }
    assert!(!node.succeeds(&["image", "ls"]).contains("restic"));

    let hook = r#"{"instances": 0, "container": {"docker": {"image": "other"}},
        "env": {"KEY": {"secret": "s"}}, "secrets": {"s": {"source": "acme-dns"}}}"#;
    let schedule = r#"{"repository": "rest:http://nas/", "image": "other", "passphrase": "a long passphrase",
        "environment": {"RESTIC_PASSWORD": "thorny"}, "plainVolumes": "live"}"#;
    for (method, path, body) in
        [("PUT", "/v2/apps/hook", hook), ("PATCH", "/v1/bramble/backups/schedule", schedule)]
    {
        let refusal = node.api(method, path, Some(body)).expect(403).json().to_string();
        assert!(refusal.contains("not an administrator has loaded it"), "{refusal}");
    }
    node.load(&bramble_tests::BusyboxImage::new("other", &["true"]));
    node.api("PUT", "/v2/apps/hook", Some(hook)).expect(201);
}

#[e2e]
fn a_system_workload_does_not_run_an_image_that_outlived_its_removal() {
    const IMAGE: &str = "127.0.0.1:1/hook";
    let node = Node::builder().start();
    let mut second = node.add_joined_agent(&node, "second", "127.0.0.1:7443", &[]);
    let image = bramble_tests::BusyboxImage::new(IMAGE, &["sleep", "1000"]);
    node.load(&image);
    second.kill();
    node.until_connected("second", false);
    node.succeeds(&["image", "rm", IMAGE]);
    second.spawn();
    node.until_connected("second", true);
    node.api("PUT", "/v1/bramble/secrets/acme-dns", Some(r#"{"value": "sesame"}"#));
    let hook = serde_json::json!({"mem": 16, "cpus": 0.1, "container": {"docker": {"image": IMAGE}},
        "env": {"KEY": {"secret": "s"}}, "secrets": {"s": {"source": "acme-dns"}}});
    node.api("PUT", "/v2/apps/hook", Some(&hook.to_string())).expect(201);
    bramble_tests::eventually("the refusal", || {
        let failure = node.get("/v2/apps/hook")["app"]["lastTaskFailure"].to_string();
        failure.contains("neither from its registry").then_some(())
    });
    node.load(&image);
    node.running("hook", 1);
}

#[e2e]
fn a_token_is_never_replaced_and_a_role_can_be_removed() {
    let node = Node::start();
    node.succeeds(&["user", "create", "joe", "view", "operate:/shop", "--no-password"]);
    let token = node.succeeds(&["user", "token", "joe", "ci"]);
    assert!(node.fails(&["user", "token", "joe", "ci"]).contains("already has a token named ci"));
    let mut apps = node.command(&["app", "ls"]);
    apps.env("BRAMBLE_URL", "http://127.0.0.1:8080").env("BRAMBLE_TOKEN", token.trim());
    succeed(apps);

    node.api("PUT", "/v1/bramble/users/joe", Some(r#"{"revoke": ["/"]}"#)).expect(200);
    let users = node.get("/v1/bramble/users");
    assert_eq!(users["users"][0]["rights"], serde_json::json!({"/shop": "operate"}), "{users}");
}
