//! Writes an operation as a command for the shell.

use super::Operation;
use crate::model::DataItem;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.command_line().0)
    }
}

impl Operation {
    fn command_line(&self) -> Line {
        let new = |words| Line("bramble".into()).words(words);
        let compose = |project: &str, words| new("compose -p").arg(project).words(words);
        let restore = |item: &DataItem| match item {
            DataItem::Volume(name) => new("restore --volume").arg(name),
            DataItem::Path(_) => new("restore --path").arg(&item.to_string()),
        };
        match self {
            Self::Doctor => new("doctor"),
            Self::Top => new("top"),
            Self::Why { app } => new("why").arg(app),
            Self::Logs { target, stderr, since } => {
                new("logs").arg(target).flag("--stderr", *stderr).option("--since", since)
            }
            Self::Events { node } => new("events --node").arg(node),

            Self::Start { app } => new("start").arg(app),
            Self::Stop { app } => new("stop").arg(app),
            Self::Restart { app } => new("restart").arg(app),
            Self::Scale { app, instances } => new("scale").pair(app, &instances.to_string()),
            Self::Remove { app, group } => new("rm").flag("--group", *group).arg(app),
            Self::Shell { app } => new("exec -t").arg(app).words("-- sh"),
            Self::CopyOut { app, path } => new("cp").arg(&format!("{app}:{path}")).words("."),
            Self::UpdateApp { app } => new("app update").arg(app),
            Self::AppVersions { app } => new("app versions").arg(app),
            Self::RollBackApp { app, version, force } => {
                new("app rollback").arg(app).args(version).flag("--force", *force)
            }
            Self::Promote { app } => new("deployment promote").arg(app),
            Self::Withdraw { app } => new("deployment withdraw").arg(app),

            Self::RunJob { job } => new("job run").arg(job),
            Self::RemoveJob { job } => new("job rm").arg(job),
            Self::JobLogs { job, follow } => new("job logs").arg(job).flag("-f", *follow),
            Self::JobHistory { job } => new("job history").arg(job),

            Self::ListProjects => new("compose ls --all"),
            Self::ProjectUp => new("compose up -d"),
            Self::StopProject => new("compose stop"),
            Self::ProjectDown { project } => compose(project, "down"),
            Self::ForgetProject { project } => compose(project, "forget"),
            Self::ProjectHistory { project } => compose(project, "history"),
            Self::SaveProject { project } => compose(project, "save DIRECTORY"),
            Self::CopyFromProject { project } => compose(project, "cp SERVICE:PATH ."),

            Self::ListVolumes => new("volume ls"),
            Self::InspectVolume { volume } => new("volume inspect").arg(volume),
            Self::CreateVolume { volume, options } => {
                new("volume create").arg(volume).options(options)
            }
            Self::UpdateVolume { volume, options } => {
                new("volume update").arg(volume).options(options)
            }
            Self::ProtectVolume { volume } => {
                new("volume update").arg(volume).words("--copies 2 --failover auto")
            }
            Self::ProtectProject => new("compose protect"),
            Self::Protect { name } => new("app protect").arg(name.trim_start_matches('/')),
            Self::MoveVolume { volume, node } => new("volume move").or(volume, "NAME").args(node),
            Self::FailOver { volume, node, force } => {
                new("volume failover").arg(volume).option("--node", node).flag("--force", *force)
            }
            Self::ListSnapshots { volume } => new("volume snapshots").arg(volume),
            Self::RollBackVolume { volume, snapshot } => {
                new("volume rollback").args([volume, snapshot])
            }
            Self::ExportVolume { volume, snapshot } => {
                new("volume export").arg(volume).option("--snapshot", snapshot)
            }
            Self::ImportVolume { volume } => new("volume import").arg(volume),
            Self::RemoveVolume { volume, force } => {
                new("volume rm").flag("--force", *force).or(volume, "NAME")
            }
            Self::RemoveSnapshot { volume, snapshot } => {
                new("volume rm").arg(volume).words("--snapshot").arg(snapshot)
            }

            Self::Drain { node, move_volumes, wait } => new("node drain")
                .arg(node)
                .flag("--move-volumes", *move_volumes)
                .flag("--wait", *wait),
            Self::Undrain { node } => new("node undrain").arg(node),
            Self::RemoveNode { node, force } => new("node rm").arg(node).flag("--force", *force),
            Self::ReplaceNode { node, successor } => {
                new("node replace").arg(node).or(successor, "NEW")
            }
            Self::AllowApp => new("node set NODE --run APP"),
            Self::ListDisks { node } => new("os disks").arg(node),
            Self::ListMasters => new("node masters"),
            Self::StopNode => new("down"),
            Self::ShutDown { node } => new("os shutdown --force").arg(node),
            Self::CheckKernel => new("check-kernel"),
            Self::CheckNetwork => new("network check"),
            Self::StartTrial => new("up --isolation none"),
            Self::ResetIdentity => new("reset-identity"),
            Self::Recover => new("recover"),

            Self::BackupStatus => new("backup status"),
            Self::ScheduleBackups => new("backup schedule"),
            Self::ChangeBackupContents { host_directories, exclude } => new("backup schedule")
                .repeated("--host-dir", host_directories)
                .repeated("--exclude", exclude),
            Self::UnscheduleBackups => new("backup unschedule"),
            Self::ResumeBackups => new("backup resume"),
            Self::ConfirmRestore => new("backup confirm"),
            Self::RunBackup => new("backup run"),
            Self::VerifyBackups => new("backup verify"),
            Self::RestoreState => new("restore FILE"),
            Self::RestoreNode { node } => new("restore --node").arg(node).words("--backup ID"),
            Self::RestoreVolume => new("restore --volume NAME"),
            Self::RestoreItem { item, directory } => restore(item).args(directory),
            Self::RestoreItemFromDirectory { item } => restore(item).words("DIRECTORY"),
            Self::SkipData { item } => restore(item).words("--skip-data"),

            Self::Set { values, node } => {
                let add = |line: Line, (name, value): (&String, &Option<String>)| {
                    line.pair(name, value.as_deref().unwrap_or("VALUE"))
                };
                values.iter().fold(new("settings"), add).option("--node", node)
            }
            Self::SetWeight { role } => new("role set").or(role, "ROLE").words("--weight NUMBER"),
            Self::SetQuota { role } => new("role set").arg(role).words("--cpus NUMBER --mem SIZE"),
            Self::CreateSecret { secret, file } => new("secret create").arg(secret).args(file),
            Self::RemoveSecret { secret } => new("secret rm").arg(secret),
            Self::CreateNetwork { network, internal } => {
                new("network create").flag("--internal", *internal).arg(network)
            }
            Self::LoadImage => new("image load"),
            Self::RemoveImage { image, force } => {
                new("image rm").flag("--force", *force).arg(image)
            }
            Self::PruneImages => new("image prune"),
            Self::ListRegistries => new("registry ls"),
            Self::ListMiddlewares => new("middleware ls"),
            Self::RemoveFramework => new("framework rm NAME"),
            Self::TestNotification => new("notification test"),
            Self::SetDate => new("os time set"),

            Self::Login { url } => new("login").arg(url),
            Self::DiscoverAndLogIn => new("login"),
            Self::CreateUser => new("user create NAME ROLE"),
            Self::ListGrants => new("grant ls"),
            Self::SetPassword { user } => new("user passwd").arg(user),
            Self::CreateAgentToken => new("token create"),
            Self::RotateJoinToken => new("token rotate"),
            Self::CreateToken { user } => new("user token").arg(user).words("NAME"),
            Self::RemoveToken { user, token, derived } => {
                new("user rm-token").args([user, token]).flag("--derived", *derived)
            }
            Self::Grant { group, grants } => new("grant create").arg(group).args(grants),

            Self::Unknown => new("--help"),
        }
    }
}

