//! `bramble check-kernel`: exercises the kernel features that a node uses, inside temporary
//! namespaces, so that a missing module is found before a task needs it.

use crate::config::NodeConfig;
use anyhow::{Context, Result, anyhow};
use bramble_agent::container_check::check_host;
use bramble_agent::runtime::device_filter;
use bramble_client::output::{print, print_json};
use bramble_core::model::BlockedTasks;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use serde_json::json;
use std::fs;
use std::net::Ipv4Addr;

/// Scratch directory, over which a tmpfs is mounted in the private mount namespace.
const SCRATCH: &str = "/run";
/// The file systems that containers mount, with their options.
const FILE_SYSTEMS: [(&str, &str); 7] = [
    ("tmpfs", ""),
    ("proc", ""),
    ("sysfs", ""),
    ("devpts", "newinstance"),
    ("mqueue", ""),
    ("cgroup2", ""),
    ("overlay", "lowerdir=/run/lower,upperdir=/run/upper,workdir=/run/work"),
];

/// The parts of the container check, each with the tasks that need it.
const CONTAINER_CHECKS: [(&str, BlockedTasks); 3] = [
    ("containers", BlockedTasks::All),
    ("container images", BlockedTasks::WithImage),
    ("container networking", BlockedTasks::WithOwnNetwork),
];
const MODULES_REMEDY: &str =
    "Install nftables and the running kernel's modules. After a kernel upgrade, reboot.";

/// Features, each with the result of its test.
type Checks = Vec<(String, Result<()>)>;

/// Must run on the process's main thread.
pub fn run(config: &NodeConfig, as_json: bool) -> Result<u8> {
    // Each part has its own runtime, because existing threads would stay in the host's namespaces.
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let failures =
        runtime()?.block_on(check_host(&config.data_dir, &config.run_dir, &config.cgroup_parent));
    let failure_of = |tasks| failures.iter().find(|failure| failure.kind.blocks() == Some(tasks));
    let mut checks = Checks::new();
    for (feature, tasks) in CONTAINER_CHECKS {
        let error = failure_of(tasks).map(|failure| anyhow!(failure.describe()));
        checks.push((feature.into(), error.map_or(Ok(()), Err)));
        if failure_of(BlockedTasks::All).is_some() {
            break;
        }
    }
    let mut remedies: Vec<String> =
        failures.iter().map(|failure| failure.remedy().to_string()).collect();
    if failures.is_empty() {
        checks.extend(runtime()?.block_on(check_features())?);
        remedies.push(MODULES_REMEDY.into());
    }
    report(&checks, &remedies, as_json)?;
    Ok(u8::from(checks.iter().any(|(_, result)| result.is_err())))
}

async fn check_features() -> Result<Checks> {
    let namespaces = CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWCGROUP;
    unshare(namespaces).context("cannot create namespaces")?;
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(None::<&str>, "/", None::<&str>, private, None::<&str>)
        .context("failed to isolate mounts")?;
    mount_new("tmpfs", SCRATCH, "")?;
    for directory in ["lower", "upper", "work"] {
        fs::create_dir(format!("{SCRATCH}/{directory}"))?;
    }
    let mut checks = Checks::new();
    let mut record = |feature: &str, result| checks.push((feature.into(), result));
    for (kind, options) in FILE_SYSTEMS {
        record(
            &format!("{kind} file system"),
            mount_new(kind, &format!("{SCRATCH}/{kind}"), options),
        );
    }
    record("bridge, veth and NAT", discard_value(bramble_agent::network::self_test().await));
    record("nftables rules for service ports", discard_value(bramble_gateway::self_test().await));
    record(
        "nftables rules and routes for networks",
        discard_value(bramble_gateway::overlay_self_test().await),
    );
    match bramble_gateway::wireguard_self_test().await {
        Ok(true) => record("WireGuard in the kernel", Ok(())),
        Ok(false) => record("WireGuard in userspace (the kernel has no wireguard module)", Ok(())),
        Err(error) => record("WireGuard", Err(error.into())),
    }
    record(
        "ARP for the cluster address",
        discard_value(bramble_gateway::cluster_address_self_test().await),
    );
    record("nftables netlink", discard_value(bramble_net::table_fingerprint("inet check")));
    record("conntrack netlink", discard_value(bramble_net::delete_flows(Ipv4Addr::UNSPECIFIED)));
    record("socket diagnostics netlink", discard_value(bramble_net::check_socket_diagnostics()));
    record("eBPF device filter", discard_value(device_filter::load(&[])));
    Ok(checks)
}

fn discard_value<T>(result: Result<T, impl Into<anyhow::Error>>) -> Result<()> {
    result.map(drop).map_err(Into::into)
}

fn mount_new(kind: &str, target: &str, options: &str) -> Result<()> {
    fs::create_dir_all(target)?;
    mount(Some(kind), target, Some(kind), MsFlags::empty(), Some(options))
        .with_context(|| format!("failed to mount {kind}"))
}

fn report(checks: &Checks, remedies: &[String], as_json: bool) -> Result<()> {
    let errors = checks.iter().map(|(feature, result)| {
        (feature, result.as_ref().err().map(|error| format!("{error:#}")))
    });
    if as_json {
        let item = |(feature, error)| json!({ "feature": feature, "error": error });
        return print_json(&errors.map(item).collect());
    }
    let line = |(feature, error): (&String, Option<String>)| match error {
        None => format!("ok      {feature}\n"),
        Some(error) => format!("FAILED  {feature}: {error}\n"),
    };
    let mut text: String = errors.map(line).collect();
    if checks.iter().any(|(_, result)| result.is_err()) {
        text += &format!("\n{}\n", remedies.join("\n"));
    }
    print(&text)
}
