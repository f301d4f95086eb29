//! HTTP routing on port 80, configured by marathon-lb labels.

use bramble_tests::{Node, e2e, eventually, require_programs};
use serde_json::{Value, json};
use std::process::Output;

/// A server that echoes each request. `/end` makes it exit, and `/ws` upgrades the protocol.
const SERVER: &str = r#"
import http.server, os, sys
class Echo(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_):
        pass
    def do_GET(self):
        if self.path == "/end":
            os._exit(1)
        if self.path == "/ws":
            self.send_response(101)
            self.send_header("Upgrade", self.headers["Upgrade"])
            self.send_header("Connection", "upgrade")
            self.end_headers()
            self.wfile.write(self.rfile.readline())
            self.close_connection = True
            return
        length = int(self.headers["Content-Length"] or 0)
        size = 0
        while size < length:
            size += len(self.rfile.read(min(length - size, 1 << 20)))
        text = f"{sys.argv[1]} {self.command} {self.path} {size}\n{self.headers}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        if self.path == "/away":
            self.send_header("Location", "/login")
        self.end_headers()
        self.wfile.write(text)
    do_POST = do_GET
http.server.ThreadingHTTPServer(("", int(sys.argv[2])), Echo).serve_forever()
"#;

pub fn app(id: &str, instances: u32, labels: &Value) -> Value {
    let server = SERVER.replace('\'', "\"");
    let name = id.trim_start_matches('/');
    json!({"id": id, "cmd": format!("exec python3 -c '{server}' {name} $PORT0"), "cpus": 0.05, "mem": 32,
        "instances": instances, "portDefinitions": [{"port": 0}], "labels": labels})
}

fn curl(node: &Node, arguments: &[&str]) -> Output {
    let mut curl = node.inside("curl");
    curl.args(["-sS", "-i", "--max-time", "20"]).args(arguments).output().expect("curl runs")
}

pub fn curl_output(node: &Node, arguments: &[&str]) -> String {
    let output = curl(node, arguments);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).replace('\r', "")
}

#[e2e]
fn a_new_hostname_applies_without_a_restart() {
    require_programs(&["python3"]);
    let node = Node::start();
    let mut task_ids = Vec::new();
    for (host, status) in [("old.lan", 201), ("new.lan", 200)] {
        let labels =
            json!({"HAPROXY_0_VHOST": host, "BRAMBLE_READY_AFTER": "0s", "BRAMBLE_KV": "yes"});
        let url = "http://127.0.0.1:8080/v2/apps/shop";
        let response =
            curl_output(&node, &["-XPUT", "--json", &app("/shop", 1, &labels).to_string(), url]);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        // Only a new value gets a warning.
        assert_eq!(
            response.contains("299 - \"/shop: BRAMBLE_KV has no effect"),
            status == 201,
            "{response}"
        );
        eventually("the route and the end of the deployment", || {
            let response =
                curl_output(&node, &["-H", &format!("Host: {host}"), "http://127.0.0.1/"]);
            let deployments = node.api("GET", "/v2/deployments", None).expect(200).json();
            (response.starts_with("HTTP/1.1 200") && deployments == json!([])).then_some(())
        });
        task_ids
            .push(node.api("GET", "/v2/tasks", None).expect(200).json()["tasks"][0]["id"].clone());
    }
    assert!(task_ids[0].is_string() && task_ids[0] == task_ids[1], "{task_ids:?}");
    assert!(
        !curl_output(&node, &["-H", "Host: old.lan", "http://127.0.0.1/"])
            .starts_with("HTTP/1.1 200")
    );
}

