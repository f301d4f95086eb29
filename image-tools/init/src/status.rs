//! Reports a node's state on the console, and in `status.txt` on the card, which users can read on
//! a PC if the node cannot be reached.

use super::console::log;
use super::fat;
use bramble_image_format::config::ConfigWarning;
use bramble_image_format::layout::{CONFIG_FILE, IMAGER_FILE, STATUS_FILE};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

/// bramble's local API socket, used for status queries.
const API_SOCKET: &str = "/run/bramble/bramble.sock";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum response size, in bytes.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;
/// How long the status must be stable before it is written to the card.
const DEBOUNCE: Duration = Duration::from_secs(3);
/// Minimum interval between writes. An SD card endures tens of thousands of writes, not millions.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Maximum time to defer writes while bramble is starting, when the status is about to change.
const STARTUP_DELAY_MAX: Duration = Duration::from_secs(60);

/// The cluster state that bramble reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    pub version: String,
    /// The ID of this node and its agent. The hostname is not used, because it may not be unique.
    pub node_id: String,
    /// The node's name in the cluster. It differs from the hostname if another node already had
    /// that name.
    pub name: String,
    pub agents: usize,
    pub leader: Option<String>,
    /// IDs of the agents that are connected to the leader.
    pub connected: Vec<String>,
    /// The setup code for creating the first user in the web UI, if the API requires
    /// authentication.
    pub code: Option<String>,
}

impl ClusterStatus {
    /// Returns the ID of this node's agent, if the agent is connected to a leader.
    pub fn connected_agent_id(&self) -> Option<&str> {
        let mut connected = self.connected.iter().filter(|_| self.leader.is_some());
        connected.find(|id| **id == self.node_id).map(String::as_str)
    }
}

/// Queries bramble for the cluster state.
///
/// # Errors
/// bramble does not respond, for example because it is still starting.
pub fn query(open_api: bool) -> io::Result<ClusterStatus> {
    #[derive(Deserialize)]
    struct StatusResponse {
        #[serde(default)]
        version: String,
        #[serde(default)]
        agents: Vec<Agent>,
        leader: Option<String>,
    }
    #[derive(Deserialize)]
    struct Agent {
        #[serde(default)]
        id: String,
        #[serde(default)]
        connected: bool,
    }
    #[derive(Deserialize)]
    struct NodeResponse {
        id: String,
        #[serde(default)]
        name: String,
    }
    #[derive(Deserialize)]
    struct FirstUser {
        code: String,
    }
    // The leader serves the first request and this node the second.
    let (Some(cluster_status), Some(local_node)) =
        (get::<StatusResponse>("/v1/bramble/status")?, get::<NodeResponse>("/v1/bramble/node")?)
    else {
        // bramble is running but has no cluster state.
        return Ok(ClusterStatus::default());
    };
    let agents = cluster_status.agents.len();
    let connected = cluster_status.agents.into_iter().filter(|agent| agent.connected);
    let connected = connected.map(|agent| agent.id).collect();
    let StatusResponse { version, leader, .. } = cluster_status;
    // bramble rejects this request once a user exists.
    let code = if open_api || leader.is_none() {
        None
    } else {
        send::<FirstUser>("POST", "/v1/bramble/first-user")?.map(|first| first.code)
    };
    Ok(ClusterStatus {
        version,
        node_id: local_node.id,
        name: local_node.name,
        agents,
        leader,
        connected,
        code,
    })
}

fn get<T: DeserializeOwned>(path: &str) -> io::Result<Option<T>> {
    send("GET", path)
}

/// Sends one request to bramble. Returns `None` for a status other than 200.
fn send<T: DeserializeOwned>(method: &str, path: &str) -> io::Result<Option<T>> {
    let mut stream = UnixStream::connect(API_SOCKET)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: node\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response)?;
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut head = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(length)) = head.parse(&response) else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    if head.code != Some(200) {
        return Ok(None);
    }
    Ok(Some(serde_json::from_slice(&response[length..])?))
}

/// The node status shown on the console and in `status.txt`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub hostname: String,
    pub cluster_name: Option<String>,
    pub image: String,
    pub board: String,
    pub slot: String,
    pub trial_boot: bool,
    pub addresses: Vec<(String, Ipv4Addr)>,
    pub api_port: u16,
    /// bramble's state.
    pub state: String,
    /// Whether bramble is still starting, so the state is likely to change soon.
    pub starting: bool,
    pub cluster: Option<ClusterStatus>,
    pub warnings: Vec<String>,
    pub ignored_settings: Vec<ConfigWarning>,
    pub ignored_imager_settings: Vec<ConfigWarning>,
}

