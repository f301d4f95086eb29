//! Service keys that have both a short syntax, as in `docker run`, and a long syntax.

use crate::draft::app::{AppDraft, SecretFile, Volume};
use crate::draft::declaration::{Declaration, PendingMount, SecretUpload, Source};
use crate::draft::file::ComposeFile;
use crate::error::TranslateError;
use crate::notes::Topic;
use crate::syntax::amounts::flag;
use crate::syntax::mount::Mount;
use crate::syntax::yaml::{Node, text};
use bramble_core::remedy::Operation;

/// The directory in which Docker mounts secrets.
const SECRETS: &str = "/run/secrets";

impl AppDraft {
    pub(crate) fn port(&mut self, port: &Node, location: &str) -> Result<(), TranslateError> {
        if port.mapping().is_none() {
            return self.apply_option("publish", text(port, location)?, location);
        }
        let get = |key: &str| port.get(key).and_then(Node::text).unwrap_or_default();
        let host_part = match (get("host_ip"), get("published")) {
            ("", "") => String::new(),
            ("", published) => format!("{published}:"),
            (address, published) if address.contains(':') => format!("[{address}]:{published}:"),
            (address, published) => format!("{address}:{published}:"),
        };
        let protocol = port.get("protocol").and_then(Node::text).unwrap_or("tcp");
        self.apply_option("publish", &format!("{host_part}{}/{protocol}", get("target")), location)
    }

    pub(crate) fn device(&mut self, device: &Node, location: &str) -> Result<(), TranslateError> {
        if device.mapping().is_none() {
            return self.apply_option("device", text(device, location)?, location);
        }
        let get = |key: &str| device.get(key).and_then(Node::text);
        let parts = [get("source"), get("target"), get("permissions")];
        let parts: Vec<&str> = parts.into_iter().flatten().collect();
        self.apply_option("device", &parts.join(":"), location)
    }

    pub(crate) fn volume(
        &mut self,
        volume: &Node,
        location: &str,
        file: &ComposeFile<'_>,
    ) -> Result<(), TranslateError> {
        let mut mount = match volume.mapping() {
            None => Mount::checked_short(text(volume, location)?, location)?,
            Some(_) => long_mount(volume, location)?,
        };
        let declaration = Declaration::of(&mut mount, file)?;
        self.mount_declared(&mount, declaration, location)
    }

    /// Translates a reference to a secret or a config.
    pub(crate) fn secret_file(
        &mut self,
        kind: &str,
        reference: &Node,
        location: &str,
        file: &ComposeFile<'_>,
    ) -> Result<(), TranslateError> {
        let get = |key: &str| reference.get(key).and_then(Node::text);
        let source = reference.text().or_else(|| get("source"));
        let source = source.ok_or_else(|| TranslateError::at(location, "missing source"))?;
        let default_target =
            if kind == "secrets" { format!("{SECRETS}/{source}") } else { format!("/{source}") };
        let target = match get("target") {
            Some(target) if target.starts_with('/') => target.into(),
            Some(target) if kind == "secrets" => format!("{SECRETS}/{target}"),
            Some(target) => format!("/{target}"),
            None => default_target,
        };
        let definition = file.shared(kind, source);
        let setting = |key: &str| Some(definition?.get(key)?.text()?.to_string());
        let value = setting("file").map(Source::Path).or(setting("content").map(Source::Text));
        match value {
            Some(value) if kind == "configs" => {
                let mount =
                    Mount { source: source.into(), target: target.clone(), ..Mount::default() };
                let declaration = Declaration { config: Some(value), ..Declaration::default() };
                let pending = PendingMount { mount, declaration, location: location.into() };
                self.volumes.insert(target, Volume::Pending(Box::new(pending)));
            }
            value => {
                let invalid = |key: &str| {
                    TranslateError::at(
                        &format!("{location}.{key}"),
                        "expected a number, such as 1000 or 0440",
                    )
                };
                let id = |key: &str| {
                    get(key)
                        .map(|text| text.parse::<u32>().map(u64::from).map_err(|_| invalid(key)))
                        .transpose()
                };
                let mode = get("mode")
                    .map(|text| file_mode(text).ok_or_else(|| invalid("mode")))
                    .transpose()?;
                self.secret_files.insert(
                    target.clone(),
                    SecretFile { source: setting("file"), uid: id("uid")?, gid: id("gid")?, mode },
                );
                self.mount_secret(source, target, value);
            }
        }
        Ok(())
    }

    /// Mounts the secret `name`, whose value the input may provide.
    pub(crate) fn mount_secret(&mut self, name: &str, target: String, value: Option<Source>) {
        let (key, stored) = self.secret(name);
        let create = |file| Operation::CreateSecret { secret: stored.clone(), file };
        let hint = match &value {
            Some(Source::Path(path)) => format!("`{}`", create(Some(path.clone()))),
            Some(Source::Text(_)) => format!("`{}` with the content of {name}", create(None)),
            None => format!("`{}`", create(None)),
        };
        match value {
            Some(source) => {
                let upload = SecretUpload { name: stored, source };
                self.secret_uploads.push((upload, hint));
            }
            None => self.notes.list(Topic::RequiredSecrets, hint),
        }
        self.volumes.insert(target, Volume::Secret(key));
    }
}

/// Parses a mode as YAML 1.1 does: it is octal if it starts with 0.
fn file_mode(text: &str) -> Option<u32> {
    match text.strip_prefix('0').filter(|digits| !digits.is_empty()) {
        Some(digits) => u32::from_str_radix(digits.trim_start_matches('o'), 8).ok(),
        None => text.parse().ok(),
    }
}

fn long_mount(volume: &Node, location: &str) -> Result<Mount, TranslateError> {
    let get = |key: &str| volume.get(key).and_then(Node::text);
    let source = get("source").unwrap_or_default();
    let source = match get("type") {
        Some("bind") if source.is_empty() => {
            return Err(crate::syntax::mount::empty_source(
                location,
                get("target").unwrap_or_default(),
            ));
        }
        // Unlike in the short syntax, a bare name is a path here.
        Some("bind") if !source.contains(['/', '\\']) && !source.starts_with(['.', '~']) => {
            format!("./{source}")
        }
        None | Some("bind" | "volume" | "tmpfs") => source.into(),
        Some(other) => {
            let problem = format!("the type {other} is not supported: use volume, bind or tmpfs");
            return Err(TranslateError::at(location, problem));
        }
    };
    let option = |key: &str| Some(format!("{key}={}", volume.get("tmpfs")?.get(key)?.text()?));
    Ok(Mount {
        source,
        target: get("target").unwrap_or_default().into(),
        read_only: get("read_only").and_then(flag) == Some(true),
        no_copy: volume.get("volume").and_then(|options| flag(options.get("nocopy")?.text()?))
            == Some(true),
        tmpfs: (get("type") == Some("tmpfs")).then(|| option("size").unwrap_or_default()),
        must_exist: volume
            .get("bind")
            .and_then(|options| flag(options.get("create_host_path")?.text()?))
            == Some(false),
        propagation: None,
    })
}
