//! Translates state machine events into Marathon's events, in Marathon's order. Performs no I/O.

use bramble_core::command::{AppChange, Command, Requester};
use bramble_core::event::Event;
use bramble_core::model::{
    App, AppId, Deployment, Goal, GroupId, HealthCheck, Instance, InstanceId, TASK_UNREACHABLE,
    Task, TaskContainer, TaskId, TaskState, Time,
};
use bramble_protocol::rest::app::{canonical, health_check};
use bramble_protocol::rest::deployment::{StepJson, step};
use bramble_protocol::rest::event::{EventBody, StatusUpdateJson, plan};
use bramble_protocol::rest::pod::condition;
use bramble_protocol::rest::task::ip_addresses;
use bramble_protocol::timestamp;
use std::sync::Arc;

/// The failure reason for a deployment that was overridden or cancelled.
const CANCELLED: &str = "The upgrade has been cancelled";

/// An event, with the deployment that supplies the groups for the heavy plan format.
pub(super) struct TranslatedEvent {
    pub body: EventBody,
    pub deployment: Option<Arc<Deployment>>,
}

/// Translates the events of one log entry.
pub(super) fn translate(events: Vec<Event>) -> Vec<TranslatedEvent> {
    let mut translator =
        Translator { output: Vec::new(), group: None, checks: Vec::new(), request: None };
    for event in events {
        translator.translate_event(event);
    }
    translator.flush_group();
    translator.flush_checks();
    translator.output
}

struct Translator {
    output: Vec<TranslatedEvent>,
    /// The group that a request targeted, held until its deployment event arrives, if there is one.
    group: Option<(GroupId, Time)>,
    /// Health check events, held until the event for the deployment that changes the checks.
    checks: Vec<EventBody>,
    /// A request for a single app or pod, held until its deployment event arrives.
    request: Option<(Arc<Requester>, Arc<Command>)>,
}

impl Translator {
    fn emit(&mut self, body: EventBody) {
        self.output.push(TranslatedEvent { body, deployment: None });
    }

    fn emit_for_deployment(&mut self, deployment: &Arc<Deployment>, body: EventBody) {
        self.output.push(TranslatedEvent { body, deployment: Some(deployment.clone()) });
    }

    fn flush_group(&mut self) {
        if let Some((group_id, version)) = self.group.take() {
            let version = timestamp::format(version);
            self.emit(EventBody::GroupChangeSuccess { group_id: group_id.to_string(), version });
        }
    }

    fn flush_checks(&mut self) {
        for body in std::mem::take(&mut self.checks) {
            self.emit(body);
        }
    }

