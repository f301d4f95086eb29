//! Fault injection: crashes, reboots, partitions, packet delay and loss, slow disks and links, and
//! clock jumps. This module picks and schedules faults and their recovery; the world applies them.

use crate::disk::FAST_SYNC_MS;
use crate::net::{LinkQuality, Uplink};
use crate::volumes::DiskFault;
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;

/// Pause between two faults, in milliseconds, for runs with many faults and with few.
const FREQUENT_MS: std::ops::Range<u64> = 150..1_500;
const RARE_MS: std::ops::Range<u64> = 800..4_000;
/// How long a partition or an outage lasts, in milliseconds.
const DURATION_MS: std::ops::Range<u64> = 100..6_000;
/// An outage that lasts until a leased task has been replaced, and the pause of a disk that lasts
/// until its master has given up leadership.
pub const LONG_OUTAGE: Duration = Duration::from_secs(24);
const LONG_PAUSE: Duration = Duration::from_secs(14);
/// Farthest a wall clock jumps, in years.
const YEARS_MAX: i64 = 12;
const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The process exits. Its disk and containers survive.
    Crash(usize),
    /// The host goes down, along with everything on it.
    Reboot(usize),
    Restart(usize),
    /// Drops all packets from the first node to the second.
    Partition(usize, usize),
    Heal(usize, usize),
    LinkQuality(LinkQuality),
    Uplink(usize, Uplink),
    /// Sets the longest sync of a node's disk, in milliseconds.
    SyncTime(usize, u64),
    PauseDisk(usize, Duration),
    /// Sets a node's wall clock skew, in milliseconds.
    Clock(usize, i64),
    /// A master's disk is full, or has space again.
    DiskFull(usize, bool),
    /// A master restarts without the record at this position of its log, or without the log's tail.
    CorruptLog {
        master: usize,
        position: usize,
        tail: bool,
    },
    /// An agent reboots with an empty ledger.
    LoseLedger(usize),
    /// An operator removes a master while it is down. It returns with its old log.
    RemoveMaster(usize),
    /// An agent's disk for volumes has a fault until the given time.
    Volumes(usize, DiskFault, Duration),
    /// An agent reboots without any data.
    WipeDisk(usize),
}

pub struct Faults {
    rng: StdRng,
    nodes: usize,
    masters: usize,
    pause_ms: std::ops::Range<u64>,
    /// Scheduled faults and recoveries.
    planned: Vec<(Duration, Fault)>,
    next_at: Duration,
}

impl Faults {
    pub fn new(mut rng: StdRng, masters: usize, nodes: usize) -> Self {
        let pause_ms = if rng.random_bool(0.6) { FREQUENT_MS } else { RARE_MS };
        let planned = Vec::new();
        Self { rng, nodes, masters, pause_ms, planned, next_at: Duration::ZERO }
    }

    pub fn with_pause(self, pause_ms: std::ops::Range<u64>) -> Self {
        Self { pause_ms, ..self }
    }

    /// Whether all faults have ended.
    pub fn is_idle(&self) -> bool {
        self.planned.is_empty()
    }

    /// Plans the absence of a node for longer than an automatic failover takes.
    pub fn plan_outage(&mut self, now: Duration, node: usize) {
        if self.rng.random_bool(0.5) {
            self.isolate(now, now + LONG_OUTAGE, node);
        } else {
            self.down(now, now + LONG_OUTAGE, node);
        }
    }

    /// Plans storage faults within `period`. At most one master loses its log or its membership,
    /// because a cluster without a quorum rightly waits for an operator.
    pub fn plan_storage(&mut self, mut rng: StdRng, period: std::ops::Range<Duration>) {
        let at = rng.random_range(period.clone());
        let master = rng.random_range(0..self.masters);
        match rng.random_range(0..4) {
            0 | 1 => {
                let (position, tail) = (rng.random_range(0..1000), rng.random_bool(0.5));
                self.planned.push((at, Fault::CorruptLog { master, position, tail }));
            }
            2 => {
                self.planned.push((at, Fault::RemoveMaster(master)));
                let restart_at = at + Duration::from_millis(rng.random_range(DURATION_MS));
                self.planned.push((restart_at, Fault::Restart(master)));
            }
            _ => {}
        }
        if rng.random_bool(0.5) {
            let (at, master) =
                (rng.random_range(period.clone()), rng.random_range(0..self.masters));
            let until = at + Duration::from_millis(rng.random_range(DURATION_MS));
            self.planned.push((at, Fault::DiskFull(master, true)));
            self.planned.push((until, Fault::DiskFull(master, false)));
        }
        if rng.random_bool(0.5) {
            let agent = rng.random_range(self.masters..self.nodes);
            self.planned.push((rng.random_range(period), Fault::LoseLedger(agent)));
        }
    }

