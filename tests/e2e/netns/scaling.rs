//! Autoscaling and scale to zero.

use crate::netns::cluster::Cluster;
use crate::netns::traffic::{Clients, app};
use bramble_tests::{e2e, require_programs, succeed, within};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;

#[e2e(full, slots = 2, seconds = 70)]
fn an_app_grows_with_its_traffic_and_shrinks_after_it() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 3);
    let mut app = app(1, "1");
    app["labels"]["BRAMBLE_AUTOSCALE_MAX"] = "4".into();
    app["labels"]["BRAMBLE_AUTOSCALE_RPS"] = "10".into();
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let healthy = |instances: u32| {
        cluster.wait_for(&format!("{instances} healthy tasks"), || {
            let app = cluster.try_get(0, "/v2/apps/web")?;
            let app = &app["app"];
            let settled = app["instances"] == instances && app["tasksHealthy"] == instances;
            settled.then_some(())
        });
    };
    healthy(1);
    // About 40 requests per second: the gateway on each node gets two kinds of routed request.
    let clients = Clients::start(&cluster, 3);
    healthy(4);
    let why = cluster.try_get(0, "/v1/bramble/why/web").expect("a response");
    let reason = why["scaled"].as_str().expect("a reason");
    assert!(reason.contains("requests/s (target 10 per instance)"), "{reason}");
    assert_eq!(clients.stop("grown"), 0);
    // A single gateway gets about 20 requests per second.
    let address = cluster.lab.address(0).to_string();
    let clients = Clients::of(&cluster, 3, "10", std::slice::from_ref(&address));
    within(Duration::from_secs(120), "fewer instances", || {
        let app = cluster.try_get(0, "/v2/apps/web")?;
        (app["app"]["instances"].as_u64()? < 4).then_some(())
    });
    assert_eq!(clients.stop("shrunk"), 0);
    let history = cluster.try_get(0, "/v1/bramble/history/web").expect("a response");
    assert!(history.to_string().contains("scaled itself: "), "{history}");
}

/// A load generator; usage: ADDRESS RATE SECONDS. Prints the number of failures, the longest
/// latency, and the latency of the first request.
const LOAD: &str = r#"
import http.client, sys, threading, time
address, rate, seconds = sys.argv[1], float(sys.argv[2]), float(sys.argv[3])
workers, began, lock = 40, time.monotonic(), threading.Lock()
count, failed, longest = 0, [], 0
def first():
    sent = time.monotonic()
    connection = http.client.HTTPConnection(address, 9000, timeout=20)
    connection.request("GET", "/", headers={"Connection": "close"})
    assert connection.getresponse().status == 200
    return time.monotonic() - sent
def work(number):
    global count, longest
    connection, turn = None, 0
    while True:
        due = began + (turn * workers + number) / rate
        turn += 1
        if due > began + seconds:
            return
        time.sleep(max(0, due - time.monotonic()))
        sent, good = time.monotonic(), "wrong"
        try:
            connection = connection or http.client.HTTPConnection(address, 80, timeout=20)
            connection.request("GET", "/", headers={"Host": "web.lan"})
            answer = connection.getresponse()
            good = (answer.status == 200 and answer.read() == b"ok") or answer.status
        except (OSError, http.client.HTTPException) as error:
            good = repr(error)
        with lock:
            count, longest = count + 1, max(longest, time.monotonic() - sent)
            if good is not True:
                connection = None
                failed.append(good)
awake = first()
threads = [threading.Thread(target=work, args=(number,)) for number in range(workers)]
for thread in threads: thread.start()
for thread in threads: thread.join()
print(f"{len(failed)} failed of {count}, the longest took {longest:.3f} s, the first {awake:.3f} s", failed[:5])
"#;

