//! Collects diagnostics into an archive, with secrets redacted, for the CLI and the web UI.

use bramble_protocol::operations as op;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Map, Value};
use std::fmt::Display;
use std::io;
use std::process::Command;
use tar::{Builder, Header};

/// Host diagnostics to collect: file name and command.
const COMMANDS: [(&str, &[&str]); 6] = [
    ("machine/kernel.txt", &["uname", "-a"]),
    ("machine/memory.txt", &["cat", "/proc/meminfo"]),
    ("machine/mounts.txt", &["cat", "/proc/mounts"]),
    ("machine/addresses.txt", &["ip", "address"]),
    ("machine/log.txt", &["journalctl", "--no-pager", "-u", "bramble", "-n", "5000"]),
    ("machine/image-log.txt", &["tail", "-n", "5000", "/run/log/bramble.log"]),
];
/// Keys whose values may contain secrets. Only their length is recorded.
const REDACTED_KEYS: [&str; 12] = [
    "env",
    "environment",
    "cmd",
    "args",
    "argv",
    "command",
    "exec",
    "parameters",
    "uris",
    "fetch",
    "lastWords",
    "labels",
];
/// Maximum number of apps for which `why` is collected.
const WHY_APPS_MAX: usize = 100;

/// Returns the API responses to collect, by file name.
fn api_files() -> [(&'static str, op::Route); 13] {
    let embed = ["apps.tasks".into(), "apps.lastTaskFailure".into()];
    [
        ("status.json", op::GetStatus::new().into()),
        ("agents.json", op::ListAgents::new().into()),
        ("masters.json", op::ListMasters::new().into()),
        ("usage.json", op::GetUsage::new().into()),
        ("deployments.json", op::ListMarathonDeployments::new().into()),
        ("apps.json", op::ListApps::new().embed(&embed).into()),
        ("pods.json", op::ListPods::new().into()),
        ("queue.json", op::ListQueue::new().into()),
        ("ended.json", op::ListExitedTasks::new().into()),
        ("events.json", op::ListEvents::new().into()),
        ("images.json", op::ListImages::new().into()),
        ("volumes.json", op::ListVolumes::new().into()),
        ("config.json", op::GetConfig::new().into()),
    ]
}

/// Returns a gzipped tar archive of API responses and of this host's diagnostics. `now` is in Unix seconds.
///
/// # Errors
/// The archive cannot be built. A failed request is no error, because it is useful diagnostic information too.
pub async fn collect<E: Display, F: Future<Output = Result<Vec<u8>, E>>>(
    now: u64,
    get: impl Fn(op::Route) -> F,
) -> io::Result<Vec<u8>> {
    let json = |response: Result<Vec<u8>, E>| match response {
        Ok(body) => without_secrets(serde_json::from_slice(&body).unwrap_or_default()),
        Err(error) => without_secrets(error.to_string().into()),
    };
    let mut archive = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    let mut add = |name: &str, content: &[u8]| {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(now);
        archive.append_data(&mut header, format!("bramble-support/{name}"), content)
    };
    let mut apps = Vec::new();
    for (name, route) in api_files() {
        let response = json(get(route).await);
        if name == "apps.json" {
            let all = response.get("apps").and_then(Value::as_array).into_iter().flatten();
            apps = all.filter_map(|app| Some(app.get("id")?.as_str()?.to_string())).collect();
        }
        add(name, &serde_json::to_vec_pretty(&response)?)?;
    }
    for app in apps.iter().take(WHY_APPS_MAX) {
        let name = format!("why/{}.json", app.trim_matches('/').replace('/', "_"));
        add(&name, &serde_json::to_vec_pretty(&json(get(op::ExplainApp::new(app).into()).await))?)?;
    }
    add("metrics.txt", &get(op::GetPrometheusMetrics::new().into()).await.unwrap_or_default())?;
    for (name, command) in COMMANDS.into_iter().filter(|_| cfg!(target_os = "linux")) {
        let run = move || Command::new(command[0]).args(&command[1..]).output();
        // Skip commands that this host does not have.
        if let Ok(output) = tokio::task::spawn_blocking(run).await? {
            add(name, without_url_paths(&String::from_utf8_lossy(&output.stdout)).as_bytes())?;
        }
    }
    archive.into_inner()?.finish()
}

fn without_secrets(value: Value) -> Value {
    let is_sensitive = |key: &str, value: &Value| REDACTED_KEYS.contains(&key) && !value.is_null();
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(key, value)| {
                if is_sensitive(&key, &value) {
                    let redacted = format!("redacted, {} characters", value.to_string().len());
                    (key, Value::String(redacted))
                } else {
                    (key, without_secrets(value))
                }
            });
            Value::Object(fields.collect::<Map<_, _>>())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_secrets).collect()),
        Value::String(text) => Value::String(redact_url_credentials(&text)),
        other => other,
    }
}

/// Redacts the user info and query string of URLs, because both may contain credentials.
fn redact_url_credentials(text: &str) -> String {
    let parts = text.split_inclusive([' ', '\n', '"', '\'', ',']).map(|part| {
        let (address, end) = match part.rfind([' ', '\n', '"', '\'', ',']) {
            Some(at) => part.split_at(at),
            None => (part, ""),
        };
        let mut address = address.to_string();
        if let Some(at) = address.find('?').filter(|_| address.contains('/')) {
            address.replace_range(at + 1.., "...");
        }
        if let Some(begin) = address.find("://").map(|at| at + 3) {
            let host = &address[begin..];
            let host = &host[..host.find('/').unwrap_or(host.len())];
            if let Some(at) = host.rfind('@') {
                address.replace_range(begin..begin + at, "...");
            }
        }
        address + end
    });
    parts.collect()
}

/// Reduces each URL to its scheme and host. Earlier versions logged the webhook's URL, whose path
/// is its credential.
fn without_url_paths(text: &str) -> String {
    let redact = |word: &str| {
        let host = word.find("://").map(|at| at + 3);
        match host.and_then(|host| Some(host + word[host..].find('/')?)) {
            Some(path) => format!("{}/...{}", &word[..path], &word[word.trim_end().len()..]),
            None => word.to_string(),
        }
    };
    redact_url_credentials(
        &text.split_inclusive(char::is_whitespace).map(redact).collect::<String>(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn logs_keep_only_the_host_of_a_url() {
        let log = "failed for url (https://me:pw@hooks.lan/T0/KEY) retry=true\n/var/lib is full\n";
        let redacted = "failed for url (https://...@hooks.lan/... retry=true\n/var/lib is full\n";
        assert_eq!(without_url_paths(log), redacted);
    }

    #[test]
    fn redacts_possible_secrets() {
        let app = json!({"apps": [{"id": "/a", "env": {"PW": "hidden"}, "cmd": "x --pw hidden",
            "labels": {"HAPROXY_0_AUTH": "hidden"}, "args": null,
            "lastTaskFailure": {"message": "fetching http://me:hidden@files/a?token=hidden: 404, no"},
            "healthChecks": [{"path": "/up?key=hidden"}],
            "container": {"docker": {"image": "redis", "parameters": [{"value": "hidden"}]}}}]});
        let redacted = without_secrets(app).to_string();
        assert!(
            !redacted.contains("hidden") && redacted.contains("redis") && redacted.contains("/a"),
            "{redacted}"
        );
        assert!(
            redacted.contains("http://...@files/a?... 404, no") && redacted.contains("/up?..."),
            "{redacted}"
        );
    }
}
