//! Registry authentication and transport: passwords, tokens, certificates and plain HTTP.

use super::{fails, push, runs, says, speaker};
use crate::scenarios::secrets::{PASSWORD, assert_no_secret_on_disk, put};
use bramble_tests::{
    Node, NodeBuilder, Protection, RunningRegistry, Server, e2e, eventually, require_registry,
    succeed,
};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// An address of this host only, but not its loopback address.
const ADDRESS: &str = "10.77.0.1";

/// Start a node that also has [`ADDRESS`]; `prepare` runs before the start, inside the node's
/// network.
fn node_with_address<T>(builder: NodeBuilder, prepare: impl FnOnce(&Node) -> T) -> (Node, T) {
    let mut node = builder.prepare();
    let mut ip = node.inside("ip");
    ip.args(["addr", "add", &format!("{ADDRESS}/32"), "dev", "lo"]);
    succeed(ip);
    let prepared = prepare(&node);
    node.up();
    (node, prepared)
}

fn credentials(file: &Path, registry: &str, user: &str, password: &str) {
    // Encode with coreutils' base64, so that the test does not depend on bramble's encoder.
    let mut base64 = std::process::Command::new("sh");
    base64.args(["-c", "printf %s \"$1\" | base64 -w0", "sh", &format!("{user}:{password}")]);
    let auth = succeed(base64);
    let text = json!({"auths": {registry: {"auth": auth}}}).to_string();
    std::fs::write(file, text).expect("credentials can be written");
}

fn is_denied(node: &Node, image: &str) {
    let error = fails(node, "denied", image);
    assert!(error.contains("401") && error.contains("credentials"), "{error}");
}

#[e2e(full, slots = 2)]
fn a_registry_with_users_asks_for_the_right_password() {
    require_registry();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let logins = directory.path().join("config.json");
    let users = directory.path().join("htpasswd");
    let mut htpasswd = std::process::Command::new("htpasswd");
    htpasswd.args(["-Bbn", "berry", "thorn:y"]);
    std::fs::write(&users, succeed(htpasswd)).expect("users can be written");
    let protection = Protection { users: Some(users), ..Protection::default() };

    let anonymous = Node::start();
    let registry = RunningRegistry::start(&anonymous, "localhost:5000", &protection);
    let image = registry.image("speaker:1");
    let as_berry = ["--dest-creds", "berry:thorn:y"];
    push(&anonymous, &speaker("secret"), &image, &as_berry);
    is_denied(&anonymous, &image);
    drop((registry, anonymous));

    let config = logins.display().to_string();
    let node = Node::builder().arg("--docker-config").arg(&config).start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &protection);
    push(&node, &speaker("secret"), &image, &as_berry);
    credentials(&logins, "localhost:5001", "berry", "thorn:y");
    is_denied(&node, &image);
    credentials(&logins, &registry.address, "berry", "smooth");
    is_denied(&node, &image);
    // The file is read at every pull: a changed password needs no restart.
    credentials(&logins, &registry.address, "berry", "thorn:y");
    runs(&node, "allowed", &image, "secret");
}

#[e2e(full, slots = 3)]
fn a_secret_of_the_app_is_its_login() {
    require_registry();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let users = directory.path().join("htpasswd");
    let mut htpasswd = std::process::Command::new("htpasswd");
    htpasswd.args(["-Bbn", "berry", PASSWORD]);
    std::fs::write(&users, succeed(htpasswd)).expect("users can be written");
    let protection = Protection { users: Some(users), ..Protection::default() };
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &protection);
    let image = registry.image("speaker:1");
    push(&node, &speaker("secret"), &image, &["--dest-creds", &format!("berry:{PASSWORD}")]);
    let login = |value: Value| json!({"auths": {registry.address.clone(): value}}).to_string();
    let app = json!({"id": "keeper", "cpus": 0.1, "mem": 16, "backoffSeconds": 0,
        "secrets": {"login": {"source": "registry/login"}},
        "container": {"type": "MESOS", "docker": {"image": image,
            "pullConfig": {"secret": "login"}}}});
    // Not a docker config: the error names the secret, but does not contain its value.
    put(&node, "registry/login", login(json!(PASSWORD)).as_bytes());
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    let failure = eventually("a refusal", || {
        let failure = node.get("/v2/apps/keeper")["app"]["lastTaskFailure"].clone();
        failure["message"].as_str().map(str::to_string)
    });
    assert!(failure.contains("secret 'registry/login'"), "{failure}");
    let credentials = json!({"username": "berry", "password": PASSWORD});
    put(&node, "registry/login", login(credentials).as_bytes());
    says(&node, "keeper", "secret");
    push(&node, &speaker("newer"), &image, &["--dest-creds", &format!("berry:{PASSWORD}")]);
    assert!(node.succeeds(&["app", "outdated"]).contains("/keeper"));
    assert!(!failure.contains(PASSWORD) && !node.log().contains(PASSWORD));
    assert_no_secret_on_disk(&node);
}

