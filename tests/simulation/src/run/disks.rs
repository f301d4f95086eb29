//! The scenario in which nodes rejoin with their own disks, with blank ones, with clones and with older images,
//! while apps keep data in host paths and a plain volume.

use super::{LIVENESS_TIMEOUT, Run};
use crate::faults::Fault;
use crate::host_data::DataDisk;
use crate::volumes::{create_volume, writer};
use crate::world::{MASTERS, NODES, World};
use bramble_agent::disk_identity;
use bramble_core::command::{AppChange, BackupChange, Command, ItemChange};
use bramble_core::model::*;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use std::path::{Path, PathBuf};
use std::time::Duration;

const STEPS: usize = 4;
/// Long enough for a task to be replaced, or for the cluster to record a running one.
const SETTLING: Duration = Duration::from_secs(8);

/// An app that is pinned to the node with its path, one that is not, and one with a volume.
fn apps() -> [App; 3] {
    let with_path = |name: &str| {
        let mut app = App { id: AppId::new(format!("/{name}")), ..writer("plain", 0) };
        app.unreachable = UnreachableStrategy::After { inactive_ms: 0, expunge_ms: 1_000 };
        let (container_path, host_path) = ("data".into(), format!("/srv/{name}"));
        let mount = Volume::Host { container_path, host_path, mode: VolumeMode::ReadWrite };
        app.container.as_mut().expect("a writer has a container").volumes = vec![mount];
        app
    };
    let value = Some(format!("agent-{MASTERS}"));
    let pin = Constraint { field: "hostname".into(), operator: Operator::Is, value };
    [
        App { constraints: vec![pin], ..with_path("pinned") },
        with_path("roaming"),
        writer("plain", 0),
    ]
}

fn apps_on(world: &World, node: usize) -> Vec<AppId> {
    let running = world.agents[node - MASTERS].host.running_containers().into_values();
    running.map(|process| AppId::new(process.app_id)).collect()
}

fn all_run(world: &World) -> bool {
    let running = Vec::from_iter((MASTERS..NODES).flat_map(|node| apps_on(world, node)));
    apps().iter().all(|app| running.contains(&app.id))
}

fn leader_has(world: &World, condition: impl Fn(&State) -> bool) -> bool {
    world.leader().is_some_and(|leader| leader.store.read(condition))
}

fn describe_items(world: &World) -> String {
    let running = Vec::from_iter((MASTERS..NODES).map(|node| apps_on(world, node)));
    let records = world.leader().map(|leader| {
        leader.store.read(|state| {
            let volumes = Vec::from_iter(state.volumes.values().map(|it| (it.state, &it.node)));
            let paths =
                Vec::from_iter(state.path_records().map(|(at, it)| (at, it.state, &it.holder)));
            let instances = Vec::from_iter(state.instances.values().map(|it| {
                (&it.app_id, it.goal, it.task.as_ref().map(|task| (task.state, &task.agent_id)))
            }));
            format!("volumes: {volumes:?}\npaths: {paths:?}\ninstances: {instances:?}")
        })
    });
    format!("running: {running:?}\n{}", records.unwrap_or_default())
}

fn copy_disk(from: &Path, to: &Path) {
    let _absent = std::fs::remove_dir_all(to);
    let copied = std::process::Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.expect("cp runs").success());
}

impl Run {
    pub(super) fn change_disks(&mut self, mut rng: StdRng) -> Result<(), String> {
        self.world.client.is_paused = true;
        self.until(LIVENESS_TIMEOUT, "the agents report their disks", |world| {
            leader_has(world, |state| state.disks.len() == world.agents.len())
        })?;
        // These images predate all data.
        for node in MASTERS..NODES {
            self.world.inject(Fault::Reboot(node));
            copy_disk(self.disk(node).volumes.root(), &self.spare(node, "first"));
            self.world.inject(Fault::Restart(node));
        }
        self.commit(create_volume("plain"), |state| !state.volumes.is_empty())?;
        let changes = apps().map(AppChange::Create).into();
        let deployment_id = DeploymentId::new("data");
        self.commit(Command::ChangeApps { deployment_id, changes, force: true }, |state| {
            !state.apps.is_empty()
        })?;
        for _ in 0..STEPS {
            self.settle()?;
            let has_apps = |node: &usize| !apps_on(&self.world, *node).is_empty();
            let node = (MASTERS..NODES).filter(has_apps).choose(&mut rng).ok_or("no app runs")?;
            let idle = (MASTERS..NODES).find(|node| !has_apps(node));
            let (own, lost) = (self.spare(node, "own"), apps_on(&self.world, node));
            self.world.inject(Fault::Reboot(node));
            copy_disk(self.disk(node).volumes.root(), &own);
            let leader = self.world.leaders().next();
            if let Some(leader) = leader
                && rng.random_bool(0.3)
            {
                self.world.inject(Fault::Reboot(leader));
                self.world.inject(Fault::Restart(leader));
            }
            let old = self.world.agents[node - MASTERS].record.id.clone();
            let kind = rng.random_range(0..7);
            self.world.net.note(&[8], || format!("disk change {kind} on {node}"));
            match (kind, idle) {
                (0, _) => self.rejoin(node, Some(&own))?,
                (1, _) => {
                    self.remove(&old)?;
                    self.pass(SETTLING)?;
                    self.rejoin(node, Some(&own))?;
                }
                (kind @ (2 | 3), _) => {
                    let older = self.spare(node, "first");
                    self.rejoin(node, (kind == 3).then_some(&older))?;
                    self.pass(SETTLING)?;
                    self.world.inject(Fault::Reboot(node));
                    let stand_in = self.world.agents[node - MASTERS].record.id.clone();
                    if rng.random_bool(0.5) {
                        self.remove(&stand_in)?;
                    }
                    self.rejoin(node, Some(&own))?;
                }
                (4, Some(idle)) => self.clone_disk(node, idle, &own)?,
                (5, _) => self.revert(node, &own, &lost)?,
                _ => {
                    self.rejoin(node, None)?;
                    self.replace(node, old)?;
                    self.pass(SETTLING)?;
                    self.give_up(node, &lost)?;
                }
            }
        }
        self.settle()
    }

