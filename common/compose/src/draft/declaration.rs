//! The top-level volume, secret and config declarations of a Compose file.

use crate::draft::file::ComposeFile;
use crate::error::TranslateError;
use crate::syntax::amounts::flag;
use crate::syntax::mount::Mount;
use crate::syntax::yaml::{Node, text};
use bramble_core::model::ReplicationOptions;
use bramble_core::units::parse_size;
use bramble_protocol::secret::SECRET_BYTES_MAX;
use std::collections::BTreeMap;

/// The keys of a volume's `x-bramble`.
const SETTINGS: [&str; 5] = ["size", "copies", "interval", "failover", "failover_after"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretUpload {
    pub name: String,
    pub source: Source,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Relative to the project directory, unless it is absolute.
    Path(String),
    Text(String),
}

impl Source {
    /// Returns the key under which the image with these files is recorded.
    pub fn key(&self) -> String {
        match self {
            Source::Path(path) => path.clone(),
            Source::Text(text) => format!("content:{text}"),
        }
    }
}

impl SecretUpload {
    /// Returns the secret's value, given the bytes of its source.
    ///
    /// # Errors
    /// The value is empty or too large.
    pub fn value(&self, bytes: Vec<u8>) -> Result<Vec<u8>, TranslateError> {
        if (1..=SECRET_BYTES_MAX).contains(&bytes.len()) {
            return Ok(bytes);
        }
        let problem =
            format!("the value has {} bytes, but must have 1 to {SECRET_BYTES_MAX}", bytes.len());
        Err(TranslateError::at(&format!("secret {}", self.name), problem))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingMount {
    pub mount: Mount,
    pub declaration: Declaration,
    pub location: String,
}

impl PendingMount {
    /// Returns the name in the cluster of a named volume.
    pub(crate) fn volume_name(&self) -> String {
        let generated = || format!("{}{}", self.declaration.prefix, self.mount.source);
        self.declaration.name.clone().unwrap_or_else(generated)
    }
}

/// The top-level declaration of a mount's volume or config.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Declaration {
    /// The prefix of the project's volume names. Empty for `docker run`.
    pub prefix: String,
    /// The name that replaces the generated one.
    pub name: Option<String>,
    pub external: bool,
    pub driver: Option<String>,
    pub driver_options: BTreeMap<String, String>,
    pub settings: BTreeMap<String, String>,
    /// Set if the mount is a config.
    pub config: Option<Source>,
}

impl Declaration {
    /// Reads the declaration of a mount's volume. A volume that is a bind mount changes the mount's
    /// source.
    pub(crate) fn of(mount: &mut Mount, file: &ComposeFile<'_>) -> Result<Self, TranslateError> {
        let mut declaration = Self { prefix: format!("{}_", file.prefix), ..Self::default() };
        let Some(node) = file.shared("volumes", &mount.source) else { return Ok(declaration) };
        let location = format!("volumes.{}", mount.source);
        let table = |key: &str| -> Result<BTreeMap<String, String>, TranslateError> {
            let location = format!("{location}.{key}");
            let entries =
                node.get(key).filter(|entries| entries.value != crate::syntax::yaml::Value::Null);
            let entries =
                entries.map(|entries| entries.mapping().ok_or("expected a mapping")).transpose();
            let entries = entries.map_err(|problem| TranslateError::at(&location, problem))?;
            let pair =
                |(key, value): &(String, Node)| Ok((key.clone(), text(value, &location)?.into()));
            entries.unwrap_or_default().iter().map(pair).collect()
        };
        let external = node.get("external");
        let name = node.get("name").or(external.and_then(|external| external.get("name")));
        declaration.external = external.is_some_and(|external| {
            external.mapping().is_some() || external.text().and_then(flag) == Some(true)
        });
        declaration.name = name.and_then(Node::text).map(str::to_string);
        declaration.name = declaration.name.or(declaration.external.then(|| mount.source.clone()));
        declaration.driver = node.get("driver").and_then(Node::text).map(str::to_string);
        (declaration.driver_options, declaration.settings) =
            (table("driver_opts")?, table("x-bramble")?);
        check_settings(&declaration.settings, &format!("{location}.x-bramble"))?;
        let options = &declaration.driver_options;
        let is_bind =
            options.get("o").is_some_and(|o| o.split(',').any(|option| option.ends_with("bind")));
        match (options.get("device"), options.get("type").map(String::as_str)) {
            (Some(device), _) if is_bind => mount.source.clone_from(device),
            (_, Some("tmpfs")) => mount.tmpfs = Some(options.get("o").cloned().unwrap_or_default()),
            _ => {}
        }
        Ok(declaration)
    }

    /// Returns the protocol if the volume is not stored by bramble.
    pub(crate) fn protocol(&self) -> Option<&str> {
        let driver = self.driver.as_deref().filter(|driver| *driver != "local");
        driver.or(self.driver_options.get("type").map(String::as_str))
    }
}

fn check_settings(
    settings: &BTreeMap<String, String>,
    location: &str,
) -> Result<(), TranslateError> {
    let reject =
        |key: &str, problem: &str| Err(TranslateError::at(&format!("{location}.{key}"), problem));
    if let Some(key) = settings.keys().find(|key| !SETTINGS.contains(&key.as_str())) {
        return reject(key, &format!("unknown key: use {}", SETTINGS.join(", ")));
    }
    let get = |key: &str| settings.get(key).map(String::as_str);
    let options = ReplicationOptions {
        copies: get("copies").map(|copies| copies.parse().unwrap_or(0)),
        interval: get("interval"),
        failover: get("failover"),
        failover_after: get("failover_after"),
    };
    match (options.apply(None), get("size").map(parse_size)) {
        (Err((key, problem)), _) => reject(key, &problem),
        (_, Some(None)) => reject("size", "must be a size such as 500M or 2G"),
        (Ok(Some(_)), None) => reject("size", "is required for a replicated volume, such as 2G"),
        _ => Ok(()),
    }
}
