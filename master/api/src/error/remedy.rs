//! The remedies of API errors.

use super::ApiError;
use bramble_core::remedy::{Operation, Remedy};
use bramble_master::membership::administration::AdministrationError;
use bramble_master::notifications::NotificationError;
use bramble_master::propose::ProposeError;
use bramble_protocol::settings::{ALLOW_HTTP_CREDENTIALS, turn_on};

impl ApiError {
    /// Returns the remedy, which may be empty.
    pub(super) fn remedy(&self) -> Remedy {
        let open_api = || Remedy::outside(format!("or {}", turn_on("open-api")));
        match self {
            Self::WithRemedy(_, remedy) => remedy.clone(),
            Self::Propose(ProposeError::Rejected(rejection)) => rejection.remedy(),
            Self::Translate(error) => error.remedy(),
            Self::AccessDenied { .. } => Remedy::run("log in over HTTPS", Operation::DiscoverAndLogIn)
                .and_run("if you have no user, run as root on a master", Operation::CreateUser)
                .and(open_api()),
            Self::UntrustedLocal { .. } => {
                Remedy::outside("run as root (with sudo) or as the user who started the node")
                    .and_run("or log in", Operation::DiscoverAndLogIn)
                    .and(open_api())
            }
            Self::Proxied { .. } => {
                Remedy::outside("send a user's password or token, or connect to localhost on the node without a proxy")
                    .and_run("to create a user", Operation::CreateUser)
            }
            Self::SetupRequired => Remedy::outside("run the CLI as root on a master without --url")
                .and(Remedy::outside("or create an administrator with the setup code that the node has printed")),
            Self::AgentDenied => {
                Remedy::outside("run the command on a master").and_run("or log in", Operation::DiscoverAndLogIn)
            }
            Self::SocketOnly => Remedy::run("log in as an administrator", Operation::DiscoverAndLogIn)
                .and(Remedy::outside("or run the command as root on a master, without --url")),
            Self::PlainCredentials => Remedy::run(
                "if the client cannot, an administrator can allow HTTP",
                Operation::set(ALLOW_HTTP_CREDENTIALS.name, "true"),
            ),
            Self::NotGranted { group, grants, .. } => Remedy::run(
                "an administrator can allow it",
                Operation::Grant { group: group.clone(), grants: grants.clone() },
            ),
            Self::TokenExists { user, name } => Remedy::run(
                "choose another name, or revoke it first",
                Operation::RemoveToken { user: user.clone(), token: name.clone(), derived: false },
            ),
            Self::Stopped(app) => Remedy::run("start it", Operation::Start { app: app.to_string() }),
            Self::VolumeUnknown(_) => Remedy::run("list the volumes", Operation::ListVolumes),
            Self::UntrustedImage { name } => Remedy::run("load it yourself", Operation::LoadImage)
                .and_run("or have it pulled", Operation::RemoveImage { image: name.clone(), force: false }),
            Self::ImageInUse { name, .. } => Remedy::outside("first remove the apps that use it")
                .and_run("or use force", Operation::RemoveImage { image: name.clone(), force: true }),
            Self::AgentUnreachable { name, .. } => Remedy::outside("try again when it reconnects")
                .and_run("if it is lost", Operation::replace_node(name)),
            Self::Administration(AdministrationError::NoSuccessor | AdministrationError::OnlyVoter) => {
                Remedy::run("wait until another master is ready", Operation::ListMasters)
            }
            Self::Notification(NotificationError::NotConfigured) => Remedy::run("set one", Operation::choose("webhook")),
            _ => Remedy::default(),
        }
    }
}