    fn translate_event(&mut self, event: Event) {
        // Marathon's clients do not know about jobs.
        if is_job_event(&event) {
            return;
        }
        match event {
            Event::ChangeRequested { requester, command } => {
                self.request = Some((requester, command));
            }
            Event::AppChanged { app_id, version, added_checks, removed_checks } => {
                self.checks.extend(checks_removed(&app_id, removed_checks));
                self.checks.extend(added_checks.iter().map(|c| check_added(&app_id, version, c)));
            }
            Event::AppRemoved { app_id, removed_checks } => {
                self.checks.extend(checks_removed(&app_id, removed_checks));
            }
            Event::GroupChanged { group_id, version } => {
                self.flush_group();
                self.group = Some((group_id, version));
            }
            Event::DeploymentStarted { deployment, .. } => self.deployment_started(deployment),
            Event::DeploymentStep { deployment, .. } => self.deployment_stepped(&deployment),
            Event::DeploymentFinished { deployment, .. } => self.deployment_finished(&deployment),
            Event::DeploymentCancelled { deployment, .. } => {
                self.deployment_failed(&deployment, CANCELLED);
            }
            Event::DeploymentRolledBack { deployment, reason, .. } => {
                self.deployment_failed(&deployment, &reason.to_string());
            }
            Event::InstanceAdded { instance_id, app_id, version } => {
                self.emit(EventBody::InstanceChanged {
                    instance_id: instance_id.to_string(),
                    condition: "Scheduled".into(),
                    run_spec_id: app_id.to_string(),
                    agent_id: None,
                    host: None,
                    run_spec_version: timestamp::format(version),
                });
            }
            Event::TaskAssigned { instance, .. } => {
                let containers = instance.task.iter().flat_map(|task| &task.containers);
                let names: Vec<String> = containers.map(|c| c.status.name.clone()).collect();
                self.emit_container_updates(&instance, &names);
                self.emit_task_state(&instance);
            }
            Event::TaskStatusChanged {
                was,
                was_healthy,
                instance,
                failed_checks,
                changed_containers,
                ..
            } => {
                self.emit_container_updates(&instance, &changed_containers);
                self.task_status_changed(&instance, (was, was_healthy), &failed_checks);
            }
            Event::TaskReachable { instance, reachable: true } => self.emit_task_state(&instance),
            Event::TaskReachable { instance, reachable: false } => self.emit_unreachable(&instance),
            Event::AppTerminated { app_id } => {
                self.emit(EventBody::AppTerminated { app_id: app_id.to_string() });
            }
            Event::AppScaled { app_id, before, instances, reason } => {
                self.emit(EventBody::AppScaled {
                    app_id: app_id.to_string(),
                    before,
                    instances,
                    reason,
                });
            }
            Event::RunEnded { job, run } => self.emit(EventBody::JobRun {
                job: job.0,
                run: run.instance_id.to_string(),
                state: run.outcome.as_str(),
                exit_code: run.exit_code,
                message: run.message,
                host: run.last.map(|(_, _, host)| host),
            }),
            Event::UnknownTaskEnded { task_id, state } => {
                self.emit_unknown_terminated(&task_id, state)
            }
            // Marathon has no event for these.
            _ => {}
        }
    }

    fn deployment_started(&mut self, deployment: Arc<Deployment>) {
        let mut affected = deployment.affected();
        if let Some((requester, command)) = self.request.take()
            && let Command::ChangeApps { changes, .. } = &*command
            && let Some(change) = changes.first()
        {
            if affected.is_empty() {
                affected.push(change.app_id().clone());
            }
            if let Some(body) = request_event(&requester, change, &deployment) {
                self.emit_for_deployment(&deployment, body);
            }
        }
        let matching = self.group.take_if(|(_, version)| *version == deployment.version);
        let group_id = matching.map_or_else(|| GroupId::new(group_of(&affected)), |(id, _)| id);
        self.flush_group();
        self.group = Some((group_id, deployment.version));
        self.flush_group();
        if !deployment.plan.steps.is_empty() {
            self.emit_deployment_info(&deployment);
        }
        self.flush_checks();
    }

    fn emit_deployment_info(&mut self, deployment: &Arc<Deployment>) {
        let current_step = step_at(deployment, deployment.current_step);
        let plan = plan(deployment);
        self.emit_for_deployment(deployment, EventBody::DeploymentInfo { plan, current_step });
    }

    fn emit_step_success(&mut self, deployment: &Arc<Deployment>, index: u32) {
        let current_step = step_at(deployment, index);
        let plan = plan(deployment);
        self.emit_for_deployment(
            deployment,
            EventBody::DeploymentStepSuccess { plan, current_step },
        );
    }

    fn deployment_stepped(&mut self, deployment: &Arc<Deployment>) {
        self.emit_step_success(deployment, deployment.current_step.saturating_sub(1));
        self.emit_deployment_info(deployment);
    }

    fn deployment_finished(&mut self, deployment: &Arc<Deployment>) {
        if !deployment.plan.steps.is_empty() {
            self.emit_step_success(deployment, deployment.current_step);
        }
        let (id, plan) = (deployment.id.to_string(), plan(deployment));
        self.emit_for_deployment(deployment, EventBody::DeploymentSuccess { id, plan });
    }

    fn deployment_failed(&mut self, deployment: &Arc<Deployment>, reason: &str) {
        let current_step = step_at(deployment, deployment.current_step);
        let failure = EventBody::DeploymentStepFailure { plan: plan(deployment), current_step };
        self.emit_for_deployment(deployment, failure);
        let (id, plan) = (deployment.id.to_string(), plan(deployment));
        let reason = reason.to_string();
        self.emit_for_deployment(deployment, EventBody::DeploymentFailed { id, plan, reason });
    }

