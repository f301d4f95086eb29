//! A minimal client for the API of lab nodes.

use reqwest::{Client, Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::runtime;

/// The port of the API.
pub const PORT: u16 = 8080;
/// Generous, because a busy emulated node responds slowly.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster status that a node reports.
#[derive(Debug, Default, Deserialize)]
pub struct Cluster {
    pub leader: Option<String>,
    #[serde(default)]
    pub agents: Vec<Agent>,
}

/// An agent, as the cluster reports it.
#[derive(Debug, Default, Deserialize)]
pub struct Agent {
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub connected: bool,
    #[serde(default)]
    pub roles: Vec<String>,
}

/// A master, as the cluster reports it.
#[derive(Debug, Deserialize)]
pub struct Master {
    pub name: String,
    /// The master's membership status, which is `voter` for voters.
    pub standing: String,
}

/// A node's API.
#[derive(Clone, Copy)]
pub struct Api(SocketAddr);

impl Api {
    pub fn of(ip: Ipv4Addr) -> Api {
        Api(SocketAddr::from((ip, PORT)))
    }

    /// Returns whether the node responds to `/ping`.
    pub fn responds(self) -> bool {
        matches!(self.request(Method::GET, "/ping", ""), Ok((StatusCode::OK, _)))
    }

    /// Returns the node's cluster, or `None` if it does not respond or has no cluster.
    pub fn cluster(self) -> Option<Cluster> {
        self.get("/v1/bramble/status")
    }

    /// Returns the cluster's agents and their roles.
    pub fn agents(self) -> Option<Vec<Agent>> {
        self.get("/v1/bramble/agents")
    }

    /// Returns the cluster's masters.
    pub fn masters(self) -> Option<Vec<Master>> {
        self.get("/v1/bramble/masters")
    }

    /// Sets the roles of an agent; returns whether that succeeded.
    pub fn set_roles(self, agent: &str, roles: &[&str]) -> bool {
        let body = serde_json::json!({ "roles": roles }).to_string();
        let path = format!("/v1/bramble/agents/{agent}");
        self.request(Method::PATCH, &path, &body).is_ok_and(|(status, _)| status.is_success())
    }

    fn get<T: DeserializeOwned>(self, path: &str) -> Option<T> {
        let (status, body) = self.request(Method::GET, path, "").ok()?;
        (status == StatusCode::OK).then(|| serde_json::from_slice(&body).ok())?
    }

    /// Sends a request and returns the response status and body. Each call creates its own client,
    /// because the callers have no runtime and send only a few requests per second.
    fn request(
        self,
        method: Method,
        path: &str,
        body: &str,
    ) -> Result<(StatusCode, Vec<u8>), Box<dyn Error>> {
        // The client needs a crypto provider even for plain HTTP. The call fails harmlessly if a
        // provider is already installed.
        #[expect(deprecated, reason = "bramble uses ring; see FastCipher::provider")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = Client::builder()
            .no_proxy()
            // Plain HTTP must not depend on the host's trust store.
            .tls_certs_only([])
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(RESPONSE_TIMEOUT)
            .build()?;
        let request = client
            .request(method, format!("http://{}{path}", self.0))
            .header("Content-Type", "application/json")
            .body(body.to_string());
        runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let response = request.send().await?;
            let status = response.status();
            Ok((status, response.bytes().await?.to_vec()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// Starts a server that sends one of `responses` per request. The thread returns the requests.
    fn node(responses: &'static [&'static str]) -> (Api, std::thread::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let api = Api(listener.local_addr().unwrap());
        let requests = std::thread::spawn(move || {
            let serve_one = |response: &&str| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut bytes = [0; 1024];
                let count = stream.read(&mut bytes).unwrap();
                stream.write_all(response.as_bytes()).unwrap();
                String::from_utf8_lossy(&bytes[..count]).into_owned()
            };
            responses.iter().map(serve_one).collect()
        });
        (api, requests)
    }

    #[test]
    fn only_valid_responses_are_parsed() {
        let (api, requests) = node(&[
            "HTTP/1.1 200 OK\r\n\r\npong",
            "HTTP/1.1 200 OK\r\nA: b\r\n\r\n{\"leader\":\"m1\",\"agents\":[{\"name\":\"a1\",\"connected\":true}]}",
            "HTTP/1.1 503 no\r\n\r\n{}",
            "nonsense",
            "HTTP/1.1 200 OK\r\n\r\n{}",
            "HTTP/1.1 404 no\r\n\r\n{}",
        ]);
        assert!(api.responds());
        let cluster = api.cluster().unwrap();
        assert_eq!(cluster.leader.as_deref(), Some("m1"));
        assert!(cluster.agents[0].connected && cluster.agents[0].name == "a1");
        assert!(api.cluster().is_none());
        assert!(api.agents().is_none());
        assert!(api.set_roles("p1", &["slave_public"]));
        assert!(!api.set_roles("p1", &[]));
        let requests = requests.join().unwrap();
        assert!(requests[0].starts_with("GET /ping HTTP/1.1\r\n"), "{requests:?}");
        assert!(requests[4].starts_with("PATCH /v1/bramble/agents/p1 "));
        assert!(requests[4].ends_with("\r\n\r\n{\"roles\":[\"slave_public\"]}"));
        // The server has exited.
        assert!(!api.responds());
    }
}
