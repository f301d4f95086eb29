//! A run in which disks and links are slow, but nothing fails. Users must notice nothing but delays.
//! The leader is then lost, and must be replaced while the hardware is still slow.

use super::{LIVENESS_TIMEOUT, Run};
use crate::faults::Fault;
use crate::net::Uplink;
use crate::world::{MASTERS, NODES, World};
use rand::RngExt;
use rand::rngs::StdRng;
use std::ops::Range;
use std::time::Duration;

const NAME: &str = "slow is not dead";
const SLOW_FOR: Duration = Duration::from_secs(20);
/// The longest syncs of the disks, in milliseconds.
const SYNC_MS: [u64; 3] = [40, 400, 1_000];
/// The duration of a disk's pause, and the time until the next disk pauses, in milliseconds.
const PAUSE_MS: Range<u64> = 1_000..3_000;
const BETWEEN_PAUSES_MS: Range<u64> = 500..4_000;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause of a disk that is stuck. The other masters must take over before it ends.
const STUCK_FOR: Duration = Duration::from_secs(30);
/// A stall of all disks that outlasts a lease.
const STALL_FOR: Duration = Duration::from_secs(13);
/// Each of the two remaining masters may campaign once.
const FAILOVER_TERMS_MAX: u64 = 2;

/// What users would notice.
#[derive(Debug, PartialEq)]
struct Symptoms {
    term: u64,
    failed_writes: usize,
    failed_reads: usize,
    expired_leases: usize,
}

impl Symptoms {
    fn of(world: &World) -> Self {
        let masters = world.masters.iter().filter_map(|master| master.running());
        let terms = masters.map(|handles| handles.consensus.leadership().borrow().term);
        Self {
            term: terms.max().unwrap_or_default(),
            failed_writes: world.client.failed_writes,
            failed_reads: world.reads.record().failed,
            expired_leases: world.agents.iter().map(|agent| agent.host.expired_leases()).sum(),
        }
    }
}

impl Run {
    pub(super) fn slow_down(&mut self, mut rng: StdRng) -> Result<(), String> {
        self.until(LIVENESS_TIMEOUT, "a task holds a lease", |world| {
            world.lease_holders().next().is_some()
        })?;
        let before = Symptoms::of(&self.world);
        let timeout = std::mem::replace(&mut self.world.client.timeout, CLIENT_TIMEOUT);
        let distant = rng.random_range(0..MASTERS);
        for node in 0..NODES {
            let sync_ms = SYNC_MS[rng.random_range(0..SYNC_MS.len())];
            self.world.inject(Fault::SyncTime(node, sync_ms));
            let uplink = if node == distant { Uplink::DISTANT } else { Uplink::NARROW };
            self.world.inject(Fault::Uplink(node, uplink));
        }
        let end = self.world.now + SLOW_FOR;
        let mut next_pause = self.world.now;
        while self.world.now < end {
            if self.world.now >= next_pause && self.world.now + ms(PAUSE_MS.end) < end {
                let pause = ms(rng.random_range(PAUSE_MS));
                self.world.inject(Fault::PauseDisk(rng.random_range(0..NODES), pause));
                next_pause = self.world.now + ms(rng.random_range(BETWEEN_PAUSES_MS));
            }
            self.tick()?;
        }
        if rng.random_bool(0.3) {
            self.reconnect_during_stall()?;
        }
        let after = Symptoms::of(&self.world);
        if after != before {
            return Err(self.failed(NAME, &format!("{before:?} became {after:?}")));
        }
        self.world.client.timeout = timeout;
        self.replace_leader(rng.random_bool(0.5), &before)
    }

    /// Stalls the disks of all masters, and breaks the agents' connections meanwhile.
    fn reconnect_during_stall(&mut self) -> Result<(), String> {
        (0..MASTERS).for_each(|master| self.world.inject(Fault::PauseDisk(master, STALL_FOR)));
        (MASTERS..NODES).for_each(|agent| self.world.net.reset(agent));
        let end = self.world.now + STALL_FOR + ms(PAUSE_MS.end);
        while self.world.now < end {
            self.tick()?;
        }
        Ok(())
    }

    fn replace_leader(&mut self, is_stuck: bool, before: &Symptoms) -> Result<(), String> {
        let old = self.world.leaders().next().ok_or_else(|| self.failed(NAME, "no leader"))?;
        self.world.inject(if is_stuck {
            Fault::PauseDisk(old, STUCK_FOR)
        } else {
            Fault::Crash(old)
        });
        self.until(STUCK_FOR, "another master becomes the only leader", |world| {
            world.leaders().any(|leader| leader != old) && world.leaders().count() == 1
        })?;
        let terms = Symptoms::of(&self.world).term - before.term;
        if terms <= FAILOVER_TERMS_MAX {
            Ok(())
        } else {
            Err(self.failed(NAME, &format!("the failover took {terms} terms")))
        }
    }
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}
