//! A task in which restic commands run.

use super::BackupSecret;
use crate::backup::FullBackupError;
use crate::backup::exec::{Input, Output, exec};
use crate::leader::Leader;
use bramble_core::command::Command;
use bramble_core::event::Event;
use bramble_core::model::{
    AgentId, BACKUP_JOB, InstanceId, Job, JobName, PROVIDER_LOAN, ROLE_ANY, Repository, RunCounts,
    State, TaskId, TaskState, Trigger, Volume, VolumeMode,
};
use bramble_protocol::backup::SECRETS_PREFIX;
use bramble_protocol::normalize::job::checked;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a run may wait for capacity, and then for its image.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// A run on a node without a connection to the masters stops after this many seconds.
const DISCONNECTED_SECONDS: u64 = 60;
/// The limit for the output of commands that are read into memory.
const OUTPUT_BYTES_MAX: usize = 16 * 1024 * 1024;
pub(super) const CACHE_PATH: &str = "/var/cache/restic";
/// The main process of a session, which exits successfully when it is told to.
const IDLE: &str = "trap 'exit 0' TERM; echo $$ > /tmp/session; sleep 2147483647 & wait";
const END: &str = "until [ -s /tmp/session ]; do sleep 1; done; kill $(cat /tmp/session)";

/// A directory that the node has lent, at another path in the task.
pub(super) struct Mount<'a> {
    pub host_path: &'a str,
    pub path: &'a str,
    pub writable: bool,
}

/// What a session needs besides the stored settings.
#[derive(Default)]
pub(super) struct Setup<'a> {
    pub node: Option<&'a str>,
    pub mounts: &'a [Mount<'a>],
    /// The secrets that the task gets in place of stored ones, by the stored one's name. `None` omits it.
    pub replaced: BTreeMap<String, Option<String>>,
}

/// A running task. Dropping the session kills it.
pub(super) struct Session {
    leader: Leader,
    run: InstanceId,
    task: Option<(AgentId, TaskId)>,
}

/// Returns the job as it is stored. A run that an administrator starts lists the snapshots.
///
/// # Errors
/// The settings do not make a valid definition.
pub fn job(state: &State, repository: &Repository) -> Result<Job, FullBackupError> {
    job_with(state, repository, "restic snapshots", &Setup::default())
}

