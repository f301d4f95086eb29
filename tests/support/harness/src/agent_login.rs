//! Logs a test in on its agents, whose sockets give no rights by themselves.

use crate::Node;
use crate::wire::request_at;
use serde_json::json;
use std::path::PathBuf;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

/// An administrator without a password, so that the cluster keeps its setup code and its loopback clients.
const USER: &str = "tests";
const TIMEOUT: Duration = Duration::from_secs(2);

/// The sockets of the masters that this test has started.
static MASTERS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

pub(crate) fn register_master(socket: PathBuf) {
    let mut masters = MASTERS.lock().expect("no thread has panicked");
    if !masters.contains(&socket) {
        masters.push(socket);
    }
}

#[derive(Default)]
pub(crate) struct AgentLogin(OnceLock<String>);

impl AgentLogin {
    pub(crate) fn directory(node: &Node) -> PathBuf {
        node.root().join("agent-login")
    }

    /// Returns the token, which the first master that responds creates.
    pub(crate) fn ensure(&self, node: &Node) -> Option<String> {
        if self.0.get().is_none() {
            let masters = MASTERS.lock().expect("no thread has panicked").clone();
            let token = masters.iter().find_map(|socket| {
                let put = |path: String, body: &str| {
                    request_at((socket, None), ("PUT", &path), Some(body), TIMEOUT)
                        .ok()
                        .filter(|response| response.status < 300)
                };
                put(format!("/v1/bramble/users/{USER}"), r#"{"rights": {"/": "admin"}}"#)?;
                let name = format!("{:x}", UNIX_EPOCH.elapsed().ok()?.as_nanos());
                let path = format!("/v1/bramble/users/{USER}/tokens/{name}");
                // The previous release has no such field, and no default expiry.
                let created =
                    put(path.clone(), r#"{"permanent": true}"#).or_else(|| put(path, "{}"))?;
                Some(created.json()["token"].as_str()?.to_string())
            })?;
            let login = json!({
                "address": "unused.invalid:8080", "user": USER, "token_name": USER, "token": token, "authority": "",
                "socket": node.socket(),
            });
            let directory = Self::directory(node).join("bramble");
            std::fs::create_dir_all(&directory).expect("creates the directory");
            std::fs::write(directory.join("logins.json"), json!({ "logins": [login] }).to_string())
                .expect("saves the login");
            self.0.get_or_init(|| token);
        }
        self.0.get().cloned()
    }
}
