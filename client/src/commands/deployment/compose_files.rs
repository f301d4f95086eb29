//! Finds and loads the files of a Compose project.

use crate::platform::{NULL_DEVICE, PATH_SEPARATOR, ownership};
use anyhow::{Context, Result};
use bramble_compose::{PathUse, Project, Sources, source_path};
use bramble_core::text;
use bramble_protocol::native::{LocalFiles, PathKind, ProjectSource};
use clap::Args;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The names that Compose looks for, in its order of preference.
const DEFAULT_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
/// Maximum size of a file that a project refers to. It ends the read of a device such as /dev/zero.
const READ_BYTES_MAX: u64 = 16 << 20;

#[derive(Args, Debug, Default)]
pub struct FileArgs {
    /// Compose file (repeatable); later files override earlier ones. No override file is added
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub files: Vec<String>,
    /// File with the variables for interpolation (repeatable) [default: .env in the project
    /// directory]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Also deploy the services with this profile (repeatable) [default: COMPOSE_PROFILES]
    #[arg(long = "profile", value_name = "NAME")]
    pub profiles: Vec<String>,
    /// Base directory for relative paths [default: the first file's directory]
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
}

impl FileArgs {
    /// Returns whether a flag names a file, which a stored source must not replace.
    pub fn names_files(&self) -> bool {
        !self.files.is_empty() || !self.env_files.is_empty()
    }

    /// Uses the nearest directory that has a Compose file, as Docker Compose does.
    pub fn search_parents(&mut self) {
        let directory = std::env::current_dir().unwrap_or_default();
        let found =
            directory.ancestors().find(|directory| find(directory, &DEFAULT_NAMES).is_some());
        let is_unset = self.files.is_empty()
            && self.project_directory.is_none()
            && file_list(self, &directory).is_ok_and(|list| list.is_none());
        if let Some(found) = found.filter(|found| is_unset && *found != directory) {
            self.project_directory = Some(found.into());
        }
    }

    /// Returns the files that replace `.env`, if any do.
    fn env_files(&self) -> Vec<PathBuf> {
        let is_disabled = variable("COMPOSE_DISABLE_ENV_FILE")
            .is_some_and(|value| ["1", "t", "true"].contains(&value.to_lowercase().as_str()));
        match variable("COMPOSE_ENV_FILES").filter(|list| !list.is_empty()) {
            _ if !self.env_files.is_empty() => self.env_files.clone(),
            Some(list) => list.split(',').map(PathBuf::from).collect(),
            None => Vec::from_iter(is_disabled.then(|| NULL_DEVICE.into())),
        }
    }
}

/// A file's name as the user gave it, and its text.
pub struct InputFile {
    pub name: String,
    pub text: String,
}

impl InputFile {
    /// Reads a file, or standard input if `name` is `-`.
    pub fn read(name: &str) -> Result<InputFile> {
        let mut file = InputFile { name: name.into(), text: String::new() };
        let source = file.source().to_string();
        let mut bytes = Vec::new();
        let result = match name {
            "-" => io::stdin().read_to_end(&mut bytes).map(drop),
            _ => std::fs::read(name).map(|content| bytes = content),
        };
        result.with_context(|| format!("failed to read {source}"))?;
        file.text = text::read(&bytes).context(source)?.into();
        Ok(file)
    }

    /// Returns the name for messages.
    pub fn source(&self) -> &str {
        if self.name == "-" { "standard input" } else { &self.name }
    }
}

/// Returns the files to deploy, given the command's positional argument.
///
/// # Errors
/// No file is given, and none is found.
pub fn select(path: Option<&str>, args: &FileArgs) -> Result<Vec<String>> {
    let main = match path.map(Path::new) {
        None if !args.files.is_empty() => return Ok(args.files.clone()),
        Some(directory) if directory.is_dir() => find(directory, &DEFAULT_NAMES)
            .with_context(|| format!("{} has no {}", directory.display(), DEFAULT_NAMES[0]))?,
        Some(file) => file.into(),
        None => {
            let directory = args.project_directory.as_deref().unwrap_or(Path::new(""));
            if let Some(files) = file_list(args, directory)? {
                return Ok(files);
            }
            // Unlike Compose, do not search the parents: the user may mean to deploy another format.
            find(directory, &DEFAULT_NAMES).context(
                "no Compose file found in the current directory. Name the file to deploy",
            )?
        }
    };
    let has_default_name = DEFAULT_NAMES.iter().any(|name| main.file_name() == Some(name.as_ref()));
    let directory = main.parent().filter(|_| has_default_name);
    let overrides = directory.and_then(|directory| find(directory, &OVERRIDE_NAMES));
    Ok([main].into_iter().chain(overrides).map(|path| path.to_string_lossy().into()).collect())
}

