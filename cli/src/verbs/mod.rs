//! The client verbs: each sends requests to the API and prints a short result, or JSON with
//! `--json`.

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
mod job_files;
mod jobs;
mod login;
mod logs;
mod members;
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

/// Where the API is, and how to print. The same for every verb.
#[derive(Args, Clone, Debug)]
pub struct Common {
    /// API of any node; default: this node's own socket, else http://127.0.0.1:8080
    #[arg(long, global = true, env = "BRAMBLE_URL", value_name = "URL")]
    pub url: Option<String>,
    /// Where this node's socket is [env: BRAMBLE_RUN_DIR] [default: /run/bramble]
    // Not read from the environment here: a node must know where the value came from.
    #[arg(long, global = true, value_name = "DIR")]
    pub run_dir: Option<PathBuf>,
    /// Print the API's JSON instead of a table
    #[arg(long, global = true)]
    pub json: bool,
}

impl Common {
    pub fn client(&self) -> Result<Client> {
        Ok(Client::new(Target::choose(self.url.as_deref(), &self.run_dir())?))
    }

    /// A client for this machine's own node, if there is one, whichever node the verb uses.
    fn own_client(&self) -> Option<Client> {
        let socket = Target::socket(&self.run_dir());
        socket.map(Client::new)
    }

    fn run_dir(&self) -> PathBuf {
        let named = || std::env::var_os(RUN_DIR_VARIABLE).map(PathBuf::from);
        self.run_dir.clone().or_else(named).unwrap_or_else(|| RUN_DIR.into())
    }
}

