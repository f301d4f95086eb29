//! Lists, creates and removes networks.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::body;
use axum::body::Body;
use bramble_core::command::{Command, Rejection};
use bramble_core::docker::NETWORK_MODES;
use bramble_core::model::{
    App, AppId, GrantKind, JobName, NetworkOrigin, NetworkRecord, OwnerId, State, Time,
    check_network_name, role_at,
};
use bramble_core::services::{self, Readiness};
use bramble_master::propose::ProposeError;
use bramble_protocol::journal::{Object, Verb};
use bramble_protocol::native::{
    MemberInstance, NetworkMember, NetworkTask, NetworkView, Networks, NewNetwork,
};
use bramble_protocol::operations as op;
use bramble_protocol::rest::error::FieldError;
use bramble_protocol::timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of labels of a network.
const LABELS_MAX: usize = 32;
/// Maximum size of a network's label keys and values together.
const LABEL_BYTES_MAX: usize = 2048;

pub(crate) fn list(call: &RequestContext, op: &op::ListNetworks) -> Networks {
    let prefix = op.prefix.as_deref();
    let members = call.api().store.read(|state| {
        if op.members || prefix.is_some() {
            members(state, prefix.unwrap_or_default())
        } else {
            BTreeMap::new()
        }
    });
    let is_joined =
        |name: &str| members.values().flat_map(|it| &it.networks).any(|own| own == name);
    let networks = views(call, |name| prefix.is_none() || is_joined(name));
    Networks { networks, members }
}

pub(crate) fn get(call: &RequestContext, name: &str) -> Result<NetworkView, ApiError> {
    let (network, now) = (find(call, name)?, call.shared.api.store.now());
    let tasks = Some(call.api().store.read(|state| tasks(state, name, now)));
    Ok(NetworkView { tasks, ..network })
}

pub(crate) async fn create(call: &RequestContext, body: Body) -> Result<NetworkView, ApiError> {
    let body = body::any_json(&call.headers, body).await?;
    let network: NewNetwork = serde_json::from_value(body).map_err(|error| {
        ApiError::WrongType { details: vec![FieldError::new("/", error.to_string())] }
    })?;
    validate(&network)?;
    let NewNetwork { name, internal, labels } = network;
    change::commit(call, Command::CreateNetwork { name: name.clone(), internal, labels }).await?;
    tracing::info!(name, "network created");
    crate::audit::record_change(call, Verb::Created, Object::Network, name.clone());
    find(call, &name)
}

pub(crate) async fn remove(call: &RequestContext, name: &str) -> Result<NetworkView, ApiError> {
    let network = find(call, name)?;
    change::commit(call, Command::RemoveNetwork { name: name.into() }).await?;
    tracing::info!(name, "network removed");
    Ok(network)
}

fn validate(NewNetwork { name, labels, .. }: &NewNetwork) -> Result<(), ApiError> {
    let mut details = Vec::new();
    if let Err(rule) = check_network_name(name) {
        details.push(FieldError::new("/name", rule));
    } else if NETWORK_MODES.contains(&name.as_str()) {
        let message = format!("'{name}' is reserved for a network mode. Choose another name");
        details.push(FieldError::new("/name", message));
    }
    let bytes: usize = labels.iter().map(|(key, value)| key.len() + value.len()).sum();
    if labels.len() > LABELS_MAX || bytes > LABEL_BYTES_MAX {
        let message =
            format!("must have at most {LABELS_MAX} labels, with {LABEL_BYTES_MAX} bytes in total");
        details.push(FieldError::new("/labels", message));
    } else if labels.contains_key("") {
        details.push(FieldError::new("/labels", "a key must not be empty"));
    }
    if details.is_empty() { Ok(()) } else { Err(ApiError::NotValid { details }) }
}

fn find(call: &RequestContext, name: &str) -> Result<NetworkView, ApiError> {
    let unknown = || ProposeError::Rejected(Rejection::NetworkUnknown(name.into())).into();
    views(call, |other| other == name).pop().ok_or_else(unknown)
}

