//! The simulated client. Sends one command at a time to any master that responds, and records which
//! were acknowledged.

use crate::net::{ClientResponse, Net, NodeIndex, Packet};
use bramble_core::command::{AppChange, Command};
use bramble_core::model::*;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// The default for the longest wait for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);
/// Pause between two commands, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 30..400;
/// Pause before the next master is tried.
const RETRY_DELAY: Duration = Duration::from_millis(120);
/// Number of apps of each kind.
const SLOTS: u32 = 2;
/// Size of a large definition. It takes as long on a narrow uplink as 600 kB at 10 Mbit/s.
const LARGE_BYTES: usize = 60_000;

/// A write that the cluster has acknowledged.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    pub index: u64,
    /// The node that this write admitted; nothing removes it.
    pub marker: NodeId,
}

/// The state that the client expects for an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedApp {
    /// The instance count and command of the last acknowledged change, or `None` if it removed the
    /// app.
    Confirmed(Option<(u32, Option<String>)>),
    /// The last change got no response.
    Indeterminate,
}

enum Intent {
    /// A bootstrap command. Each is retried until it has been applied.
    Bootstrap,
    Marker(NodeId),
    App(AppId, Option<(u32, Option<String>)>),
}

struct PendingRequest {
    id: u64,
    since: Duration,
    intent: Intent,
    command: Command,
    /// An earlier attempt got no response and may have been applied.
    lost: bool,
}

pub struct Client {
    me: NodeIndex,
    masters: usize,
    net: Net,
    rng: StdRng,
    inbox: UnboundedReceiver<Packet>,
    bootstrap_commands: Vec<Command>,
    pending: Option<PendingRequest>,
    next_at: Duration,
    next_id: u64,
    turn: usize,
    pub acknowledged: Vec<Acknowledged>,
    pub apps: BTreeMap<AppId, ExpectedApp>,
    /// Whether the client may still change apps. Cleared when fault injection ends.
    pub changes_apps: bool,
    pub is_paused: bool,
    /// Whether its apps fill the agents' memory instead of their CPUs.
    pub is_memory_bound: bool,
    /// The log index of the latest write that was acknowledged.
    pub last_index: u64,
    /// When the last acknowledgement came.
    pub acknowledged_at: Duration,
    pub timeout: Duration,
    /// The number of writes that failed or got no response.
    pub failed_writes: usize,
}

impl Client {
    pub fn new(
        net: Net,
        node_index: NodeIndex,
        masters: usize,
        rng: StdRng,
        mut bootstrap_commands: Vec<Command>,
    ) -> Self {
        let (sender, inbox) = unbounded_channel();
        net.connect(node_index, sender);
        bootstrap_commands.reverse();
        Self {
            me: node_index,
            masters,
            net,
            rng,
            inbox,
            bootstrap_commands,
            pending: None,
            next_at: Duration::ZERO,
            next_id: 1,
            turn: 0,
            acknowledged: Vec::new(),
            apps: BTreeMap::new(),
            changes_apps: true,
            is_paused: false,
            is_memory_bound: false,
            last_index: 0,
            acknowledged_at: Duration::ZERO,
            timeout: REQUEST_TIMEOUT,
            failed_writes: 0,
        }
    }

    /// Returns whether the cluster has been bootstrapped.
    pub fn is_bootstrapped(&self) -> bool {
        self.bootstrap_commands.is_empty()
    }

    pub fn act(&mut self, now: Duration) {
        while let Ok(packet) = self.inbox.try_recv() {
            if let Packet::ClientResponse { id, response } = packet {
                self.handle_response(now, id, response);
            }
        }
        if self.pending.as_ref().is_some_and(|request| now - request.since >= self.timeout) {
            self.retry(now, true);
        }
        if self.pending.is_none() && now >= self.next_at && !self.is_paused {
            self.send_next(now);
        }
    }

