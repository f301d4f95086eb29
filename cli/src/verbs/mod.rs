//! Client commands. Each sends API requests and prints a short result, or JSON with `--json`.

mod agents;
mod apps;
mod backup;
mod ca;
mod certificates;
mod definition;
mod deploy;
mod deployments;
mod docker;
mod doctor;
mod drain;
mod events;
mod exec;
mod haproxy;
mod history;
mod images;
mod inspect;
mod job_files;
mod jobs;
mod login;
mod logs;
mod members;
mod nodes;
mod os;
mod other_kind;
pub mod passphrase;
mod pods;
mod project;
mod ps;
mod rollback;
mod rollouts;
mod runs;
mod secret;
mod settings;
mod stale;
mod status;
mod support;
mod terminal;
mod top;
mod traffic;
mod user;
mod versions;
mod volumes;
mod why;

use crate::client::{Client, Target};
use crate::config::{RUN_DIR, RUN_DIR_VARIABLE};
use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::Value;
use std::path::PathBuf;

/// Global flags shared by all commands.
#[derive(Args, Clone, Debug)]
pub struct GlobalArgs {
    /// API URL of any node [default: the local socket, then the latest login, then
    /// http://127.0.0.1:8080]
    #[arg(long, global = true, env = "BRAMBLE_URL", value_name = "URL")]
    pub url: Option<String>,
    /// Directory of the local node's socket [env: BRAMBLE_RUN_DIR] [default: /run/bramble]
    // Not read from the environment here: a node must know where the value came from.
    #[arg(long, global = true, value_name = "DIR")]
    pub run_dir: Option<PathBuf>,
    /// Print JSON instead of a table
    #[arg(long, global = true)]
    pub json: bool,
}

impl GlobalArgs {
    pub fn client(&self) -> Result<Client> {
        Ok(Client::new(Target::choose(self.url.as_deref(), &self.run_dir())?))
    }

    /// Returns a client for the local node, if any, regardless of `--url`.
    fn local_client(&self) -> Option<Client> {
        let socket = Target::socket(&self.run_dir());
        socket.map(Client::new)
    }

    fn run_dir(&self) -> PathBuf {
        let named = || std::env::var_os(RUN_DIR_VARIABLE).map(PathBuf::from);
        self.run_dir.clone().or_else(named).unwrap_or_else(|| RUN_DIR.into())
    }
}

