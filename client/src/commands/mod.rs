//! Client commands. Each sends API requests and prints a short result, or JSON with `--json`.

mod access;
mod args;
mod backups;
mod batch;
mod cluster;
mod data;
mod deployment;
mod diagnostics;
mod os;
mod terminal;
mod wait;
mod workloads;

pub use args::{GlobalArgs, RUN_DIR, RUN_DIR_VARIABLE};
pub use backups::{passphrase, restore};

use crate::api::Client;
use anyhow::Result;
use clap::Subcommand;
use workloads::groups::Action;

#[derive(Subcommand, Debug)]
pub enum ClientCommand {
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
    /// List jobs
    ///
    /// Jobs run on a schedule, after other jobs, or on demand.
    Jobs(batch::jobs::JobsArgs),
    /// Run, inspect, disable or remove a job
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble job run backup\n  bramble job history backup failed\n  bramble job logs backup"
    )]
    Job(batch::jobs::JobCommand),
    /// List apps and pods
    Apps,
    /// List pods
    Pods,
    /// List tasks
    Ps(workloads::ps::PsArgs),
    /// Print the logs of a task, app or project
    #[command(
        after_help = "Examples:\n  bramble logs web -f\n  bramble logs web --stderr -n 100\n  bramble logs web --since 10m --timestamps"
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
    /// List the apps whose image tag has moved
    ///
    /// Queries the registries, and changes nothing.
    Outdated(deployment::updates::OutdatedArgs),
    /// Update apps to the current image of their tag
    ///
    /// Takes snapshots of replicated volumes, and updates one app at a time. An image that does not
    /// become healthy is rolled back, unless the app has writable volumes.
    #[command(after_help = "Examples:\n  bramble update shop\n  bramble update shop/db --rollback")]
    Update(deployment::updates::UpdateArgs),
    /// Set the instance count of an app or pod
    #[command(after_help = "Examples:\n  bramble scale web=3 --wait")]
    Scale(workloads::apps::ScaleArgs),
    /// Print the JSON of an app, pod, job, node or network
    Inspect(workloads::inspect::InspectArgs),
    /// Stop an app, pod or project by scaling it to 0
    Stop(workloads::apps::AppArgs),
    /// Start a stopped app, pod or project with its previous instance count
    Start(workloads::apps::AppArgs),
    /// Restart the tasks of an app or project
    Restart(workloads::apps::AppArgs),
    /// List an app's versions
    Versions(workloads::versions::VersionsArgs),
    /// Show an app's change history
    History(workloads::history::HistoryArgs),
    /// List or cancel deployments in progress
    Deployments(deployment::deployments::DeploymentsArgs),
    /// Roll back an app to an earlier version
    Rollback(deployment::rollback::RollbackArgs),
    /// Promote a canary or blue/green deployment
    Promote(deployment::rollouts::DecisionArgs),
    /// Abort a canary or blue/green deployment
    ///
    /// The old version keeps running.
    Withdraw(deployment::rollouts::DecisionArgs),
    /// Explain why an app or job is not running
    ///
    /// Also shows what would have to change for it to be scheduled.
    #[command(after_help = "Examples:\n  bramble why web\n  bramble why nightly")]
    Why(diagnostics::why::WhyArgs),
    /// Remove an app, pod or group
    ///
    /// Persistent volume data is retained for 7 days.
    Rm(workloads::apps::RemoveArgs),
    /// Load an image from a `docker save` or OCI archive
    #[command(after_help = "Examples:\n  docker save web | bramble load -\n  bramble load web.tar")]
    Load(data::images::LoadArgs),
    /// List or remove images
    Images(data::images::ImagesArgs),
    /// List agents, or set their attributes and roles
    #[command(after_help = "Examples:\n  bramble agents\n  bramble agents set pi-1 rack=r1")]
    Agents(cluster::agents::AgentsArgs),
    /// Stop scheduling on a node and migrate its tasks
    ///
    /// Tasks are migrated as fast as each app's `upgradeStrategy` allows.
    #[command(after_help = "Examples:\n  bramble drain pi-2 --wait; bramble undrain pi-2")]
    Drain(cluster::drain::DrainArgs),
    /// Resume scheduling on a drained node
    Undrain(cluster::drain::UndrainArgs),
    /// Show an overview of masters, nodes, apps and alerts
    Status,
    /// Show live resource usage of nodes and apps
    Top(diagnostics::top::TopArgs),
    /// Stream cluster events
    Events(diagnostics::events::EventsArgs),
    /// Check the cluster for problems
    ///
    /// Lists all alerts with their fixes. Exits with 1 for a problem of the cluster or a node.
    /// Alerts about apps and jobs leave the exit code at 0.
    Doctor,
    /// Manage the OS, disks and power of nodes that run from a node image
    Os(os::OsArgs),
    /// Manage secrets
    #[command(
        after_help = "Examples:\n  printf %s hidden | bramble secret put shop/password\n  bramble secret ls"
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
        after_help = "Examples:\n  bramble user add ann admin\n  bramble user add joe operate:/shop\n  bramble user token joe ci --days 90"
    )]
    User(access::user::UserArgs),
    /// List the TLS certificates of apps
    Certificates,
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
    /// List Mesos frameworks and their tasks, kill a task, or tear down a framework
    #[command(
        after_help = "Examples:\n  bramble frameworks\n  bramble frameworks tasks toil\n  bramble frameworks teardown toil"
    )]
    Frameworks(batch::frameworks::FrameworksArgs),
    /// Show or change the weights and quotas by which roles share the cluster
    #[command(
        after_help = "Examples:\n  bramble roles\n  bramble roles set batch --weight 0.5 --cpus 4 --mem 2048"
    )]
    Roles(batch::frameworks::RolesArgs),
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
        after_help = "Examples:\n  bramble settings\n  bramble settings dropout-tolerance=30s\n  bramble settings cluster-address=192.168.1.250"
    )]
    Settings(cluster::settings::SettingsArgs),
    /// List nodes with their role and status
    Nodes,
    /// List masters and their Raft status
    Masters,
    /// Remove a node from the cluster
    ///
    /// Revokes the node's access, and reschedules its tasks on other nodes. Its replicated
    /// volumes move first, if it is running.
    RmNode(cluster::members::RemoveArgs),
    /// Print or rotate the join token
    Token(cluster::members::TokenArgs),
    /// Collect diagnostics into an archive, excluding secrets
    #[command(name = "support-bundle")]
    Support(diagnostics::support::SupportArgs),
    /// Back up the cluster state, or everything, with encryption
    ///
    /// The state has the definitions, versions, deployments, secrets, the key-value store and cluster
    /// keys. With --all, the backup also has loaded images, project files and volumes. Restore it with
    /// `bramble restore`.
    #[command(
        after_help = "Examples:\n  bramble backup home.backup\n  bramble backup --all /mnt/usb/home --pause"
    )]
    Backup(backups::BackupArgs),
    /// Show, schedule or run off-site backups with restic
    Backups(backups::schedule::BackupsArgs),
}

