//! Client commands. Each sends API requests and prints a short result, or JSON with `--json`.

mod access;
mod app;
mod args;
mod backups;
mod batch;
mod cluster;
mod data;
mod deployment;
mod diagnostics;

mod listings;
mod node;
mod os;

mod terminal;
mod time_arg;
mod wait;
mod workloads;

pub use args::{GlobalArgs, RUN_DIR, RUN_DIR_VARIABLE};
pub use backups::{passphrase, restore};
pub use listings::Kind;

use crate::api::Client;
use anyhow::Result;
use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum ClientCommand {
    #[command(flatten)]
    Shortcut(app::AppShortcut),
    /// Manage apps, their updates and versions
    #[command(subcommand)]
    App(app::AppCommand),
    /// Manage pods
    #[command(subcommand)]
    Pod(app::PodCommand),
    /// Manage nodes
    #[command(
        subcommand,
        after_help = "To add a node, run `bramble up --token TOKEN` on it. `bramble token` prints the token."
    )]
    Node(node::NodeCommand),
    /// Manage deployments in progress
    #[command(subcommand)]
    Deployment(deployment::deployments::DeploymentsCommand),
    /// Manage images
    #[command(subcommand)]
    Image(data::images::ImagesCommand),
    /// Manage the logins and CAs with which all nodes pull images
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble registry login ghcr.io\n  echo \"$TOKEN\" | bramble registry login -u ann --password-stdin\n  bramble registry trust nas.lan:5000 ca.crt\n  bramble settings registry-mirrors=https://mirror.gcr.io"
    )]
    Registry(access::registry::RegistryCommand),
    /// Manage the logins and allowlists that HTTP routes share
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble middleware set lan ipallowlist.sourcerange=192.168.0.0/16\n  bramble middleware set sso forwardauth.address=https://auth.example.com/api/verify\n  bramble middleware ls"
    )]
    Middleware(access::middleware::MiddlewareCommand),
    /// Manage Mesos frameworks and their tasks
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble framework tasks toil\n  bramble framework rm toil"
    )]
    Framework(batch::frameworks::FrameworksCommand),
    /// Manage the weights and quotas by which roles share the cluster
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble role set batch --weight 0.5 --cpus 4 --mem 2G"
    )]
    Role(batch::frameworks::RolesCommand),
    /// Show the TLS certificates of apps
    #[command(subcommand)]
    Certificate(access::certificates::CertificateCommand),
    /// Create backups, and schedule off-site backups with restic
    #[command(subcommand, after_help = "`bramble restore` restores a backup.")]
    Backup(backups::BackupCommand),
    /// Show the versions of the client and the node
    Version,
    /// Create or update apps from a Marathon or Compose file
    ///
    /// Also deploys pods, groups and Chronos jobs. The file replaces the current definition, so
    /// fields removed from the file are removed from the app. If the file omits `instances`, an app
    /// keeps its current count.
    #[command(
        after_help = "Examples:\n  bramble deploy web.json --wait\n  curl -s HOST:8080/v2/apps/web | bramble deploy -\n  bramble deploy compose.yaml --wait\n  bramble deploy -f compose.yaml -f production.yaml --dry-run"
    )]
    Deploy(deployment::deploy::DeployArgs),
    /// Manage a Compose project, like `docker compose`
    #[command(
        after_help = "Examples:\n  bramble compose up -d\n  bramble compose logs -f web\n  bramble compose pull && bramble compose up -d"
    )]
    Compose(Box<deployment::compose::ComposeArgs>),
    /// Run a container, like `docker run`
    ///
    /// Runs the command once, prints its output and exits with its exit code. With -d, starts a
    /// long-running app instead. Accepts the options of `docker run`.
    #[command(
        after_help = "Examples:\n  bramble run alpine -- uname -a\n  bramble run -e WORD=hello debian sh -c 'echo $WORD'\n  bramble run -d -p 8000:80 --name web nginx\n  bramble run -d -e POSTGRES_PASSWORD=hidden -v data:/var/lib/postgresql/data postgres:16"
    )]
    Run(deployment::docker::RunArgs),
    /// Manage jobs, which run on a schedule or on demand
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble job run backup\n  bramble job history backup failed\n  bramble job logs backup"
    )]
    Job(app::JobCommand),
    /// List tasks
    #[command(mut_arg("filter", |arg| arg.short('f')))]
    Ps(workloads::ps::PsArgs),
    /// Print the logs of a task, app or project
    ///
    /// An app's log spans its restarts, updates and nodes.
    #[command(
        after_help = "Examples:\n  bramble logs web -f\n  bramble logs web --stderr -n 100\n  bramble logs web --since 12h --grep error --timestamps"
    )]
    Logs(workloads::logs::LogsArgs),
    /// Run a command in a running task
    #[command(
        after_help = "Examples:\n  bramble exec -it web sh\n  bramble exec web -- cat /etc/hosts"
    )]
    Exec(workloads::exec::ExecArgs),
    /// Copy files to or from a running task
    #[command(
        after_help = "Examples:\n  bramble cp web:/etc/nginx/nginx.conf .\n  bramble cp dump.sql shop/db:/tmp"
    )]
    Cp(workloads::cp::CpArgs),
    /// Print the JSON of an app, pod, task, job, node or network
    Inspect(workloads::inspect::InspectArgs),
    /// Show an overview of masters, nodes, apps and alerts
    #[command(visible_alias = "info")]
    Status,
    /// Show live resource usage of nodes and apps
    #[command(visible_alias = "stats")]
    Top(diagnostics::top::TopArgs),
    /// Stream cluster events, or list past ones
    ///
    /// Without options, streams Marathon's events as they happen. With --since or another filter, lists the
    /// journal: exits, deployments, boots, elections, backups, alerts, and who changed what.
    #[command(
        after_help = "Examples:\n  bramble events --since 12h\n  bramble events shop --severity error\n  bramble events --user ann --since 2026-01-02"
    )]
    Events(diagnostics::events::EventsArgs),
    /// Check the cluster for problems
    ///
    /// Lists all alerts with their fixes. Exits with 1 for a problem of the cluster or a node.
    /// Alerts about apps and jobs leave the exit code at 0.
    Doctor,
    /// Test the delivery of alerts
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble settings webhook=https://ntfy.sh/TOPIC webhook-format=ntfy\n  bramble notification test"
    )]
    Notification(diagnostics::notifications::NotificationCommand),
    /// Manage the OS, disks and power of nodes that run from a node image
    Os(os::OsArgs),
    /// Manage secrets
    #[command(
        after_help = "Examples:\n  printf %s hidden | bramble secret create shop/password\n  bramble secret ls"
    )]
    Secret(access::secret::SecretArgs),
    /// Generate an HAProxy configuration for all apps
    Haproxy(cluster::haproxy::HaproxyArgs),
    /// Print the cluster's HTTPS CA certificate
    Ca(access::ca::CaArgs),
    /// Log in to a remote cluster
    ///
    /// Without an address, searches the local network by mDNS. You confirm the fingerprint of the
    /// cluster's CA, and later commands use this login.
    #[command(after_help = "Examples:\n  bramble login\n  bramble login https://pi-1.local:8080")]
    Login(access::login::LoginArgs),
    /// Log out and revoke the login token
    Logout(access::login::LogoutArgs),
    /// Manage users, permissions and API tokens
    #[command(
        after_help = "Examples:\n  bramble user create ann admin\n  bramble user create joe operate:/shop\n  bramble user token joe ci --days 90"
    )]
    User(access::user::UserArgs),
    /// Manage volumes, their replicas and snapshots
    Volume(data::volumes::VolumeArgs),
    /// Read, write and watch keys in the key-value store
    ///
    /// Apps with the label BRAMBLE_KV=true reach the same keys through etcd's v2 API. An app uses
    /// the key space of its first network, or else that of its top-level group.
    #[command(
        after_help = "Examples:\n  bramble kv spaces\n  bramble kv --group shop put /config/color blue\n  bramble kv --network db_default ls -r\n  bramble kv --network db_default watch /service"
    )]
    Kv(data::kv::KvArgs),
    /// Manage networks
    ///
    /// Tasks that share a network reach each other by name, at any port and on any node. A network
    /// is also created when an app first uses it.
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble network create --internal backend\n  bramble network inspect backend\n  bramble network check"
    )]
    Network(cluster::network::NetworkCommand),
    /// Show or change cluster-wide settings
    #[command(long_about = cluster::settings::long_help())]
    #[command(
        after_help = "Examples:\n  bramble settings\n  bramble settings dropout-tolerance=30s\n  bramble settings cluster-address=192.168.1.250\n  bramble settings webhook=https://chat.example.com/hooks/KEY"
    )]
    Settings(cluster::settings::SettingsArgs),
    /// Create or revoke the tokens with which nodes join
    Token(cluster::members::TokenArgs),
    /// Rotate the cluster's keys
    #[command(subcommand)]
    Key(cluster::keys::KeyCommand),
    /// Manage what the role deploy may use in a group
    #[command(subcommand)]
    Grant(access::grant::GrantCommand),
    /// Collect diagnostics into an archive, excluding secrets
    #[command(name = "support-bundle")]
    Support(diagnostics::support::SupportArgs),
}

