//! Reads mounts, and translates those that `storage` cannot: to a persistent volume per instance, or
//! to a secret that the user uploads.

use crate::draft::app::{AppDraft, Volume};
use crate::draft::declaration::{Declaration, PendingMount};
use crate::error::TranslateError;
use crate::notes::{Notes, Topic};
use crate::syntax::mount::{Mount, SourceKind};
use bramble_core::model::LABEL_REQUIRED_PATHS;
use bramble_core::remedy::Operation;
use std::collections::{BTreeMap, BTreeSet};

/// Extensions of read-only configuration files. Other paths are directories or writable files.
const CONFIG_EXTENSIONS: [&str; 26] = [
    "cer",
    "cfg",
    "cnf",
    "conf",
    "config",
    "crt",
    "css",
    "env",
    "htpasswd",
    "html",
    "ini",
    "js",
    "json",
    "key",
    "lua",
    "pem",
    "php",
    "properties",
    "py",
    "sh",
    "sql",
    "toml",
    "txt",
    "xml",
    "yaml",
    "yml",
];
pub(crate) const WRITABLE_EXTENSIONS: [&str; 4] = ["db", "log", "sqlite", "sqlite3"];

impl AppDraft {
    pub(crate) fn mount(&mut self, mount: &Mount, location: &str) -> Result<(), TranslateError> {
        self.mount_declared(mount, Declaration::default(), location)
    }

    pub(crate) fn mount_declared(
        &mut self,
        mount: &Mount,
        declaration: Declaration,
        location: &str,
    ) -> Result<(), TranslateError> {
        let Some(target) = absolute(&mount.target) else {
            let problem = format!("container path {:?} is not absolute", mount.target);
            return Err(TranslateError::at(location, problem));
        };
        if let Some(options) = &mount.tmpfs {
            let value = format!("{target}:{options}");
            return self.parameter("tmpfs", value.trim_end_matches(':'), location);
        }
        let source = match mount.source.trim_end_matches('/') {
            "" if mount.source.starts_with('/') => "/",
            source => source,
        };
        if source.ends_with("/docker.sock") || source.ends_with("/podman.sock") {
            self.docker_sockets.push((target, format!("{location} {source}")));
            return Ok(());
        }
        if let Some(mode) = &mount.propagation {
            let reason = "Mounts made later in the container or on the host do not propagate.";
            self.notes.ignore(format!("{location} {source}:{mode}"), reason);
        }
        if mount.must_exist && mount.source_kind() == SourceKind::Host && source.contains(',') {
            return Err(TranslateError::at(
                location,
                "a source that must exist cannot contain a comma",
            ));
        }
        let mount = Mount { source: source.into(), target: target.clone(), ..mount.clone() };
        let pending = PendingMount { mount, declaration, location: location.into() };
        self.volumes.insert(target, Volume::Pending(Box::new(pending)));
        Ok(())
    }

    /// Translates a mount without named volumes or uploaded files.
    pub(crate) fn mount_per_instance(&mut self, mount: &Mount, location: &str) {
        let (source, target) = (mount.source.as_str(), mount.target.clone());
        let item = format!("{source} of {}", self.name);
        let volume = match mount.source_kind() {
            SourceKind::Named => {
                self.shared.push(source.into());
                Volume::Persistent
            }
            SourceKind::Host => {
                self.notes.list(Topic::HostPaths, item);
                if mount.must_exist {
                    let paths = self.labels.entry(LABEL_REQUIRED_PATHS.into()).or_default();
                    paths.extend([if paths.is_empty() { "" } else { "," }, source]);
                }
                Volume::Host { path: source.into(), read_only: mount.read_only }
            }
            SourceKind::Local => match known_extension(&target).or_else(|| known_extension(source))
            {
                Some(extension) if WRITABLE_EXTENSIONS.contains(&extension.as_str()) => {
                    self.notes.add(format!(
                        "{location} {source}: ignored: a writable volume must be a directory, \
                         not a file. Mount the directory of {target}"
                    ));
                    return;
                }
                Some(_) => self.file(source),
                None => {
                    self.shared.push(source.into());
                    self.notes.list(Topic::ReplacedByVolume, item);
                    Volume::Persistent
                }
            },
        };
        if volume == Volume::Persistent && mount.read_only {
            let reason = "Only a host path can be mounted read-only.";
            self.notes.ignore(format!("{location} {source}:ro"), reason);
        }
        self.volumes.insert(target, volume);
    }

    /// Mounts a configuration file from a secret.
    fn file(&mut self, source: &str) -> Volume {
        let (key, stored) = self.secret(source);
        let create = Operation::CreateSecret { secret: stored, file: Some(source.to_string()) };
        self.notes.list(Topic::RequiredSecrets, format!("`{create}`"));
        Volume::Secret(key)
    }
}

/// Adds notes for volumes that cannot be shared.
pub(crate) fn note_volume_problems(drafts: &[AppDraft], notes: &mut Notes) {
    let mut users: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for draft in drafts {
        for volume in draft.shared.iter().filter(|volume| !volume.is_empty()) {
            if draft.instances.is_some_and(|count| count > 1) {
                notes.list(Topic::Shared, format!("{volume} of the replicas of {}", draft.name));
            }
            users.entry(volume).or_default().insert(&draft.name);
        }
    }
    for (volume, names) in users.into_iter().filter(|(_, names)| names.len() > 1) {
        let names: Vec<&str> = names.into_iter().collect();
        notes.list(Topic::Shared, format!("{volume} of {}", names.join(" and ")));
    }
}

/// Normalizes an absolute path. Returns `None` if the path is relative or is the root.
fn absolute(path: &str) -> Option<String> {
    let path = path.trim().strip_prefix('/')?;
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    (!parts.is_empty()).then(|| format!("/{}", parts.join("/")))
}

/// Returns a known file extension, or `None` for a directory.
pub(crate) fn known_extension(path: &str) -> Option<String> {
    let name = path.rsplit(['/', '\\']).next().unwrap_or(path);
    if name == ".config" {
        return None;
    }
    // Matches names such as Caddyfile and Dockerfile.
    if name.ends_with("file") && name.starts_with(char::is_uppercase) {
        return Some("file".into());
    }
    let (_, extension) = name.rsplit_once('.')?;
    let extension = extension.to_ascii_lowercase();
    let is_known = CONFIG_EXTENSIONS.contains(&extension.as_str())
        || WRITABLE_EXTENSIONS.contains(&extension.as_str());
    is_known.then_some(extension)
}
