//! Credentials work, and stop working, on every kind of node.

use crate::netns::cluster::{Cluster, hosts, sleep_app};
use bramble_tests::lab::Host;
use bramble_tests::{e2e, succeed};
use serde_json::Value;
use std::fs;
use std::io::Write;
use std::process::{Output, Stdio};

#[e2e(slots = 4)]
fn a_new_token_works_at_once_and_its_streams_end_with_it() {
    const MARK: &str = "77131";
    let cluster = Cluster::form(3, 1);
    let leader = cluster.leader();
    let (root, follower) = (cluster.lab.node(leader), (leader + 1) % 3);
    root.succeeds(&["user", "create", "joe", "operate", "--no-password"]);
    cluster.write(&[leader], "POST", "/v2/apps", &sleep_app("web", MARK, 1));
    root.running("web", 1);
    let curl = |host: usize, token: &str, path: &str| {
        let mut curl = cluster.lab.node((host + 1) % 4).inside("curl");
        curl.args(["-sSfk", "--http1.1", "-H", &format!("Authorization: Bearer {}", token.trim())]);
        curl.arg(format!("https://{}:8080{path}", cluster.lab.address(host)));
        curl
    };
    for number in 0..20 {
        let token = root.succeeds(&["user", "token", "joe", &format!("t{number}")]);
        assert!(succeed(curl(follower, &token, "/v1/bramble/whoami")).contains("joe"));
    }

    let token = root.succeeds(&["user", "token", "joe", "shell"]);
    let open = |host: usize| {
        let mut exec =
            curl(host, &token, &format!("/v1/bramble/tasks/web/exec?arg=sleep&arg={MARK}9"));
        exec.args(["-X", "POST", "-H", "Connection: Upgrade", "-H", "Upgrade: bramble-exec/1"]);
        exec.stdout(Stdio::null()).spawn().expect("curl starts")
    };
    let mut shells = [leader, follower, 3].map(open);
    cluster.wait_for_sleepers(&format!("{MARK}9"), 3);
    root.succeeds(&["user", "rm", "joe"]);
    cluster.wait_for_sleepers(&format!("{MARK}9"), 0);
    for shell in &mut shells {
        cluster.wait_for("the connection ends", || shell.try_wait().expect("a child"));
    }
}

/// The host of the user's computer, which runs no node of the cluster.
const LAPTOP: usize = 4;

/// Runs a command on the user's computer.
fn remotely(cluster: &Cluster, arguments: &[&str], input: &str) -> Output {
    let laptop = cluster.lab.node(LAPTOP);
    let mut command = laptop.inside(&bramble_tests::bramble().display().to_string());
    command.args(arguments).args(["--run-dir", "/nowhere"]).env("XDG_CONFIG_HOME", laptop.root());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    // It may exit without reading.
    let _ = child.stdin.take().expect("a pipe").write_all(input.as_bytes());
    child.wait_with_output().expect("the process exits")
}