    fn disk(&self, node: usize) -> DataDisk {
        self.world.agents[node - MASTERS].host.data_disk().expect("this scenario has disks")
    }

    fn spare(&self, node: usize, name: &str) -> PathBuf {
        self.disk(node).volumes.root().with_extension(name)
    }

    /// Proposes a command until it has had its effect.
    fn commit(&mut self, command: Command, is_done: impl Fn(&State) -> bool) -> Result<(), String> {
        self.until(LIVENESS_TIMEOUT, "a command is committed", |world| {
            let is_done = leader_has(world, &is_done);
            if !is_done && world.now.as_millis().is_multiple_of(500) {
                world.propose(command.clone());
            }
            is_done
        })
    }

    /// Waits until the apps run. No step has a command for that after a disk has returned.
    fn settle(&mut self) -> Result<(), String> {
        self.until(LIVENESS_TIMEOUT, "all apps run with their data", all_run)
            .map_err(|failure| format!("{failure}\n{}", describe_items(&self.world)))?;
        self.pass(SETTLING)?;
        self.until(LIVENESS_TIMEOUT, "all apps keep running", all_run)?;
        self.disk(MASTERS).observations().with_data = apps().map(|app| app.id).into();
        Ok(())
    }

    fn remove(&mut self, agent_id: &AgentId) -> Result<(), String> {
        let (node_id, join_secret_sha256) = (NodeId::new(agent_id.as_str()), String::new());
        let command =
            Command::RemoveNode { node_id, join_secret_sha256, sealed: None, awaits_volumes: true };
        self.commit(command, |state| !state.agents.contains_key(agent_id))
    }

    /// Starts a node that is off with a new identity, on a copy of `image` or on a blank disk.
    fn rejoin(&mut self, node: usize, image: Option<&PathBuf>) -> Result<(), String> {
        let disk = self.disk(node).volumes;
        match image {
            Some(image) => copy_disk(image, disk.root()),
            None => disk.wipe(),
        }
        disk_identity::reset(&disk.data_dir(), false).map_err(|error| error.to_string())?;
        let member = self.world.change_identity(node);
        let id = member.id.clone();
        self.commit(Command::AdmitNode { node: member }, |state| state.nodes.contains_key(&id))?;
        self.world.inject(Fault::LoseLedger(node));
        self.until(LIVENESS_TIMEOUT, "the node has rejoined", |world| {
            leader_has(world, |state| state.disks.contains_key(&id.agent()))
        })
    }

    /// Starts a clone on the node `idle`, while the original is off.
    fn clone_disk(&mut self, original: usize, idle: usize, image: &PathBuf) -> Result<(), String> {
        let id = self.world.agents[original - MASTERS].record.id.clone();
        self.world.inject(Fault::Reboot(idle));
        self.remove(&self.world.agents[idle - MASTERS].record.id.clone())?;
        self.rejoin(idle, Some(image))?;
        self.pass(SETTLING)?;
        if !apps_on(&self.world, idle).is_empty()
            || !leader_has(&self.world, |state| state.agents.contains_key(&id))
        {
            return Err(
                self.failed("a clone takes nothing", &format!("it has taken the place of {id}"))
            );
        }
        self.world.inject(Fault::Restart(original));
        Ok(())
    }

    /// Starts a node under its own identity from an image that lacks its last start.
    fn revert(&mut self, node: usize, image: &Path, apps: &[AppId]) -> Result<(), String> {
        self.world.inject(Fault::Restart(node));
        self.settle()?;
        self.world.inject(Fault::Reboot(node));
        copy_disk(image, self.disk(node).volumes.root());
        self.world.inject(Fault::Restart(node));
        self.pass(SETTLING)?;
        if let Some(app) = apps_on(&self.world, node).first() {
            return Err(self.failed("older data is not used", &format!("{app} keeps running")));
        }
        self.give_up(node, apps)
    }

    fn replace(&mut self, node: usize, old: AgentId) -> Result<(), String> {
        let new = self.world.agents[node - MASTERS].record.clone();
        let replace = BackupChange::ReplaceNode {
            old: new.name,
            old_id: Some(old.clone()),
            new: new.id.clone(),
            outdated: Vec::new(),
            host_items: Vec::new(),
            removal: None,
            restores: false,
        };
        self.commit(Command::ChangeBackups(replace), |state| {
            state.volumes.values().all(|volume| volume.node.as_ref() != Some(&old))
                && state.path_records().all(|(_, record)| record.holder.as_ref() != Some(&old))
        })?;
        self.remove(&old)
    }

    /// Lets the waiting `apps` of a node start with what it has.
    fn give_up(&mut self, node: usize, apps: &[AppId]) -> Result<(), String> {
        self.disk(node).observations().with_data.retain(|app| !apps.contains(app));
        self.until(LIVENESS_TIMEOUT, "there is a leader", |world| world.leader().is_some())?;
        let items =
            self.world.leader().ok_or("the leader is gone")?.store.read(State::all_data_items);
        for item in items {
            let command = Command::ChangeItems(ItemChange::GiveUp(item.clone()));
            self.commit(command, |state| !state.item_record(&item).state.awaits_restore())?;
        }
        Ok(())
    }
}