    /// Emits the events for a task state change.
    fn emit_task_state(&mut self, instance: &Instance) {
        let Some(task) = &instance.task else { return };
        // For Marathon's clients, each container of a pod is a task, but the pod itself is not.
        if task.containers.is_empty() {
            self.emit(EventBody::StatusUpdate(Box::new(status_update(instance, task))));
        }
        self.emit(EventBody::InstanceChanged {
            instance_id: instance.id.to_string(),
            condition: condition(task.state),
            run_spec_id: instance.app_id.to_string(),
            agent_id: Some(task.agent_id.to_string()),
            host: Some(task.advertised_host().to_string()),
            run_spec_version: timestamp::format(instance.version),
        });
    }

    /// Emits status updates for a pod's changed containers.
    fn emit_container_updates(&mut self, instance: &Instance, changed: &[String]) {
        let Some(task) = &instance.task else { return };
        for container in &task.containers {
            let TaskContainer { status, .. } = container;
            let id = task.id.of_container(&status.name).filter(|_| changed.contains(&status.name));
            let Some(id) = id else { continue };
            let pod_update = status_update(instance, task);
            self.emit(EventBody::StatusUpdate(Box::new(StatusUpdateJson {
                task_id: id.to_string(),
                task_status: status.state.as_str(),
                message: status.message.clone(),
                ..pod_update
            })));
        }
    }

    /// Reports a task whose state is unknown because its agent is unreachable.
    fn emit_unreachable(&mut self, instance: &Instance) {
        let Some(task) = &instance.task else { return };
        let status = status_update(instance, task);
        let status = StatusUpdateJson { task_status: TASK_UNREACHABLE, ..status };
        self.emit(EventBody::StatusUpdate(Box::new(status)));
        self.emit(EventBody::InstanceChanged {
            instance_id: instance.id.to_string(),
            condition: "Unreachable".into(),
            run_spec_id: instance.app_id.to_string(),
            agent_id: Some(task.agent_id.to_string()),
            host: Some(task.advertised_host().to_string()),
            run_spec_version: timestamp::format(instance.version),
        });
    }

    fn task_status_changed(
        &mut self,
        instance: &Instance,
        (was, was_healthy): (TaskState, Option<bool>),
        failed_checks: &[HealthCheck],
    ) {
        let Some(task) = &instance.task else { return };
        for check in failed_checks {
            self.emit(EventBody::FailedHealthCheck {
                app_id: instance.app_id.to_string(),
                task_id: instance.id.to_string(),
                health_check: Box::new(health_check(check)),
            });
        }
        // The task was unhealthy and not due to stop, so its agent killed it for failing health
        // checks.
        let killed = was != TaskState::Killed && task.state == TaskState::Killed;
        if killed && instance.goal == Goal::Running && was_healthy == Some(false) {
            self.emit(unhealthy_kill(instance, task));
        }
        if was != task.state {
            // Only state changes are reported. Progress within a state, such as an image pull, is
            // not.
            self.emit_task_state(instance);
        }
        if was_healthy != task.healthy && !task.state.is_terminal() {
            self.emit_health_change(instance, task.healthy);
        }
    }

    fn emit_health_change(&mut self, instance: &Instance, healthy: Option<bool>) {
        let version = timestamp::format(instance.version);
        if let Some(alive) = healthy {
            self.emit(EventBody::HealthStatusChanged {
                app_id: instance.app_id.to_string(),
                instance_id: instance.id.to_string(),
                version: version.clone(),
                alive,
            });
        }
        self.emit(EventBody::InstanceHealthChanged {
            instance_id: instance.id.to_string(),
            run_spec_id: instance.app_id.to_string(),
            healthy,
            run_spec_version: version,
        });
    }

    fn emit_unknown_terminated(&mut self, task_id: &TaskId, state: TaskState) {
        let Some(instance_id) = task_id.instance() else { return };
        self.emit(EventBody::UnknownInstanceTerminated {
            run_spec_id: app_of(&instance_id),
            instance_id: instance_id.to_string(),
            condition: condition(state),
        });
    }
}