#[e2e(full)]
fn bearer_tokens_work_with_and_without_credentials() {
    require_registry();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let subject = "-days 2 -subj /CN=tokens";
    openssl(
        directory.path(),
        &format!("req -x509 -newkey rsa:2048 -nodes -keyout key -out certificate {subject}"),
    );
    let certificate = directory.path().join("certificate");
    let logins = directory.path().join("config.json");
    std::fs::write(&logins, "{}").expect("credentials can be written");
    let config = logins.display().to_string();
    let node = Node::builder().arg("--docker-config").arg(&config).start();

    let script = node.root().join("token_server.py");
    std::fs::write(&script, include_str!("token_server.py")).expect("a script can be written");
    let mut command = Server::command(&node, "python3");
    command.arg(&script).arg("5010").arg(directory.path().join("key")).arg(&certificate);
    command.args(["berry:thorn:y", "free"]);
    let realm = "http://localhost:5010/token";
    let _tokens = Server::start(&node, command, &node.root().join("tokens.log"), realm);
    let tokens = Some((realm.to_string(), certificate));
    let protection = Protection { tokens, ..Protection::default() };
    let registry = RunningRegistry::start(&node, "localhost:5000", &protection);
    let [public, closed] = ["free:1", "not/free:1"].map(|name| registry.image(name));
    push(&node, &speaker("free"), &public, &["--dest-creds", "berry:thorn:y"]);
    push(&node, &speaker("closed"), &closed, &["--dest-creds", "berry:thorn:y"]);

    runs(&node, "free", &public, "free");
    is_denied(&node, &closed);
    credentials(&logins, &registry.address, "berry", "smooth");
    is_denied(&node, &closed);
    credentials(&logins, &registry.address, "berry", "thorn:y");
    runs(&node, "closed", &closed, "closed");
}

fn openssl(directory: &Path, arguments: &str) {
    let mut openssl = std::process::Command::new("openssl");
    openssl.current_dir(directory).args(arguments.split(' '));
    succeed(openssl);
}

/// Create a CA called `name` and a certificate from it for `host`; returns the certificate and its
/// key.
fn create_ca(directory: &Path, name: &str, host: &str) -> (PathBuf, PathBuf) {
    let new_key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
    openssl(
        directory,
        &format!("req -x509 {new_key} -keyout {name}-ca.key -out {name}-ca.pem -subj /CN={name}"),
    );
    openssl(
        directory,
        &format!("req {new_key} -keyout {name}.key -out {name}.csr -subj /CN=registry"),
    );
    let extension = format!("subjectAltName=IP:{host}\n");
    std::fs::write(directory.join("extension"), extension).expect("a file can be written");
    openssl(
        directory,
        &format!(
            "x509 -req -in {name}.csr -CA {name}-ca.pem -CAkey {name}-ca.key -CAcreateserial \
             -days 2 -extfile extension -out {name}.pem"
        ),
    );
    (directory.join(format!("{name}.pem")), directory.join(format!("{name}.key")))
}

#[e2e(full, slots = 2)]
fn https_trusts_the_cas_of_ssl_cert_file_and_no_other() {
    require_registry();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let certificate = |name: &str, host: &str| Protection {
        certificate: Some(create_ca(directory.path(), name, host)),
        ..Protection::default()
    };
    let trusted_cert = certificate("known", ADDRESS);
    let other_certificate = certificate("other", ADDRESS);
    let wrong_host = certificate("elsewhere", "10.77.0.2");
    let trusted = directory.path().join("trusted.pem");
    let cas = ["known-ca.pem", "elsewhere-ca.pem"];
    let cas = cas.map(|ca| std::fs::read(directory.path().join(ca)).expect("openssl made it"));
    std::fs::write(&trusted, cas.concat()).expect("trusted CAs can be written");
    let builder = Node::builder().env("SSL_CERT_FILE", &trusted);
    let (node, registries) = node_with_address(builder, |node| {
        let start = |host: &str, port, protection| {
            let address = format!("{host}:{port}");
            let registry = RunningRegistry::start(node, &address, protection);
            push(node, &speaker("private"), &registry.image("speaker:1"), &[]);
            registry
        };
        [
            start(ADDRESS, 5000, &trusted_cert),
            start(ADDRESS, 5001, &other_certificate),
            start(ADDRESS, 5002, &wrong_host),
            start("localhost", 5003, &trusted_cert),
        ]
    });
    runs(&node, "known", &registries[0].image("speaker:1"), "private");
    let error = fails(&node, "other", &registries[1].image("speaker:1"));
    assert!(error.contains("certificate") && error.contains("SSL_CERT_FILE"), "{error}");
    let error = fails(&node, "elsewhere", &registries[2].image("speaker:1"));
    assert!(error.contains("refused") && error.contains("not valid for name"), "{error}");
    runs(&node, "local", &registries[3].image("speaker:1"), "private");
}