fn job_with(
    state: &State,
    repository: &Repository,
    script: &str,
    Setup { node, mounts, replaced }: &Setup<'_>,
) -> Result<Job, FullBackupError> {
    let stored = state.secrets.keys().filter(|name| name.starts_with(SECRETS_PREFIX));
    let mut sources = BTreeMap::from_iter(stored.map(|name| (name, Some(name))));
    sources.extend(replaced.iter().map(|(name, source)| (name, source.as_ref())));
    let sources =
        BTreeMap::from_iter(sources.into_iter().filter_map(|(name, source)| Some((name, source?))));
    let (mut secrets, mut env, mut volumes) = (Map::new(), Map::new(), Vec::new());
    let prefix = BackupSecret::Variable("").name();
    for (variable, source) in
        sources.iter().filter_map(|(name, source)| Some((name.strip_prefix(&prefix)?, source)))
    {
        secrets.insert(variable.into(), json!({ "source": source }));
        env.insert(variable.into(), json!({ "secret": variable }));
    }
    // ssh tries this file whatever the type of the key in it.
    for (secret, file) in
        [(BackupSecret::SshKey, "id_rsa"), (BackupSecret::KnownHosts, "known_hosts")]
    {
        if let Some(source) = sources.get(&secret.name()) {
            secrets.insert(format!("ssh-{file}"), json!({ "source": source }));
            volumes.push(json!({ "containerPath": format!("/root/.ssh/{file}"), "secret": format!("ssh-{file}") }));
        }
    }
    let local = repository.node.as_ref().map(|_| &repository.location);
    volumes
        .extend(local.map(|path| json!({ "containerPath": path, "hostPath": path, "mode": "RW" })));
    // With --json, restic otherwise reports its progress 60 times per second.
    env.insert("RESTIC_PROGRESS_FPS".into(), "0.2".into());
    env.entry("RESTIC_CACHE_DIR").or_insert(CACHE_PATH.into());
    // The Go runtime otherwise lets its heap grow to twice the live data.
    env.entry("GOMEMLIMIT").or_insert(format!("{}MiB", repository.memory_mib / 4 * 3).into());
    let node = node.or(repository.node.as_deref());
    let constraints: Vec<Value> =
        node.iter().map(|node| json!(["hostname", "CLUSTER", node])).collect();
    // restic takes a lock with its own host name for stale if it cannot see the process, and a task sees
    // no process outside itself.
    let hostname = format!("{BACKUP_JOB}-{:016x}", rand::random::<u64>());
    let definition = json!({
        "args": ["-c", script], "cpus": 0.1, "mem": repository.memory_mib, "env": env, "secrets": secrets,
        "resourceLimits": { "cpus": "unlimited" },
        "constraints": constraints, "networks": [{ "mode": "host" }], "portDefinitions": [], "user": "0",
        "container": { "type": "DOCKER", "volumes": volumes, "docker": {
            "image": repository.image, "parameters": [
                { "key": "entrypoint", "value": "/bin/sh" }, { "key": "hostname", "value": hostname },
            ],
        } },
    });
    let (mut app, errors) = checked(&definition, state.now);
    if let Some(error) = errors.first() {
        return Err(FullBackupError::InvalidTask {
            path: error.path.clone(),
            errors: error.errors.clone(),
        });
    }
    // A volume can be on an agent that offers its resources only to certain roles.
    let roles = state.agents.keys().flat_map(|agent_id| state.roles_of(agent_id));
    let roles: BTreeSet<String> = roles.chain([ROLE_ANY.into()]).collect();
    app.accepted_resource_roles = Some(roles.into_iter().collect());
    if let Some(container) = &mut app.container {
        container.volumes.extend(mounts.iter().map(|mount| Volume::External {
            container_path: mount.path.into(),
            mode: if mount.writable { VolumeMode::ReadWrite } else { VolumeMode::ReadOnly },
            name: Some(mount.host_path.into()),
            provider: Some(PROVIDER_LOAN.into()),
            options: <_>::default(),
            size_mib: None,
            shared: false,
        }));
    }
    let mut job = Job::new(JobName::new(BACKUP_JOB), Trigger::Request, app);
    job.stop_when_disconnected(DISCONNECTED_SECONDS);
    (job.concurrent, job.command) = (true, script.into());
    job.description = "Runs restic for `bramble backup status`".into();
    Ok(job)
}

/// Kills the sessions of an earlier leader.
pub async fn stop_runs(leader: &Leader) -> Result<(), FullBackupError> {
    let name = JobName::new(BACKUP_JOB);
    let ids: Vec<InstanceId> =
        leader.store.read(|state| state.runs_of(&name).iter().map(|run| run.id.clone()).collect());
    if !ids.is_empty() {
        leader.commit(Command::StopRuns { ids, overdue: false }).await?;
    }
    Ok(())
}

impl Session {
    /// Starts a session on any node that reaches the repository.
    pub async fn start(leader: &Leader, repository: &Repository) -> Result<Self, FullBackupError> {
        Self::start_with(leader, repository, &Setup::default()).await
    }

