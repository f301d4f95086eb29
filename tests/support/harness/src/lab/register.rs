//! Clients that continuously read and write one register, whatever happens to the cluster.
//!
//! Responses are only recorded here; `history` checks them.

use super::Lab;
use crate::history::{End, Kind, Operation, Value, writable_after};
use crate::wire::request_at;
use crate::{RequestError, Response, request};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const APP: &str = "/v2/apps/register";
/// Delay between a client's requests, because the clients share two cores with the cluster.
const PAUSE: Duration = Duration::from_millis(15);
/// Longer than an election, so that few outcomes are unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The value of the register before any client writes.
pub const INITIAL: Value = 0;
/// Header that marks a response served from a node's last known state.
const STALE: &str = "x-bramble-stale";

#[derive(Clone, Copy)]
pub enum Register {
    /// An environment variable of an app without instances, so that a write starts nothing.
    App,
    /// A key of the host's key space. All nodes need `host-kv`.
    Key,
}

/// Running clients; each sends its requests to random nodes.
pub struct Clients {
    pub register: Register,
    start: Instant,
    stop: Arc<AtomicBool>,
    history: Arc<Mutex<Vec<Operation>>>,
    threads: Vec<JoinHandle<()>>,
}

/// One client.
struct Client {
    register: Register,
    number: usize,
    routes: Vec<Route>,
    start: Instant,
    stop: Arc<AtomicBool>,
    values: Arc<AtomicU64>,
    history: Arc<Mutex<Vec<Operation>>>,
    /// State of a small random generator, which chooses the node, and whether to read or to write.
    rng_state: u64,
}

/// How a client reaches one host.
struct Route {
    host: usize,
    networks: Arc<Vec<AtomicU32>>,
    socket: PathBuf,
    token: Option<String>,
}

impl Register {
    fn request(
        self,
        route: &Route,
        line: (&str, &str),
        body: Option<&str>,
    ) -> Result<Response, RequestError> {
        match self {
            Self::App => {
                request_at((&route.socket, route.token.as_deref()), line, body, REQUEST_TIMEOUT)
            }
            Self::Key => request(
                route.networks[route.host].load(Ordering::SeqCst),
                line,
                body,
                REQUEST_TIMEOUT,
            ),
        }
    }

    /// Returns the value, or `None` if the request failed or its response is stale.
    fn read(self, route: &Route) -> Option<Value> {
        let (path, pointer) = match self {
            Self::App => (APP, "/app/env/VALUE"),
            Self::Key => ("/v2/keys/register?quorum=true", "/node/value"),
        };
        let response = self.request(route, ("GET", path), None).ok()?;
        if response.status != 200 || response.header(STALE).is_some() {
            return None;
        }
        response.json().pointer(pointer)?.as_str()?.parse().ok()
    }

    fn write(self, route: &Route, value: Value) -> Result<Response, RequestError> {
        let (path, body) = match self {
            Self::App => {
                (format!("{APP}?force=true"), format!(r#"{{"env":{{"VALUE":"{value}"}}}}"#))
            }
            Self::Key => (format!("/v2/keys/register?value={value}"), String::new()),
        };
        self.request(route, ("PUT", &path), Some(&body))
    }
}

impl Lab {
    /// Create the register and start `count` clients, which use all hosts.
    pub fn clients(&self, count: usize) -> Clients {
        let app = format!(
            r#"{{"id":"register","cmd":"sleep 1000","instances":0,"cpus":0.1,"mem":16,
                "env":{{"VALUE":"{INITIAL}"}}}}"#
        );
        crate::eventually("the register", || {
            let response =
                self.node(0).request("POST", "/v2/apps", Some(&app), REQUEST_TIMEOUT).ok()?;
            matches!(response.status, 201 | 409).then_some(())
        });
        self.start_clients(Register::App, count)
    }

    /// Like [`Lab::clients`], with a key as the register.
    pub fn key_clients(&self, count: usize) -> Clients {
        let response = Register::Key.write(&self.route(0), INITIAL);
        let response = response.expect("a response");
        assert!(matches!(response.status, 200 | 201), "{response:?}");
        self.start_clients(Register::Key, count)
    }