#[derive(Subcommand, Debug)]
pub enum ClientCommand {
    /// Create or update apps from a Marathon or Compose file
    ///
    /// Also deploys pods, groups and Chronos jobs. The file replaces the current definition, so
    /// fields removed from the file are removed from the app. If the file omits `instances`, an app
    /// keeps its current count.
    #[command(
        after_help = "Examples:\n  bramble deploy web.json --wait\n  curl -s HOST:8080/v2/apps/web | bramble deploy -\n  bramble deploy compose.yaml --wait"
    )]
    Deploy(deploy::DeployArgs),
    /// Run a container, like `docker run`
    ///
    /// Runs the command once, prints its output and exits with its exit code. With -d, starts a
    /// long-running app instead. Accepts the options of `docker run`.
    #[command(
        after_help = "Examples:\n  bramble run alpine -- uname -a\n  bramble run -e WORD=hello debian sh -c 'echo $WORD'\n  bramble run -d -p 8000:80 --name web nginx\n  bramble run -d -e POSTGRES_PASSWORD=hidden -v data:/var/lib/postgresql/data postgres:16"
    )]
    Run(docker::RunArgs),
    /// List jobs
    ///
    /// Jobs run on a schedule, after other jobs, or on demand.
    Jobs(jobs::JobsArgs),
    /// Run, inspect, disable or remove a job
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble job run backup\n  bramble job history backup failed\n  bramble job logs backup"
    )]
    Job(jobs::JobCommand),
    /// List apps and pods
    Apps,
    /// List pods
    Pods,
    /// List tasks
    Ps(ps::PsArgs),
    /// Print the logs of a task or app
    #[command(after_help = "Examples:\n  bramble logs web -f\n  bramble logs web --stderr -n 100")]
    Logs(logs::LogsArgs),
    /// Run a command in a running task
    #[command(
        after_help = "Examples:\n  bramble exec -it web sh\n  bramble exec web -- cat /etc/hosts"
    )]
    Exec(exec::ExecArgs),
    /// Set the instance count of an app or pod
    #[command(after_help = "Examples:\n  bramble scale web=3 --wait")]
    Scale(apps::ScaleArgs),
    /// Print the JSON of an app, pod, job or node
    Inspect(inspect::InspectArgs),
    /// Stop an app or pod by scaling it to 0
    Stop(apps::AppArgs),
    /// Start a stopped app or pod with its previous instance count
    Start(apps::AppArgs),
    /// Restart an app's tasks using its upgrade strategy
    Restart(apps::AppArgs),
    /// List an app's versions
    Versions(versions::VersionsArgs),
    /// Show an app's change history
    History(history::HistoryArgs),
    /// List or cancel deployments in progress
    Deployments(deployments::DeploymentsArgs),
    /// Roll back an app to its last working or a given version
    Rollback(rollback::RollbackArgs),
    /// Promote a canary or blue/green deployment
    Promote(rollouts::DecisionArgs),
    /// Abort a canary or blue/green deployment
    ///
    /// The old version keeps running.
    Withdraw(rollouts::DecisionArgs),
    /// Explain why an app or job is not running
    ///
    /// Also shows what would have to change for it to be scheduled.
    #[command(after_help = "Examples:\n  bramble why web\n  bramble why nightly")]
    Why(why::WhyArgs),
    /// Remove an app, pod or group
    ///
    /// Persistent volume data is retained for 7 days.
    Rm(apps::RemoveArgs),
    /// Load an image from a `docker save` or OCI archive
    #[command(after_help = "Examples:\n  docker save web | bramble load -\n  bramble load web.tar")]
    Load(images::LoadArgs),
    /// List or remove images
    Images(images::ImagesArgs),
    /// List agents, or set their attributes and roles
    #[command(after_help = "Examples:\n  bramble agents\n  bramble agents set pi-1 rack=r1")]
    Agents(agents::AgentsArgs),
    /// Stop scheduling on a node and migrate its tasks
    ///
    /// Tasks are migrated as fast as their apps allow.
    #[command(after_help = "Examples:\n  bramble drain pi-2 --wait; bramble undrain pi-2")]
    Drain(drain::DrainArgs),
    /// Resume scheduling on a drained node
    Undrain(drain::UndrainArgs),
    /// Show an overview of masters, nodes, apps and alerts
    Status,
    /// Show live resource usage of nodes and apps
    Top(top::TopArgs),
    /// Stream cluster events
    Events(events::EventsArgs),
    /// Check nodes for hardware and configuration problems
    ///
    /// Checks power, temperature, disk, kernel and network. Exits with 1 if a problem is found.
    Doctor,
    /// Show or update the OS image of nodes
    Os(os::OsArgs),
    /// Manage secrets
    #[command(
        after_help = "Examples:\n  printf %s hidden | bramble secret put shop/password\n  bramble secret ls"
    )]
    Secret(secret::SecretArgs),
    /// Show HTTP requests proxied by this node
    Traffic(traffic::TrafficArgs),
    /// Generate an HAProxy configuration for all apps
    Haproxy(haproxy::HaproxyArgs),
    /// Print the CA certificate for HTTPS to apps
    Ca(ca::CaArgs),
    /// Log in to a remote cluster
    ///
    /// Later commands use this login to access the cluster's API.
    #[command(after_help = "Examples:\n  bramble login https://pi-1.local:8080")]
    Login(login::LoginArgs),
    /// Log out and revoke the login token
    Logout(login::LogoutArgs),
    /// Manage users, permissions and API tokens
    #[command(
        after_help = "Examples:\n  bramble user add ann admin\n  bramble user add joe operate:/shop\n  bramble user token joe ci --days 90"
    )]
    User(user::UserArgs),
    /// List the TLS certificates of apps
    Certificates,
    /// List and remove persistent volumes
    Volume(volumes::VolumeArgs),
    /// Show or change cluster-wide settings
    ///
    /// dropout-tolerance: how long a node may be unreachable before its tasks are replaced. With
    /// `auto`, that is about 3 seconds, or 20 for nodes on Wi-Fi and nodes that dropped out in the
    /// last 24 hours.
    #[command(
        after_help = "Examples:\n  bramble settings\n  bramble settings dropout-tolerance=30s"
    )]
    Settings(settings::SettingsArgs),
    /// List nodes with their role and status
    Nodes,
    /// List masters and their Raft status
    Masters,
    /// Remove a node from the cluster
    ///
    /// The node can no longer connect, and its tasks are rescheduled on other nodes.
    RmNode(members::RemoveArgs),
    /// Print or rotate the join token
    Token(members::TokenArgs),
    /// Collect diagnostics into an archive, excluding secrets
    #[command(name = "support-bundle")]
    Support(support::SupportArgs),
    /// Back up the cluster state to an encrypted file
    ///
    /// Includes definitions, versions, deployments, secrets and cluster keys. Excludes images,
    /// volume data and task logs. Restore it with `bramble restore`.
    #[command(after_help = "Examples:\n  bramble backup home.backup")]
    Backup(backup::BackupArgs),
}

