//! Events in JSON, with Marathon's fields and field order (Marathon's contract, section 2.7).
//!
//! This module defines only the wire format. The master decides which events to send.

use super::app::{AppJson, HealthCheckJson, canonical};
use super::deployment::{StepJson, step};
use super::pod::{PodJson, pod};
use super::task::IpAddressJson;
use crate::timestamp;
use bramble_core::model::{Deployment, Group, Time};
use serde::Serialize;

/// An event in its wire format.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EventJson<'a> {
    pub event_type: &'static str,
    #[serde(flatten)]
    pub body: &'a EventBody,
    pub timestamp: String,
}

impl<'a> EventJson<'a> {
    /// Wraps `body` in an event with the timestamp `at`.
    pub fn new(body: &'a EventBody, at: Time) -> Self {
        Self { event_type: body.event_type(), body, timestamp: timestamp::format(at) }
    }
}

/// An event's payload, excluding its type and timestamp.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum EventBody {
    ApiPost {
        client_ip: String,
        uri: String,
        app_definition: Box<AppJson>,
    },
    StatusUpdate(Box<StatusUpdateJson>),
    FrameworkMessage {
        executor_id: String,
        slave_id: String,
        message: String,
    },
    Subscribe {
        client_ip: String,
        callback_url: String,
    },
    Unsubscribe {
        client_ip: String,
        callback_url: String,
    },
    StreamAttached {
        remote_address: String,
    },
    StreamDetached {
        remote_address: String,
    },
    AddHealthCheck {
        app_id: String,
        version: String,
        health_check: Box<HealthCheckJson>,
    },
    RemoveHealthCheck {
        app_id: String,
    },
    FailedHealthCheck {
        app_id: String,
        /// An instance id, in spite of the field's name.
        task_id: String,
        health_check: Box<HealthCheckJson>,
    },
    HealthStatusChanged {
        app_id: String,
        instance_id: String,
        version: String,
        alive: bool,
    },
    UnhealthyInstanceKill {
        app_id: String,
        task_id: String,
        instance_id: String,
        version: String,
        reason: String,
        host: String,
        slave_id: String,
    },
    GroupChangeSuccess {
        group_id: String,
        version: String,
    },
    GroupChangeFailed {
        group_id: String,
        version: String,
        reason: String,
    },
    DeploymentSuccess {
        id: String,
        plan: PlanJson,
    },
    DeploymentFailed {
        id: String,
        plan: PlanJson,
        reason: String,
    },
    DeploymentInfo {
        plan: PlanJson,
        current_step: StepJson,
    },
    DeploymentStepSuccess {
        plan: PlanJson,
        current_step: StepJson,
    },
    DeploymentStepFailure {
        plan: PlanJson,
        current_step: StepJson,
    },
    AppTerminated {
        app_id: String,
    },
    InstanceChanged {
        instance_id: String,
        condition: String,
        run_spec_id: String,
        /// Null until the instance is placed.
        agent_id: Option<String>,
        host: Option<String>,
        run_spec_version: String,
    },
    InstanceHealthChanged {
        instance_id: String,
        run_spec_id: String,
        healthy: Option<bool>,
        run_spec_version: String,
    },
    UnknownInstanceTerminated {
        instance_id: String,
        run_spec_id: String,
        condition: String,
    },
    PodCreated {
        client_ip: String,
        uri: String,
    },
    PodUpdated {
        client_ip: String,
        uri: String,
    },
    PodDeleted {
        client_ip: String,
        uri: String,
    },
    SchedulerRegistered {
        framework_id: String,
        master: String,
    },
    SchedulerReregistered {
        framework_id: String,
        master: String,
    },
    SchedulerDisconnected {},
    AppScaled {
        app_id: String,
        before: u32,
        instances: u32,
        reason: String,
    },
    JobRun {
        job: String,
        run: String,
        /// `succeeded`, `failed`, `killed` or `unknown`.
        state: &'static str,
        exit_code: Option<i32>,
        message: String,
        host: Option<String>,
    },
}

/// Body of `status_update_event`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusUpdateJson {
    pub slave_id: String,
    pub task_id: String,
    pub task_status: &'static str,
    pub message: String,
    pub app_id: String,
    pub host: String,
    pub ip_addresses: Vec<IpAddressJson>,
    pub ports: Vec<u16>,
    pub version: String,
}

/// A deployment plan. The heavy form also includes the original and target groups, as in Marathon
/// 1.7 and earlier, because strict clients for those versions require them.
#[derive(Clone, Debug, Serialize)]
pub struct PlanJson {
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub original: Option<Box<PlanGroupJson>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Box<PlanGroupJson>>,
    pub steps: Vec<StepJson>,
    pub version: String,
}

