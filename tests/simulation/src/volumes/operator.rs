//! A user who operates on volumes, apps, nodes, jobs and keys. It stands in for the HTTP API, and uses the
//! same decisions, commands and requests to agents.

mod data;

use super::workload::{self, COUNTER, JOB, SIZE_BYTES, VOLUMES};
use super::{Promise, Storage};
use crate::determinism;
use crate::master::MasterHandles;
use crate::planted::{self, Planted};
use crate::port::Port;
use bramble_core::command::{AppChange, BackupChange, Command, VolumeChange};
use bramble_core::model::*;
use bramble_core::volumes::{promotion_before_removal, removal_obstacle, report_of};
use bramble_master::propose::Propose;
use rand::RngExt;
use rand::seq::IteratorRandom;
use std::sync::Arc;
use std::time::Duration;

/// The number of requests that can be in progress at once.
const SESSIONS: usize = 2;
const PAUSE_MS: std::ops::Range<u64> = 100..2_500;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

type Target<'a> = (&'a VolumeId, &'a VolumeRecord);

#[derive(Clone)]
pub struct Operator {
    pub master: MasterHandles,
    pub port: Arc<Port>,
    pub storage: Storage,
    pub planted: Option<Planted>,
}

fn chance(one_in: u32) -> bool {
    rand::rng().random_ratio(1, one_in)
}

fn pick<T>(items: impl Iterator<Item = T>) -> Option<T> {
    items.choose(&mut rand::rng())
}

impl Operator {
    /// Acts whenever this master is the leader.
    pub fn spawn(&self) {
        for operator in std::iter::repeat_n(self.clone(), SESSIONS) {
            tokio::spawn(async move {
                loop {
                    let pause = Duration::from_millis(rand::rng().random_range(PAUSE_MS));
                    tokio::time::sleep(pause).await;
                    if operator.master.consensus.is_leader() {
                        let _gave_up = tokio::time::timeout(REQUEST_TIMEOUT, operator.act()).await;
                    }
                }
            });
        }
    }

    fn read<T>(&self, read: impl FnOnce(&State, &VolumeReports) -> T) -> T {
        self.master
            .store
            .read(|state| self.master.leader_state().volumes.read(|reports| read(state, reports)))
    }

    /// Returns the log index, or `None` if the command was rejected or its outcome is unknown.
    async fn propose(&self, command: Command) -> Option<u64> {
        self.port.net.note(&[9], || format!("the user proposes {command:?}"));
        Some(self.master.consensus.propose(command).await.ok()?.index)
    }

    async fn change(&self, change: VolumeChange) -> Option<u64> {
        self.propose(Command::ChangeVolume(change)).await
    }

    /// Starts the apps that wait for the volumes of a removed node, of which there is no backup.
    async fn give_up_lost_data(&self) -> Option<()> {
        let lost = self.read(|state, _| {
            let lost = state
                .volumes
                .values()
                .filter(|volume| volume.state.awaits_restore() && volume.node.is_none());
            Vec::from_iter(lost.map(|volume| DataItem::Volume(volume.name.clone())))
        });
        for item in lost {
            self.propose(Command::ChangeBackups(BackupChange::Release(item))).await?;
        }
        Some(())
    }

    async fn act(&self) -> Option<u64> {
        self.set_up().await?;
        self.give_up_lost_data().await?;
        let is_finishing = self.storage.ledger().is_finishing;
        if is_finishing {
            return self.repair().await;
        }
        let (id, volume) = self.read(|state, _| pick((*state.volumes).clone().into_iter()))?;
        let (target, node) = ((&id, &volume), pick(self.storage.disks.iter())?.0.clone());
        let choice = rand::rng().random_range(0..42);
        match choice {
            0..=7 => {
                self.change(VolumeChange::Begin {
                    id: id.clone(),
                    kind: OperationKind::Move { to: node },
                })
                .await
            }
            8..=13 => self.roll_back(target).await,
            14..=16 => self.import(target, choice == 14).await,
            17..=18 => self.export(target).await,
            19 => self.take_snapshot(target).await,
            20..=21 => self.resize(target, volume.size_bytes + SIZE_BYTES).await,
            22..=24 => self.fail_over(target, chance(2).then_some(&node), chance(2)).await,
            25..=26 => self.drain(node).await,
            27 => self.remove_node(&node, chance(3)).await,
            28..=30 => self.deploy(&volume.name).await,
            31..=32 => {
                let operation =
                    volume.operation.as_ref().filter(|operation| operation.can_be_cancelled())?.id;
                self.change(VolumeChange::End {
                    operation,
                    error: Some("a user cancelled it".into()),
                })
                .await
            }
            33 => {
                let replication = volume.replication.or(Some(workload::replication(false)));
                self.change(VolumeChange::Update {
                    id: id.clone(),
                    size_bytes: volume.size_bytes,
                    replication,
                })
                .await
            }
            34..=36 => self.propose(Command::RunJob { name: JobName::new(JOB), app: None }).await,
            37..=38 => self.remove_snapshot(&id, self.pick_snapshot(target)?).await,
            _ => self.write_keys().await,
        }
    }

    /// Creates whatever is missing. Returns `None` until the volumes are in use.
    async fn set_up(&self) -> Option<()> {
        let agents = self.storage.disks.len();
        for name in VOLUMES {
            if self
                .read(|state, _| state.agents.len() == agents && state.volume_named(name).is_none())
            {
                self.propose(workload::create_volume(name)).await?;
            }
            if self.read(|state, _| {
                state.volume_named(name).is_some() && workload::writer_of(state, name).is_none()
            }) {
                self.deploy(name).await?;
            }
        }
        if self.read(|state, _| state.volumes.len() == VOLUMES.len() && state.jobs.is_empty()) {
            self.propose(workload::put_job()).await?;
        }
        self.storage.ledger().is_started.then_some(())
    }