/// A command line. Only constants are added without quoting.
struct Line(String);

impl Line {
    fn push(mut self, text: &str) -> Self {
        self.0.push(' ');
        self.0.push_str(text);
        self
    }

    fn words(self, words: &'static str) -> Self {
        self.push(words)
    }

    fn arg(self, value: &str) -> Self {
        self.push(&quoted(value))
    }

    fn args<'a>(self, values: impl IntoIterator<Item = &'a String>) -> Self {
        values.into_iter().fold(self, |line, value| line.arg(value))
    }

    fn or(self, value: &Option<String>, placeholder: &'static str) -> Self {
        self.arg(value.as_deref().unwrap_or(placeholder))
    }

    fn pair(self, name: &str, value: &str) -> Self {
        self.push(&format!("{}={}", quoted(name), quoted(value)))
    }

    fn flag(self, flag: &'static str, is_set: bool) -> Self {
        if is_set { self.words(flag) } else { self }
    }

    fn option(self, flag: &'static str, value: &Option<String>) -> Self {
        self.flag(flag, value.is_some()).args(value)
    }

    fn repeated(self, flag: &'static str, values: &[String]) -> Self {
        values.iter().fold(self, |line, value| line.words(flag).arg(value))
    }

    fn options(self, options: &BTreeMap<String, String>) -> Self {
        let add = |line: Self, (name, value): (&String, &String)| {
            line.arg(&format!("--{}", name.replace('_', "-"))).arg(value)
        };
        options.iter().fold(self, add)
    }
}

pub fn quoted(word: &str) -> Cow<'_, str> {
    // The only error is about NUL.
    shlex::Quoter::new().allow_nul(true).quote(word).unwrap_or_default()
}