/// The apps that a deployment affects, listed as members of the root group.
#[derive(Clone, Debug, Serialize)]
pub struct PlanGroupJson {
    pub id: &'static str,
    pub apps: Vec<AppJson>,
    pub pods: Vec<PodJson>,
    pub groups: Vec<serde_json::Value>,
    pub dependencies: Vec<String>,
    pub version: String,
}

/// Converts a deployment's plan to the light JSON form.
pub fn plan(deployment: &Deployment) -> PlanJson {
    PlanJson {
        id: deployment.id.to_string(),
        original: None,
        target: None,
        steps: deployment.plan.steps.iter().map(step).collect(),
        version: timestamp::format(deployment.version),
    }
}

fn group(group: &Group, version: Time) -> Box<PlanGroupJson> {
    Box::new(PlanGroupJson {
        id: "/",
        apps: group.apps.values().filter(|app| !app.is_pod()).map(|app| canonical(app)).collect(),
        pods: group.apps.values().filter_map(|app| pod(app)).collect(),
        groups: Vec::new(),
        dependencies: Vec::new(),
        version: timestamp::format(version),
    })
}

impl EventBody {
    /// Returns the event's `eventType`.
    pub fn event_type(&self) -> &'static str {
        match self {
            EventBody::ApiPost { .. } => "api_post_event",
            EventBody::StatusUpdate(_) => "status_update_event",
            EventBody::FrameworkMessage { .. } => "framework_message_event",
            EventBody::Subscribe { .. } => "subscribe_event",
            EventBody::Unsubscribe { .. } => "unsubscribe_event",
            EventBody::StreamAttached { .. } => "event_stream_attached",
            EventBody::StreamDetached { .. } => "event_stream_detached",
            EventBody::AddHealthCheck { .. } => "add_health_check_event",
            EventBody::RemoveHealthCheck { .. } => "remove_health_check_event",
            EventBody::FailedHealthCheck { .. } => "failed_health_check_event",
            EventBody::HealthStatusChanged { .. } => "health_status_changed_event",
            EventBody::UnhealthyInstanceKill { .. } => "unhealthy_instance_kill_event",
            EventBody::GroupChangeSuccess { .. } => "group_change_success",
            EventBody::GroupChangeFailed { .. } => "group_change_failed",
            EventBody::DeploymentSuccess { .. } => "deployment_success",
            EventBody::DeploymentFailed { .. } => "deployment_failed",
            EventBody::DeploymentInfo { .. } => "deployment_info",
            EventBody::DeploymentStepSuccess { .. } => "deployment_step_success",
            EventBody::DeploymentStepFailure { .. } => "deployment_step_failure",
            EventBody::AppTerminated { .. } => "app_terminated_event",
            EventBody::InstanceChanged { .. } => "instance_changed_event",
            EventBody::InstanceHealthChanged { .. } => "instance_health_changed_event",
            EventBody::UnknownInstanceTerminated { .. } => "unknown_instance_terminated_event",
            EventBody::PodCreated { .. } => "pod_created_event",
            EventBody::PodUpdated { .. } => "pod_updated_event",
            EventBody::PodDeleted { .. } => "pod_deleted_event",
            EventBody::SchedulerRegistered { .. } => "scheduler_registered_event",
            EventBody::SchedulerReregistered { .. } => "scheduler_reregistered_event",
            EventBody::SchedulerDisconnected {} => "scheduler_disconnected_event",
            EventBody::AppScaled { .. } => "app_scaled_event",
            EventBody::JobRun { .. } => "job_run_event",
        }
    }

    /// Whether this event type is specific to bramble.
    pub fn is_native(&self) -> bool {
        matches!(self, EventBody::AppScaled { .. } | EventBody::JobRun { .. })
    }

    /// Returns a copy of the event with the groups of `deployment` added to its plan. Events
    /// without a plan are unchanged.
    pub fn heavy(&self, deployment: &Deployment) -> EventBody {
        let mut body = self.clone();
        let plan = match &mut body {
            EventBody::DeploymentSuccess { plan, .. }
            | EventBody::DeploymentFailed { plan, .. }
            | EventBody::DeploymentInfo { plan, .. }
            | EventBody::DeploymentStepSuccess { plan, .. }
            | EventBody::DeploymentStepFailure { plan, .. } => plan,
            _ => return body,
        };
        // The group's version before this change is not known, so use the version of its most
        // recently changed app.
        let latest = deployment.original.apps.values().map(|app| app.version).max();
        plan.original = Some(group(&deployment.original, latest.unwrap_or_default()));
        plan.target = Some(group(&deployment.target, deployment.version));
        body
    }
}

#[cfg(test)]
mod tests;