/// Runs a client command and returns the process exit code.
pub async fn run(global: &GlobalArgs, command: ClientCommand) -> Result<u8> {
    let client = global.client()?;
    let has_local_fallback = matches!(
        command,
        ClientCommand::Apps
            | ClientCommand::Status
            | ClientCommand::Logs(_)
            | ClientCommand::Exec(_)
    );
    let app = command.app().map(str::to_string);
    let maybe_job = match &command {
        ClientCommand::Logs(args) => Some(args.task.clone()),
        ClientCommand::Rm(args) => Some(args.app.app().to_string()),
        _ => None,
    };
    let outcome = match (dispatch(&client, global, command).await, maybe_job) {
        (Err(error), Some(name)) => {
            Err(workloads::not_found_hints::with_job_hint(&client, &name, error).await)
        }
        (outcome, _) => outcome,
    };
    match (outcome, app) {
        (Err(error), _) if has_local_fallback => {
            Err(workloads::stale::with_hint(&client, error).await)
        }
        (Err(error), Some(app)) => {
            Err(workloads::not_found_hints::with_hint(&client, &app, error).await)
        }
        (result, _) => result,
    }
}

impl ClientCommand {
    /// Returns the target app of commands that do not support groups and pods.
    fn app(&self) -> Option<&str> {
        match self {
            ClientCommand::Scale(args) => Some(args.app()),
            ClientCommand::Restart(args)
            | ClientCommand::Stop(args)
            | ClientCommand::Start(args) => Some(args.app()),
            ClientCommand::History(args) => Some(&args.app),
            ClientCommand::Versions(args) => Some(&args.app),
            ClientCommand::Rollback(args) => Some(&args.app),
            ClientCommand::Why(args) => Some(&args.app),
            _ => None,
        }
    }
}

