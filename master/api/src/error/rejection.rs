//! The status and the message of a command that the state machine has rejected.

use bramble_core::command::Rejection;
use http::StatusCode;

pub(super) fn status(rejection: &Rejection) -> StatusCode {
    match rejection {
        Rejection::AppUnknown(_)
        | Rejection::JobUnknown(_)
        | Rejection::RunUnknown(_)
        | Rejection::GroupUnknown(_)
        | Rejection::DeploymentUnknown(_)
        | Rejection::AgentUnknown(_)
        | Rejection::NodeUnknown(_)
        | Rejection::UserUnknown(_)
        | Rejection::TokenUnknown { .. }
        | Rejection::NetworkUnknown(_)
        | Rejection::Project(bramble_core::command::ProjectRejection::Unknown(_))
        | Rejection::NoBackupSchedule
        | Rejection::Volume(bramble_core::command::VolumeRejection::Unknown(_))
        | Rejection::Framework(bramble_core::command::FrameworkRejection::Unknown(_))
        | Rejection::SecretUnknown(_) => StatusCode::NOT_FOUND,
        Rejection::DependencyCycle
        | Rejection::JobCycle(_)
        | Rejection::ParentUnknown { .. }
        | Rejection::PathTaken(..) => StatusCode::UNPROCESSABLE_ENTITY,
        Rejection::DeploymentsFull { .. }
        | Rejection::JobsFull { .. }
        | Rejection::CallbacksFull { .. }
        | Rejection::AgentSettingsFull { .. }
        | Rejection::UsersFull { .. }
        | Rejection::TokensFull { .. }
        | Rejection::NetworksFull { .. }
        | Rejection::SecretsFull { .. }
        | Rejection::SecretsTooLarge { .. } => StatusCode::FORBIDDEN,
        Rejection::ServicePortsExhausted { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        Rejection::Key(error) => match error.kind.describe().1 {
            // In this API, 403 means that the user lacks a permission.
            403 => StatusCode::CONFLICT,
            status => StatusCode::from_u16(status).unwrap_or(StatusCode::CONFLICT),
        },
        // Every other rejection is a conflict with the current state of the cluster.
        _ => StatusCode::CONFLICT,
    }
}

pub(super) fn message(rejection: &Rejection) -> String {
    match rejection {
        Rejection::AppExists(id) => format!("An app with id [{id}] already exists."),
        Rejection::PodExists(id) => format!("A pod with id [{id}] already exists."),
        Rejection::AppUnknown(id) => format!("App '{id}' does not exist"),
        Rejection::PathTaken(_, id) => format!("An app with the path {id} already exists."),
        Rejection::GroupUnknown(id) => format!("Group '{id}' does not exist"),
        Rejection::GroupExists(id) => {
            format!("Group {id} is already created. Use PUT to change this group.")
        }
        Rejection::DeploymentUnknown(id) => format!("DeploymentPlan {id} does not exist"),
        Rejection::DeploymentsFull { max } => {
            format!("Max number ({max}) of running deployments is achieved. Wait for one to end.")
        }
        Rejection::ServicePortsExhausted { begin, end } => {
            format!("All ports in the range [{begin}-{end}] are already in use")
        }
        other => other.to_string(),
    }
}