#[e2e(full, slots = 3, seconds = 50)]
fn an_app_goes_from_zero_to_its_load_and_back_without_a_lost_request() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 2);
    let mut app = app(1, "1");
    let labels = app["labels"].as_object_mut().expect("labels");
    for (name, value) in [("MAX", "6"), ("RPS", "20"), ("IDLE", "5s")] {
        labels.insert(format!("BRAMBLE_AUTOSCALE_{name}"), value.into());
    }
    // Without health checks, the gateway retries the first request until the task listens.
    app.as_object_mut().expect("an app").remove("healthChecks");
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    let instances = || cluster.try_get(0, "/v2/apps/web")?["app"]["instances"].as_u64();
    let wait_for_zero = || cluster.wait_for("no instance", || (instances()? == 0).then_some(()));
    wait_for_zero();
    cluster.wait_for("no task", || {
        (cluster.try_get(0, "/v2/apps/web")?["app"]["tasksRunning"] == 0).then_some(())
    });
    let mut load = cluster.lab.node(2).inside("python3");
    let address = cluster.lab.address(1).to_string();
    let load = load.args(["-c", LOAD, &address, "100", "20"]).stdout(Stdio::piped()).spawn();
    let started = std::time::Instant::now();
    cluster.wait_for("enough instances", || (instances()? >= 5).then_some(()));
    println!("100 requests/s: enough instances after {:?}", started.elapsed());
    let output = load.expect("python runs").wait_with_output().expect("the process exits");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    println!("{stdout}");
    assert!(stdout.starts_with("0 failed"), "{stdout}");
    // Requests that arrive while the last instance is stopping start a new one.
    let mut labels = cluster.try_get(0, "/v2/apps/web").expect("the app")["app"]["labels"].clone();
    labels["BRAMBLE_AUTOSCALE_IDLE"] = "1s".into();
    cluster.write(&[0], "PUT", "/v2/apps/web", &json!({"labels": labels}).to_string());
    for _ in 0..5 {
        wait_for_zero();
        let load =
            cluster.lab.node(2).inside("python3").args(["-c", LOAD, &address, "20", "1"]).output();
        let stdout = String::from_utf8_lossy(&load.expect("python runs").stdout).into_owned();
        assert!(stdout.starts_with("0 failed"), "{stdout}");
    }
}

/// A server that listens at once but returns 503 for its first seconds. It never responds at
/// `/hang`.
const SLOW_START_SERVER: &str = r#"
import http.server, sys, threading, time
warm = time.monotonic() + 4
class Web(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/hang":
            threading.Event().wait()
        self.send_response(200 if time.monotonic() > warm else 503)
        self.end_headers()
        self.wfile.write(b"queue 30")
http.server.ThreadingHTTPServer(("", int(sys.argv[1])), Web).serve_forever()
"#;

fn slow_start_app(id: &str, port: u16, labels: &Value) -> Value {
    json!({"id": id, "cmd": format!("exec python3 -c '{SLOW_START_SERVER}' $PORT0"), "cpus": 0.2, "mem": 32,
        "labels": labels, "portDefinitions": [{"port": port}]})
}

fn wait_for_instances(cluster: &Cluster, id: &str, desired: u32) {
    cluster.wait_for(&format!("{desired} instances of {id}"), || {
        (cluster.try_get(0, &format!("/v2/apps/{id}"))?["app"]["instances"] == desired)
            .then_some(())
    });
}

#[e2e(slots = 2)]
fn the_first_request_waits_until_the_app_is_ready() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    let labels = json!({"BRAMBLE_AUTOSCALE_IDLE": "1s", "HAPROXY_0_VHOST": "web.lan"});
    let mut app = slow_start_app("web", 9000, &labels);
    // Only early probes can mark the task healthy, and a single counted failure would kill it.
    app["healthChecks"] = json!([{"protocol": "MESOS_HTTP", "path": "/", "delaySeconds": 3600,
        "gracePeriodSeconds": 0, "maxConsecutiveFailures": 1}]);
    cluster.write(&[0], "POST", "/v2/apps", &app.to_string());
    for port in [80, 9000] {
        wait_for_instances(&cluster, "web", 0);
        cluster.wait_for("no task", || {
            (cluster.try_get(0, "/v2/apps/web")?["app"]["tasksRunning"] == 0).then_some(())
        });
        let mut curl = cluster.lab.node(0).inside("curl");
        let url = format!("http://{}:{port}/", cluster.lab.address(1));
        curl.args(["-sSf", "--noproxy", "*", "-H", "Host: web.lan", &url]);
        assert_eq!(succeed(curl), "queue 30");
    }
    let history = cluster.try_get(0, "/v1/bramble/history/web").expect("a response").to_string();
    assert_eq!(history.matches("a request arrived").count(), 2, "{history}");
}