/// Runs a client command and returns the process exit code.
pub async fn run(global: &GlobalArgs, command: ClientCommand) -> Result<u8> {
    let client = global.client()?;
    let has_local_fallback = matches!(
        command,
        ClientCommand::App(app::AppCommand::Ls)
            | ClientCommand::Status
            | ClientCommand::Logs(_)
            | ClientCommand::Exec(_)
    );
    let maybe_job = match &command {
        ClientCommand::Logs(args) => Some(args.task.clone()),
        _ => None,
    };
    let mut error = match dispatch(&client, global, command).await {
        Ok(code) => return Ok(code),
        Err(error) => error,
    };
    if let Some(name) = maybe_job {
        error = workloads::not_found_hints::with_job_hint(&client, &name, error).await;
    }
    Err(workloads::stale::with_hint(&client, error, has_local_fallback).await)
}

async fn dispatch(client: &Client, global: &GlobalArgs, command: ClientCommand) -> Result<u8> {
    match command {
        ClientCommand::Shortcut(command) => Box::pin(app::shortcut(client, global, command)).await,
        ClientCommand::Job(command) => Box::pin(app::job(client, global, command)).await,
        ClientCommand::Version => cluster::version::run(client, global).await,
        ClientCommand::App(command) => Box::pin(app::app(client, global, command)).await,
        ClientCommand::Pod(command) => Box::pin(app::pod(client, global, command)).await,
        ClientCommand::Node(command) => Box::pin(node::run(client, global, command)).await,
        ClientCommand::Deployment(command) => {
            Box::pin(deployment::deployments::run(client, global, command)).await
        }
        ClientCommand::Image(command) => Box::pin(data::images::run(client, global, command)).await,
        ClientCommand::Framework(command) => {
            Box::pin(batch::frameworks::frameworks(client, global, command)).await
        }
        ClientCommand::Role(command) => {
            Box::pin(batch::frameworks::roles(client, global, command)).await
        }
        ClientCommand::Certificate(command) => {
            Box::pin(access::certificates::run(client, global, command)).await
        }
        ClientCommand::Backup(command) => Box::pin(backups::run(client, global, command)).await,
        ClientCommand::Deploy(args) => {
            Box::pin(deployment::deploy::run(client, global, args, None)).await
        }
        ClientCommand::Compose(args) => {
            Box::pin(deployment::compose::run(client, global, *args)).await
        }
        ClientCommand::Cp(args) => Box::pin(workloads::cp::run(client, args)).await,
        ClientCommand::Run(args) => deployment::docker::run(client, global, args).await,
        ClientCommand::Settings(args) => cluster::settings::run(client, global, args).await,
        ClientCommand::Network(command) => cluster::network::run(client, global, command).await,
        ClientCommand::Ps(args) => workloads::ps::run(client, global, args).await,
        ClientCommand::Logs(args) => workloads::logs::run(client, args).await,
        ClientCommand::Exec(args) => workloads::exec::run(client, args).await,
        ClientCommand::Os(args) => os::run(client, global, args).await,
        ClientCommand::Status => cluster::status::run(client, global).await,
        ClientCommand::Top(args) => diagnostics::top::run(client, global, args).await,
        ClientCommand::Events(args) => diagnostics::events::run(client, global, args).await,
        ClientCommand::Support(args) => diagnostics::support::run(client, global, args).await,
        ClientCommand::Ca(args) => access::ca::run(client, global, args).await,
        ClientCommand::Login(args) => access::login::run(global, args).await,
        ClientCommand::Logout(args) => access::login::logout(global, args).await,
        ClientCommand::User(args) => access::user::run(client, global, args).await,
        ClientCommand::Haproxy(args) => cluster::haproxy::run(client, global, args).await,
        ClientCommand::Notification(command) => {
            diagnostics::notifications::run(client, global, command).await
        }
        ClientCommand::Doctor => diagnostics::doctor::run(client, global).await,
        ClientCommand::Secret(args) => access::secret::run(client, global, args).await,
        ClientCommand::Volume(args) => data::volumes::run(client, global, args).await,
        ClientCommand::Kv(args) => data::kv::run(client, global, args).await,
        ClientCommand::Inspect(args) => workloads::inspect::run(client, args).await,
        ClientCommand::Key(cluster::keys::KeyCommand::Rotate) => {
            cluster::keys::rotate(client, global, None).await
        }
        ClientCommand::Registry(command) => {
            Box::pin(access::registry::run(client, global, command)).await
        }
        ClientCommand::Middleware(command) => {
            Box::pin(access::middleware::run(client, global, command)).await
        }
        ClientCommand::Grant(command) => access::grant::run(client, global, command).await,
        ClientCommand::Token(args) => cluster::members::token(client, global, args).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An unoptimised build keeps about twenty copies of this future on its 8 MiB stack.
    #[test]
    fn the_future_of_a_command_is_small() {
        fn size<A, B, F>(_: fn(A, B) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size(run);
        assert!(bytes <= 64 << 10, "{bytes} bytes; box the largest future that commands await");
    }
}