#[e2e(slots = 4)]
fn a_login_covers_all_nodes_of_its_cluster() {
    const PASSWORD: &str = "joe-password";
    let mut plans = hosts(1, 3);
    plans.push(Host::new("laptop", "up"));
    let mut cluster = Cluster::of(plans, 1);
    cluster.start_some(3);
    let add_user = |cluster: &Cluster, host: usize| {
        let arguments = ["user", "create", "joe", "operate:/shop"];
        let added = || cluster.lab.node(host).bramble_with_input(&arguments, PASSWORD.as_bytes());
        cluster.wait_for("a user", || added().status.success().then_some(()));
    };
    add_user(&cluster, 0);
    cluster.write(&[0], "POST", "/v2/apps", &sleep_app("shop/web", "77132", 0));
    let urls: Vec<String> =
        (0..=LAPTOP).map(|host| format!("https://{}:8080", cluster.lab.address(host))).collect();
    let fingerprint = cluster.lab.node(0).succeeds(&["ca", "--fingerprint"]);
    let search = |cluster: &Cluster, fingerprint: &str| {
        remotely(
            cluster,
            &["login", "--user", "joe", "--fingerprint", fingerprint.trim()],
            PASSWORD,
        )
    };
    let login = ["login", &urls[1], "--user", "joe", "--fingerprint", fingerprint.trim()];
    // An agent serves HTTPS once it has received its certificate.
    cluster.wait_for("a login", || {
        remotely(&cluster, &login, PASSWORD).status.success().then_some(())
    });
    let lists_apps = |cluster: &Cluster, options: &[&str]| {
        let output = remotely(cluster, &[&["app", "ls"], options].concat(), "");
        assert!(String::from_utf8_lossy(&output.stdout).contains("/shop/web"), "{output:?}");
    };
    let file = cluster.lab.node(LAPTOP).root().join("bramble/logins.json");
    let read = || fs::read_to_string(&file).expect("a login");

    // The login knows the other nodes from the start, and a command does not refresh the list.
    let saved = read();
    cluster.lab.cut(1);
    lists_apps(&cluster, &[]);
    lists_apps(&cluster, &["--url", &urls[0]]);
    lists_apps(&cluster, &["--url", cluster.lab.address(0)]);
    assert_eq!(read(), saved);
    cluster.lab.reconnect(1);
    cluster.wait_for("the agent is back", || (cluster.connected(0)? == 3).then_some(()));

    // A login file of an earlier version gets its list from the first command that succeeds.
    let mut old: Value = serde_json::from_str(&saved).expect("JSON");
    old["logins"][0].as_object_mut().expect("a login").remove("nodes").expect("a list");
    let knows = |host: usize| read().contains(urls[host].trim_start_matches("https://"));
    cluster.wait_for("the list is back", || {
        fs::write(&file, old.to_string()).expect("the file is written");
        (remotely(&cluster, &["app", "ls"], "").status.success() && knows(2)).then_some(())
    });

    // `status` notices a new node.
    let token = cluster.token();
    cluster.lab.node_mut(3).spawn_with(&["--token", &token]);
    cluster.wait_for("the new node", || (cluster.connected(0)? == 4).then_some(()));
    assert!(!knows(3));
    assert!(remotely(&cluster, &["status"], "").status.success());
    assert!(knows(3), "{}", read());

    // A node of another cluster gets no request.
    cluster.lab.node_mut(LAPTOP).up();
    add_user(&cluster, LAPTOP);
    let refused = remotely(&cluster, &["app", "ls", "--url", &urls[LAPTOP]], "");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("not logged in"), "{refused:?}");

    cluster.lab.cut(1);
    assert!(remotely(&cluster, &["logout", &urls[2]], "").status.success());
    assert!(!cluster.lab.node(0).succeeds(&["user", "ls"]).contains("login-"));

    // Without an address, the fingerprint selects one of the two clusters on the network.
    cluster.wait_for("both clusters", || {
        let unselected = remotely(&cluster, &["login"], "");
        assert!(!unselected.status.success(), "{unselected:?}");
        String::from_utf8_lossy(&unselected.stderr).contains("several clusters").then_some(())
    });
    assert!(!search(&cluster, &"00".repeat(32)).status.success());
    cluster.wait_for("a login", || search(&cluster, &fingerprint).status.success().then_some(()));
    lists_apps(&cluster, &[]);
}

#[e2e(slots = 2, seconds = 20)]
fn a_url_selects_the_cluster_that_responds_there() {
    const URL: &str = "https://127.0.0.1:18080";
    const PASSWORD: &str = "joe-password";
    let mut cluster = Cluster::of(hosts(LAPTOP + 1, 0), 1);
    for host in 0..2 {
        cluster.lab.node_mut(host).up();
        cluster.write(&[host], "POST", "/v2/apps", &sleep_app(&format!("site{host}"), "77133", 0));
        let node = cluster.lab.node(host);
        let added =
            node.bramble_with_input(&["user", "create", "joe", "view"], PASSWORD.as_bytes());
        assert!(added.status.success(), "{added:?}");
    }
    let laptop = cluster.lab.node(LAPTOP);
    let target = laptop.root().join("target");
    let forward_to =
        |host| fs::write(&target, cluster.lab.address(host)).expect("the file is written");
    let mut tunnel = laptop.inside("busybox");
    tunnel.args(["nc", "-ll", "-p", "18080", "-e", "sh", "-c", "exec busybox nc $(cat $0) 8080"]);
    let mut tunnel = tunnel.arg(&target).spawn().expect("busybox starts");

    for host in 0..2 {
        forward_to(host);
        let fingerprint = cluster.lab.node(host).succeeds(&["ca", "--fingerprint"]);
        let login = ["login", URL, "--user", "joe", "--fingerprint", fingerprint.trim()];
        cluster.wait_for("a login", || {
            remotely(&cluster, &login, PASSWORD).status.success().then_some(())
        });
    }
    for host in [0, 1, 0] {
        forward_to(host);
        let output = remotely(&cluster, &["--url", URL, "app", "ls"], "");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(&format!("/site{host}")),
            "{output:?}"
        );
    }
    tunnel.kill().and_then(|()| tunnel.wait()).expect("the tunnel ends");
    let output = remotely(&cluster, &["--url", URL, "app", "ls"], "");
    assert!(!output.status.success(), "{output:?}");
}