#[derive(Subcommand, Debug)]
pub enum Verb {
    /// Make apps, a pod or a group what a file with their Marathon definition says
    ///
    /// What the file no longer has goes from the app, too. Without `instances` in the file, an app
    /// keeps the number it has.
    #[command(
        after_help = "Examples:\n  bramble deploy web.json --wait\n  curl -s HOST:8080/v2/apps/web | bramble deploy -\n  bramble deploy compose.yaml --wait"
    )]
    Deploy(deploy::DeployArgs),
    /// Run a command in an image once, print its output, and end with its exit code; with -d, start an
    /// app that goes on
    ///
    /// The options are those of `docker run`.
    #[command(
        after_help = "Examples:\n  bramble run alpine -- uname -a\n  bramble run -e WORD=hello debian sh -c 'echo $WORD'\n  bramble run -d -p 8000:80 --name web nginx\n  bramble run -d -e POSTGRES_PASSWORD=hidden -v data:/var/lib/postgresql/data postgres:16"
    )]
    Run(docker::RunArgs),
    /// List jobs: what starts at certain times, after other jobs, or on request
    Jobs(jobs::JobsArgs),
    /// Run, inspect, disable or remove a job
    #[command(
        subcommand,
        after_help = "Examples:\n  bramble job run backup\n  bramble job history backup failed\n  bramble job logs backup"
    )]
    Job(jobs::JobVerb),
    /// List apps, and pods if there are any
    Apps,
    /// List pods
    Pods,
    /// List tasks
    Ps(ps::PsArgs),
    /// Print the output of a task, or of all tasks of an app
    #[command(after_help = "Examples:\n  bramble logs web -f\n  bramble logs web --stderr -n 100")]
    Logs(logs::LogsArgs),
    /// Run a command inside a task
    #[command(
        after_help = "Examples:\n  bramble exec -t web sh\n  bramble exec web -- cat /etc/hosts"
    )]
    Exec(exec::ExecArgs),
    /// Set the number of instances: `bramble scale web=3`
    #[command(after_help = "Examples:\n  bramble scale web=3 --wait")]
    Scale(apps::ScaleArgs),
    /// Restart an app's tasks as its upgrade strategy says
    Restart(apps::AppArgs),
    /// List an app's versions
    Versions(versions::VersionsArgs),
    /// Show who changed an app, and what
    History(history::HistoryArgs),
    /// List deployments under way, or end one
    Deployments(deployments::DeploymentsArgs),
    /// Go back to the last version of an app that worked, or to any other
    Rollback(rollback::RollbackArgs),
    /// Let a canary or a second set that waits take the place of the old version
    Promote(rollouts::WordArgs),
    /// Stop a canary or a second set; the old version stays
    Withdraw(rollouts::WordArgs),
    /// Say why an app or a job is not running, and what would make it fit
    #[command(after_help = "Examples:\n  bramble why web\n  bramble why nightly")]
    Why(why::WhyArgs),
    /// Remove an app; data of its persistent volumes is kept for 7 days
    Rm(apps::RemoveArgs),
    /// Load a `docker save` tar or an OCI layout tar
    #[command(after_help = "Examples:\n  docker save web | bramble load -\n  bramble load web.tar")]
    Load(images::LoadArgs),
    /// List images, or remove some
    Images(images::ImagesArgs),
    /// List agents, or set their attributes and roles
    #[command(after_help = "Examples:\n  bramble agents\n  bramble agents set pi-1 rack=r1")]
    Agents(agents::AgentsArgs),
    /// Give an agent no tasks any more, and move those it has to others as their apps allow
    #[command(after_help = "Examples:\n  bramble drain pi-2 --wait; bramble undrain pi-2")]
    Drain(drain::DrainArgs),
    /// Open a drained agent again
    Undrain(drain::UndrainArgs),
    /// Show the cluster on one screen: masters, machines, apps, and what needs you
    Status,
    /// Show what machines and apps use right now
    Top(top::TopArgs),
    /// Print what happens in the cluster, a line each, until Ctrl-C
    Events(events::EventsArgs),
    /// Check nodes for power, heat, disk, kernel and network problems; exits with 1 if there are any
    Doctor,
    /// Show and update the images that nodes were flashed with
    Os(os::OsArgs),
    /// Put, list and remove secrets
    #[command(
        after_help = "Examples:\n  printf %s hidden | bramble secret put shop/password\n  bramble secret ls"
    )]
    Secret(secret::SecretArgs),
    /// Count the HTTP requests that this node has led to apps, or list the last ones
    Traffic(traffic::TrafficArgs),
    /// Print the apps as a configuration for HAProxy, or keep its file up to date
    Haproxy(haproxy::HaproxyArgs),
    /// Print the certificate that machines have to trust for HTTPS to apps
    Ca(ca::CaArgs),
    /// Log in to a cluster from another machine; then commands that ask its API work from here
    #[command(after_help = "Examples:\n  bramble login https://pi-1.local:8080")]
    Login(login::LoginArgs),
    /// Forget a login, and remove its token from the cluster
    Logout(login::LogoutArgs),
    /// Let people and programs use the API from other machines, with a password or a token
    #[command(
        after_help = "Examples:\n  bramble user add ann admin\n  bramble user add joe operate:/shop\n  bramble user token joe ci --days 90"
    )]
    User(user::UserArgs),
    /// List the certificates for HTTPS to apps: where they are from, and until when they are valid
    Certificates,
    /// List and remove persistent volumes
    Volume(volumes::VolumeArgs),
    /// Show or change the settings of the whole cluster
    ///
    /// dropout-tolerance: how long a node may be unreachable before its tasks are replaced. With
    /// `auto`, that is about 3 seconds, or 20 for nodes on Wi-Fi and nodes that dropped out in the
    /// last 24 hours.
    #[command(
        after_help = "Examples:\n  bramble settings\n  bramble settings dropout-tolerance=30s"
    )]
    Settings(settings::SettingsArgs),
    /// List masters: who votes, who leads, when each was last heard
    Masters,
    /// Remove a node from the cluster: it is refused from now on, its tasks run elsewhere
    RmNode(members::RemoveArgs),
    /// Print the token other machines join with, or make a new one
    Token(members::TokenArgs),
    /// Collect what others need to find a fault into one archive, without secrets
    #[command(name = "support-bundle")]
    Support(support::SupportArgs),
    /// Write all that makes this cluster into one file, sealed with a passphrase
    ///
    /// Definitions, versions, deployments, secrets, and the keys of the cluster. Not images, not the
    /// data of volumes, not what tasks wrote. `bramble restore` makes a node of it.
    #[command(after_help = "Examples:\n  bramble backup home.backup")]
    Backup(backup::BackupArgs),
}