    fn route(&self, host: usize) -> Route {
        let node = self.node(host);
        Route { host, networks: self.networks(), socket: node.socket(), token: node.api_token() }
    }

    fn start_clients(&self, register: Register, count: usize) -> Clients {
        let (start, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
        let values = Arc::new(AtomicU64::new(INITIAL + 1));
        let history = Arc::new(Mutex::new(Vec::new()));
        let client = |number: usize| {
            let client = Client {
                register,
                number,
                routes: self.all_hosts().map(|host| self.route(host)).collect(),
                start,
                stop: stop.clone(),
                values: values.clone(),
                history: history.clone(),
                rng_state: 0x9e37_79b9_7f4a_7c15u64.wrapping_mul(number as u64 + 1),
            };
            std::thread::spawn(move || client.run())
        };
        let threads = (0..count).map(client).collect();
        Clients { register, start, stop, history, threads }
    }

    /// Reads the register's current value from every host.
    pub fn register(&self, register: Register) -> Vec<Value> {
        let read = |host: usize| {
            crate::eventually(&format!("a non-stale response from host {host}"), || {
                register.read(&self.route(host))
            })
        };
        self.all_hosts().map(read).collect()
    }
}

impl Clients {
    /// Returns the current time on the history's clock.
    pub fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    /// Returns the history so far, without requests that are still in flight.
    pub fn so_far(&self) -> Vec<Operation> {
        self.history.lock().expect("clients do not panic").clone()
    }

    /// Wait until a write that began after `since` is acknowledged; returns how long that took.
    pub fn until_writable(&self, since: u64) -> Duration {
        let wait =
            crate::eventually("an acknowledged write", || writable_after(&self.so_far(), since));
        Duration::from_nanos(wait)
    }

    /// Waits until `additional` further requests have completed.
    pub fn wait_for_requests(&self, additional: usize) {
        let target_count = self.so_far().len() + additional;
        crate::eventually("more requests", || (self.so_far().len() >= target_count).then_some(()));
    }

    /// Stops the clients, waits for their last responses and returns the history.
    pub fn stop(mut self) -> Vec<Operation> {
        self.stop.store(true, Ordering::SeqCst);
        for thread in std::mem::take(&mut self.threads) {
            thread.join().expect("clients do not panic");
        }
        self.so_far()
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

impl Client {
    fn run(mut self) {
        while !self.stop.load(Ordering::SeqCst) {
            if let Some(operation) = self.send_request() {
                self.history.lock().expect("clients do not panic").push(operation);
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn random_below(&mut self, bound: u64) -> u64 {
        self.rng_state ^= self.rng_state << 13;
        self.rng_state ^= self.rng_state >> 7;
        self.rng_state ^= self.rng_state << 17;
        self.rng_state % bound
    }

    fn now(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn send_request(&mut self) -> Option<Operation> {
        let node = self.random_below(self.routes.len() as u64) as usize;
        let is_write = self.random_below(2) == 0;
        let route = &self.routes[node];
        let operation = |kind, invoked, outcome| {
            Some(Operation { client: self.number, node, kind, invoked, end: outcome })
        };
        if !is_write {
            let invoked = self.now();
            let value = self.register.read(route)?;
            return operation(Kind::Read(value), invoked, End::Completed(self.now()));
        }
        let value = self.values.fetch_add(1, Ordering::SeqCst);
        let invoked = self.now();
        let outcome = match self.register.write(route, value) {
            Ok(response) if response.status == 200 => End::Completed(self.now()),
            Ok(response) if (400..500).contains(&response.status) => End::Refused,
            // The endpoint promises that a write with this error code was not executed.
            Ok(response) if response.body.contains(r#""errorCode":301"#) => End::Refused,
            Err(RequestError::Refused) => End::Refused,
            // After a 503, the node may have forwarded the write and lost the response.
            Ok(_) | Err(RequestError::NoResponse) => End::Unknown,
        };
        operation(Kind::Write(value), invoked, outcome)
    }
}