    /// Plans the long isolation of an agent, during which a master's disk is stuck.
    pub fn plan_long_outage(&mut self, now: Duration, agent: usize) {
        self.isolate(now, now + LONG_OUTAGE, agent);
        let (at, master) = (now + self.random_duration(), self.rng.random_range(0..self.masters));
        self.planned.push((at, Fault::PauseDisk(master, LONG_PAUSE)));
    }

    /// Returns the faults that are due by `now`.
    pub fn due(&mut self, now: Duration) -> Vec<Fault> {
        if now >= self.next_at {
            let pause = self.rng.random_range(self.pause_ms.clone());
            self.next_at = now + Duration::from_millis(pause);
            self.plan(now);
        }
        self.planned.sort_by_key(|(at, _)| *at);
        let count = self.planned.partition_point(|(at, _)| *at <= now);
        self.planned.drain(..count).map(|(_, fault)| fault).collect()
    }

    /// Handles a master's vote for another master. An unsynced vote only matters for a moment,
    /// which random faults would rarely hit, so this may schedule a crash of the voter.
    pub fn voted(&mut self, now: Duration, voter: usize, candidate: usize) {
        if voter == candidate || !self.rng.random_ratio(1, 3) {
            return;
        }
        let mut soon = |ms: std::ops::Range<u64>| Duration::from_millis(self.rng.random_range(ms));
        let crash = now + soon(5..25);
        let restart_at = crash + soon(1..20);
        let (isolate_at, heal_at) = (now + soon(10..30), now + soon(1_000..2_500));
        self.planned.push((crash, Fault::Crash(voter)));
        self.planned.push((restart_at, Fault::Restart(voter)));
        for third in (0..self.masters).filter(|third| *third != voter && *third != candidate) {
            self.planned.push((restart_at, Fault::Restart(third)));
            self.planned.push((restart_at, Fault::Heal(voter, third)));
            self.planned.push((restart_at, Fault::Heal(third, voter)));
        }
        self.isolate(isolate_at, heal_at, candidate);
    }

    fn random_duration(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(DURATION_MS))
    }

    fn plan(&mut self, now: Duration) {
        let until = now + self.random_duration();
        let node = self.rng.random_range(0..self.nodes);
        match self.rng.random_range(0..15) {
            0..=2 => self.down(now, until, node),
            // Votes and leaders are lost when masters stop.
            3..=4 => {
                let master = self.rng.random_range(0..self.masters);
                let soon = now + Duration::from_millis(self.rng.random_range(20..400));
                self.down(now, soon, master);
            }
            5..=6 => self.isolate(now, until, node),
            7 => {
                let other = self.rng.random_range(0..self.nodes);
                self.cut(now, until, node, other);
            }
            8 => {
                let sides: Vec<bool> = (0..self.nodes).map(|_| self.rng.random_bool(0.5)).collect();
                for a in 0..self.nodes {
                    for b in (0..self.nodes).filter(|b| sides[a] != sides[*b]) {
                        self.cut(now, until, a, b);
                    }
                }
            }
            9..=10 => {
                let quality = LinkQuality {
                    delay_max_ms: [3, 10, 40, 120][self.rng.random_range(0..4)],
                    loss_percent: [0, 2, 10, 30][self.rng.random_range(0..4)],
                };
                self.planned.push((now, Fault::LinkQuality(quality)));
                self.planned.push((until, Fault::LinkQuality(LinkQuality::HEALTHY)));
            }
            11 => self.planned.push((now, Fault::PauseDisk(node, until - now))),
            12 => {
                let sync_ms = [100, 400, 1_500][self.rng.random_range(0..3)];
                for node in 0..self.nodes {
                    self.planned.push((now, Fault::SyncTime(node, sync_ms)));
                    self.planned.push((until, Fault::SyncTime(node, FAST_SYNC_MS)));
                }
            }
            13 => {
                let uplink = [Uplink::NARROW, Uplink::DISTANT][self.rng.random_range(0..2)];
                self.planned.push((now, Fault::Uplink(node, uplink)));
                self.planned.push((until, Fault::Uplink(node, Uplink::FAST)));
            }
            _ => {
                let years = self.rng.random_range(-YEARS_MAX..=YEARS_MAX);
                let offset = years * YEAR_MS + self.rng.random_range(-100_000..100_000);
                self.planned.push((now, Fault::Clock(node, offset)));
            }
        }
    }

    fn down(&mut self, now: Duration, until: Duration, node: usize) {
        let fault =
            if self.rng.random_ratio(1, 3) { Fault::Reboot(node) } else { Fault::Crash(node) };
        self.planned.push((now, fault));
        self.planned.push((until, Fault::Restart(node)));
    }

    fn isolate(&mut self, now: Duration, until: Duration, node: usize) {
        for other in 0..self.nodes {
            self.cut(now, until, node, other);
            self.cut(now, until, other, node);
        }
    }

    fn cut(&mut self, now: Duration, until: Duration, from: usize, to: usize) {
        if from != to {
            self.planned.push((now, Fault::Partition(from, to)));
            self.planned.push((until, Fault::Heal(from, to)));
        }
    }
}