    fn handle_response(&mut self, now: Duration, id: u64, response: ClientResponse) {
        if self.pending.as_ref().is_none_or(|request| request.id != id) {
            return;
        }
        match response {
            ClientResponse::Committed(index) => {
                let Some(request) = self.pending.take() else { return };
                self.acknowledged_at = now;
                self.last_index = self.last_index.max(index);
                match request.intent {
                    Intent::Bootstrap => drop(self.bootstrap_commands.pop()),
                    Intent::Marker(marker) => {
                        self.acknowledged.push(Acknowledged { index, marker });
                    }
                    Intent::App(id, desired) => {
                        let expected = if request.lost {
                            ExpectedApp::Indeterminate
                        } else {
                            ExpectedApp::Confirmed(desired)
                        };
                        self.apps.insert(id, expected);
                    }
                }
                self.schedule_next(now);
            }
            ClientResponse::Rejected(_) => {
                let Some(request) = self.pending.take() else { return };
                if matches!(request.intent, Intent::Bootstrap) {
                    // An earlier attempt was accepted.
                    self.bootstrap_commands.pop();
                }
                self.schedule_next(now);
            }
            ClientResponse::NotLeader => self.retry(now, false),
            ClientResponse::Unknown(_) => self.retry(now, true),
        }
    }

    fn schedule_next(&mut self, now: Duration) {
        self.next_at = now + Duration::from_millis(self.rng.random_range(PAUSE_MS));
    }

    /// Moves on to the next master after a `NotLeader` response or an unknown outcome.
    fn retry(&mut self, now: Duration, lost: bool) {
        self.turn += 1;
        self.failed_writes += usize::from(lost);
        let Some(mut request) = self.pending.take() else { return };
        self.next_at = now + RETRY_DELAY;
        request.lost |= lost;
        if let Intent::App(id, _) = &request.intent {
            // Not retried: the first attempt could still be applied after the client's next change.
            if lost {
                self.apps.insert(id.clone(), ExpectedApp::Indeterminate);
                return;
            }
        }
        self.send_request(now, request.intent, request.command, request.lost);
    }

    fn send_request(&mut self, since: Duration, intent: Intent, command: Command, lost: bool) {
        let id = self.next_id;
        self.next_id += 1;
        let packet =
            Packet::ClientRequest { from: self.me, id, command: Box::new(command.clone()) };
        self.net.send(self.me, self.turn % self.masters, packet);
        self.pending = Some(PendingRequest { id, since, intent, command, lost });
    }

    fn send_next(&mut self, now: Duration) {
        if let Some(command) = self.bootstrap_commands.last().cloned() {
            return self.send_request(now, Intent::Bootstrap, command, false);
        }
        if !self.changes_apps || self.rng.random_ratio(2, 5) {
            let marker = NodeId::new(format!("marker-{}", self.next_id));
            let node = Node {
                id: marker.clone(),
                name: marker.to_string(),
                role: NodeRole::Agent,
                public_key: marker.as_str().as_bytes().to_vec(),
                admitted_at: Time(0),
            };
            return self.send_request(
                now,
                Intent::Marker(marker),
                Command::AdmitNode { node },
                false,
            );
        }
        let (id, change, desired) = self.change();
        let deployment_id = DeploymentId::new(format!("deployment-{}", self.next_id));
        let command = Command::ChangeApps { deployment_id, changes: vec![change], force: true };
        // Indeterminate until the response arrives.
        self.apps.insert(id.clone(), ExpectedApp::Indeterminate);
        self.send_request(now, Intent::App(id, desired), command, false);
    }