#[e2e(slots = 3, seconds = 30)]
fn a_login_leaves_a_master_that_a_recovery_has_removed() {
    let mut plans = hosts(3, 0);
    plans.extend(["unused", "laptop"].map(|name| Host::new(name, "agent")));
    let mut cluster = Cluster::of(plans, 3);
    cluster.start_some(3);
    let survivor = cluster.lab.node(0);
    assert!(
        survivor
            .bramble_with_input(&["user", "create", "ann", "admin"], b"correct horse")
            .status
            .success()
    );
    let (url, fingerprint) = (
        format!("https://{}:8080", cluster.lab.address(1)),
        survivor.succeeds(&["ca", "--fingerprint"]),
    );
    let login = ["login", &url, "--user", "ann", "--fingerprint", fingerprint.trim()];
    cluster.wait_for("the login", || {
        remotely(&cluster, &login, "correct horse").status.success().then_some(())
    });
    (0..3).for_each(|host| cluster.lab.power_off(host));
    cluster.lab.boot(0);
    let data = cluster.lab.node(0).data_dir().display().to_string();
    cluster.lab.node(0).succeeds(&["recover", "--yes", "--data-dir", &data]);
    cluster.lab.start([0]);
    cluster.lab.power_on(1);
    cluster.wait_for("the rejection", || {
        cluster.try_get(1, "/v1/bramble/status")?["verdict"].as_str().map(drop)
    });
    let output = remotely(&cluster, &["network", "create", "back"], "");
    assert!(output.status.success(), "{output:?}");
    cluster.lab.node(0).succeeds(&["network", "inspect", "back"]);
    // Its requests are concurrent.
    for _ in 0..5 {
        let output = remotely(&cluster, &["ps"], "");
        assert!(
            output.status.success() && !String::from_utf8_lossy(&output.stderr).contains("warning"),
            "{output:?}"
        );
    }
}

#[e2e(slots = 2, seconds = 30)]
fn a_remote_load_sends_only_new_layers_compressed_and_resumes() {
    use crate::netns::restricted::traffic;
    use bramble_tests::BusyboxImage;
    const TOP_BYTES: u64 = 3 << 20;
    let mut cluster = Cluster::of(hosts(1, 4), 1);
    cluster.start_some(2);
    let (master, laptop) = (cluster.lab.node(0), cluster.lab.node(LAPTOP));
    assert!(
        master
            .bramble_with_input(&["user", "create", "ann", "admin"], b"correct horse")
            .status
            .success()
    );
    let (url, fingerprint) = (
        format!("https://{}:8080", cluster.lab.address(0)),
        master.succeeds(&["ca", "--fingerprint"]),
    );
    let login = ["login", &url, "--user", "ann", "--fingerprint", fingerprint.trim()];
    assert!(remotely(&cluster, &login, "correct horse").status.success());
    let noise = || {
        let mut bytes = vec![0; TOP_BYTES as usize];
        std::io::Read::read_exact(&mut fs::File::open("/dev/urandom").unwrap(), &mut bytes)
            .unwrap();
        bytes
    };
    let base = [noise(), vec![b'x'; 20 << 20]].concat();
    let version = || {
        BusyboxImage::new("kiosk:1", &["sleep", "1000"])
            .file("base", &base)
            .upper_layer("top", &noise())
    };
    let load = |archive: &std::path::Path| {
        let before = traffic(laptop);
        let output = remotely(&cluster, &["image", "load", &archive.display().to_string()], "");
        assert!(output.status.success(), "{output:?}");
        (traffic(laptop) - before, String::from_utf8(output.stderr).unwrap())
    };
    let archive = version().save(laptop.root());
    assert!(load(&archive).0 < TOP_BYTES * 3);
    assert!(load(&archive).0 < 100_000);

    let archive = version().save(laptop.root());
    cluster.lab.slow(LAPTOP, Some(20_000));
    // As a router that forgets a connection, it does not tell the server.
    let mut reset = laptop.inside("nft");
    reset.arg(
        "add table ip cut; add chain ip cut out { type filter hook output priority 0; }; \
     add rule ip cut out tcp dport 8080 ct original bytes > 2000000 reject with tcp reset",
    );
    succeed(reset);
    let (bytes, notes) = load(&archive);
    assert!(notes.contains("resumes") && bytes < TOP_BYTES * 3 / 2, "{bytes} {notes}");
    let images = master.get("/v1/bramble/images");
    assert!(
        images
            .as_array()
            .unwrap()
            .iter()
            .all(|image| image["agents"].as_array().unwrap().len() == 2),
        "{images}"
    );
}
