//! Interprets Marathon's `external` volumes: named volumes, NFS and SMB shares, and files images.

use crate::model::{
    App, BYTES_PER_MIB, Operator, UnreachableStrategy, Volume, VolumeMode, volume_name_error,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The provider of named volumes.
pub const PROVIDER_NAMED: &str = "bramble";
/// The provider of files images: single-layer images whose [`FILES_IMAGE_ENTRY`] is mounted.
pub const PROVIDER_FILES: &str = "files";
/// The provider of the directories that an agent lends to backup tasks. Users cannot name it.
pub const PROVIDER_LOAN: &str = "bramble-loan";
/// The provider of a project's local paths. The node permits them without `allow-host-volumes` if root has
/// bound them there.
pub const PROVIDER_BIND: &str = "bind";
/// The provider of the cluster's read-only Docker socket.
pub const PROVIDER_DOCKER_SOCKET: &str = "docker-socket";
/// A named volume with this suffix holds one file, [`FILE_VOLUME_ENTRY`], which is mounted instead of the
/// volume. No task can then replace the file by a symlink.
pub const FILE_VOLUME_SUFFIX: &str = ".bramble-file";
pub const FILE_VOLUME_ENTRY: &str = "file";
/// The label of a volume that copies a local path of a project, with that path.
pub const VOLUME_LABEL_LOCAL_PATH: &str = "local-path";
/// The repository of files images, which the group of their project follows.
pub const FILES_REPOSITORY: &str = "files.bramble.invalid";
/// The file or directory at the root of a files image.
pub const FILES_IMAGE_ENTRY: &str = "content";
/// The option that names the app's secret with the password of an SMB share.
pub const OPTION_PASSWORD_SECRET: &str = "passwordSecret";
/// The option that keeps an empty named volume from being populated from the image.
pub const OPTION_NO_COPY: &str = "nocopy";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExternalSource<'a> {
    Named(NamedMount<'a>),
    Share(NetworkShare),
    /// The reference of a files image.
    Files(&'a str),
    /// A path on the node.
    Loan(&'a str),
    /// A path on the node.
    Bind(&'a str),
    DockerSocket,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedMount<'a> {
    pub name: &'a str,
    /// The size with which the volume is created; 0 if none is given.
    pub size_bytes: u64,
    pub no_copy: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkShare {
    pub protocol: ShareProtocol,
    /// A host name or an IP address without brackets.
    pub server: String,
    /// Starts with `/`.
    pub path: String,
    /// Mount options, without the server's address.
    pub options: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareProtocol {
    Nfs,
    Smb,
}

/// An invalid `external` object: the field below it, and the problem.
pub type ExternalError = (&'static str, String);

impl Volume {
    /// Returns the source of an external volume, or `None` for any other kind.
    pub fn external_source(&self) -> Option<Result<ExternalSource<'_>, ExternalError>> {
        let Volume::External { name, provider, options, size_mib, .. } = self else { return None };
        let name = name.as_deref().unwrap_or_default();
        let driver = match provider.as_deref() {
            Some("dvdi") => driver_option(options, "driver").unwrap_or("dvdi"),
            provider => provider.unwrap_or(PROVIDER_NAMED),
        };
        // Docker's local driver takes the protocol from its `type` option.
        let kind = driver_option(options, "type").filter(|_| driver == "local").unwrap_or(driver);
        Some(match kind {
            PROVIDER_NAMED | "local" => match volume_name_error(name) {
                Some(error) => Err(("name", error)),
                None => Ok(ExternalSource::Named(NamedMount {
                    name,
                    size_bytes: size_mib.unwrap_or_default().saturating_mul(BYTES_PER_MIB),
                    no_copy: driver_option(options, OPTION_NO_COPY) == Some("true"),
                })),
            },
            PROVIDER_FILES if name.is_empty() => Err(("name", "must name a files image".into())),
            PROVIDER_FILES => Ok(ExternalSource::Files(name)),
            PROVIDER_BIND if !name.starts_with('/') || name.split('/').any(|part| part == "..") => {
                Err(("name", "must be an absolute path without '..' segments".into()))
            }
            PROVIDER_BIND => Ok(ExternalSource::Bind(name)),
            PROVIDER_DOCKER_SOCKET => Ok(ExternalSource::DockerSocket),
            PROVIDER_LOAN => Ok(ExternalSource::Loan(name)),
            _ => NetworkShare::parse(kind, name, options).map(ExternalSource::Share),
        })
    }

    pub fn is_docker_socket(&self) -> bool {
        matches!(self, Volume::External { provider: Some(provider), .. } if provider == PROVIDER_DOCKER_SOCKET)
    }

    fn is_writable_external(&self) -> bool {
        matches!(self, Volume::External { mode: VolumeMode::ReadWrite, .. })
    }
}

/// Returns an option, with or without the prefix of Marathon's `dvdi` provider.
pub fn driver_option<'a>(options: &'a BTreeMap<String, String>, key: &str) -> Option<&'a str> {
    options.get(key).or_else(|| options.get(&format!("dvdi/{key}"))).map(String::as_str)
}

impl NetworkShare {
    /// Parses the `device` and `o` options of Docker's local driver. Without `device`, the name is
    /// `SERVER/PATH`, as for the netshare plugin.
    ///
    /// # Errors
    /// The protocol is not supported, or the server or the path is missing.
    pub fn parse(
        kind: &str,
        name: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<Self, ExternalError> {
        let (protocol, example) = match kind {
            "nfs" | "nfs4" => (ShareProtocol::Nfs, "nas.local:/export"),
            "smb" | "smb3" | "cifs" => (ShareProtocol::Smb, "//nas.local/share"),
            _ => {
                let message = format!(
                    "the volume driver '{kind}' is not supported; use the provider \
                     {PROVIDER_NAMED} for a named volume, or nfs or smb"
                );
                return Err(("provider", message));
            }
        };
        let mut device = driver_option(options, "device").unwrap_or(name).to_string();
        if protocol == ShareProtocol::Smb && device.starts_with(r"\\") {
            device = device.replace('\\', "/");
        }
        let location = device.strip_prefix("//").unwrap_or(&device);
        let (host, path) = location.split_at(location.find('/').unwrap_or(location.len()));
        let mut server = host.trim_end_matches(':');
        let mut mount_options = Vec::new();
        for entry in split_mount_options(driver_option(options, "o").unwrap_or_default()) {
            match entry.strip_prefix("addr=").or_else(|| entry.strip_prefix("ip=")) {
                Some(address) => server = address,
                None if entry.is_empty() => {}
                None => mount_options.push(entry.to_string()),
            }
        }
        let server = server.trim_start_matches('[').trim_end_matches(']');
        let is_host = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
        if server.is_empty() || path.is_empty() || !server.chars().all(is_host) {
            let message = format!("device must name the server and the path, such as {example}");
            return Err(("options", message));
        }
        if mount_options.iter().map(String::as_str).chain([path]).any(|text| text.contains('\0')) {
            return Err(("options", "must not contain NUL characters".into()));
        }
        Ok(Self { protocol, server: server.into(), path: path.into(), options: mount_options })
    }

    /// Returns the value of a mount option.
    pub fn option(&self, key: &str) -> Option<&str> {
        self.options.iter().find_map(|entry| entry.strip_prefix(key)?.strip_prefix('='))
    }

    /// Returns the password in the mount options, with its commas unescaped.
    pub fn password(&self) -> Option<String> {
        self.options
            .iter()
            .find_map(|entry| password_option(entry))
            .map(|text| text.replace(",,", ","))
    }

    /// Describes a mount option that only a mount helper on the host could interpret.
    pub fn unsupported_option(&self) -> Option<&'static str> {
        self.option("credentials").or(self.option("cred")).map(|_| {
            "credentials=FILE is not supported, because nodes do not have that file. Use \
             username=USER with a password or a secret"
        })
    }

    /// Returns the share as `mount` writes it.
    pub fn device(&self) -> String {
        let Self { server, path, .. } = self;
        match self.protocol {
            ShareProtocol::Nfs if server.contains(':') => format!("[{server}]:{path}"),
            ShareProtocol::Nfs => format!("{server}:{path}"),
            ShareProtocol::Smb => format!("//{server}{path}"),
        }
    }
}

/// Returns the value of a mount option if it is a password, in either of the kernel's spellings.
pub fn password_option(entry: &str) -> Option<&str> {
    entry.strip_prefix("password=").or_else(|| entry.strip_prefix("pass="))
}

/// Splits mount options at their commas. In a password, two commas stand for one, as in the kernel.
pub fn split_mount_options(text: &str) -> Vec<&str> {
    let (mut entries, mut rest) = (Vec::new(), text.trim_start());
    while !rest.is_empty() {
        let end = if password_option(rest).is_some() {
            rest.replace(",,", "__").find(',')
        } else {
            rest.find(',')
        };
        let (entry, others) = rest.split_at(end.unwrap_or(rest.len()));
        entries.push(entry.trim_end());
        rest = others.strip_prefix(',').unwrap_or(others).trim_start();
    }
    entries
}

impl App {
    fn external_sources(&self) -> impl Iterator<Item = (&Volume, ExternalSource<'_>)> {
        let volumes = self.container.iter().flat_map(|container| &container.volumes);
        volumes.filter_map(|volume| Some((volume, volume.external_source()?.ok()?)))
    }

    pub fn named_mounts(&self) -> impl Iterator<Item = NamedMount<'_>> {
        self.external_sources().filter_map(|(_, source)| match source {
            ExternalSource::Named(mount) => Some(mount),
            _ => None,
        })
    }

    /// Returns the names of the named volumes that the app mounts writable.
    pub fn written_volumes(&self) -> impl Iterator<Item = &str> {
        self.external_sources().filter_map(|(volume, source)| match source {
            ExternalSource::Named(mount) if volume.is_writable_external() => Some(mount.name),
            _ => None,
        })
    }

    pub fn files_images(&self) -> impl Iterator<Item = &str> {
        self.external_sources().filter_map(|(_, source)| match source {
            ExternalSource::Files(reference) => Some(reference),
            _ => None,
        })
    }

    pub fn bound_paths(&self) -> impl Iterator<Item = &str> {
        self.external_sources().filter_map(|(_, source)| match source {
            ExternalSource::Bind(path) => Some(path),
            _ => None,
        })
    }

    pub fn written_bound_paths(&self) -> impl Iterator<Item = &str> {
        self.external_sources().filter_map(|(volume, source)| match source {
            ExternalSource::Bind(path) if volume.is_writable_external() => Some(path),
            _ => None,
        })
    }

    /// Returns the node that a `hostname IS` constraint names.
    pub fn pinned_node(&self) -> Option<&str> {
        let mut pins = self
            .constraints
            .iter()
            .filter(|rule| rule.field == "hostname" && rule.operator == Operator::Is);
        pins.next()?.value.as_deref()
    }

    /// Returns whether a constraint allows only this node. Compose's `node.hostname == NAME` uses `LIKE`.
    pub fn is_confined_to(&self, node: &str) -> bool {
        self.confining_names().any(|name| name == node)
    }

    /// Returns the only node that a constraint allows.
    pub fn confined_node(&self) -> Option<String> {
        self.confining_names().find(|name| !name.contains(['|', '*', '+', '?', '[']))
    }

    fn confining_names(&self) -> impl Iterator<Item = String> {
        let rules = self.constraints.iter();
        let rules = rules.filter(|rule| matches!(rule.field.as_str(), "hostname" | "@hostname"));
        rules.filter_map(|rule| match rule.operator {
            Operator::Is | Operator::Cluster => rule.value.clone(),
            Operator::Like => Some(rule.value.as_ref()?.replace("\\.", ".")),
            _ => None,
        })
    }

    pub fn mounts_docker_socket(&self) -> bool {
        self.container.iter().flat_map(|container| &container.volumes).any(Volume::is_docker_socket)
    }

    pub fn has_external_volumes(&self) -> bool {
        self.external_sources().next().is_some()
    }

    /// Whether the app's tasks can run only on the node that holds their data.
    pub fn has_local_data(&self) -> bool {
        self.is_resident() || self.named_mounts().next().is_some()
    }

    /// Whether the app writes to a named volume or a share.
    pub fn writes_shared_data(&self) -> bool {
        self.external_sources().any(|(volume, source)| {
            volume.is_writable_external()
                && !matches!(source, ExternalSource::Files(_) | ExternalSource::DockerSocket)
        })
    }

    /// Whether an old task must exit before its replacement starts, because both write the same
    /// data. An app opts out with a `maximumOverCapacity` above 0.
    pub fn stops_before_start(&self) -> bool {
        self.upgrade.max_over_ppm == 0 && self.writes_shared_data()
    }

    /// Whether a task on an unreachable node may be replaced only after its lease has expired.
    pub fn is_fenced(&self) -> bool {
        let may_move = self.unreachable != UnreachableStrategy::Disabled && !self.has_local_data();
        self.is_singleton()
            || (may_move && self.writes_shared_data() && self.bound_paths().next().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(kind: &str, name: &str, options: &[(&str, &str)]) -> Result<String, ExternalError> {
        let options = options.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        let share = NetworkShare::parse(kind, name, &options)?;
        Ok(format!("{} {}", share.device(), share.options.join(",")))
    }

    #[test]
    fn shares_are_read_as_docker_and_netshare_write_them() {
        let docker = [("device", ":/data"), ("o", "addr=10.0.0.5,nolock, soft")];
        assert_eq!(share("nfs", "v", &docker).unwrap(), "10.0.0.5:/data nolock,soft");
        let prefixed = [("dvdi/device", "[fd00::1]:/a/b")];
        assert_eq!(share("nfs4", "v", &prefixed).unwrap(), "[fd00::1]:/a/b ");
        assert_eq!(share("nfs", "nas/media", &[]).unwrap(), "nas:/media ");
        let smb = [("device", "//nas/my files"), ("o", "username=me")];
        assert_eq!(share("cifs", "v", &smb).unwrap(), "//nas/my files username=me");
    }

    #[test]
    fn a_password_can_contain_commas() {
        let entries = split_mount_options("a,, password=x,,y,,,b");
        assert_eq!(entries, ["a", "", "password=x,,y,,", "b"]);
    }

    #[test]
    fn incomplete_shares_and_other_drivers_are_rejected() {
        assert_eq!(share("nfs", "v", &[("device", ":/data")]).unwrap_err().0, "options");
        assert_eq!(share("cifs", "v", &[("device", "//nas")]).unwrap_err().0, "options");
        assert_eq!(share("nfs", "a,b=c/d", &[]).unwrap_err().0, "options");
        assert_eq!(share("rexray", "v", &[]).unwrap_err().0, "provider");
    }
}