#[e2e]
fn requests_are_routed_to_their_app() {
    require_programs(&["python3", "openssl"]);
    let node = Node::start();
    let shop = json!({"HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "shop.lan,www.shop.lan",
        "HAPROXY_0_STICKY": "true", "BRAMBLE_READY_AFTER": "0s"});
    let api = json!({"HAPROXY_0_VHOST": "shop.lan", "HAPROXY_0_PATH": "/api",
        "HAPROXY_0_HTTP_BACKEND_PROXYPASS_PATH": "/api", "HAPROXY_0_HTTP_BACKEND_REVPROXY_PATH": "/api"});
    // The password is "secret".
    let hash = "$5$saltsalt$0IyaXrmV7.sGNS6tirgqHLqX/G.FBvgkYA.lpPdS5sA";
    let inner =
        json!({"HAPROXY_0_VHOST": "inner.lan", "HAPROXY_0_AUTH": format!("inner:joe:{hash}")});
    let https_only = json!({"HAPROXY_0_VHOST": "safe.lan", "HAPROXY_0_REDIRECT_TO_HTTPS": "true"});
    let no_instances = json!({"HAPROXY_0_VHOST": "none.lan"});
    for (id, instances, labels) in [
        ("/shop", 2, &shop),
        ("/api", 1, &api),
        ("/inner", 1, &inner),
        ("/safe", 1, &https_only),
        ("/none", 0, &no_instances),
    ] {
        node.api("POST", "/v2/apps", Some(&app(id, instances, labels).to_string())).expect(201);
    }
    let get = |host: &str, path: &str, extra_args: &[&str]| {
        let host = format!("Host: {host}");
        let url = format!("http://127.0.0.1{path}");
        curl_output(&node, &[&["-H", &host, &url], extra_args].concat())
    };
    for (host, path, expected) in [
        ("shop.lan", "/x?a=1", "shop GET /x?a=1 0"),
        ("WWW.Shop.lan:80", "/", "shop GET / 0"),
        ("shop.lan", "/api/v1", "api GET /v1 0"),
    ] {
        eventually(&format!("{host}{path}"), || {
            get(host, path, &[]).contains(expected).then_some(())
        });
    }
    // A running task of this app is ready at once, so a backend that has served stays in rotation.
    eventually("both tasks to serve", || {
        let responses = [(); 8].map(|()| get("shop.lan", "/", &[]));
        let cookies = responses.iter().flat_map(|response| response.lines());
        let cookies: Vec<_> = cookies.filter(|line| line.starts_with("set-cookie")).collect();
        cookies.iter().any(|cookie| *cookie != cookies[0]).then_some(())
    });
    let response = get("shop.lan", "/", &[]);
    for header in ["Host: shop.lan", "x-forwarded-for: 127.0.0.1", "x-forwarded-port: 80"] {
        assert!(response.to_lowercase().contains(&header.to_lowercase()), "{header}: {response}");
    }

    // Sessions are sticky.
    let cookie =
        response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
    let cookie = cookie.split(';').next().expect("its value").to_string();
    for _ in 0..10 {
        let response = get("shop.lan", "/", &["-b", &format!("{cookie}; own=1")]);
        assert!(!response.contains("set-cookie"), "{response}");
        assert!(response.contains("own=1") && !response.contains("mesosphere"), "{response}");
    }
    assert!(get("shop.lan", "/api/away", &[]).to_lowercase().contains("location: /api"));

    for (host, extra_args, expected) in [
        ("safe.lan", &[][..], "301 Moved Permanently"),
        ("safe.lan", &[], "location: https://safe.lan/x"),
        ("inner.lan", &[], "401 Unauthorized"),
        ("inner.lan", &["-u", "joe:wrong"], "401 Unauthorized"),
        ("inner.lan", &["-u", "joe:secret"], "inner GET /x"),
        ("other.lan", &[], "no app is configured for other.lan/x"),
        ("none.lan", &[], "/none has no running instances"),
        ("none.lan", &["-H", "Accept: text/html"], "<h1>503 Service Unavailable</h1>"),
    ] {
        let response = get(host, "/x", extra_args);
        assert!(response.contains(expected), "{host} {extra_args:?}: {response}");
    }

    // HTTP/2 and large bodies work too.
    let response = get("shop.lan", "/", &["--http2-prior-knowledge"]);
    assert!(response.starts_with("HTTP/2 200") && response.contains("shop GET /"), "{response}");
    let big = node.root().join("big");
    std::fs::write(&big, vec![b'x'; 64 << 20]).expect("the file is written");
    let data = format!("@{}", big.display());
    for extra_args in
        [&["--data-binary", &data][..], &["--data-binary", &data, "--http2-prior-knowledge"]]
    {
        let response = get("shop.lan", "/up", extra_args);
        assert!(response.contains(&format!("POST /up {}", 64 << 20)), "{response}");
    }
    let long_header = format!("X-Long: {}", "x".repeat(100_000));
    let response = get("shop.lan", "/", &["-H", &long_header]);
    assert!(response.contains("431"), "{response}");

    // TLS uses a certificate from the cluster's CA or from a secret.
    let ca = node.root().join("ca.pem");
    std::fs::write(&ca, node.bramble(&["ca"]).stdout).expect("the file is written");
    let get_https = |host: &str, ca: &std::path::Path| {
        let (url, ca) = (format!("https://{host}/x"), ca.display().to_string());
        let to = format!("{host}:443:127.0.0.1");
        curl_output(&node, &["--cacert", &ca, "--resolve", &to, &url])
    };
    for (host, expected) in [("shop.lan", "shop GET /x"), ("safe.lan", "x-forwarded-proto: https")]
    {
        let response = get_https(host, &ca).to_lowercase();
        assert!(
            response.starts_with("http/2 200") && response.contains(&expected.to_lowercase()),
            "{response}"
        );
    }
    let (key, cert_path) = (node.root().join("key.pem"), node.root().join("own.pem"));
    let generated = node
        .inside("openssl")
        .args([
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-subj",
            "/CN=own.lan",
            "-days",
            "9",
        ])
        .args(["-addext", "subjectAltName=DNS:own.lan", "-keyout"])
        .args([&key, std::path::Path::new("-out"), &cert_path])
        .output();
    assert!(generated.expect("openssl runs").status.success());
    let pem_bundle = [&cert_path, &key]
        .map(|path| std::fs::read_to_string(path).expect("the file exists"))
        .concat();
    node.api(
        "PUT",
        "/v1/bramble/secrets/own-tls",
        Some(&json!({ "value": pem_bundle }).to_string()),
    )
    .expect(201);
    let labels = json!({"HAPROXY_0_VHOST": "own.lan", "BRAMBLE_CERTIFICATE": "own-tls"});
    node.api("POST", "/v2/apps", Some(&app("/own", 1, &labels).to_string())).expect(201);
    eventually("a certificate of its own", || {
        get_https("own.lan", &cert_path).contains("own GET /x").then_some(())
    });

    // The task speaks another protocol from here on.
    let client = r#"
import socket
with socket.create_connection(("127.0.0.1", 80), 10) as client:
    client.sendall(b"GET /ws HTTP/1.1\r\nHost: shop.lan\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
    file = client.makefile("rb")
    while file.readline().strip():
        pass
    client.sendall(b"echo\n")
    print(file.readline())
"#;
    let output = node.inside("python3").args(["-c", client]).output().expect("python runs");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "b'echo\\n'\n", "{output:?}");

    let traffic = String::from_utf8_lossy(&node.bramble(&["traffic"]).stdout).into_owned();
    assert!(traffic.contains("/shop "), "{traffic}");
    let log = String::from_utf8_lossy(&node.bramble(&["traffic", "--log"]).stdout).into_owned();
    assert!(log.contains(" GET shop.lan/x 200 ") && !log.contains("a=1"), "{log}");

    // A request that gets no response is retried on the other task.
    let aborted = get("shop.lan", "/end", &[]);
    assert!(aborted.contains("502") || aborted.contains("503"), "{aborted}");
}

#[e2e(full)]
fn grpc_reaches_http2_only_servers() {
    require_programs(&["nghttpd", "nghttp"]);
    let node = Node::start();
    let app = json!({"id": "/calls", "cpus": 0.1, "mem": 32, "portDefinitions": [{"port": 0}],
        "cmd": "echo answer > call; exec nghttpd --no-tls --trailer 'grpc-status: 0' -d . $PORT0",
        "labels": {"HAPROXY_0_VHOST": "calls.lan"}});
    node.api("POST", "/v2/apps", Some(&app.to_string())).expect(201);
    eventually("a response with its trailer", || {
        let mut call = node.inside("nghttp");
        call.args(["-v", "-t", "5", "-H", ":authority: calls.lan"]);
        call.args(["-H", "content-type: application/grpc", "http://127.0.0.1/call"]);
        let stdout = call.output().expect("nghttp runs").stdout;
        String::from_utf8_lossy(&stdout).contains("grpc-status: 0").then_some(())
    });
}
