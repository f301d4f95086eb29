//! Times container starts without an orchestrator: the part of a task's start that is libcontainer's.

use anyhow::Result;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::oci_spec::runtime::Spec;
use libcontainer::syscall::syscall::SyscallType;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use serde_json::json;
use std::path::Path;
use std::time::Instant;

/// Uses the OCI default configuration with the host's network, and the limits of a small task.
pub fn time_starts(bundle: &Path, cgroup: &Path, count: u32) -> Result<()> {
    let mut config = serde_json::to_value(Spec::default())?;
    config["process"]["args"] = json!(["/bin/sleep", "100000"]);
    config["linux"]["resources"] =
        json!({ "memory": { "limit": 16 << 20 }, "cpu": { "shares": 102 } });
    config["linux"]["namespaces"] =
        ["pid", "ipc", "uts", "mount"].iter().map(|kind| json!({ "type": kind })).collect();
    if let Some(mounts) = config["mounts"].as_array_mut() {
        mounts.retain(|mount| mount["type"] != "cgroup");
    }
    let (mut containers, mut times) = (Vec::new(), Vec::new());
    for number in 0..count {
        config["linux"]["cgroupsPath"] = json!(format!("{}-{number}", cgroup.display()));
        std::fs::write(bundle.join("config.json"), config.to_string())?;
        let started = Instant::now();
        let builder = ContainerBuilder::new(format!("c{number}"), SyscallType::default());
        let builder = builder.with_root_path(bundle)?.as_init(bundle);
        let mut container = builder.with_systemd(false).with_detach(true).build()?;
        container.start()?;
        times.push(format!("{:.2}", started.elapsed().as_secs_f64() * 1000.0));
        containers.push(container);
    }
    println!("{}", times.join(" "));
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    for mut container in containers {
        if let Some(pid) = container.pid() {
            kill(pid, Signal::SIGKILL)?;
            waitpid(pid, None)?;
        }
        container.delete(true)?;
    }
    Ok(())
}
