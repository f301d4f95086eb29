//! Loads a project from this host's files, or from the source that the cluster stores.

use super::compose_files::{self, InputFile};
use super::facts;
use super::project_args::SourceArgs;
use crate::api::Client;
use crate::commands::terminal::confirm;
use crate::output::note;
use anyhow::{Context, Result, ensure};
use bramble_compose::{Cluster, Identity, Naming, Project, load_stored};
use bramble_core::remedy::Operation;
use bramble_protocol::native::ProjectSource;
use bramble_protocol::operations as op;
use similar::TextDiff;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, stdin};
use std::path::PathBuf;

pub(super) struct Loaded {
    pub project: Project,
    pub source: ProjectSource,
    /// The names of the files, for messages.
    pub title: String,
    pub origin: Origin,
}

pub(super) enum Origin {
    Directory(PathBuf),
    Cluster { name: String, basis: String },
}

pub(super) fn read_files(path: Option<&str>, args: &SourceArgs) -> Result<Vec<InputFile>> {
    compose_files::select(path, &args.files)?.iter().map(|name| InputFile::read(name)).collect()
}

/// Returns the project's name if there is no file, so that the stored source applies.
pub(super) fn stored_name(path: Option<&str>, args: &SourceArgs) -> Option<String> {
    let variable = std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty());
    args.project_name.clone().or(variable).filter(|_| {
        path.is_none()
            && !args.files.names_files()
            && compose_files::select(None, &args.files).is_err()
    })
}

pub(super) async fn fetch(
    client: &Client,
    name: &str,
    revision: Option<u64>,
) -> Result<(ProjectSource, String)> {
    let missing = || {
        format!(
            "the cluster has no such source of a project named {name}. Run the command in the project's directory"
        )
    };
    let stored = client.call(op::GetProjectSource::new(name).revision(revision)).await?.parse()?;
    Ok((stored.source.with_context(missing)?, stored.basis))
}

/// Returns the unknown keys in the files of the deployed revision, if there is one that this user may read.
pub(super) async fn deployed_keys(client: &Client, identity: &Identity) -> Vec<String> {
    let Ok((source, _)) = fetch(client, &identity.group, None).await else { return Vec::new() };
    let project = load_stored(&source, &identity.name, &[]);
    project.map(|project| project.unknown_keys().to_vec()).unwrap_or_default()
}

impl Loaded {
    pub async fn open(client: &Client, args: &SourceArgs, services: &[String]) -> Result<Self> {
        match stored_name(None, args) {
            Some(name) => Self::stored(client, &name, args, services).await,
            None => Self::of_files(&read_files(None, args)?, args, services),
        }
    }

    pub fn of_files(files: &[InputFile], args: &SourceArgs, services: &[String]) -> Result<Self> {
        let title = Vec::from_iter(files.iter().map(InputFile::source)).join(", ");
        let (project, source, directory) =
            compose_files::load(files, &args.files, args.project_name.as_deref(), services)
                .context(title.clone())?;
        Ok(Self { project, source, title, origin: Origin::Directory(directory) })
    }

    pub async fn stored(
        client: &Client,
        name: &str,
        args: &SourceArgs,
        services: &[String],
    ) -> Result<Self> {
        let (mut source, basis) = fetch(client, name, None).await?;
        if !args.files.profiles.is_empty() {
            source.profiles.clone_from(&args.files.profiles);
        }
        let projects = facts::projects(client).await?.projects;
        let name = projects
            .get(&bramble_compose::project_id(name))
            .map_or(name, |project| &project.spec.name);
        let project = load_stored(&source, name, services)?;
        Ok(Self {
            project,
            source,
            title: name.into(),
            origin: Origin::Cluster { name: name.into(), basis },
        })
    }

    pub fn directory(&self) -> Option<&PathBuf> {
        match &self.origin {
            Origin::Directory(path) => Some(path),
            Origin::Cluster { .. } => None,
        }
    }

    /// Returns whether all local paths that the project refers to exist on this host.
    pub fn has_local_paths(&self, group: &str) -> bool {
        let Some(directory) = self.directory() else { return false };
        let exists =
            |path: &str| path.starts_with('/') || compose_files::locate(directory, path).exists();
        bramble_compose::mounted_paths(&self.project, group)
            .is_ok_and(|paths| paths.iter().all(|(path, _)| exists(path)))
    }

    pub fn identify(&self, args: &SourceArgs, cluster: &Cluster) -> Result<Identity> {
        let path = match &self.origin {
            Origin::Directory(path) => path,
            Origin::Cluster { name, .. } => return Ok(Identity::named(name, cluster)),
        };
        let canonical = path.canonicalize().unwrap_or_else(|_| path.clone());
        let naming = Naming {
            explicit: args.project_name.as_deref(),
            directory: &canonical.to_string_lossy(),
            directory_name: &path.file_name().unwrap_or_default().to_string_lossy(),
        };
        Identity::of_files(&self.project, naming, cluster).map_err(facts::explained)
    }

    /// Shows how the files differ from a source that was edited in the web UI, and asks unless `is_confirmed`.
    pub async fn confirm_discard(
        &self,
        client: &Client,
        name: &str,
        is_confirmed: bool,
    ) -> Result<()> {
        let (stored, _) = fetch(client, name, None).await?;
        if stored.has_text_of(&self.source) {
            return Ok(());
        }
        note!(
            "warning: {name} was edited in the web UI, and these files discard that edit:\n{}",
            difference(&stored, &self.source).trim_end()
        );
        ensure!(
            is_confirmed || (stdin().is_terminal() && confirm("Discard it?")?),
            "nothing was changed. Get the edited files with `{}`, or add --yes",
            Operation::SaveProject { project: name.to_string() }
        );
        Ok(())
    }
}

/// Only names the other files and the variables, because they hold the passwords.
fn difference(old: &ProjectSource, new: &ProjectSource) -> String {
    let changed = |old: &BTreeMap<String, String>, new: &BTreeMap<String, String>| {
        BTreeSet::from_iter(
            old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).cloned(),
        )
    };
    let files = changed(&old.files, &new.files).into_iter().map(|name| {
        if !old.compose_files.contains(&name) && !new.compose_files.contains(&name) {
            return format!("the file {name} differs\n");
        }
        let [before, after] = [old, new].map(|source| {
            source.files.get(&name).map(|text| text.replace("\r\n", "\n")).unwrap_or_default()
        });
        TextDiff::from_lines(&before, &after)
            .unified_diff()
            .context_radius(1)
            .header(&format!("{name} (cluster)"), &name)
            .to_string()
    });
    files
        .chain(
            changed(&old.variables, &new.variables)
                .iter()
                .map(|name| format!("the variable {name} differs\n")),
        )
        .collect()
}
