//! The fixture for a complete agent: identities, an image and a network.

use crate::agent::{Outcome, Workspace, command_task, expect, text};
use bramble_agent::AgentConfig;
use bramble_agent::inventory::ResourceOverrides;
use bramble_core::model::{
    Assignment, HealthCheck, HealthCheckKind, NodeRole, PublishedPort, TaskCommand, TaskImage,
    TaskNetwork,
};
use bramble_net::{ClusterCa, Identity, NodeKey};
use bramble_tests::{BusyboxImage, Leftovers, require_programs, succeed};
use nix::sched::{CloneFlags, unshare};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

pub const IMAGE: &str = "bramble.test/busybox:latest";
const BRIDGE: &str = "brtest0";
/// Longest wait before a test fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Fixture {
    workspace: Workspace,
    pub dir: PathBuf,
    pub master: Identity,
    pub agent: Identity,
}

impl Fixture {
    /// Runs a test in a new network namespace, so that its bridge and ports are its own.
    pub fn run_test(test: impl AsyncFn(&Fixture) -> Outcome) {
        require_programs(&["ip"]);
        Workspace::run(|workspace| {
            unshare(CloneFlags::CLONE_NEWNET).map_err(text)?;
            let mut ip = Command::new("ip");
            ip.args(["link", "set", "lo", "up"]);
            succeed(ip);
            let ca = ClusterCa::generate("test").map_err(text)?;
            let identity = |role| {
                let key = NodeKey::generate().map_err(text)?;
                let issued = ca.issue(key.public_key(), &key.node_id(), role).map_err(text)?;
                Identity::new(key, issued, ca.certificate().to_vec()).map_err(text)
            };
            let (master, agent) = (identity(NodeRole::Master)?, identity(NodeRole::Agent)?);
            let fixture = Fixture { dir: workspace.dir.clone(), workspace, master, agent };
            let tokio = tokio::runtime::Runtime::new().map_err(text)?;
            let with_timeout = async { tokio::time::timeout(TEST_TIMEOUT, test(&fixture)).await };
            tokio.block_on(with_timeout).map_err(text)??;
            let interfaces = fs::read_to_string("/proc/thread-self/net/dev").map_err(text)?;
            expect(!interfaces.contains(BRIDGE), "the bridge is left")
        });
    }

    pub fn config(&self) -> AgentConfig {
        AgentConfig {
            isolation: <_>::default(),
            data_dir: self.dir.join("data"),
            run_dir: self.workspace.run_dir(),
            executable: bramble_tests::bramble(),
            advertise_host: None,
            own_ports: vec![],
            api_port: None,
            kv_server: None,
            docker_server: None,
            host_kv: false,
            name: "box".into(),
            attributes: BTreeMap::new(),
            resources: ResourceOverrides::default(),
            cgroup_parent: self.workspace.cgroup_parent.clone(),
            allow_host_volumes: None,
            allow_privileged: None,
            bridge: BRIDGE.into(),
            subnet: None,
            insecure_registries: Vec::new(),
            docker_config: None,
            // A missing directory, so that the host's hardware cannot affect the test.
            sysfs: self.dir.join("sys"),
            dns_access: bramble_agent::DnsAccess::Off,
            service_ports: bramble_core::model::ServiceAccess::Off,
            log_bytes_max: 1 << 20,
            wireguard_port: 7444,
        }
    }

    /// A `docker save` archive of busybox.
    pub fn archive(&self) -> Outcome<Vec<u8>> {
        let mut image = BusyboxImage::new(IMAGE, &["-f", "-p", "80", "-h", "/www"]);
        image.entrypoint = vec!["/bin/httpd".into()];
        fs::read(image.file("www/index.html", b"served\n").save(&self.dir)).map_err(text)
    }

    pub fn leftovers(&self) -> Leftovers {
        self.workspace.leftovers()
    }
}

/// Checks that the test page is served at this address.
pub async fn get(address: &str) -> Outcome {
    let mut stream = TcpStream::connect(address).await.map_err(|e| format!("{address}: {e}"))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.map_err(text)?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await.map_err(text)?;
    if response.ends_with("served\n") {
        Ok(())
    } else {
        Err(format!("{address} served {response:?}"))
    }
}

/// Builds a task that runs the image's HTTP server on the bridge, with a health check on its
/// published port.
pub fn bridge_task(id: &str, host_port: u16) -> Assignment {
    let mut task = command_task(id, "");
    let published = PublishedPort { host_port, container_port: 80, tcp: true, udp: false };
    task.spec.command = TaskCommand::ImageDefault;
    task.spec.image = Some(TaskImage {
        reference: IMAGE.into(),
        force_pull: false,
        parameters: Vec::new(),
        in_sandbox: false,
        digests: vec![],
        is_pinned: false,
    });
    task.spec.network = TaskNetwork::Bridge(vec![published]);
    task.spec.host_ports = vec![host_port];
    task.spec.health_checks = vec![HealthCheck {
        kind: HealthCheckKind::Http,
        path: Some("/index.html".into()),
        port_index: Some(0),
        port: None,
        command: None,
        grace_ms: 10_000,
        interval_ms: 100,
        timeout_ms: 2000,
        max_consecutive_failures: 3,
        delay_ms: 0,
        ignore_http_1xx: false,
        ip_protocol: None,
    }];
    task
}
