//! Translates volumes: host directories, named volumes, and files that must be uploaded as secrets.

use crate::amounts::flag;
use crate::app::{AppDraft, Volume};
use crate::error::TranslateError;
use crate::ids;
use crate::mentions::has_data;
use crate::notes::{Notes, Topic};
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
const WRITABLE_EXTENSIONS: [&str; 4] = ["db", "log", "sqlite", "sqlite3"];

/// A mount as specified by `--volume`, `--mount` or a Compose file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mount {
    /// A path or a volume name. Empty for an anonymous volume.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    /// Set for a tmpfs mount, with options such as `size=64m`.
    pub tmpfs: Option<String>,
}

/// The kind of a mount's source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SourceKind {
    /// An absolute host path.
    Host,
    /// A path on the author's computer: relative, in a home directory, or a Windows path.
    Local,
    Named,
}

impl Mount {
    /// Parses the short syntax: `SOURCE:TARGET:OPTIONS`, `SOURCE:TARGET` or `TARGET`.
    pub(crate) fn short(text: &str) -> Mount {
        let (source, rest) = split_source(text);
        let Some(rest) = rest else {
            return Mount { target: source.into(), ..Mount::default() };
        };
        let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
        let read_only = options.split(',').any(|option| option == "ro");
        Mount { source: source.into(), target: target.into(), read_only, ..Mount::default() }
    }

    /// Parses the `--mount` syntax, such as `type=bind,source=/a,target=/b,readonly`.
    pub(crate) fn long(text: &str) -> Mount {
        let mut mount = Mount::default();
        for part in text.split(',') {
            let (key, value) = part.trim().split_once('=').unwrap_or((part.trim(), ""));
            match key {
                "type" if value == "tmpfs" => drop(mount.tmpfs.get_or_insert_default()),
                "tmpfs-size" => mount.tmpfs = Some(format!("size={value}")),
                "source" | "src" => mount.source = value.into(),
                "target" | "dst" | "destination" => mount.target = value.into(),
                "readonly" | "ro" => mount.read_only = flag(value).unwrap_or(true),
                _ => {}
            }
        }
        mount
    }

    fn source_kind(&self) -> SourceKind {
        let source = self.source.as_str();
        let bytes = source.as_bytes();
        let drive = bytes.get(1) == Some(&b':') && source.starts_with(|c: char| c.is_alphabetic());
        // Only the author's shell can expand `$PWD` and similar.
        let has_placeholder = source.contains(['$', '`', '<', '%']);
        if drive
            || has_placeholder
            || source.starts_with(['.', '~', '\\'])
            || source.starts_with("//")
        {
            SourceKind::Local
        } else if source.starts_with('/') {
            SourceKind::Host
        } else if source.contains(['/', '\\']) {
            SourceKind::Local
        } else {
            SourceKind::Named
        }
    }
}

/// Splits a mount at the colon after its source, skipping the colon of a drive letter (`C:\data`).
fn split_source(text: &str) -> (&str, Option<&str>) {
    let drive = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && (text[1..].starts_with(":\\") || text[1..].starts_with(":/"))
        && text[2..].contains(':');
    let from = if drive { 2 } else { 0 };
    match text[from..].find(':') {
        Some(colon) => (&text[..from + colon], Some(&text[from + colon + 1..])),
        None => (text, None),
    }
}

impl AppDraft {
    pub(crate) fn mount(&mut self, mount: &Mount, location: &str) -> Result<(), TranslateError> {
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
        if self.skip_irrelevant_mount(source, location) {
            return Ok(());
        }
        let item = format!("{source} of {}", self.name);
        let volume = match mount.source_kind() {
            SourceKind::Named => {
                self.shared.push(source.into());
                Volume::Persistent
            }
            SourceKind::Host => {
                self.notes.list(Topic::HostPaths, item);
                Volume::Host { path: source.into(), read_only: mount.read_only }
            }
            SourceKind::Local => match known_extension(&target).or_else(|| known_extension(source))
            {
                Some(extension) if WRITABLE_EXTENSIONS.contains(&extension.as_str()) => {
                    self.notes.add(format!(
                        "{location} {source}: ignored: a writable volume must be a directory, \
                         not a file. Mount the directory of {target}"
                    ));
                    return Ok(());
                }
                Some(_) => self.file(source),
                None => {
                    self.shared.push(source.into());
                    self.notes.list(Topic::ReplacedByVolume, item);
                    Volume::Persistent
                }
            },
        };
        self.volumes.insert(target, volume);
        Ok(())
    }

    /// Mounts a configuration file from a secret.
    fn file(&mut self, source: &str) -> Volume {
        let (key, stored) = self.secret(source);
        self.notes.list(Topic::RequiredSecrets, format!("`bramble secret put {stored} {source}`"));
        Volume::Secret(key)
    }

    /// Returns whether a host path is meaningless in bramble, and adds a note if so.
    fn skip_irrelevant_mount(&mut self, source: &str, location: &str) -> bool {
        if ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"].contains(&source) {
            self.notes.list(Topic::TimeZone, format!("{source} of {}", self.name));
            return true;
        }
        let socket = source.ends_with("/docker.sock") || source.ends_with("/podman.sock");
        if socket {
            self.notes.add(format!(
                "{location} {source}: ignored: bramble has no Docker daemon, so features of {} \
                 that need it will not work. bramble provides the Marathon API",
                self.name
            ));
        }
        socket
    }
}

/// Adds notes for shared volumes and for databases without a volume.
pub(crate) fn note_volume_problems(drafts: &[AppDraft], notes: &mut Notes) {
    let mut users: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for draft in drafts {
        let is_persistent = |volume: &Volume| !matches!(volume, Volume::Secret(_));
        if has_data(ids::of_image(&draft.image)) && !draft.volumes.values().any(is_persistent) {
            notes.list(Topic::DataNotPersisted, &draft.name);
        }
        for volume in draft.shared.iter().filter(|volume| !volume.is_empty()) {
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
fn known_extension(path: &str) -> Option<String> {
    let name = path.rsplit(['/', '\\']).next().unwrap_or(path);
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