/// Runs a client command and returns the process exit code.
pub async fn run(common: &GlobalArgs, verb: ClientCommand) -> Result<u8> {
    let client = common.client()?;
    let looks = matches!(
        verb,
        ClientCommand::Apps
            | ClientCommand::Status
            | ClientCommand::Logs(_)
            | ClientCommand::Exec(_)
    );
    let app = verb.app().map(str::to_string);
    let maybe_job = match &verb {
        ClientCommand::Logs(args) => Some(args.task.clone()),
        ClientCommand::Rm(args) => Some(args.app.app().to_string()),
        _ => None,
    };
    let outcome = match (dispatch(&client, common, verb).await, maybe_job) {
        (Err(error), Some(name)) => Err(other_kind::of_job(&client, &name, error).await),
        (outcome, _) => outcome,
    };
    match (outcome, app) {
        (Err(error), _) if looks => Err(stale::with_hint(&client, error).await),
        (Err(error), Some(app)) => Err(other_kind::with_hint(&client, &app, error).await),
        (done, _) => done,
    }
}

impl ClientCommand {
    /// Returns the target app of commands that do not support groups and pods.
    fn app(&self) -> Option<&str> {
        match self {
            ClientCommand::Scale(args) => Some(args.app()),
            ClientCommand::Restart(args) => Some(args.app()),
            ClientCommand::Versions(args) => Some(&args.app),
            ClientCommand::Rollback(args) => Some(&args.app),
            ClientCommand::Why(args) => Some(&args.app),
            _ => None,
        }
    }
}

