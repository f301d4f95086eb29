//! A single run: injects faults, then heals them and waits for the cluster to converge.

mod dates;
mod disks;
mod keys;
mod node_loss;
mod reversion;
mod slow_hardware;
mod volumes;

use crate::agent::AgentNode;
use crate::client::ExpectedApp;
use crate::determinism;
use crate::faults::{Faults, LONG_OUTAGE};
use crate::host::Process;
use crate::invariants::{self, WorldView};
use crate::net::Net;
use crate::planted::Planted;
use crate::trace::Trace;
use crate::world::{MASTERS, NODES, TICK, Workload, World};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

/// Longest time in which a cluster must form when there are no faults.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(20);
/// Duration of the fault injection phase, in milliseconds.
const FAULTS_MS: std::ops::Range<u64> = 6_000..18_000;
/// Longest time in which the cluster must converge after all faults have ended.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(40);
/// How long it must then stay unchanged, with all statuses sent.
const STABLE_FOR: Duration = Duration::from_secs(1);
/// Ticks between two checks of the invariants.
const CHECK_TICKS: u64 = 4;
/// Ticks between two checks whether the cluster has converged.
const CONVERGENCE_TICKS: u64 = 20;

/// What happens before the cluster is healed.
#[derive(Clone, Copy, PartialEq)]
enum Scenario {
    Faults,
    /// Faults, and outages that outlast a lease.
    LongOutage,
    SlowHardware,
    Volumes,
    Reversion,
    /// Nodes rejoin with various disks.
    Disks,
    /// Outages of the whole site over many years, with wrong clocks.
    Years,
    /// Faults during key rotations.
    Keys,
}

impl Scenario {
    fn of(seed: u64, planted: Option<Planted>) -> Self {
        match (planted, seed % 10) {
            (Some(Planted::LongLease), _) | (None, 9) => Self::LongOutage,
            (None, 7) if seed % 20 == 7 => Self::Reversion,
            (Some(Planted::UntiedPaths), _) | (None, 7) => Self::Disks,
            (None, 5) if seed % 20 == 15 => Self::Years,
            (None, 5) => Self::Keys,
            (None, 3 | 8) => Self::SlowHardware,
            (None, 1 | 6) => Self::Volumes,
            (Some(planted), _) if planted.concerns_volumes() => Self::Volumes,
            _ => Self::Faults,
        }
    }
}

/// The result of a run.
pub struct Outcome {
    pub digest: u64,
    pub events: u64,
    pub acknowledged: usize,
    pub framework_tasks: usize,
    /// The writes to volumes, and their changes of owners.
    pub volumes: (u64, u64),
    /// Simulated time of the run.
    pub took: Duration,
}

/// Runs the simulation with `seed` to completion.
///
/// # Errors
/// Returns the invariant that was violated, and when.
pub fn run(seed: u64, planted: Option<Planted>, printed: bool) -> Result<Outcome, String> {
    // Created before seeding. Otherwise all processes would pick the same name, and a process that
    // found it taken would consume extra random numbers that its replay does not.
    let scratch = if std::path::Path::new("/dev/shm").is_dir() {
        tempfile::tempdir_in("/dev/shm")
    } else {
        tempfile::tempdir()
    };
    let scratch = scratch.map_err(|e| format!("failed to create the snapshot directory: {e}"))?;
    std::env::set_current_dir(&scratch)
        .map_err(|e| format!("failed to enter the snapshot directory: {e}"))?;
    determinism::begin(seed);
    determinism::set_now(Duration::ZERO);
    let mut rng = StdRng::seed_from_u64(seed);
    let mut fork_rng = || StdRng::seed_from_u64(rng.random());
    let net = Net::new(seed, NODES + 1, Trace::new(printed));
    // Frameworks compete with apps, so half of the seeds run without them.
    let has_frameworks =
        planted.map_or(seed.is_multiple_of(2), |planted| planted == Planted::DroppedUpdates);
    let scenario = Scenario::of(seed, planted);
    let workload = match scenario {
        Scenario::Volumes | Scenario::Reversion => Workload::Volumes,
        Scenario::Keys => Workload::Keys,
        Scenario::Disks => Workload::HostData,
        _ if has_frameworks => Workload::Frameworks,
        _ => Workload::Apps,
    };
    let world = World::new(net, scratch.path(), fork_rng(), fork_rng(), planted, workload);
    let mut run = Run { world, invariants: invariants::all(), ticks: 0 };
    // The tasks of frameworks use memory too.
    run.world.client.is_memory_bound = !has_frameworks;
    run.until(BOOTSTRAP_TIMEOUT, "the cluster forms", World::is_formed)?;
    match (scenario, run.world.storage.clone()) {
        (Scenario::Reversion, Some(storage)) => {
            return run.revert_disk(&storage, fork_rng()).map(|()| run.outcome());
        }
        (Scenario::Disks, _) => return run.change_disks(fork_rng()).map(|()| run.outcome()),
        (_, Some(storage)) => run.operate_volumes(&storage, fork_rng())?,
        (Scenario::Keys, _) => run.rotate_keys(fork_rng())?,
        (Scenario::Years, _) => run.pass_years(fork_rng())?,
        (Scenario::SlowHardware, _) => run.slow_down(fork_rng())?,
        _ => {
            let faults = Faults::new(fork_rng(), MASTERS, NODES);
            let duration = Duration::from_millis(fork_rng().random_range(FAULTS_MS));
            run.inject_faults(faults, scenario, duration, planted.is_none().then(fork_rng))?;
        }
    }
    run.recover()?;
    run.lose_node(seed)?;
    Ok(run.outcome())
}

