//! The calls of schedulers and executors.

use super::event::update_number;
use super::{Field, Invalid};
use bramble_core::model::{
    AgentId, ExecutorUpdate, FrameworkId, FrameworkInfo, MesosState, ROLE_ANY,
};
use serde_json::Value;
use std::collections::BTreeSet;

/// How long declined resources are not offered again, unless the call says otherwise.
const REFUSE_DEFAULT_MS: u64 = 5000;
/// The upper limit of that time, and of a failover timeout: 10 years.
const DURATION_MAX_MS: u64 = 10 * 365 * 24 * 3600 * 1000;
/// Maximum number of roles, and of capabilities, of a framework.
const LIST_MAX: usize = 64;
/// Maximum length of a framework id, which becomes part of file names.
const ID_BYTES_MAX: usize = 100;
/// Maximum size of a status from an executor, which is stored until it is acknowledged.
const STATUS_BYTES_MAX: usize = 256 * 1024;

#[derive(Debug)]
pub struct Subscription {
    pub id: Option<FrameworkId>,
    pub info: FrameworkInfo,
    pub suppressed_roles: Vec<String>,
    /// A user name and password, from clients that send them in the body.
    pub credentials: Option<(String, String)>,
}

#[derive(Debug)]
pub enum SchedulerRequest<'a> {
    Subscribe(Subscription),
    Call(FrameworkId, SchedulerCall<'a>),
}

#[derive(Debug)]
pub enum SchedulerCall<'a> {
    /// Each task has an id, and is otherwise not checked yet.
    Accept {
        offers: Vec<String>,
        tasks: Vec<(String, Field<'a>)>,
        refuse_ms: u64,
    },
    Decline {
        offers: Vec<String>,
        refuse_ms: u64,
    },
    Revive {
        roles: Vec<String>,
    },
    Suppress {
        roles: Vec<String>,
    },
    Kill {
        task_id: String,
    },
    /// `number` is `None` if the UUID is not one of bramble's.
    Acknowledge {
        task_id: String,
        number: Option<u64>,
    },
    Reconcile {
        tasks: Vec<String>,
    },
    Message {
        agent_id: AgentId,
        executor_id: String,
        data: &'a str,
    },
    Shutdown {
        agent_id: AgentId,
        executor_id: String,
    },
    Teardown,
    /// A hint that Mesos ignores too.
    Request,
}

/// # Errors
/// The call is malformed or not supported.
pub fn scheduler(body: &Value) -> Result<SchedulerRequest<'_>, Invalid> {
    let root = Field::root(body);
    let kind = root.get("type").required()?;
    let body = root.get(&kind.name()?.to_ascii_lowercase());
    let offers = || body.get("offer_ids").list().iter().map(Field::id).collect::<Result<_, _>>();
    let roles = || names(&body.get("roles"), &body.get("role"));
    let (agent_id, executor_id) =
        (|| body.get("agent_id").id().map(AgentId::new), || body.get("executor_id").id());
    let call = match kind.text()? {
        "SUBSCRIBE" => return subscription(&root).map(SchedulerRequest::Subscribe),
        "ACCEPT" => {
            let (tasks, refuse_ms) = (launches(&body.get("operations"))?, refuse_ms(&body)?);
            SchedulerCall::Accept { offers: offers()?, tasks, refuse_ms }
        }
        "DECLINE" => SchedulerCall::Decline { offers: offers()?, refuse_ms: refuse_ms(&body)? },
        "REVIVE" => SchedulerCall::Revive { roles: roles()? },
        "SUPPRESS" => SchedulerCall::Suppress { roles: roles()? },
        "KILL" => SchedulerCall::Kill { task_id: body.get("task_id").id()? },
        "ACKNOWLEDGE" => SchedulerCall::Acknowledge {
            task_id: body.get("task_id").id()?,
            number: update_number(body.get("uuid").required()?.text()?),
        },
        "RECONCILE" => {
            let tasks = body.get("tasks").list().into_iter().map(|task| task.get("task_id").id());
            SchedulerCall::Reconcile { tasks: tasks.collect::<Result<_, _>>()? }
        }
        "MESSAGE" => SchedulerCall::Message {
            agent_id: agent_id()?,
            executor_id: executor_id()?,
            data: body.get("data").text()?,
        },
        "SHUTDOWN" => {
            SchedulerCall::Shutdown { agent_id: agent_id()?, executor_id: executor_id()? }
        }
        "TEARDOWN" => SchedulerCall::Teardown,
        "REQUEST" => SchedulerCall::Request,
        other => return Err(kind.invalid(format!("is {other}, which bramble does not support"))),
    };
    Ok(SchedulerRequest::Call(FrameworkId::new(root.get("framework_id").id()?), call))
}

fn names(list: &Field<'_>, single: &Field<'_>) -> Result<Vec<String>, Invalid> {
    let list = Some(list.list()).filter(|all| !all.is_empty()).unwrap_or_else(|| single.list());
    list.iter().map(Field::name).collect()
}

/// As in Mesos, a negative time means the default.
fn refuse_ms(call: &Field<'_>) -> Result<u64, Invalid> {
    let seconds = call.get("filters.refuse_seconds").number()?.filter(|seconds| *seconds >= 0.0);
    Ok(seconds.map_or(REFUSE_DEFAULT_MS, |seconds| (seconds * 1000.0) as u64).min(DURATION_MAX_MS))
}