async fn dispatch(client: &Client, common: &GlobalArgs, verb: ClientCommand) -> Result<u8> {
    match verb {
        ClientCommand::Deploy(args) => deploy::run(client, common, args).await,
        ClientCommand::Run(args) => docker::run(client, common, args).await,
        ClientCommand::Jobs(args) => jobs::list(client, common, args).await,
        ClientCommand::Job(verb) => jobs::run(client, common, verb).await,
        ClientCommand::Settings(args) => settings::run(client, common, args).await,
        ClientCommand::Apps => apps::list(client, common).await,
        ClientCommand::Pods => pods::list(client, common).await,
        ClientCommand::Ps(args) => ps::run(client, common, args).await,
        ClientCommand::Logs(args) => logs::run(client, args).await,
        ClientCommand::Exec(args) => exec::run(client, args).await,
        ClientCommand::Scale(args) => apps::scale(client, common, args).await,
        ClientCommand::Restart(args) => apps::restart(client, common, args).await,
        ClientCommand::Rollback(args) => rollback::run(client, common, args).await,
        ClientCommand::Versions(args) => versions::run(client, common, args).await,
        ClientCommand::Deployments(args) => deployments::run(client, common, args).await,
        ClientCommand::Promote(args) => rollouts::promote(client, common, args).await,
        ClientCommand::Withdraw(args) => rollouts::withdraw(client, common, args).await,
        ClientCommand::Why(args) => why::run(client, common, args).await,
        ClientCommand::Rm(args) => apps::remove(client, common, args).await,
        ClientCommand::Load(args) => images::load(client, common, args).await,
        ClientCommand::Images(args) => images::run(client, common, args).await,
        ClientCommand::Agents(args) => agents::run(client, common, args).await,
        ClientCommand::Drain(args) => drain::drain(client, common, args).await,
        ClientCommand::Os(args) => os::run(client, common, args).await,
        ClientCommand::Undrain(args) => drain::undrain(client, common, args).await,
        ClientCommand::Status => status::run(client, common).await,
        ClientCommand::Top(args) => top::run(client, common, args).await,
        ClientCommand::Events(args) => events::run(client, common, args).await,
        ClientCommand::Support(args) => support::run(client, common, args).await,
        ClientCommand::Ca(args) => ca::run(client, common, args).await,
        ClientCommand::Login(args) => login::run(common, args).await,
        ClientCommand::Logout(args) => login::logout(common, args).await,
        ClientCommand::History(args) => history::run(client, common, args).await,
        ClientCommand::User(args) => user::run(client, common, args).await,
        ClientCommand::Certificates => certificates::run(client, common).await,
        ClientCommand::Haproxy(args) => haproxy::run(client, common, args).await,
        ClientCommand::Traffic(args) => traffic::run(common, args).await,
        ClientCommand::Doctor => doctor::run(client, common).await,
        ClientCommand::Secret(args) => secret::run(client, common, args).await,
        ClientCommand::Volume(args) => volumes::run(client, common, args).await,
        ClientCommand::Inspect(args) => inspect::run(client, args).await,
        ClientCommand::Stop(args) => apps::stop(client, common, args).await,
        ClientCommand::Start(args) => apps::start(client, common, args).await,
        ClientCommand::Nodes => nodes::list(client, common).await,
        ClientCommand::Masters => members::masters(client, common).await,
        ClientCommand::RmNode(args) => members::remove(client, common, args).await,
        ClientCommand::Token(args) => members::token(client, common, args).await,
        ClientCommand::Backup(args) => backup::run(client, common, args).await,
    }
}

/// Parse a name on the command line. An empty one (an unset variable) would address something else
/// in the API.
fn name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("name or ID must not be empty".into()),
        _ => Ok(text.into()),
    }
}

/// The API's path of an app: `/v2/apps/a/b`.
fn app_path(id: &str) -> String {
    format!("/v2/apps/{}", encode(id.trim_matches('/')))
}

/// Percent-encode characters that are not allowed in a path or query; `/` stays.
fn encode(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' => {
                out.push(byte as char);
            }
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn number(value: &Value, key: &str) -> u64 {
    value.get(key).and_then(Value::as_u64).unwrap_or_default()
}

fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value.get(key).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_not_empty() {
        assert_eq!(name("pi-1"), Ok("pi-1".into()));
        for empty in ["", " ", "\t\n"] {
            assert!(name(empty).is_err(), "{empty:?}");
        }
    }

    #[test]
    fn ids_become_paths() {
        assert_eq!(app_path("/prod/web"), "/v2/apps/prod/web");
        assert_eq!(app_path("hello"), "/v2/apps/hello");
        assert_eq!(app_path("a b?"), "/v2/apps/a%20b%3F");
    }
}