    /// Deploys a volume's app, under a new name if it exists.
    async fn deploy(&self, volume: &str) -> Option<u64> {
        let (current, index) = self
            .read(|state, _| (workload::writer_of(state, volume).cloned(), state.applied_index));
        // Concurrent first deployments get the same name, so that only one succeeds.
        let app = workload::writer(volume, if current.is_some() { index } else { 0 });
        let changes =
            current.map(AppChange::Remove).into_iter().chain([AppChange::Create(app)]).collect();
        let deployment_id = DeploymentId::new(format!("{volume}-{}", rand::random::<u32>()));
        self.propose(Command::ChangeApps { deployment_id, changes, force: true }).await
    }

    async fn fail_over(
        &self,
        (id, volume): Target<'_>,
        node: Option<&AgentId>,
        force: bool,
    ) -> Option<u64> {
        let change = self.read(|state, reports| {
            planted::manual_failover(self.planted, state, reports, (id, volume), node, force)
        });
        let change = change.ok()?;
        self.storage.ledger().accept_failover(id, volume);
        self.change(change).await
    }

    async fn drain(&self, agent_id: AgentId) -> Option<u64> {
        if let Some(agent_id) = self.read(|state, _| state.draining.keys().next().cloned()) {
            return self.propose(Command::Undrain { agent_id }).await;
        }
        self.propose(Command::Drain { agent_id: agent_id.clone() }).await.filter(|_| chance(2))?;
        self.change(VolumeChange::Evacuate { agent_id }).await
    }

    async fn remove_node(&self, node: &AgentId, force: bool) -> Option<u64> {
        let (is_refused, safe, ids) = self.read(|state, reports| {
            let is_working = |id: &VolumeId| {
                state.is_reachable(node)
                    && report_of(reports, node, id).is_some_and(|report| report.fault.is_none())
            };
            let safe = state.volumes.iter().filter(|(id, volume)| {
                !force
                    && volume.node.as_ref() == Some(node)
                    && volume.active_replicas().count() > 0
                    && is_working(id)
            });
            let is_refused = !force && removal_obstacle(state, reports, node).is_some();
            (
                is_refused,
                safe.map(|(id, _)| id.clone()).collect(),
                Vec::from_iter(state.volumes.keys().cloned()),
            )
        });
        if is_refused && self.planted != Some(Planted::UncheckedRemoval) {
            return None;
        }
        self.storage.ledger().accept_removal(node, safe);
        for id in ids {
            if let Some(change) =
                self.read(|state, reports| promotion_before_removal(state, reports, node, &id))
            {
                self.change(change).await?;
            }
        }
        let (node_id, join_secret_sha256) = (NodeId::new(node.as_str()), String::new());
        self.propose(Command::RemoveNode {
            node_id,
            join_secret_sha256,
            sealed: None,
            awaits_volumes: true,
        })
        .await
    }

    async fn write_keys(&self) -> Option<u64> {
        let previous = self.read(|state, _| workload::counter(state));
        let value = previous.unwrap_or(0) + 1;
        self.propose(workload::swap_key(COUNTER, previous, value, None)).await?;
        let is_new = self.storage.ledger().counted.insert(value);
        if !is_new {
            self.storage
                .ledger()
                .violate(Promise::Keys, format!("the counter was set to {value} twice"));
        }
        let (key, seconds) = (format!("/lock-{value}"), rand::rng().random_range(1..8));
        let earliest = determinism::now() + Duration::from_secs(u64::from(seconds));
        let index = self.propose(workload::swap_key(&key, None, value, Some(seconds))).await?;
        self.storage.ledger().expiring.insert(key, (index, earliest));
        Some(index)
    }

    /// Ends drains, and does what the errors and alerts advise.
    async fn repair(&self) -> Option<u64> {
        if let Some(agent_id) = self.read(|state, _| state.draining.keys().next().cloned()) {
            self.propose(Command::Undrain { agent_id }).await?;
        }
        let obstacle = self.read(|_, reports| {
            let mut all = reports
                .iter()
                .flat_map(|(node, volumes)| volumes.iter().map(move |report| (node, report)));
            let (node, (id, report)) = all.find(|(_, (_, report))| {
                report.error.as_ref().is_some_and(|error| error.contains("remove snapshot"))
            })?;
            Some((id.clone(), (report.snapshots.first()?.id, node.clone())))
        });
        if let Some((id, snapshot)) = obstacle {
            self.remove_snapshot(&id, snapshot).await;
        }
        let (id, volume) = self.read(|state, reports| {
            let is_lost = |(id, volume): &Target<'_>| {
                let owner = volume.node.as_ref().and_then(|owner| report_of(reports, owner, id));
                owner.is_some_and(|report| report.fault == Some(VolumeFault::Unusable))
            };
            state.volumes.iter().find(is_lost).map(|(id, volume)| (id.clone(), volume.clone()))
        })?;
        let mut disks = self.storage.disks.iter();
        if self.storage.disk(volume.node.as_ref()?).versions(&id).next().is_some() {
            return None;
        }
        match disks.find(|(_, disk)| disk.newest_copy(&id).is_some()) {
            Some((node, _)) => self.fail_over((&id, &volume), Some(node), true).await,
            None => self.change(VolumeChange::Remove { id, force: true }).await,
        }
    }
}