fn launches<'a>(operations: &Field<'a>) -> Result<Vec<(String, Field<'a>)>, Invalid> {
    let mut tasks = Vec::new();
    for operation in operations.list() {
        let kind = operation.get("type").required()?;
        if kind.text()? != "LAUNCH" {
            return Err(
                kind.invalid(format!("is {}, but bramble supports only LAUNCH", kind.name()?))
            );
        }
        for task in operation.get("launch.task_infos").list() {
            tasks.push((task.get("task_id").id()?, Field::root(task.value)));
        }
    }
    Ok(tasks)
}

/// Returns whether a role name is valid in Mesos.
pub fn is_role(name: &str) -> bool {
    let is_part = |part: &str| !matches!(part, "" | "." | ".." | "*") && !part.starts_with('-');
    let has_space = name.contains(|c: char| c.is_whitespace() || c.is_control());
    name == ROLE_ANY || (name.len() <= 255 && !has_space && name.split('/').all(is_part))
}

fn subscription(root: &Field<'_>) -> Result<Subscription, Invalid> {
    let (body, info) = (root.get("subscribe"), root.get("subscribe.framework_info").required()?);
    let id = [info.get("id"), root.get("framework_id")]
        .into_iter()
        .find(|id| id.value["value"].as_str().is_some_and(|text| !text.is_empty()));
    let id = id.map(|field| {
        let (id, is_allowed) =
            (field.id()?, |c: char| c.is_ascii_alphanumeric() || ".-".contains(c));
        let problem = format!("must have at most {ID_BYTES_MAX} letters, digits, '.' and '-'");
        let is_valid = id.len() <= ID_BYTES_MAX && id.chars().all(is_allowed);
        is_valid.then_some(FrameworkId::new(id)).ok_or_else(|| field.invalid(problem))
    });
    let mut roles = BTreeSet::from_iter(names(&info.get("roles"), &info.get("role"))?);
    roles.remove("");
    roles.extend(roles.is_empty().then(|| ROLE_ANY.to_string()));
    if let Some(role) = roles.iter().find(|role| !is_role(role)) {
        return Err(info.get("roles").invalid(format!("has the invalid role '{role}'")));
    }
    let capabilities =
        info.get("capabilities").list().into_iter().map(|capability| capability.get("type").name());
    let capabilities = capabilities.collect::<Result<BTreeSet<_>, _>>()?;
    if roles.len().max(capabilities.len()) > LIST_MAX {
        return Err(
            info.invalid(format!("may have at most {LIST_MAX} roles and {LIST_MAX} capabilities"))
        );
    }
    let credentials = body.get("credentials").list().into_iter().next();
    let credentials = credentials.map(|credential| {
        Ok((credential.get("principal").name()?, credential.get("secret").text()?.into()))
    });
    Ok(Subscription {
        id: id.transpose()?,
        info: FrameworkInfo {
            name: info.get("name").required()?.name()?,
            user: info.get("user").name()?,
            roles,
            failover_timeout_ms: info
                .get("failover_timeout")
                .amount(1000)?
                .unwrap_or(0)
                .min(DURATION_MAX_MS),
            hostname: info.get("hostname").name()?,
            webui_url: info.get("webui_url").name()?,
            capabilities,
            principal: None,
        },
        suppressed_roles: body
            .get("suppressed_roles")
            .list()
            .iter()
            .map(Field::name)
            .collect::<Result<_, _>>()?,
        credentials: credentials.transpose()?,
    })
}

#[derive(Debug)]
pub enum ExecutorCall<'a> {
    Subscribe { received: BTreeSet<String>, updates: Vec<ExecutorUpdate> },
    Update(ExecutorUpdate),
    Message { data: &'a str },
    Heartbeat,
}

/// Returns the framework id, the executor id and the call.
///
/// # Errors
/// The call is malformed or not supported.
pub fn executor(body: &Value) -> Result<(FrameworkId, String, ExecutorCall<'_>), Invalid> {
    let root = Field::root(body);
    let kind = root.get("type").required()?;
    let call = match kind.name()?.as_str() {
        "SUBSCRIBE" => {
            let tasks = root.get("subscribe.unacknowledged_tasks").list();
            let updates = root.get("subscribe.unacknowledged_updates").list();
            ExecutorCall::Subscribe {
                received: tasks
                    .iter()
                    .map(|task| task.get("task_id").id())
                    .collect::<Result<_, _>>()?,
                updates: updates.iter().map(executor_update).collect::<Result<_, _>>()?,
            }
        }
        "UPDATE" => ExecutorCall::Update(executor_update(&root.get("update"))?),
        "MESSAGE" => ExecutorCall::Message { data: root.get("message.data").text()? },
        "HEARTBEAT" => ExecutorCall::Heartbeat,
        other => return Err(kind.invalid(format!("is {other}, which bramble does not support"))),
    };
    Ok((FrameworkId::new(root.get("framework_id").id()?), root.get("executor_id").id()?, call))
}

fn executor_update(update: &Field<'_>) -> Result<ExecutorUpdate, Invalid> {
    let status = update.get("status").required()?;
    let (state, healthy, details) =
        (status.get("state"), status.get("healthy"), status.value.to_string());
    if details.len() > STATUS_BYTES_MAX {
        return Err(status.invalid(format!("must have at most {} KiB", STATUS_BYTES_MAX >> 10)));
    }
    let known = MesosState::parse(state.text()?).filter(|state| *state != MesosState::Staging);
    Ok(ExecutorUpdate {
        task_id: status.get("task_id").id()?,
        state: known
            .ok_or_else(|| state.invalid("must be a task state other than TASK_STAGING"))?,
        uuid: status.get("uuid").required()?.name()?,
        healthy: healthy.is_set().then(|| healthy.flag(false)).transpose()?,
        details,
    })
}