    pub async fn start_with(
        leader: &Leader,
        repository: &Repository,
        setup: &Setup<'_>,
    ) -> Result<Self, FullBackupError> {
        let name = JobName::new(BACKUP_JOB);
        let (stored, own) = leader.store.read(|state| {
            let own = job_with(state, repository, IDLE, setup)?;
            Ok::<_, FullBackupError>((job(state, repository)?, own))
        })?;
        let (next, left, counts) = (None, None, RunCounts::default());
        leader.commit(Command::PutJob { job: Box::new(stored), next, left, counts }).await?;
        let app = Some(Box::new(Arc::unwrap_or_clone(own.app)));
        let events = leader.commit(Command::RunJob { name: name.clone(), app }).await?.events;
        let run = events.into_iter().find_map(|event| match event {
            Event::RunAdded { instance_id, .. } => Some(instance_id),
            _ => None,
        });
        let mut session =
            Self { leader: leader.clone(), run: run.ok_or(FullBackupError::NoTask)?, task: None };
        let run = &session.run;
        let is_placed = |state: &State| {
            state.instances.get(run).is_none_or(|run| run.task.is_some()).then_some(())
        };
        leader.store.wait_for(SCHEDULING_TIMEOUT, is_placed).await.ok_or_else(|| {
            FullBackupError::Unschedulable {
                place: setup.node.or(repository.node.as_deref()).unwrap_or("the cluster").into(),
                memory_mib: repository.memory_mib,
                is_local: repository.node.is_some(),
            }
        })?;
        let started = leader.store.wait_for(START_TIMEOUT, |state| {
            let Some(instance) = state.instances.get(run) else {
                let past = state
                    .jobs
                    .get(&name)
                    .and_then(|job| job.runs.iter().find(|past| past.instance_id == *run));
                return Some(
                    Err(past.map_or("it was removed".into(), |past| past.message.clone())),
                );
            };
            let task = instance.task.as_ref().filter(|task| task.state == TaskState::Running)?;
            Some(Ok((task.agent_id.clone(), task.id.clone())))
        });
        let started = started.await.unwrap_or_else(|| Err("timed out".into()));
        session.task = Some(started.map_err(|reason| FullBackupError::NotStarted {
            image: repository.image.clone(),
            reason,
        })?);
        Ok(session)
    }

    /// Starts a shell script with positional parameters.
    pub async fn spawn_script(
        &self,
        script: &str,
        arguments: &[&str],
    ) -> Result<(Input, Output), FullBackupError> {
        let (agent_id, task_id) = self.task.as_ref().ok_or(FullBackupError::NoTask)?;
        let command = ["/bin/sh", "-c", script, "sh"].into_iter().chain(arguments.iter().copied());
        exec(&self.leader, agent_id, task_id, command.map(str::to_string).collect()).await
    }

    pub async fn spawn(&self, arguments: &[&str]) -> Result<(Input, Output), FullBackupError> {
        self.spawn_script(r#"exec restic "$@""#, arguments).await
    }

    /// Runs restic, and returns its output. restic retries an unreachable server for many minutes.
    pub async fn run(
        &self,
        arguments: &[&str],
        timeout: Duration,
    ) -> Result<Vec<u8>, FullBackupError> {
        let (mut input, mut output) = self.spawn(arguments).await?;
        input.close().await;
        let mut all = Vec::new();
        let reading = async {
            while let Some(bytes) = output.next().await? {
                all.extend(bytes);
                if all.len() > OUTPUT_BYTES_MAX {
                    return Err(FullBackupError::OutputTooLong);
                }
            }
            Ok(())
        };
        let finished = tokio::time::timeout(timeout, reading).await;
        let finished = finished.unwrap_or_else(|_| {
            Err(FullBackupError::TimedOut { timeout, stderr: output.last_lines() })
        });
        finished.map_err(|error| {
            error.context(format!("restic {} failed", arguments.first().unwrap_or(&"")))
        })?;
        Ok(all)
    }

    /// Ends the run successfully, and waits until it has released its memory and mounts.
    pub async fn stop(self) {
        if let Ok(_running) = self.spawn_script(END, &[]).await {
            self.leader
                .store
                .wait_for(STOP_TIMEOUT, |state| {
                    state.instances.get(&self.run).is_none().then_some(())
                })
                .await;
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.leader.store.read(|state| state.instances.get(&self.run).is_some()) {
            let (leader, ids) = (self.leader.clone(), vec![self.run.clone()]);
            // If this fails, the next leader stops the run.
            tokio::spawn(async move {
                leader.commit(Command::StopRuns { ids, overdue: false }).await.map(drop)
            });
        }
    }
}