fn is_job_event(event: &Event) -> bool {
    match event {
        Event::TaskAssigned { instance, .. }
        | Event::TaskStatusChanged { instance, .. }
        | Event::TaskReachable { instance, .. } => !instance.owner.is_app(),
        Event::UnknownTaskEnded { task_id, .. } => !TaskId::is_of_app(task_id.as_str()),
        _ => false,
    }
}

fn check_added(app_id: &AppId, version: Time, check: &HealthCheck) -> EventBody {
    EventBody::AddHealthCheck {
        app_id: app_id.to_string(),
        version: timestamp::format(version),
        health_check: Box::new(health_check(check)),
    }
}

fn checks_removed(app_id: &AppId, count: u32) -> impl Iterator<Item = EventBody> {
    let app_id = app_id.to_string();
    (0..count).map(move |_| EventBody::RemoveHealthCheck { app_id: app_id.clone() })
}

fn status_update(instance: &Instance, task: &Task) -> StatusUpdateJson {
    StatusUpdateJson {
        slave_id: task.agent_id.to_string(),
        task_id: task.id.to_string(),
        task_status: task.state.as_str(),
        message: task.message.clone(),
        app_id: instance.app_id.to_string(),
        host: task.advertised_host().to_string(),
        ip_addresses: ip_addresses(task),
        ports: task.ports.clone(),
        version: timestamp::format(instance.version),
    }
}

fn unhealthy_kill(instance: &Instance, task: &Task) -> EventBody {
    EventBody::UnhealthyInstanceKill {
        app_id: instance.app_id.to_string(),
        task_id: task.id.to_string(),
        instance_id: instance.id.to_string(),
        version: timestamp::format(instance.version),
        reason: task.message.clone(),
        host: task.advertised_host().to_string(),
        slave_id: task.agent_id.to_string(),
    }
}

/// Returns the event for a request on one app or pod. Marathon has no such event for a restart or
/// for the removal of an app.
fn request_event(
    requester: &Requester,
    change: &AppChange,
    deployment: &Deployment,
) -> Option<EventBody> {
    let Requester { client_ip, uri, .. } = requester.clone();
    Some(match change {
        AppChange::Create(app) if app.pod.is_some() => EventBody::PodCreated { client_ip, uri },
        AppChange::Update(app) | AppChange::Edit(app) if app.pod.is_some() => {
            EventBody::PodUpdated { client_ip, uri }
        }
        AppChange::Create(app) | AppChange::Update(app) | AppChange::Edit(app) => {
            // Report the stored definition, with version and service ports. A no-op change stores
            // nothing.
            let stored = deployment.target.apps.get(&app.id);
            let app_definition = Box::new(match stored {
                Some(app) => canonical(app),
                None => canonical(&App { version: deployment.version, ..app.clone() }),
            });
            EventBody::ApiPost { client_ip, uri, app_definition }
        }
        AppChange::Remove(id) if deployment.original.apps.get(id)?.pod.is_some() => {
            EventBody::PodDeleted { client_ip, uri }
        }
        AppChange::Restart(_) | AppChange::Remove(_) | AppChange::Reuse { .. } => return None,
    })
}

fn step_at(deployment: &Deployment, index: u32) -> StepJson {
    let found = usize::try_from(index).ok().and_then(|index| deployment.plan.steps.get(index));
    found.map_or_else(|| StepJson { actions: Vec::new() }, step)
}

/// Returns the deepest group that contains all of these apps.
pub fn group_of(apps: &[AppId]) -> String {
    let Some((first, others)) = apps.split_first() else { return "/".into() };
    let mut path: Vec<&str> = first.segments().collect();
    path.pop();
    for other in others {
        let mut other_segments: Vec<&str> = other.segments().collect();
        other_segments.pop();
        let common_len = path.iter().zip(&other_segments).take_while(|(a, b)| a == b).count();
        path.truncate(common_len);
    }
    format!("/{}", path.join("/"))
}

/// Extracts the app id from an instance id. App ids cannot contain underscores, so the conversion
/// is unambiguous.
fn app_of(id: &InstanceId) -> String {
    let escaped_id =
        id.as_str().rsplit_once(".instance-").map_or(id.as_str(), |(escaped_id, _)| escaped_id);
    format!("/{}", escaped_id.replace('_', "/"))
}

#[cfg(test)]
mod tests;
