//! Presents an instance, or one container of a pod's instance, as a Docker container.

use super::parameters::bad_request;
use crate::error::ApiError;
use bramble_core::model::{
    AgentId, App, Attachment, Goal, Instance, InstanceId, Limit, PodContainer, State, Task,
    TaskExit, TaskId, TaskState, Time, qualified_name,
};
use http::StatusCode;
use sha2::{Digest, Sha256};

/// The length to which clients shorten an ID.
const SHORT_ID_CHARS: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    Created,
    Running,
    Restarting,
    Exited,
    /// The node is unreachable, so proxies must not use the container.
    Dead,
}

impl Status {
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Created => "created",
            Status::Running => "running",
            Status::Restarting => "restarting",
            Status::Exited => "exited",
            Status::Dead => "dead",
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Container<'a> {
    pub state: &'a State,
    pub instance: &'a Instance,
    pub app: &'a App,
    pub member: Option<&'a PodContainer>,
}

pub(super) fn hash(text: &str) -> String {
    hex::encode(Sha256::digest(text))
}

/// Returns an ID that lasts as long as the instance. As in Docker, it starts with the default hostname, by
/// which programs find their own container.
pub(super) fn id_of(instance: &InstanceId, member: Option<&str>) -> String {
    let mut id = hash(&format!("{instance}/{}", member.unwrap_or_default()));
    let hostname = instance.hostname();
    // The hostnames of job runs are not random.
    let is_unique = member.is_none() && TaskId::is_of_app(instance.as_str());
    if is_unique
        && hostname.len() == SHORT_ID_CHARS
        && hostname.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        id.replace_range(..SHORT_ID_CHARS, &hostname);
    }
    id
}

impl<'a> Container<'a> {
    pub fn all(state: &'a State) -> impl Iterator<Item = Self> {
        let defined = state
            .instances
            .values()
            .filter_map(|instance| Some((instance, state.app_of(instance)?)));
        defined.flat_map(|(instance, app)| Self::of(state, instance, app))
    }

