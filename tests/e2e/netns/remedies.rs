//! A table of faults. Either bramble repairs a fault, or `doctor` names it and the printed remedy ends the alert.

mod steps;

use crate::netns::cluster::Cluster;
use crate::netns::lost_nodes::{REVERT_DISK, outdate_saved_owner, revert_voter, while_off};
use bramble_tests::{BusyboxImage, Client, default_restic_image};
use steps::Step::{self, Advice, Alert, App, Call, Registry, Remedy, Serve, Sh, Stopped, Until};
use steps::Tool;

/// Registers each row as a test, so that rows run in parallel and fail independently. A row with `+ browser` runs
/// again with only a browser for its remedies.
macro_rules! faults {
    (@browser $name:ident $steps:expr;) => {};
    (@browser $name:ident $steps:expr; $marker:ident) => {
        bramble_tests::runner::submit! {
            bramble_tests::runner::Test::new(module_path!(), concat!(stringify!($name), "_in_the_browser"), || steps::run(&$steps, Tool::Browser)).full()
        }
    };
    ($($name:ident $(+ $browser:ident)?: $steps:expr;)*) => {$(
        bramble_tests::runner::submit! {
            bramble_tests::runner::Test::new(module_path!(), stringify!($name), || steps::run(&$steps, Tool::Shell)).full()
        }
        faults!(@browser $name $steps; $($browser)?);
    )*};
}