struct Run {
    world: World,
    invariants: Vec<Box<dyn invariants::Invariant>>,
    ticks: u64,
}

impl Run {
    fn inject_faults(
        &mut self,
        mut faults: Faults,
        scenario: Scenario,
        mut duration: Duration,
        storage: Option<StdRng>,
    ) -> Result<(), String> {
        if scenario == Scenario::LongOutage {
            let holder = |world: &World| {
                let has_holder = |agent: &AgentNode| {
                    agent.host.running_containers().values().any(Process::holds_lease)
                };
                world.agents.iter().position(has_holder)
            };
            self.until(LIVENESS_TIMEOUT, "a task holds a lease", |world| holder(world).is_some())?;
            faults.plan_long_outage(
                self.world.now,
                MASTERS + holder(&self.world).unwrap_or_default(),
            );
            duration += LONG_OUTAGE;
        }
        let end = self.world.now + duration;
        if let Some(rng) = storage {
            faults.plan_storage(rng, self.world.now..end);
        }
        while self.world.now < end {
            if scenario == Scenario::Keys {
                keys::request(&self.world);
            }
            for (voter, candidate) in self.world.voted() {
                faults.voted(self.world.now, voter, candidate);
            }
            for fault in faults.due(self.world.now) {
                self.world.inject(fault);
            }
            self.tick()?;
        }
        Ok(())
    }

    fn recover(&mut self) -> Result<(), String> {
        self.world.client.changes_apps = false;
        self.world.schedulers.record().is_finishing = true;
        self.world.heal();
        let healed = self.world.now;
        self.until(LIVENESS_TIMEOUT, "a write is acknowledged after healing", |world| {
            world.client.acknowledged_at > healed + TICK
        })?;
        self.until(LIVENESS_TIMEOUT, "all masters vote again", |world| {
            world.readmit_removed();
            world.is_formed()
        })?;
        self.converge(healed)?;
        self.check_invariants(true)
    }

    fn outcome(&self) -> Outcome {
        let (digest, events) = self.world.net.sum();
        let acknowledged = self.world.client.acknowledged.len();
        let confirmed_apps =
            self.world.client.apps.values().filter(|k| **k != ExpectedApp::Indeterminate).count();
        let took = self.world.now;
        let framework_tasks = self.world.schedulers.record().ended.len();
        let acknowledged = acknowledged + confirmed_apps;
        let volumes =
            self.world.storage.as_ref().map_or((0, 0), |storage| storage.ledger().totals());
        Outcome { digest, events, acknowledged, framework_tasks, volumes, took }
    }

    /// Waits until the cluster has converged and is stable.
    fn converge(&mut self, healed: Duration) -> Result<(), String> {
        let mut settled_at: Option<Duration> = None;
        loop {
            let why = invariants::not_converged(&WorldView { world: &self.world });
            match (why, settled_at) {
                (None, None) => settled_at = Some(self.world.now),
                (None, Some(at)) if self.world.now - at >= STABLE_FOR => return Ok(()),
                (None, Some(_)) => {}
                (Some(why), _) => {
                    settled_at = None;
                    if self.world.now - healed > LIVENESS_TIMEOUT {
                        return Err(self.failed("converges", &why));
                    }
                }
            }
            for _ in 0..CONVERGENCE_TICKS {
                // A removal that was proposed just before the faults ended may commit only now.
                self.world.readmit_removed();
                self.tick()?;
            }
        }
    }

    fn until(
        &mut self,
        max: Duration,
        description: &str,
        ready: impl Fn(&World) -> bool,
    ) -> Result<(), String> {
        let deadline = self.world.now + max;
        while !ready(&self.world) {
            if self.world.now > deadline {
                return Err(self.failed("liveness", &format!("{description}: not within {max:?}")));
            }
            self.tick()?;
        }
        Ok(())
    }

    fn pass(&mut self, duration: Duration) -> Result<(), String> {
        let end = self.world.now + duration;
        self.until(duration * 2, "time passes", |world| world.now >= end)
    }

    fn tick(&mut self) -> Result<(), String> {
        self.world.tick();
        self.ticks += 1;
        if self.ticks.is_multiple_of(CHECK_TICKS) { self.check_invariants(false) } else { Ok(()) }
    }

    fn check_invariants(&mut self, last: bool) -> Result<(), String> {
        let view = WorldView { world: &self.world };
        for invariant in &mut self.invariants {
            let result = if last { invariant.check_final(&view) } else { invariant.check(&view) };
            if let Err(why) = result {
                let name = invariant.name();
                return Err(self.failed(name, &why));
            }
        }
        Ok(())
    }

    fn failed(&self, name: &str, why: &str) -> String {
        let (digest, _) = self.world.net.sum();
        let at = self.world.now.as_secs_f64();
        format!("{name}, {at:.3} s into the run (trace {digest:016x}): {why}")
    }
}
