//! `haproxy`: generates a configuration for an external HAProxy.

use crate::api::Client;
use crate::api::marathon::TaskList;
use crate::commands::args::GlobalArgs;
use crate::output::{print, print_best_effort};
use anyhow::{Context, Error, Result, bail};
use clap::Args;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The same preamble as in Marathon's `haproxy-marathon-bridge`.
const PREAMBLE: &str = "\
global
  daemon
  log 127.0.0.1 local0
  log 127.0.0.1 local1 notice
  maxconn 4096

defaults
  log            global
  retries             3
  maxconn          2000
  timeout connect  5000
  timeout client  50000
  timeout server  50000

listen stats
  bind 127.0.0.1:9090
  balance
  mode http
  stats enable
";
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Clone, Debug)]
pub struct HaproxyArgs {
    /// Rewrite the config file and reload HAProxy whenever tasks change
    #[arg(long)]
    watch: bool,
    /// Config file to write (with --watch)
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/haproxy/haproxy.cfg",
        requires = "watch"
    )]
    file: PathBuf,
    /// Command to run after each change (with --watch)
    #[arg(
        long,
        value_name = "COMMAND",
        default_value = "systemctl reload haproxy",
        requires = "watch"
    )]
    reload: String,
}

pub async fn run(client: &Client, _: &GlobalArgs, args: HaproxyArgs) -> Result<u8> {
    if !args.watch {
        print(&configuration(&client.tasks().await?.parse()?))?;
        return Ok(0);
    }
    let mut current = fs::read_to_string(&args.file).ok();
    let mut error_reported = false;
    loop {
        match client.tasks().await.map_err(Error::from).and_then(|response| response.parse()) {
            Ok(tasks) => {
                error_reported = false;
                let config = configuration(&tasks);
                if current.as_ref() != Some(&config) {
                    write(&args.file, &config)?;
                    reload(&args.reload)?;
                    print_best_effort(&format!(
                        "updated {} and reloaded HAProxy\n",
                        args.file.display()
                    ));
                    current = Some(config);
                }
            }
            // While the API is unavailable, HAProxy keeps its current configuration.
            Err(error) if !error_reported => {
                print_best_effort(&format!("failed to list tasks: {error}\n"));
                error_reported = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Replaces the config file if the new configuration passes `haproxy -c`.
fn write(path: &Path, text: &str) -> Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, text).with_context(|| format!("failed to write {}", new.display()))?;
    let output = Command::new("haproxy").args(["-c", "-q", "-f"]).arg(&new).output();
    let output =
        output.context("failed to run haproxy to validate the config (is it installed?)")?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        bail!("haproxy rejected {}: {}", new.display(), stderr.trim());
    }
    fs::rename(&new, path).with_context(|| format!("failed to replace {}", path.display()))
}

fn reload(command: &str) -> Result<()> {
    let status = Command::new("sh").args(["-c", command]).status();
    match status.with_context(|| format!("failed to run {command:?}"))? {
        status if status.success() => Ok(()),
        status => bail!("{command:?} failed with {status}. Use --reload to set another command"),
    }
}

/// Generates the configuration from a `GET /v2/tasks` response.
fn configuration(list: &TaskList) -> String {
    let mut apps: BTreeMap<(String, u16), Vec<String>> = BTreeMap::new();
    for task in &list.tasks {
        let name = task.app_id.trim_start_matches('/').replace('/', "_");
        let host = &task.host;
        for (&service, port) in task.service_ports.iter().zip(&task.ports) {
            let servers = apps.entry((name.clone(), service)).or_default();
            if task.state == "TASK_RUNNING" && !host.is_empty() {
                servers.push(format!("{host}:{port}"));
            }
        }
    }
    let mut text = PREAMBLE.to_string();
    for ((name, port), mut servers) in apps {
        servers.sort();
        let _ = write!(
            text,
            "\nlisten {name}-{port}\n  bind 0.0.0.0:{port}\n  mode tcp\n  option tcplog\n  balance leastconn\n"
        );
        for (index, server) in servers.iter().enumerate() {
            let _ = writeln!(text, "  server {name}-{} {server} check", servers.len() - index);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::json;

    #[test]
    fn each_service_port_has_its_section() {
        let task = |host: &str, state: &str| {
            json!({"appId": "/prod/web", "host": host, "ports": [31000, 31001],
                "servicePorts": [80, 443], "state": state})
        };
        let running = "TASK_RUNNING";
        let tasks = [task("pi-2", running), task("pi-1", running), task("pi-3", "TASK_STAGING")];
        let text = configuration(&fixture(json!({ "tasks": tasks })));
        let section = "\
listen prod_web-443
  bind 0.0.0.0:443
  mode tcp
  option tcplog
  balance leastconn
  server prod_web-2 pi-1:31001 check
  server prod_web-1 pi-2:31001 check
";
        assert!(text.starts_with(PREAMBLE) && text.ends_with(section), "{text}");
        assert_eq!(text.matches("listen prod_web-80\n").count(), 1);
    }
}