fn find(directory: &Path, names: &[&str]) -> Option<PathBuf> {
    names.iter().map(|name| directory.join(name)).find(|path| path.is_file())
}

/// Returns the files in `COMPOSE_FILE`, which the environment or an env file sets.
fn file_list(args: &FileArgs, directory: &Path) -> Result<Option<Vec<String>>> {
    let mut values = BTreeMap::new();
    let named = Some(args.env_files()).filter(|files| !files.is_empty());
    for path in named.unwrap_or_else(|| vec![directory.join(".env")]) {
        // Loading the project reports a missing file.
        let bytes = read_limited(&path).unwrap_or_default();
        let lookup = |name: &str| variable(name).or_else(|| values.get(name).cloned());
        let parsed = bramble_compose::parse_env_file(&bytes, &lookup);
        values.extend(parsed.with_context(|| path.display().to_string())?);
    }
    let mut get =
        |name: &str| variable(name).or(values.remove(name)).filter(|value| !value.is_empty());
    let separator = get("COMPOSE_PATH_SEPARATOR").unwrap_or(PATH_SEPARATOR.into());
    Ok(get("COMPOSE_FILE").map(|list| list.split(&separator).map(str::to_string).collect()))
}

fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(READ_BYTES_MAX).read_to_end(&mut bytes).map(|_| bytes)
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Converts a path in a project to one of this host, which is absolute or relative to `directory`.
/// Backslashes separate directories on every OS, unless a file has exactly that name.
pub fn native_path(directory: &Path, path: &str) -> PathBuf {
    let is_literal = !path.contains('\\') || directory.join(path).exists();
    let path = if is_literal { path.into() } else { path.replace('\\', "/") };
    match (path.strip_prefix('~'), std::env::home_dir()) {
        (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => {
            home.join(rest.trim_start_matches('/'))
        }
        _ => path.into(),
    }
}

/// Returns the location of a path in the project in `directory`.
pub fn locate(directory: &Path, path: &str) -> PathBuf {
    directory.join(native_path(directory, path))
}

/// Looks up the paths that a project refers to. The absolute source of a mount is on the node,
/// unless it comes from `$PWD`.
pub fn find_local_paths(
    local: &mut LocalFiles,
    referenced: Vec<(String, PathUse)>,
    uses_pwd: bool,
    directory: &Path,
) {
    let pwd = variable("PWD").filter(|_| uses_pwd);

    let kinds = local.paths.get_or_insert_default();
    for (mut path, usage) in referenced {
        if usage == PathUse::Mount && path.starts_with('/') {
            let Some(relative) = pwd.as_deref().and_then(|pwd| relative_to(directory, pwd, &path))
            else {
                continue;
            };
            local.relative_sources.insert(std::mem::replace(&mut path, relative.clone()), relative);
        }
        match std::fs::metadata(locate(directory, &path)) {
            Ok(found) if found.is_dir() => kinds.insert(path, PathKind::Directory),
            Ok(found) if found.is_file() => {
                let access = ownership(&found);
                let [uid, gid] =
                    [access.uid, access.gid].map(|id| u32::try_from(id).unwrap_or_default());
                local.file_access.insert(path.clone(), [uid, gid, access.mode]);
                kinds.insert(path, PathKind::File)
            }
            _ => None,
        };
    }
}

/// Returns a path below `pwd` relative to `directory`, so that its volume has the same name in
/// every checkout of the project.
fn relative_to(directory: &Path, pwd: &str, path: &str) -> Option<String> {
    let below = Path::new(path).strip_prefix(pwd).ok()?;
    let (path, directory) =
        (Path::new(pwd).canonicalize().ok()?.join(below), directory.canonicalize().ok()?);
    let mut ancestors = directory.ancestors().enumerate();
    let (levels, rest) = ancestors
        .find_map(|(levels, ancestor)| Some((levels, path.strip_prefix(ancestor).ok()?)))?;
    let start = if levels == 0 { "./".into() } else { "../".repeat(levels) };
    Some(start + rest.to_str()?)
}

/// Loads a project, and returns it with all that it has read, and its directory.
/// `name` is the value of `--project-name`.
///
/// # Errors
/// A file is missing or invalid.
pub fn load(
    files: &[InputFile],
    args: &FileArgs,
    name: Option<&str>,
    services: &[String],
) -> Result<(Project, ProjectSource, PathBuf)> {
    let first = files.first().map_or("-", |file| &file.name);
    let directory = match &args.project_directory {
        Some(directory) => directory.canonicalize().context("--project-directory")?,
        None => std::path::absolute(first)?.parent().unwrap_or(Path::new("/")).into(),
    };
    // The last component of a path such as `../compose.yaml` is not the directory's name.
    let directory = if directory.ends_with("..") { directory.canonicalize()? } else { directory };
    let relative = |path: &Path| {
        let path = std::path::absolute(path)?;
        anyhow::Ok(
            path.strip_prefix(&directory)
                .unwrap_or(&path)
                .to_string_lossy()
                .replace(std::path::MAIN_SEPARATOR, "/"),
        )
    };
    let env_files: Vec<String> =
        args.env_files().iter().map(|path| relative(path)).collect::<Result<_>>()?;
    let mut source = ProjectSource {
        env_files: env_files.clone(),
        profiles: args.profiles.clone(),
        ..<_>::default()
    };
    for file in files {
        let path =
            if file.name == "-" { DEFAULT_NAMES[0].into() } else { relative(file.name.as_ref())? };
        source.files.insert(path.clone(), file.text.clone());
        source.compose_files.push(path);
    }
    let source = RefCell::new(source);
    let read = |path: &str| {
        let bytes = read_limited(&locate(&directory, path))?;
        // The loader reports a file that is not text.
        if let Ok(text) = text::read(&bytes) {
            source.borrow_mut().files.insert(source_path(path).into(), text.into());
        }
        Ok(bytes)
    };
    let project = Project::load(Sources {
        files: &files.iter().map(|file| (file.source(), &*file.text)).collect::<Vec<_>>(),
        env_files: &env_files,
        profiles: &args.profiles,
        services,
        name,
        directory_name: &directory.file_name().unwrap_or_default().to_string_lossy(),
        variable: &|name| {
            variable(name).inspect(|value| {
                drop(source.borrow_mut().variables.insert(name.into(), value.clone()))
            })
        },
        read: Some(&read),
    });
    Ok((project?, source.into_inner(), directory))
}

#[test]
fn paths_below_the_working_directory_become_relative_to_the_project() {
    let root = tempfile::tempdir().unwrap();
    let (pwd, project) = (root.path().to_str().unwrap(), root.path().join("shop"));
    std::fs::create_dir(&project).unwrap();
    let relative = |path: &str| relative_to(&project, pwd, &path.replace("$PWD", pwd));
    assert_eq!(relative("$PWD/shop/data").as_deref(), Some("./data"));
    assert_eq!(relative("$PWD/data").as_deref(), Some("../data"));
    assert_eq!(relative("/srv/data"), None);
}

#[test]
fn backslashes_separate_directories_unless_a_file_has_that_name() {
    let root = tempfile::tempdir().unwrap();
    std::fs::write(root.path().join(r"a\b"), "").unwrap();
    assert_eq!(native_path(root.path(), r".\conf\site.conf"), Path::new("./conf/site.conf"));
    assert_eq!(native_path(root.path(), r"a\b"), Path::new(r"a\b"));
    assert_eq!(native_path(root.path(), r"~\data"), std::env::home_dir().unwrap().join("data"));
}