    pub fn of(
        state: &'a State,
        instance: &'a Instance,
        app: &'a App,
    ) -> impl Iterator<Item = Self> + use<'a> {
        let members = app.pod.iter().flat_map(|pod| &pod.containers).map(Some);
        members.chain(app.pod.is_none().then_some(None)).map(move |member| Self {
            state,
            instance,
            app,
            member,
        })
    }

    /// Finds a container by its name or a unique prefix of its ID.
    pub fn find(state: &'a State, name: &str) -> Result<Self, ApiError> {
        let is_id = |name: &str| name.bytes().all(|byte| byte.is_ascii_hexdigit());
        let by_id =
            || Self::all(state).filter(|container| container.id().starts_with(name)).collect();
        let mut found: Vec<Self> =
            if is_id(name) && name.len() >= SHORT_ID_CHARS { by_id() } else { Vec::new() };
        if found.is_empty() {
            found.extend(Self::all(state).filter(|container| container.name() == name));
        }
        if found.is_empty() {
            found.extend(Self::all(state).filter(|container| container.has_alias(name)));
        }
        if found.is_empty() && is_id(name) {
            found = by_id();
        }
        match found[..] {
            [container] => Ok(container),
            [] => {
                Err(ApiError::Docker(StatusCode::NOT_FOUND, format!("No such container: {name}")))
            }
            _ => Err(bad_request(format!("multiple containers match {name}: use the ID"))),
        }
    }

    pub fn id(&self) -> String {
        id_of(&self.instance.id, self.member.map(|member| member.name.as_str()))
    }

    /// Returns the name that Compose would choose. Only an app's single instance can have it without a suffix.
    pub fn name(&self) -> String {
        self.name_from(self.compose_name())
    }

    fn compose_name(&self) -> Option<String> {
        self.state.compose_names(self.app).map(|(project, service)| format!("{project}-{service}"))
    }

    /// Accepts a name that is made from the app's ID, a task's ID, and a replica's number.
    fn has_alias(&self, name: &str) -> bool {
        let is_replica = |base: String| {
            let number = name
                .strip_prefix(&base)
                .and_then(|rest| rest.strip_prefix('-')?.parse::<usize>().ok()?.checked_sub(1));
            let mut replicas = self
                .state
                .instances_of(&self.app.id)
                .filter(|instance| instance.goal == Goal::Running);
            number
                .and_then(|index| replicas.nth(index))
                .is_some_and(|replica| replica.id == self.instance.id)
        };
        self.name_from(None) == name
            || self.is_run_named(name)
            || self.last_run().is_some_and(|(task, _)| task.as_str() == name)
            || self.compose_name().is_some_and(is_replica)
    }

    /// Returns whether this is the one-off run of `bramble run --name NAME`.
    pub fn is_run_named(&self, name: &str) -> bool {
        let policy = self.app.policy();
        !self.instance.owner.is_app()
            && policy.project().is_none()
            && policy.container_name() == Some(name)
    }

    /// Returns whether a text matches only as the start of the ID, as a word such as `db` can by chance.
    pub fn is_short_id(&self, text: &str) -> bool {
        text.len() < SHORT_ID_CHARS && self.id().starts_with(text) && self.name() != text
    }

    fn name_from(&self, spelling: Option<String>) -> String {
        let current = self.state.apps.get(&self.app.id).map_or(self.app, |record| &record.app);
        let own = current.policy().container_name();
        let parts = self.app.id.segments().chain(self.member.map(|member| member.name.as_str()));
        let base = own
            .map(String::from)
            .or(spelling)
            .unwrap_or_else(|| parts.collect::<Vec<_>>().join("-"));
        let base = base.replace(|c: char| !c.is_ascii_alphanumeric() && !"_.-".contains(c), "");
        let rank = |instance: &Instance| {
            (instance.goal != Goal::Running, instance.version, instance.id.clone())
        };
        let is_single = self.instance.owner.is_app()
            && current.instances <= 1
            && self
                .state
                .instances_of(&self.app.id)
                .all(|other| other.id == self.instance.id || rank(other) > rank(self.instance));
        match (is_single, own.is_none() && current.policy().project().is_some()) {
            (true, true) => format!("{base}-1"),
            (true, false) => base,
            (false, _) => format!("{base}-{}", &self.id()[..SHORT_ID_CHARS]),
        }
    }

    pub fn task(&self) -> Option<&'a Task> {
        self.instance.task.as_ref()
    }

    /// Returns the state and the health of the current task, or of this container in it.
    fn condition(&self) -> Option<(TaskState, Option<bool>)> {
        let task = self.task()?;
        let own = self
            .member
            .and_then(|member| task.containers.iter().find(|own| own.status.name == member.name));
        Some(own.map_or((task.state, task.healthy), |own| (own.status.state, own.status.healthy)))
    }

    pub fn status(&self) -> Status {
        let is_reachable = |task: &Task| {
            self.state.agents.get(&task.agent_id).is_some_and(|agent| agent.reachable)
        };
        match self.condition().map(|(state, _)| state) {
            Some(state) if state.is_terminal() => Status::Exited,
            Some(_) if !self.task().is_some_and(is_reachable) => Status::Dead,
            Some(TaskState::Running) => Status::Running,
            None if self.instance.completed || self.instance.goal != Goal::Running => {
                Status::Exited
            }
            _ if self.instance.incarnation > 1 => Status::Restarting,
            _ => Status::Created,
        }
    }

    pub fn health(&self) -> Option<&'static str> {
        let is_checked = self
            .member
            .map_or(self.app.has_health_checks(), |member| member.health_check.is_some());
        match self.condition().filter(|_| self.status() == Status::Running)?.1 {
            Some(true) => Some("healthy"),
            Some(false) => Some("unhealthy"),
            None => is_checked.then_some("starting"),
        }
    }

    pub fn created_at(&self) -> Time {
        self.task().map_or(self.instance.since, |task| task.staged_at)
    }

    /// Returns the instance's last exit, unless it was asked to stop.
    pub fn last_exit(&self) -> Option<&'a TaskExit> {
        let exits = &self.state.apps.get(&self.app.id)?.exits;
        exits.iter().rev().find(|exit| exit.task_id.instance().as_ref() == Some(&self.instance.id))
    }

    pub fn exit_code(&self) -> i32 {
        self.instance.exit_code.or_else(|| self.last_exit()?.exit_code).unwrap_or(0)
    }

    /// Returns the task that has the latest output, and its agent.
    pub fn last_run(&self) -> Option<(TaskId, AgentId)> {
        let current = self
            .task()
            .filter(|task| task.started_at.is_some())
            .map(|task| (&task.id, &task.agent_id));
        let stopped =
            self.state.apps.get(&self.app.id).and_then(|record| record.last_task.as_ref());
        let stopped =
            stopped.filter(|(task, _)| task.instance().as_ref() == Some(&self.instance.id));
        let (task, agent) = current
            .or(stopped.map(|(task, agent)| (task, agent)))
            .or(self.last_exit().map(|exit| (&exit.task_id, &exit.agent_id)))?;
        let task =
            self.member.map_or(Some(task.clone()), |member| task.of_container(&member.name))?;
        Some((task, agent.clone()))
    }

    /// Returns the image's reference, which is empty for a command without an image.
    pub fn image(&self) -> &'a str {
        let of_app = || Some(self.app.container.as_ref()?.docker.as_ref()?.image.as_str());
        let image = self.member.map_or_else(of_app, |member| Some(&member.image.as_ref()?.id));
        image.unwrap_or_default()
    }

    pub fn has_image(&self, reference: &str) -> bool {
        !self.image().is_empty() && qualified_name(self.image()) == qualified_name(reference)
    }

    /// Returns the digest that the app's version runs, or else a hash of the image's name.
    pub fn image_id(&self) -> String {
        let name = qualified_name(self.image());
        let first_pull = || self.state.apps.get(&self.app.id)?.first_pulls.get(&name);
        self.app
            .image_digests
            .get(&name)
            .or_else(first_pull)
            .cloned()
            .unwrap_or_else(|| format!("sha256:{}", hash(&name)))
    }

    /// Returns the networks, including Docker's `host` and `bridge`.
    pub fn networks(&self) -> Vec<Attachment> {
        let joined = self.state.attachments_of(self.app);
        if !joined.is_empty() || self.app.policy().network_owner().is_some() {
            return joined;
        }
        let network = if self.app.is_host_network() { "host" } else { "bridge" };
        vec![Attachment { network: network.into(), ..Attachment::default() }]
    }

    /// Returns the limits in millicpu and bytes. `None` is unlimited.
    pub fn limits(&self) -> (Option<u64>, Option<u64>) {
        let (reserved, limits) = match self.member {
            Some(member) => (member.resources, member.resource_limits),
            None => (self.app.resources, self.app.resource_limits),
        };
        let amount = |limit| match limit {
            Limit::At(amount) => Some(amount).filter(|amount| *amount > 0),
            Limit::Unlimited => None,
        };
        let limits = limits.unwrap_or_default();
        (limits.cpus.and_then(amount), amount(limits.mem.unwrap_or(Limit::At(reserved.mem_bytes))))
    }
}
