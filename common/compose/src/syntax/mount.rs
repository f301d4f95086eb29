//! Parses the syntaxes of a mount.

use crate::error::TranslateError;
use crate::syntax::amounts::flag;

/// A mount as specified by `--volume`, `--mount` or a Compose file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mount {
    /// A path or a volume name. Empty for an anonymous volume.
    pub source: String,
    pub target: String,
    pub read_only: bool,
    /// Whether an empty volume stays empty instead of getting the image's files.
    pub no_copy: bool,
    /// Set for a tmpfs mount, with options such as `size=64m`.
    pub tmpfs: Option<String>,
    /// Whether a missing source is an error instead of being created.
    pub must_exist: bool,
    /// A propagation mode other than the default.
    pub propagation: Option<String>,
}

/// The kind of a mount's source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SourceKind {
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
        let has = |name: &str| options.split(',').any(|option| option == name);
        let (read_only, no_copy) = (has("ro"), has("nocopy"));
        let propagation = ["shared", "rshared", "slave", "rslave"]
            .into_iter()
            .find(|mode| has(mode))
            .map(str::to_string);
        Mount {
            source: source.into(),
            target: target.into(),
            read_only,
            no_copy,
            tmpfs: None,
            must_exist: false,
            propagation,
        }
    }

    /// Like [`Mount::short`], but an empty source does not select an anonymous volume.
    pub(crate) fn checked_short(text: &str, location: &str) -> Result<Mount, TranslateError> {
        match text.strip_prefix(':') {
            Some(_) => Err(empty_source(location, text)),
            None => Ok(Mount::short(text)),
        }
    }

    /// Parses the `--mount` syntax, such as `type=bind,source=/a,target=/b,readonly`.
    pub(crate) fn long(text: &str) -> Mount {
        let mut mount = Mount::default();
        for part in text.split(',') {
            let (key, value) = part.trim().split_once('=').unwrap_or((part.trim(), ""));
            match key {
                "type" if value == "tmpfs" => drop(mount.tmpfs.get_or_insert_default()),
                "type" if value == "bind" => mount.must_exist = !text.contains("bind-create-src"),
                "tmpfs-size" => mount.tmpfs = Some(format!("size={value}")),
                "source" | "src" => mount.source = value.into(),
                "target" | "dst" | "destination" => mount.target = value.into(),
                "readonly" | "ro" => mount.read_only = flag(value).unwrap_or(true),
                "bind-propagation" if !value.ends_with("private") => {
                    mount.propagation = Some(value.into())
                }
                "volume-nocopy" => mount.no_copy = flag(value).unwrap_or(true),
                _ => {}
            }
        }
        mount
    }

    pub(crate) fn source_kind(&self) -> SourceKind {
        let source = self.source.as_str();
        // Only the author's shell can expand `$PWD` and similar.
        let has_placeholder = source.contains(['$', '`', '<', '%']);
        if has_drive(source)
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

pub(crate) fn empty_source(location: &str, mount: &str) -> TranslateError {
    let problem =
        format!("the source of {mount:?} is empty. If it comes from a variable, set that variable");
    TranslateError::at(location, problem)
}

/// Returns whether a path starts with a Windows drive letter.
pub(crate) fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic())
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