async fn dispatch(client: &Client, global: &GlobalArgs, command: ClientCommand) -> Result<u8> {
    match command {
        ClientCommand::Deploy(args) => {
            Box::pin(deployment::deploy::run(client, global, args)).await
        }
        ClientCommand::Compose(args) => {
            Box::pin(deployment::compose::run(client, global, *args)).await
        }
        ClientCommand::Cp(args) => Box::pin(workloads::cp::run(client, args)).await,
        ClientCommand::Outdated(args) => deployment::updates::outdated(client, global, args).await,
        ClientCommand::Update(args) => deployment::updates::update(client, global, args).await,
        ClientCommand::Run(args) => deployment::docker::run(client, global, args).await,
        ClientCommand::Jobs(args) => batch::jobs::list(client, global, args).await,
        ClientCommand::Job(command) => batch::jobs::run(client, global, command).await,
        ClientCommand::Frameworks(args) => {
            batch::frameworks::frameworks(client, global, args).await
        }
        ClientCommand::Roles(args) => batch::frameworks::roles(client, global, args).await,
        ClientCommand::Settings(args) => cluster::settings::run(client, global, args).await,
        ClientCommand::Network(command) => cluster::network::run(client, global, command).await,
        ClientCommand::Apps => workloads::apps::list(client, global).await,
        ClientCommand::Pods => workloads::pods::list(client, global).await,
        ClientCommand::Ps(args) => workloads::ps::run(client, global, args).await,
        ClientCommand::Logs(args) => workloads::logs::run(client, args).await,
        ClientCommand::Exec(args) => workloads::exec::run(client, args).await,
        ClientCommand::Scale(args) => workloads::apps::scale(client, global, args).await,
        ClientCommand::Restart(args) => {
            workloads::apps::control(client, global, Action::Restart, args).await
        }
        ClientCommand::Rollback(args) => deployment::rollback::run(client, global, args).await,
        ClientCommand::Versions(args) => workloads::versions::run(client, global, args).await,
        ClientCommand::Deployments(args) => {
            deployment::deployments::run(client, global, args).await
        }
        ClientCommand::Promote(args) => deployment::rollouts::promote(client, global, args).await,
        ClientCommand::Withdraw(args) => deployment::rollouts::withdraw(client, global, args).await,
        ClientCommand::Why(args) => diagnostics::why::run(client, global, args).await,
        ClientCommand::Rm(args) => workloads::apps::remove(client, global, args).await,
        ClientCommand::Load(args) => data::images::load(client, global, args).await,
        ClientCommand::Images(args) => data::images::run(client, global, args).await,
        ClientCommand::Agents(args) => cluster::agents::run(client, global, args).await,
        ClientCommand::Drain(args) => cluster::drain::drain(client, global, args).await,
        ClientCommand::Os(args) => os::run(client, global, args).await,
        ClientCommand::Undrain(args) => cluster::drain::undrain(client, global, args).await,
        ClientCommand::Status => cluster::status::run(client, global).await,
        ClientCommand::Top(args) => diagnostics::top::run(client, global, args).await,
        ClientCommand::Events(args) => diagnostics::events::run(client, global, args).await,
        ClientCommand::Support(args) => diagnostics::support::run(client, global, args).await,
        ClientCommand::Ca(args) => access::ca::run(client, global, args).await,
        ClientCommand::Login(args) => access::login::run(global, args).await,
        ClientCommand::Logout(args) => access::login::logout(global, args).await,
        ClientCommand::History(args) => workloads::history::run(client, global, args).await,
        ClientCommand::User(args) => access::user::run(client, global, args).await,
        ClientCommand::Certificates => access::certificates::run(client, global).await,
        ClientCommand::Haproxy(args) => cluster::haproxy::run(client, global, args).await,
        ClientCommand::Doctor => diagnostics::doctor::run(client, global).await,
        ClientCommand::Secret(args) => access::secret::run(client, global, args).await,
        ClientCommand::Volume(args) => data::volumes::run(client, global, args).await,
        ClientCommand::Kv(args) => data::kv::run(client, global, args).await,
        ClientCommand::Inspect(args) => workloads::inspect::run(client, args).await,
        ClientCommand::Stop(args) => {
            workloads::apps::control(client, global, Action::Stop, args).await
        }
        ClientCommand::Start(args) => {
            workloads::apps::control(client, global, Action::Start, args).await
        }
        ClientCommand::Nodes => cluster::nodes::list(client, global).await,
        ClientCommand::Masters => cluster::members::masters(client, global).await,
        ClientCommand::RmNode(args) => cluster::members::remove(client, global, args).await,
        ClientCommand::Token(args) => cluster::members::token(client, global, args).await,
        ClientCommand::Backup(args) => backups::run(client, global, args).await,
        ClientCommand::Backups(args) => backups::schedule::run(client, global, args).await,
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
