//! Loads a project from this host's files, or from the source that the cluster stores.

use super::compose_files::{self, InputFile};
use super::project_args::SourceArgs;
use super::{binds, facts};
use crate::api::Client;
use crate::commands::terminal::confirm;
use crate::output::note;
use anyhow::{Context, Result, ensure};
use bramble_compose::{PathUse, Project, load_stored};
use bramble_core::remedy::Operation;
use bramble_protocol::native::{Checkout, ProjectSelector, ProjectSource};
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
    Cluster,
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
) -> Result<ProjectSource> {
    let missing = || {
        format!(
            "the cluster has no such source of a project named {name}. Run the command in the project's directory"
        )
    };
    let stored = client.call(op::GetProjectSource::new(name).revision(revision)).await?.parse()?;
    stored.source.with_context(missing)
}

impl Loaded {
    /// Returns `None` if the stored source applies. A job that runs in the wrong directory must fail, whatever its
    /// environment has, so only `--project-name` selects that.
    pub fn of_directory(args: &SourceArgs, services: &[String]) -> Result<Option<Self>> {
        if stored_name(None, args).is_some() && args.project_name.is_some() {
            return Ok(None);
        }
        Self::of_files(&read_files(None, args)?, args, services).map(Some)
    }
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
        let mut source = fetch(client, name, None).await?;
        if !args.files.profiles.is_empty() {
            source.profiles.clone_from(&args.files.profiles);
        }
        let projects = facts::projects(client).await?.projects;
        let name = projects
            .get(&bramble_compose::project_id(name))
            .map_or(name, |project| &project.spec.name);
        let project = load_stored(&source, name, services)?;
        Ok(Self { project, source, title: name.into(), origin: Origin::Cluster })
    }

    pub fn directory(&self) -> Option<&PathBuf> {
        match &self.origin {
            Origin::Directory(path) => Some(path),
            Origin::Cluster => None,
        }
    }

    /// Describes the files and the paths that they refer to, for the leader.
    pub fn selector(
        &self,
        client: &Client,
        args: &SourceArgs,
        services: &[String],
    ) -> Result<ProjectSelector> {
        let mut selector = ProjectSelector {
            name: args.project_name.clone(),
            services: services.into(),
            ..<_>::default()
        };
        let Some(directory) = self.directory() else {
            return Ok(ProjectSelector { name: Some(self.title.clone()), ..selector });
        };
        let referenced =
            bramble_compose::mounted_paths(&self.project, "project").map_err(facts::explained)?;
        let mounted = referenced
            .iter()
            .filter(|(path, usage)| *usage == PathUse::Mount && !path.starts_with('/'));
        let mut mounted = Vec::from_iter(mounted.map(|(path, _)| path.clone()));
        let mut source = self.source.clone();
        let mut texts = source.compose_files.iter().filter_map(|name| source.files.get(name));
        let uses_pwd = texts.any(|text| text.contains("$PWD") || text.contains("${PWD"));
        compose_files::find_local_paths(&mut source.local, referenced, uses_pwd, directory);
        mounted.extend(source.local.relative_sources.values().cloned());
        selector.checkout = Some(Checkout {
            source,
            directory: directory
                .canonicalize()
                .unwrap_or_else(|_| directory.clone())
                .to_string_lossy()
                .into(),
            directory_name: directory.file_name().unwrap_or_default().to_string_lossy().into(),
            names_files: args.files.names_files(),
            is_on_node: client.is_local(),
            absolute_paths: binds::absolute_paths(directory, mounted)?,
        });
        Ok(selector)
    }

    /// Shows how the files differ from a source that was edited in the web UI, and asks unless `is_confirmed`.
    pub async fn confirm_discard(
        &self,
        client: &Client,
        name: &str,
        is_confirmed: bool,
    ) -> Result<()> {
        let stored = fetch(client, name, None).await?;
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