/// Returns the selected networks that the client may see. A network that only other groups use is
/// hidden, because its name reveals their projects.
pub(crate) fn views(call: &RequestContext, is_selected: impl Fn(&str) -> bool) -> Vec<NetworkView> {
    let is_filtered = call.is_partial;
    let in_use = is_filtered.then(|| call.shared.api.store.read(State::network_users));
    call.api().store.read(|state| {
        let users = state.network_users();
        let is_granted = |name: &str| {
            let grant = GrantKind::Network.of(name);
            call.principal.user().is_some_and(|user| state.is_granted_to(&user.permissions, &grant))
        };
        let is_foreign = |name: &str, record: &NetworkRecord| {
            let is_of_other_project = matches!(&record.origin, NetworkOrigin::Project(project)
                if call.principal.user().is_some_and(|user| role_at(&user.permissions, project).is_none()));
            is_of_other_project || in_use.as_ref().is_some_and(|all| all.contains_key(name))
        };
        let is_hidden = |name: &str, record| !users.contains_key(name) && is_foreign(name, record) && !is_granted(name);
        let networks = state.overlay.networks.iter();
        let networks = networks.filter(|(name, record)| is_selected(name) && !is_hidden(name, record));
        networks
            .map(|(name, record)| view(state, (name, record), users.get(name), is_filtered))
            .collect()
    })
}

fn view(
    state: &State,
    (name, record): (&str, &NetworkRecord),
    users: Option<&BTreeSet<AppId>>,
    is_filtered: bool,
) -> NetworkView {
    let (origin, project) = match &record.origin {
        NetworkOrigin::User => ("user", None),
        NetworkOrigin::FirstUse => ("first-use", None),
        NetworkOrigin::Project(project) => ("project", Some(project)),
    };
    let mut view = NetworkView {
        name: name.into(),
        internal: record.internal,
        labels: record.labels.clone(),
        created_at: timestamp::format(record.created_at),
        origin: origin.into(),
        project: project.filter(|_| !is_filtered).cloned(),
        ..NetworkView::default()
    };
    for id in users.into_iter().flatten() {
        let app = state.apps.get(id).map(|record| &*record.app);
        if app.is_some_and(|app| app.policy().project() == project.map(String::as_str)) {
            view.project = project.cloned();
        }
        match id.owner() {
            OwnerId::Job(job) => view.jobs.push(JobName::unescaped(job).0),
            _ if app.is_some_and(App::is_pod) => view.pods.push(id.to_string()),
            _ => view.apps.push(id.to_string()),
        }
    }
    view
}

/// Returns the tasks on a network, with the names and readiness that gateways use for DNS.
fn tasks(state: &State, network: &str, now: Time) -> Vec<NetworkTask> {
    let holders = state.instances.values();
    let holders =
        holders.filter_map(|instance| Some((instance.address?.address, instance.task.as_ref()?)));
    let holders: BTreeMap<_, _> = holders.collect();
    let mut tasks = Vec::new();
    for (app, groups) in services::TableBuilder::of(state, now).members {
        for group in groups.iter() {
            let Some(attachment) =
                group.attachments.iter().find(|attachment| attachment.network == network)
            else {
                continue;
            };
            tasks.extend(group.tasks.iter().filter_map(|member| {
                let task = holders.get(&member.address)?;
                Some(NetworkTask {
                    id: task.id.to_string(),
                    app: app.to_string(),
                    address: member.address.to_string(),
                    node: state
                        .agents
                        .get(&task.agent_id)
                        .map_or(&task.host, |agent| &agent.name)
                        .clone(),
                    ready: member.readiness == Some(Readiness::Ready),
                    names: attachment.names.iter().chain([&member.hostname]).cloned().collect(),
                })
            }));
        }
    }
    tasks
}

fn members(state: &State, prefix: &str) -> BTreeMap<String, NetworkMember> {
    let networks = |app: &App| -> Vec<String> {
        state.attachments_of(app).into_iter().map(|attachment| attachment.network).collect()
    };
    let mut members: BTreeMap<String, NetworkMember> = BTreeMap::new();
    for (id, record) in state.apps.iter().filter(|(id, _)| id.as_str().starts_with(prefix)) {
        let networks = networks(&record.app);
        if !networks.is_empty() {
            let member = members.entry(id.to_string()).or_default();
            member.service_ports = services::published_service_ports(state, &record.app);
            member.networks = networks;
        }
    }
    for instance in state.instances.values().filter(|it| it.app_id.as_str().starts_with(prefix)) {
        let Some(held) = instance.task_address() else { continue };
        let view = MemberInstance {
            address: held.address.to_string(),
            networks: state.app_of(instance).map(networks).unwrap_or_default(),
            closed_host_ports: services::closed_host_ports(state, instance),
        };
        let member = members.entry(instance.app_id.to_string()).or_default();
        member.instances.insert(instance.id.to_string(), view);
    }
    members
}