const YEAR_S: i64 = 31_556_952;
const RUNS: Step = Until("bramble exec web echo");
const OLD_RUNS: Step = Until("bramble exec old printenv MESOS_TASK_ID > task");
const ADOPTED: Step = Until("bramble exec old printenv MESOS_TASK_ID | cmp - task");
const READY: Step = Call(|cluster| cluster.wait_healthy());
const ON_AGENT: Step = App("web", r#""constraints": [["hostname", "IS", "agent1"]]"#);
const WITH_VOLUME: Step = App(
    "web",
    r#""container": {"type": "MESOS", "volumes": [{"containerPath": "data", "mode": "RW", "persistent": {"size": 5}}]}"#,
);
const SMALL_DISK: Step = Stopped(
    "cp -a data/ old; mount -t tmpfs -o size=700m,nr_inodes=3000,mode=755 none data; cp -a old/. data",
);
const SMALL_RUN_DIRECTORY: Step =
    Stopped("mount -t tmpfs -o size=40m,nr_inodes=1000,mode=755 none run");
/// A runaway writer also takes what a start has released from the reserve.
const FILL_RUN_DIRECTORY: Step = Stopped("! cat /dev/zero >> run/filler");
const FAILED_NOTIFICATION: Step =
    Sh("bramble settings webhook=http://127.0.0.1:9099/; ! bramble notification test");
const CURRENT_DATE: Step =
    Until("bramble --json status | grep \"\\\"date\\\": *\\\"$(date -u +%FT%H)\"");
const RESTIC: Step = Call(|cluster| {
    let node = cluster.lab.node(0);
    node.load(&default_restic_image());
    std::os::unix::fs::symlink(Client::restic().path("restic"), node.root().join("restic"))
        .unwrap();
});
const SCHEDULE: Step = Sh("mkdir disk; echo RESTIC_PASSWORD=thorny > env; echo a long passphrase > phrase
    bramble settings allow-host-volumes=true
    bramble backup schedule --live --restic-image restic --repository $PWD/disk --repository-node master1 --env-file env --passphrase-file phrase");
const IMAGE: Step =
    Call(|cluster| cluster.lab.node(0).load(&BusyboxImage::new("app", &["sleep", "1000"])));
const BRIDGED: Step =
    App("web", r#""container": {"docker": {"image": "app", "network": "BRIDGE"}}"#);

fn set_clock(cluster: &mut Cluster, offset_s: i64) {
    steps::restart(cluster, |node| {
        node.set_env("BRAMBLE_TEST_CLOCK_OFFSET_S", &offset_s.to_string())
    });
}

faults! {
    full_disk + browser: [SMALL_DISK, READY, Sh("fallocate -l 300M data/filler"), Alert("disk is nearly full"),
        Remedy("bramble image prune"), Advice("files outside bramble"), Sh("rm data/filler")];
    no_inodes: [SMALL_DISK, READY, Sh("mkdir data/filler; cd data/filler; ! touch $(seq 3000)"),
        Alert("data is running out of inodes"), Advice("delete files"), Sh("rm -r data/filler"), App("web", ""), RUNS];
    no_inodes_in_the_run_directory: [SMALL_RUN_DIRECTORY, READY, App("old", ""), OLD_RUNS,
        Stopped("mkdir run/filler; cd run/filler; ! touch $(seq 1000)"), ADOPTED,
        Alert("run is running out of inodes"), Advice("delete files"), Sh("rm -r run/filler"), App("web", ""), RUNS];
    full_run_directory: [SMALL_RUN_DIRECTORY, READY, App("old", ""), OLD_RUNS,
        FILL_RUN_DIRECTORY, ADOPTED, FILL_RUN_DIRECTORY, READY, FILL_RUN_DIRECTORY, READY, Alert("run is nearly full"),
        Advice("delete other programs' files"), Sh("rm run/filler"), ADOPTED, App("web", ""), RUNS];
    missing_volume: [WITH_VOLUME, RUNS, Sh("bramble stop web --wait"), Stopped("mv data/volumes away"),
        Sh("bramble start web"), Alert("is missing"), Advice("mount the disk"), Sh("mv -T away data/volumes"), RUNS];
    outgrown_volume: [WITH_VOLUME, RUNS, Sh("bramble exec web dd if=/dev/zero of=data/big bs=1M count=6"),
        Alert("has outgrown its size"), Advice("delete files"), Sh("bramble exec web rm data/big")];
    damaged_ledger: [App("web", ""), RUNS, Stopped(": > data/agent/ledger/db"), RUNS, Until("! bramble doctor | grep ledger")];
    damaged_journal: [Until("test -s data/master/journal/cluster/00000000"),
        Stopped("head -c 999 /dev/urandom >> data/master/journal/cluster/00000000"),
        Until("test $(bramble events --since 1h | grep -c 'was elected') -ge 2")];
    lost_raft_log: [Sh("bramble backup create saved --unencrypted"), Stopped("rm -r data/master/raft"),
        Alert("Raft log is damaged"), Advice("bramble restore"), Stopped("bramble restore saved --yes")];
    reverted_master: [Sh("bramble backup create saved --unencrypted"), Call(|cluster| revert_voter(cluster, "8105")),
        Alert("went back in time"), Advice("bramble restore"), Stopped("bramble restore saved --yes")];
    reverted_volume + browser: [Call(outdate_saved_owner), Call(|cluster| while_off(cluster, 1, REVERT_DISK)),
        Alert("Its apps are stopped"), Remedy("bramble volume failover db"), Until("bramble exec db cat data/file | grep new")];

    overheating: [Sh("echo 85000 > sys/class/thermal/zone0/temp"), Alert("85 degrees"),
        Advice("improve cooling"), Sh("echo 50000 > sys/class/thermal/zone0/temp")];
    undervoltage: [Sh("cd sys/devices/*/*/*; echo 1 > get_throttled"), Alert("undervoltage"),
        Advice("stronger power supply"), Stopped("cd sys/devices/*/*/*; echo 0 > get_throttled")];
    worn_card: [Sh("echo 0x09 > sys/block/mmcblk0/device/life_time"), Alert("90% of its lifetime"),
        Advice("replace the SD card"), Stopped("echo 0x01 > sys/block/mmcblk0/device/life_time")];
    clock_in_the_past: [Call(|cluster| set_clock(cluster, -79 * 3600)), Call(|cluster| set_clock(cluster, 0)), CURRENT_DATE];
    clock_in_the_future: [Call(|cluster| set_clock(cluster, 9 * YEAR_S)), App("web", ""), RUNS,
        Call(|cluster| set_clock(cluster, 0)), CURRENT_DATE];
    unset_clock: [Call(|cluster| set_clock(cluster, -50 * YEAR_S)), Alert("its clock"),
        Advice("enable NTP"), Call(|cluster| set_clock(cluster, 0)), CURRENT_DATE];

    node_without_power: [ON_AGENT, RUNS, Call(|cluster| cluster.lab.power_off(1)), Alert("node is unreachable"),
        Advice("check its power"), Call(|cluster| cluster.lab.power_on(1)), RUNS];
    lost_node + browser: [Call(|cluster| cluster.lab.power_off(1)), Alert("node is unreachable"),
        Remedy("bramble node rm agent1")];
    killed_gateway: [App("web", r#""cmd": "exec busybox httpd -f -p $PORT0", "labels": {"HAPROXY_0_VHOST": "localhost"}"#),
        Until("curl -sf localhost/stdout"), Sh("kill -9 $(pgrep -f \"gatewa[y] $PWD/\")"), Until("curl -sf localhost/stdout")];
    flushed_ruleset: [IMAGE, BRIDGED, RUNS, Sh("nft flush ruleset"), Until("nft list ruleset | grep masquerade")];
    forwarding_blocked: [IMAGE, BRIDGED, RUNS,
        Sh("nft 'add table inet filter; add chain inet filter forward { type filter hook forward priority 0; policy drop; }'"),
        Alert("drops forwarded packets"), Sh("bramble doctor | sed -n 's/.*run on that node: //p' | sed 's/sudo //g' | sh -e")];
    occupied_service_port: [Serve(Some(200)), App("web", r#""portDefinitions": [{"port": 9099}]"#), Alert("service port 9099"),
        Advice("choose another service port"), App("web", r#""portDefinitions": [{"port": 9098}]"#)];
    port_on_an_absent_address: [IMAGE,
        Sh("echo 'services: {dns: {image: app, init: true, ports: [\"192.0.2.53:53:53/udp\"]}}' > compose.yaml
            ip address add 192.0.2.53/32 dev eth0; bramble compose -p shop up -d; ip address del 192.0.2.53/32 dev eth0"),
        Alert("no reachable node has that address"), Advice("give a node that address"), Sh("ip address add 192.0.2.53/32 dev eth0")];
    duplicate_route: [App("a", r#""labels": {"HAPROXY_0_VHOST": "a.test"}"#), App("b", r#""labels": {"HAPROXY_0_VHOST": "a.test"}"#),
        Alert("has the same route"), Advice("change the host"), App("b", r#""labels": {"HAPROXY_0_VHOST": "b.test"}"#)];
    missing_certificate: [App("web", r#""labels": {"HAPROXY_0_VHOST": "a.test", "BRAMBLE_CERTIFICATE": "shop"}"#),
        Alert("certificate"), Advice("bramble secret"),
        Sh("openssl req -x509 -newkey rsa:2048 -nodes -days 90 -subj /CN=a -addext subjectAltName=DNS:a.test -keyout - | bramble secret create shop -")];

    rejected_webhook + browser: [Serve(Some(400)), FAILED_NOTIFICATION, Alert("webhook failed"), Serve(Some(200)), Remedy("bramble notification test")];
    redirected_webhook + browser: [Serve(Some(301)), FAILED_NOTIFICATION, Alert("301"), Advice("check the settings webhook"),
        Sh("bramble settings webhook=http://127.0.0.1:9099/ready"), Remedy("bramble notification test")];
    unreachable_heartbeat + browser: [Serve(None), Sh("bramble settings heartbeat-url=http://127.0.0.1:9099/"), Alert("heartbeat failed"),
        Serve(Some(200)), Remedy("bramble notification test")];
    unmounted_backup_disk + browser: [RESTIC, SCHEDULE, Sh("mv disk away; ! bramble backup run"), Alert("the last backup failed"),
        Sh("mv -T away disk"), Remedy("bramble backup run")];
    damaged_repository + browser: [RESTIC, SCHEDULE,
        Sh("printf damage | dd of=$(ls -S disk/data/*/* | head -1) seek=1 conv=notrunc; ! bramble backup run"),
        Alert("repository is damaged"), Sh("bramble backup ls | grep damaged"), Advice("restic check --read-data"),
        Sh("export RESTIC_PASSWORD=thorny RESTIC_REPOSITORY=disk RESTIC_CACHE_DIR=cache
            ./restic check --read-data 2>&1 | grep '^restic repair' | PATH=$PWD /bin/sh -e"),
        Remedy("bramble backup run"), Advice("bramble backup verify"), Sh("bramble backup verify")];

    deleted_digest: [Registry("one"), App("web", r#""container": {"docker": {"image": "localhost:5000/app"}}"#), RUNS,
        Sh("bramble stop web --wait"), Stopped("rm -r data/images"), Registry("two"), Sh("bramble start web"),
        Alert("/web"), Advice("bramble why web"), Until("bramble why web | grep 'bramble app update'"),
        Sh("bramble app update web 2>&1 | grep 'Use --force'; bramble app update web --force"), RUNS];
    registry_down_at_first_deployment: [
        Sh("echo 'services: {db: {image: localhost:5000/app, init: true}}' > compose.yaml; ! bramble compose -p shop up -d"),
        Registry("one"), Sh("bramble compose -p shop up -d --wait; bramble exec shop/db sh -c 'echo x > /data/row'
            bramble compose -p shop up -d --wait --force-recreate; bramble exec shop/db cat /data/row")];
    crash_loop: [App("web", r#""cmd": "echo bad option >&2; exit 3""#), Alert("tasks are failing"),
        Advice("bramble why web"), Until("bramble why web | grep 'bad option'"), App("web", ""), RUNS];
    oversized_app: [App("web", r#""mem": 900000"#), Alert("waiting for a node"),
        Advice("bramble why web"), Sh("bramble why web | grep -i mem"), App("web", ""), RUNS];
    missing_secret: [Sh("echo x | bramble secret create key -"),
        App("web", r#""instances": 0, "env": {"KEY": {"secret": "s"}}, "secrets": {"s": {"source": "key"}}"#),
        Sh("bramble secret rm key --force; bramble scale web=1"), Alert("missing secret"), Advice("bramble why web"),
        Sh("bramble why web | grep 'bramble secret'; echo x | bramble secret create key -"), RUNS];
    forgotten_canary + browser: [App("web", r#""instances": 2"#), Call(|cluster| drop(cluster.lab.node(0).running("web", 2))),
        App("web", r#""instances": 2, "cmd": "exec sleep 2000", "labels": {"BRAMBLE_CANARY": "1"}"#),
        Alert("awaiting promotion"), Remedy("bramble deployment promote web")];
}