    /// A random change that the app's kind allows.
    fn change(&mut self) -> (AppId, AppChange, Option<(u32, Option<String>)>) {
        let kind = Kind::ALL[self.rng.random_range(0..Kind::ALL.len())];
        let id = AppId::new(format!("/{}-{}", kind.name(), self.rng.random_range(0..SLOTS)));
        let exists = match self.apps.get(&id) {
            Some(ExpectedApp::Confirmed(Some(_))) => true,
            Some(ExpectedApp::Indeterminate) => self.rng.random_bool(0.5),
            _ => false,
        };
        if exists && kind.changes() && self.rng.random_ratio(1, 4) {
            return (id.clone(), AppChange::Remove(id), None);
        }
        let mut app = kind.app(id.clone(), &mut self.rng);
        if self.is_memory_bound {
            app.resources = crate::world::as_memory(app.resources);
        }
        let desired = Some((app.instances, app.cmd.clone()));
        let change = if exists { AppChange::Update(app) } else { AppChange::Create(app) };
        (id, change, desired)
    }
}

/// The kinds of apps. Each exercises one behavior.
///
/// All of them fit on the agents at their maximum size, in any placement order (see
/// `world::CPUS_MILLI`). An unschedulable instance would keep the cluster from converging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Replaced as soon as its agent is unreachable.
    Plain,
    /// Never replaced while its agent is unreachable, and never changed, so it never runs twice.
    Once,
    /// At most one on each agent.
    Spread,
    /// Only on agents of one rack.
    Racked,
    /// Exits repeatedly.
    Failing,
    /// A single instance under a lease. It needs no resources.
    Leased,
}

impl Kind {
    pub const ALL: [Kind; 6] =
        [Kind::Plain, Kind::Once, Kind::Spread, Kind::Racked, Kind::Failing, Kind::Leased];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Plain => "plain",
            Kind::Once => "once",
            Kind::Spread => "spread",
            Kind::Racked => "racked",
            Kind::Failing => "failing",
            Kind::Leased => "leased",
        }
    }

    /// The kind of the app with this id.
    pub fn of(app_id: &str) -> Option<Kind> {
        let name = app_id.trim_start_matches('/').split('-').next()?;
        Kind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    fn changes(self) -> bool {
        !matches!(self, Kind::Once | Kind::Leased)
    }

    fn app(self, id: AppId, rng: &mut StdRng) -> App {
        let mut app = App::with_defaults(id);
        app.resources = Resources { cpus_milli: 100, ..Resources::default() };
        app.cmd = Some(format!("serve {}", rng.random_range(0..3)));
        // Old instances stop first, so that a change never waits for resources.
        app.upgrade = UpgradeStrategy { min_health_ppm: 0, max_over_ppm: 0 };
        app.backoff = BackoffStrategy { initial_ms: 200, factor_ppm: PPM, max_ms: 1_000 };
        app.kill_grace_ms = Some(1_000);
        // Some tasks exit before they would count as ready, so their deployments would never
        // finish.
        app.labels.insert(LABEL_READY_AFTER.into(), "0s".into());
        let constraint = |field: &str, operator, value: Option<&str>| Constraint {
            field: field.into(),
            operator,
            value: value.map(str::to_string),
        };
        match self {
            Kind::Plain => {
                app.instances = rng.random_range(1..=2);
                app.resources.cpus_milli = 100 * rng.random_range(1..=2);
                if rng.random_ratio(1, 4) {
                    app.env.insert("LARGE".into(), EnvValue::Plain("x".repeat(LARGE_BYTES)));
                }
            }
            Kind::Leased => {
                app.cmd = Some("serve alone".into());
                app.resources = Resources::default();
                app.labels.insert(LABEL_SINGLE_INSTANCE.into(), "true".into());
            }
            Kind::Once => {
                app.cmd = Some("serve once".into());
                app.unreachable = UnreachableStrategy::Disabled;
            }
            Kind::Spread => {
                app.instances = rng.random_range(1..=2);
                app.constraints = vec![constraint("hostname", Operator::Unique, None)];
            }
            Kind::Racked => {
                app.constraints = vec![constraint("rack", Operator::Cluster, Some("r1"))];
            }
            Kind::Failing => {
                let lifetime_ms = rng.random_range(300..4_000);
                app.cmd = Some(format!("run {lifetime_ms} ms"));
            }
        }
        app
    }
}