#[e2e(full)]
fn an_insecure_registry_uses_plain_http() {
    require_registry();
    let address = format!("{ADDRESS}:5000");
    // Plain HTTP must also work on a host without a trust store.
    let empty_dir = tempfile::tempdir().expect("a directory can be made");
    let builder = Node::builder().arg("--insecure-registries").arg(&address);
    let builder =
        builder.env("SSL_CERT_DIR", empty_dir.path()).env("SSL_CERT_FILE", "/dev/null".as_ref());
    let (node, registries) = node_with_address(builder, |node| {
        let start = |port| {
            let address = format!("{ADDRESS}:{port}");
            let registry = RunningRegistry::start(node, &address, &Protection::default());
            push(node, &speaker("plain"), &registry.image("speaker:1"), &[]);
            registry
        };
        [start(5000), start(5001)]
    });
    runs(&node, "configured", &registries[0].image("speaker:1"), "plain");
    let error = fails(&node, "other", &registries[1].image("speaker:1"));
    assert!(error.contains("--insecure-registries"), "{error}");
}

#[e2e(full, slots = 2, seconds = 20)]
fn a_login_and_a_self_signed_certificate_are_set_once_for_the_cluster() {
    require_registry();
    let directory = tempfile::tempdir().expect("a directory can be made");
    let file = |name: &str| directory.path().join(name);
    // This is the command in the registry's own guide.
    let names = format!("-subj /CN=registry -addext subjectAltName=IP:{ADDRESS}");
    openssl(
        directory.path(),
        &format!("req -newkey rsa:2048 -nodes -keyout key -x509 -days 2 -out crt {names}"),
    );
    let mut htpasswd = std::process::Command::new("htpasswd");
    htpasswd.args(["-Bbn", "berry", PASSWORD]);
    std::fs::write(file("users"), succeed(htpasswd)).expect("users can be written");
    let protection = Protection {
        users: Some(file("users")),
        certificate: Some((file("crt"), file("key"))),
        ..Protection::default()
    };
    let address = format!("{ADDRESS}:5000");
    let (mut node, registry) = node_with_address(Node::builder(), |node| {
        RunningRegistry::start(node, &address, &protection)
    });
    let [first, second, third] = ["first", "second", "third"].map(|tag| {
        let image = registry.image(&format!("speaker:{tag}"));
        push(&node, &speaker(tag), &image, &["--dest-creds", &format!("berry:{PASSWORD}")]);
        image
    });
    let login = |password: &str| {
        let arguments = ["registry", "login", &address, "-u", "berry", "--password-stdin"];
        let output = node.bramble_with_input(&arguments, format!("{password}\r\n").as_bytes());
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    assert!(fails(&node, "untrusted", &first).contains("bramble registry trust"));
    assert!(login(PASSWORD).contains("unknown CA"), "{}", login(PASSWORD));
    node.succeeds(&["registry", "trust", &address, &file("crt").display().to_string()]);
    assert!(login("wrong").contains("refused the user name or password"), "{}", login("wrong"));
    assert!(
        fails(&node, "denied", &first).contains(&format!("`bramble registry login {address}`"))
    );
    assert!(login(PASSWORD).contains("after a successful test"), "{}", login(PASSWORD));
    runs(&node, "first", &first, "first");
    let listed = node.succeeds(&["registry", "ls", "--json"]);
    assert_eq!(
        serde_json::from_str::<Value>(&listed).expect("JSON"),
        json!([{"name": address, "username": "berry", "hasCa": true}])
    );

    node.stop(nix::sys::signal::Signal::SIGTERM);
    node.up();
    runs(&node, "second", &second, "second");
    assert!(!node.log().contains(PASSWORD));
    assert_no_secret_on_disk(&node);
    node.succeeds(&["registry", "logout", &address]);
    is_denied(&node, &third);
    node.succeeds(&["registry", "rm", &address]);
    assert_eq!(node.get("/v1/bramble/registries"), json!([]));
}

#[e2e(full, seconds = 15)]
fn a_mirror_and_a_proxy_are_tested_and_used() {
    require_registry();
    let node = Node::start();
    let registry = RunningRegistry::start(&node, "localhost:5000", &Protection::default());
    push(&node, &speaker("mirrored"), &registry.image("cache/team/speaker:1"), &[]);
    push(&node, &speaker("proxied"), &registry.image("team/speaker:2"), &[]);
    let refused = |setting: &str| {
        let before = node.get("/v1/bramble/settings");
        let output = node.bramble(&["settings", setting]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("cannot be reached") && error.contains("--force"), "{error}");
        assert_eq!(node.get("/v1/bramble/settings"), before);
    };
    refused("registry-mirrors=images.invalid=http://localhost:5001");
    node.succeeds(&["settings", "registry-mirrors=images.invalid=http://localhost:5000/cache"]);
    runs(&node, "mirrored", "images.invalid/team/speaker:1", "mirrored");

    // An HTTP server also accepts a proxy's requests, so this name works only if it is sent to the proxy.
    node.succeeds(&[
        "settings",
        "--force",
        "registry-mirrors=images.invalid=http://mirror.invalid",
    ]);
    refused("registry-proxy=http://localhost:5001");
    node.succeeds(&["settings", &format!("registry-proxy=http://ann:{PASSWORD}@localhost:5000")]);
    runs(&node, "proxied", "images.invalid/team/speaker:2", "proxied");
    assert!(!node.succeeds(&["settings"]).contains(PASSWORD));
    assert_no_secret_on_disk(&node);
}
