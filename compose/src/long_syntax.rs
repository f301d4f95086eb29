//! Service keys that have both a short syntax, as in `docker run`, and a long syntax.

use crate::amounts::flag;
use crate::app::{AppDraft, EnvValue, Volume};
use crate::error::TranslateError;
use crate::file::ComposeFile;
use crate::mount::Mount;
use crate::notes::Topic;
use crate::yaml::{Node, text};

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
            None => Mount::short(text(volume, location)?),
            Some(_) => long_mount(volume, location)?,
        };
        // A named volume may be a bind mount of a host directory.
        let options = file.shared("volumes", &mount.source).and_then(|v| v.get("driver_opts"));
        let option = |key: &str| options.and_then(|options| options.get(key)?.text());
        let driver = file.shared("volumes", &mount.source).and_then(|it| it.get("driver")?.text());
        if driver.is_some_and(|driver| driver != "local") {
            let location = format!("volumes.{}.driver", mount.source);
            self.notes.ignore(location, "Each instance gets its own local volumes.");
        }
        if options.is_some() && option("device").is_none() {
            let location = format!("volumes.{}.driver_opts", mount.source);
            self.notes.ignore(location, "Only the options of a bind mount are supported.");
        }
        if let Some(device) = option("device") {
            if option("o").is_some_and(|o| o.split(',').any(|o| ["bind", "rbind"].contains(&o))) {
                mount.source = device.into();
            } else {
                self.notes.add(format!(
                    "{location}: bramble does not mount {device}. Mount it on the host and use \
                     that directory as hostPath"
                ));
            }
        }
        self.mount(&mount, location)
    }

    /// Translates `secrets` and `configs` into files stored as cluster secrets.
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
        let (key, stored) = self.secret(source);
        let definition = file.shared(kind, source);
        let from = definition.and_then(|definition| definition.get("file")?.text());
        let content = definition.is_some_and(|definition| definition.get("content").is_some());
        let hint = match from {
            Some(path) => format!("`bramble secret put {stored} {path}`"),
            None if content => {
                format!("`bramble secret put {stored}` with {kind}.{source}.content")
            }
            None => format!("`bramble secret put {stored}`"),
        };
        self.notes.list(Topic::RequiredSecrets, hint);
        self.volumes.insert(target, Volume::Secret(key));
        Ok(())
    }

    /// Replaces variables such as `PASSWORD_FILE=/run/secrets/x` with `PASSWORD`, set to the
    /// secret's value. Many images accept both forms. The variable is more reliable here, because
    /// only the task's initial user can read the file, and these images switch to another user.
    pub(crate) fn secrets_as_variables(&mut self) {
        for (name, setting) in std::mem::take(&mut self.env) {
            let path = match &setting {
                EnvValue::Text(path) => path.as_str(),
                EnvValue::Secret(_) => "",
            };
            let base_name = name.strip_suffix("_FILE").or_else(|| name.strip_prefix("FILE__"));
            let base_name = base_name.map(|base_name| base_name.trim_end_matches('_'));
            let (name, setting) = match (base_name, self.volumes.get(path)) {
                (Some(base_name), Some(Volume::Secret(key))) if !base_name.is_empty() => {
                    self.notes.add(format!(
                        "{name} of {}: replaced by {base_name}, set to the secret's value. \
                         Store the secret without a trailing newline",
                        self.name
                    ));
                    (base_name.to_string(), EnvValue::Secret(key.clone()))
                }
                _ => (name, setting),
            };
            self.env.insert(name, setting);
        }
    }
}

fn long_mount(volume: &Node, location: &str) -> Result<Mount, TranslateError> {
    let get = |key: &str| volume.get(key).and_then(Node::text);
    let source = get("source").unwrap_or_default();
    let source = match get("type") {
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
        tmpfs: (get("type") == Some("tmpfs")).then(|| option("size").unwrap_or_default()),
    })
}