#[e2e(slots = 2)]
fn an_idle_app_is_stopped_by_scaling_but_not_by_redeploying() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    let mut app = slow_start_app("/shop/web", 9000, &json!({"BRAMBLE_AUTOSCALE_IDLE": "1s"}));
    let put = |path: &str, body: &Value| cluster.write(&[0], "PUT", path, &body.to_string());
    let why = || {
        cluster.try_get(0, "/v1/bramble/why/shop/web").expect("a response")["scaled"].to_string()
    };
    let app_path = "/v2/apps/shop/web?partialUpdate=false";
    for (path, stop) in [
        ("/v2/apps/shop/web", json!({"instances": 0})),
        ("/v2/apps", json!([{"id": "/shop/web", "instances": 0}])),
        ("/v2/groups/shop", json!({"scaleBy": 0})),
    ] {
        // Deploy a new version, because changing only the count would pause autoscaling for
        // minutes.
        app["env"] = json!({"WAY": path});
        put(&format!("{app_path}&force=true"), &app);
        wait_for_instances(&cluster, "shop/web", 0);
        // This is the request that `bramble deploy` and the web UI send.
        let mut redeployed = app.clone();
        redeployed["instances"] = 0.into();
        put(app_path, &redeployed);
        assert!(why().contains("the next request starts it"), "{}", why());
        put(path, &stop);
        assert!(why().contains("stopped. Start it with"), "{path}: {}", why());
    }
}

#[e2e(slots = 2, seconds = 30)]
fn apps_follow_their_metric_their_cpu_and_requests_that_hang() {
    require_programs(&["python3"]);
    let cluster = Cluster::form(1, 1);
    let app = |id: &str, port, target: &str, value: &str| {
        let labels = json!({"BRAMBLE_AUTOSCALE_MAX": "2", format!("BRAMBLE_AUTOSCALE_{target}"): value,
            "HAPROXY_0_VHOST": format!("{id}.lan")});
        slow_start_app(id, port, &labels)
    };
    let mut busy = app("busy", 9000, "CPU", "20%");
    (busy["cmd"], busy["cpus"]) = ("while :; do :; done".into(), json!(0.05));
    let apps = json!([
        busy,
        app("mute", 9001, "METRIC", "/hang queue=10"),
        app("queue", 9002, "METRIC", "max(queue)=10"),
        app("slow", 9003, "CONCURRENCY", "0.5"),
    ]);
    cluster.write(&[0], "PUT", "/v2/apps", &apps.to_string());
    wait_for_instances(&cluster, "queue", 2);

    let mut curl = cluster.lab.node(0).inside("curl");
    let url = format!("http://{}/hang", cluster.lab.address(1));
    curl.args(["-s", "--noproxy", "*", "--retry", "5", "-H", "Host: slow.lan", &url]);
    let mut hanging_request = curl.stdout(Stdio::null()).spawn().expect("curl runs");
    wait_for_instances(&cluster, "slow", 2);
    hanging_request.kill().and_then(|()| hanging_request.wait()).expect("the process exits");

    wait_for_instances(&cluster, "busy", 2);
    wait_for_instances(&cluster, "mute", 1);
    let why = cluster.try_get(0, "/v1/bramble/why/mute").expect("a response").to_string();
    assert!(why.contains("/hang: no response within"), "{why}");
}