impl Status {
    /// Renders `status.txt`, with CRLF line endings so that editors on any OS can display it.
    pub fn text(&self) -> String {
        let mut lines = vec![format!("{}: {}", self.hostname, self.state), String::new()];
        let trial_suffix = if self.trial_boot { ", on trial" } else { "" };
        lines.push(format!(
            "image      {}, {}, slot {}{trial_suffix}",
            self.image, self.board, self.slot
        ));
        if let Some(name) = &self.cluster_name {
            lines.push(format!("cluster    {name}"));
        }
        if let Some(cluster) = &self.cluster {
            let leader = cluster.leader.as_deref().unwrap_or("none");
            let agents = match cluster.agents {
                1 => "1 agent".to_string(),
                count => format!("{count} agents"),
            };
            if !cluster.version.is_empty() {
                lines.push(format!("bramble    {}, {agents}, leader {leader}", cluster.version));
            }
        }
        if self.addresses.is_empty() {
            lines.push("address    none yet".into());
        }
        for (interface, address) in &self.addresses {
            lines.push(format!("address    {address} ({interface})"));
        }
        if let Some((_, address)) = self.addresses.first() {
            let port = self.api_port;
            lines.push(format!("API        http://{address}:{port}/"));
            let node_name = self.cluster.as_ref().map(|cluster| cluster.name.as_str());
            let name = node_name.filter(|name| !name.is_empty()).unwrap_or(&self.hostname);
            lines.push(format!("           http://{name}.local:{port}/"));
        }
        if let Some(code) = self.cluster.as_ref().and_then(|cluster| cluster.code.as_deref()) {
            let (left, right) = code.split_at_checked(code.len() / 2).unwrap_or((code, ""));
            lines.push(format!(
                "setup code {left}-{right} (enter it in the web UI to create the first user)"
            ));
        }
        if !self.warnings.is_empty() {
            lines.push(String::new());
            lines.extend(self.warnings.iter().cloned());
        }
        for (file, ignored) in
            [(CONFIG_FILE, &self.ignored_settings), (IMAGER_FILE, &self.ignored_imager_settings)]
        {
            if !ignored.is_empty() {
                lines.extend([String::new(), format!("Ignored settings in {file}:")]);
            }
            lines.extend(
                ignored.iter().map(|warning| format!("  line {}: {}", warning.line, warning.text)),
            );
        }
        lines.into_iter().map(|line| line + "\r\n").collect()
    }
}

/// Prints status changes to the console immediately, and writes them to the card once stable.
pub struct StatusReporter {
    printed: String,
    written: String,
    changed: Instant,
    last_write: Option<Instant>,
    start: Instant,
}

impl StatusReporter {
    pub fn new() -> Self {
        let written = std::fs::read_to_string(fat::path(STATUS_FILE)).unwrap_or_default();
        Self {
            printed: String::new(),
            written,
            changed: Instant::now(),
            last_write: None,
            start: Instant::now(),
        }
    }

    /// Prints the changed lines and writes the status to the card when a write is due.
    pub fn report(&mut self, status: &Status) {
        let text = status.text();
        let now = Instant::now();
        if text != self.printed {
            for line in text.lines().filter(|line| !line.is_empty()) {
                if !self.printed.lines().any(|printed| printed == line) {
                    log(line);
                }
            }
            (self.printed, self.changed) = (text, now);
        }
        if self.printed != self.written && self.is_due(status.starting, now) {
            self.write(now);
        }
    }

    fn is_due(&self, starting: bool, now: Instant) -> bool {
        let interval_elapsed = self.last_write.is_none_or(|last| now - last >= WRITE_INTERVAL_MIN);
        let starting = starting && now - self.start < STARTUP_DELAY_MAX;
        now - self.changed >= DEBOUNCE && interval_elapsed && !starting
    }

    fn write(&mut self, now: Instant) {
        self.last_write = Some(now);
        match fat::write(STATUS_FILE, self.printed.as_bytes()) {
            Ok(()) => self.written.clone_from(&self.printed),
            Err(error) => log(&format!("failed to write {STATUS_FILE}: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_text_starts_with_the_state() {
        let mut status = Status {
            hostname: "bramble-3fa2".into(),
            image: "0.1.0".into(),
            board: "pi".into(),
            slot: "a".into(),
            state: "starting".into(),
            api_port: 8080,
            ..Status::default()
        };
        assert_eq!(
            status.text(),
            "bramble-3fa2: starting\r\n\r\nimage      0.1.0, pi, slot a\r\naddress    none yet\r\n"
        );
        status.trial_boot = true;
        status.addresses = vec![("eth0".into(), Ipv4Addr::new(10, 0, 2, 15))];
        let code = Some("K7QF2MXH".into());
        status.cluster =
            Some(ClusterStatus { version: "0.1.0".into(), agents: 1, code, ..<_>::default() });
        status.warnings.push("no ssh".into());
        status.ignored_settings.push(ConfigWarning { line: 3, text: "unknown key x".into() });
        let text = status.text();
        for part in [
            "slot a, on trial\r\n",
            "1 agent, leader none\r\n",
            "10.0.2.15 (eth0)\r\n",
            "http://10.0.2.15:8080/\r\n",
            " http://bramble-3fa2.local:8080/\r\nsetup code K7QF-2MXH (enter it",
            "\r\nno ssh\r\n\r\nIgnored settings in bramble.toml:\r\n  line 3: unknown key \
             x\r\n",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn status_writes_are_debounced_and_rate_limited() {
        let now = Instant::now();
        let (printed, written) = <_>::default();
        let mut reporter =
            StatusReporter { printed, written, changed: now, last_write: None, start: now };
        assert!(!reporter.is_due(false, now) && reporter.is_due(false, now + DEBOUNCE));
        assert!(
            !reporter.is_due(true, now + DEBOUNCE)
                && reporter.is_due(true, now + STARTUP_DELAY_MAX)
        );
        reporter.last_write = Some(now + DEBOUNCE);
        assert!(!reporter.is_due(false, now + WRITE_INTERVAL_MIN));
        assert!(reporter.is_due(false, now + DEBOUNCE + WRITE_INTERVAL_MIN));
    }
}
