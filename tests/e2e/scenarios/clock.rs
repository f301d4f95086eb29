//! The cluster keeps making progress when the wall clock is decades ahead or behind.

use bramble_tests::{Node, e2e, eventually};
use nix::sys::signal::Signal;
use serde_json::Value;

const OFFSET: &str = "BRAMBLE_TEST_CLOCK_OFFSET_S";
const YEAR_S: i64 = 31_556_952;

const CHECKED: &str = r#"{"id":"checked","cmd":"sleep 100000","cpus":0.1,"mem":16,
    "healthChecks":[{"protocol":"COMMAND","command":{"value":"true"},"intervalSeconds":1,
    "delaySeconds":0,"gracePeriodSeconds":60}]}"#;
const FAILING: &str =
    r#"{"id":"failing","cmd":"exit 1","cpus":0.1,"mem":16,"backoffSeconds":1,"backoffFactor":1.0}"#;

fn app(node: &Node, id: &str) -> Value {
    node.get(&format!("/v2/apps/{id}?embed=app.lastTaskFailure&embed=app.counts"))["app"].clone()
}

fn version(node: &Node, id: &str) -> String {
    app(node, id)["version"].as_str().expect("a version").to_string()
}

/// Wait until the checked app has no deployment and is healthy.
fn wait_until_settled(node: &Node) {
    eventually(&format!("a healthy app\n{}", node.log()), || {
        let app = app(node, "checked");
        let idle = node.get("/v2/deployments").as_array().is_some_and(|all| {
            all.iter().all(|d| d["affectedApps"] != serde_json::json!(["/checked"]))
        });
        (idle && app["tasksHealthy"] == 1 && app["tasksRunning"] == 1).then_some(())
    });
}

/// Waits for two more failures, which shows that the launch backoff expires despite the wrong
/// clock.
fn wait_for_two_retries(node: &Node) {
    let failed = || app(node, "failing")["lastTaskFailure"]["taskId"].as_str().map(str::to_string);
    let mut last = failed();
    for round in 0..2 {
        last = eventually(&format!("another try, {round}\n{}", node.log()), || {
            failed().filter(|id| Some(id) != last.as_ref())
        })
        .into();
    }
}

/// Change the app and wait for the deployment; returns its new version.
fn change(node: &Node, round: u32) -> String {
    let changed = CHECKED.replace("sleep 100000", &format!("sleep 10000{round}"));
    node.api("PUT", "/v2/apps/checked", Some(&changed)).expect(200);
    wait_until_settled(node);
    version(node, "checked")
}

#[e2e(slots = 2)]
fn a_cluster_survives_clock_jumps_of_decades() {
    let mut node = Node::builder().prepare();
    node.set_env(OFFSET, &(73 * YEAR_S).to_string());
    node.up();
    node.api("POST", "/v2/apps", Some(CHECKED)).expect(201);
    node.api("POST", "/v2/apps", Some(FAILING)).expect(201);
    wait_until_settled(&node);
    wait_for_two_retries(&node);
    let mut versions = vec![version(&node, "checked")];
    assert!(versions[0].as_str() > "2095", "{versions:?}");
    versions.push(change(&node, 1));

    // Jump 30 years into the past, and then back to the correct time.
    for (round, offset) in [(2, -30 * YEAR_S), (4, 0)] {
        node.stop(Signal::SIGKILL);
        node.set_env(OFFSET, &offset.to_string());
        node.up();
        wait_until_settled(&node);
        versions.push(change(&node, round));
        wait_for_two_retries(&node);
        versions.push(change(&node, round + 1));
    }
    assert!(versions.is_sorted(), "{versions:?}");
    let timestamps: Vec<u64> = versions.iter().map(|text| millis(text)).collect();
    for pair in timestamps.windows(2) {
        // With a clock that stands still, each version would be one millisecond after the one
        // before.
        assert!(pair[1] - pair[0] > 100, "time stands still: {versions:?}");
        assert!(pair[1] - pair[0] < 3_600_000, "time jumps: {versions:?}");
    }
}

/// Milliseconds since a fixed epoch for a version such as `2099-08-21T10:00:00.123Z`.
fn millis(version: &str) -> u64 {
    let part = |from: usize, to: usize| version[from..to].parse::<u64>().expect("digits");
    // Counting years from March puts the leap day last.
    let months = part(0, 4) * 12 + part(5, 7) - 3;
    let (year, month) = (months / 12, months % 12);
    let leap_days = year / 4 - year / 100 + year / 400;
    let day = year * 365 + leap_days + (153 * month + 2) / 5 + part(8, 10);
    let hour = part(11, 13);
    let seconds = ((day * 24 + hour) * 60 + part(14, 16)) * 60 + part(17, 19);
    seconds * 1000 + part(20, 23)
}

#[e2e]
fn https_and_tokens_follow_the_date_in_both_directions() {
    let mut node = Node::builder().prepare();
    node.connect("10.97.0.1/24");
    node.set_env(OFFSET, "0");
    node.up();
    let user = r#"{"password": "correct horse", "grant": {"/": "admin"}}"#;
    node.api("PUT", "/v1/bramble/users/ann", Some(user)).expect(201);
    let ca = node.root().join("ca.pem");
    std::fs::write(&ca, node.succeeds(&["ca"])).unwrap();
    let token = node.api("PUT", "/v1/bramble/users/ann/tokens/ci", Some(r#"{"days": 1}"#));
    let token = token.expect(201).json()["token"].as_str().unwrap().to_string();
    // The second offset leaves cluster time in the future.
    for (offset_s, is_valid) in [(9 * YEAR_S, false), (YEAR_S / 2, false), (0, true)] {
        node.stop(Signal::SIGKILL);
        node.set_env(OFFSET, &offset_s.to_string());
        node.up();
        node.until_connected(&node.name, true);
        let mut curl = node.inside("curl");
        curl.args(["-sS", "--oauth2-bearer", &token, "--cacert"]).arg(&ca);
        curl.args((offset_s != 0).then_some("--insecure"));
        curl.args(["--connect-to", "::10.97.0.1:", "https://127.0.0.1:8080/v1/bramble/whoami"]);
        assert_eq!(bramble_tests::succeed(curl).contains(r#""ann""#), is_valid, "{offset_s}");
        assert!(is_valid || node.succeeds(&["events", "--user", "ann"]).contains("token ci"));
    }
}