/// Run one verb. Gives the process's exit code.
pub async fn run(common: &Common, verb: Verb) -> Result<u8> {
    let client = common.client()?;
    let looks = matches!(verb, Verb::Apps | Verb::Status | Verb::Logs(_) | Verb::Exec(_));
    let app = verb.app().map(str::to_string);
    let maybe_job = match &verb {
        Verb::Logs(args) => Some(args.task.clone()),
        Verb::Rm(args) => Some(args.app.app().to_string()),
        _ => None,
    };
    let outcome = match (carry_out(&client, common, verb).await, maybe_job) {
        (Err(error), Some(name)) => Err(other_kind::of_job(&client, &name, error).await),
        (outcome, _) => outcome,
    };
    match (outcome, app) {
        (Err(error), _) if looks => Err(stale::with_hint(&client, error).await),
        (Err(error), Some(app)) => Err(other_kind::with_hint(&client, &app, error).await),
        (done, _) => done,
    }
}

impl Verb {
    /// The app of the verb, for verbs that work only with apps, not with groups and pods.
    fn app(&self) -> Option<&str> {
        match self {
            Verb::Scale(args) => Some(args.app()),
            Verb::Restart(args) => Some(args.app()),
            Verb::Versions(args) => Some(&args.app),
            Verb::Rollback(args) => Some(&args.app),
            Verb::Why(args) => Some(&args.app),
            _ => None,
        }
    }
}

async fn carry_out(client: &Client, common: &Common, verb: Verb) -> Result<u8> {
    match verb {
        Verb::Deploy(args) => deploy::run(client, common, args).await,
        Verb::Run(args) => docker::run(client, common, args).await,
        Verb::Jobs(args) => jobs::list(client, common, args).await,
        Verb::Job(verb) => jobs::run(client, common, verb).await,
        Verb::Settings(args) => settings::run(client, common, args).await,
        Verb::Apps => apps::list(client, common).await,
        Verb::Pods => pods::list(client, common).await,
        Verb::Ps(args) => ps::run(client, common, args).await,
        Verb::Logs(args) => logs::run(client, args).await,
        Verb::Exec(args) => exec::run(client, args).await,
        Verb::Scale(args) => apps::scale(client, common, args).await,
        Verb::Restart(args) => apps::restart(client, common, args).await,
        Verb::Rollback(args) => rollback::run(client, common, args).await,
        Verb::Versions(args) => versions::run(client, common, args).await,
        Verb::Deployments(args) => deployments::run(client, common, args).await,
        Verb::Promote(args) => rollouts::promote(client, common, args).await,
        Verb::Withdraw(args) => rollouts::withdraw(client, common, args).await,
        Verb::Why(args) => why::run(client, common, args).await,
        Verb::Rm(args) => apps::remove(client, common, args).await,
        Verb::Load(args) => images::load(client, common, args).await,
        Verb::Images(args) => images::run(client, common, args).await,
        Verb::Agents(args) => agents::run(client, common, args).await,
        Verb::Drain(args) => drain::drain(client, common, args).await,
        Verb::Os(args) => os::run(client, common, args).await,
        Verb::Undrain(args) => drain::undrain(client, common, args).await,
        Verb::Status => status::run(client, common).await,
        Verb::Top(args) => top::run(client, common, args).await,
        Verb::Events(args) => events::run(client, common, args).await,
        Verb::Support(args) => support::run(client, common, args).await,
        Verb::Ca(args) => ca::run(client, common, args).await,
        Verb::Login(args) => login::run(common, args).await,
        Verb::Logout(args) => login::logout(common, args).await,
        Verb::History(args) => history::run(client, common, args).await,
        Verb::User(args) => user::run(client, common, args).await,
        Verb::Certificates => certificates::run(client, common).await,
        Verb::Haproxy(args) => haproxy::run(client, common, args).await,
        Verb::Traffic(args) => traffic::run(common, args).await,
        Verb::Doctor => doctor::run(client, common).await,
        Verb::Secret(args) => secret::run(client, common, args).await,
        Verb::Volume(args) => volumes::run(client, common, args).await,
        Verb::Masters => members::masters(client, common).await,
        Verb::RmNode(args) => members::remove(client, common, args).await,
        Verb::Token(args) => members::token(client, common, args).await,
        Verb::Backup(args) => backup::run(client, common, args).await,
    }
}

/// Parse a name on the command line. An empty one (an unset variable) would address something else
/// in the API.
fn name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("it is empty: give a name or an id".into()),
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
