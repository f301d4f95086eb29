//! Stored secrets, and the per-master encrypted copies of the data key.
//!
//! No type here can hold a plaintext value; only masters and agents encrypt and decrypt.

use super::{
    App, EnvValue, NodeId, OPTION_PASSWORD_SECRET, Pod, PodContainer, State, TaskSpec, Time,
    Volume, VolumeSource, driver_option,
};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;

/// Maximum length of a secret name in bytes.
pub const SECRET_NAME_BYTES_MAX: u32 = 255;

/// Encrypted bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Sealed(pub Vec<u8>);

impl fmt::Debug for Sealed {
    /// Shows only the size: the bytes themselves are useless in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed({} bytes)", self.0.len())
    }
}

impl Serialize for Sealed {
    /// Serializes as a byte string, because a list of numbers would take twice the space.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Sealed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        bytes(deserializer).map(Sealed)
    }
}

/// Deserializes a byte string, for types that wrap one.
///
/// # Errors
/// The value is not a byte string.
pub fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    struct Bytes;
    impl<'de> Visitor<'de> for Bytes {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a string of bytes")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }

        fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
            Ok(bytes)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<u8>, A::Error> {
            let mut all = Vec::new();
            while let Some(byte) = items.next_element()? {
                all.push(byte);
            }
            Ok(all)
        }
    }
    deserializer.deserialize_byte_buf(Bytes)
}

/// The key that encrypts all secrets, with a copy for each master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKey {
    /// Distinguishes this key from earlier and later ones.
    pub id: String,
    /// The key itself, encrypted separately for each master.
    pub copies: BTreeMap<NodeId, Sealed>,
}

/// A secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRecord {
    /// Encrypted with the data key.
    pub value: Sealed,
    /// Starts at 1 and is incremented whenever the value is replaced.
    pub version: u64,
    pub created_at: Time,
    pub changed_at: Time,
    /// Whether the cluster stores it for itself, such as the key of a CA.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_internal: bool,
}

/// A secret as one task uses it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSecret {
    /// Name of the secret.
    pub source: String,
    pub usage: SecretUse,
    /// The value, encrypted with the agent's own key. `None` until the agent has it, or if the
    /// secret did not exist when the assignment was sent.
    pub value: Option<Sealed>,
}

/// How a secret is delivered to a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecretUse {
    /// As the environment variable with this name.
    Env(String),
    /// As the file at this path in the container.
    File(String),
    /// Not delivered to the task. The agent uses the secret to pull the image.
    PullConfig,
    /// Not delivered to the task. The password of the SMB share at this path in the container.
    SharePassword(String),
}

/// Returns a secret name without its leading `/`, or `None` if the name is invalid.
pub fn secret_name(text: &str) -> Option<&str> {
    let name = text.strip_prefix('/').unwrap_or(text);
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let part = |part: &str| !matches!(part, "" | "." | "..") && part.chars().all(is_allowed);
    (name.len() <= SECRET_NAME_BYTES_MAX as usize && name.split('/').all(part)).then_some(name)
}

impl App {
    /// Returns the secrets of this app's tasks, without their values. For a pod, returns those of
    /// all its containers.
    pub fn task_secrets(&self) -> Vec<TaskSecret> {
        if let Some(pod) = &self.pod {
            let containers = pod.containers.iter();
            return containers
                .flat_map(|container| self.container_secrets(pod, container))
                .collect();
        }
        let volumes = self.container.iter().flat_map(|c| &c.volumes);
        let files = volumes.filter_map(|volume| match volume {
            Volume::Secret { container_path, secret } => Some((container_path, secret)),
            _ => None,
        });
        let docker = self.container.as_ref().and_then(|c| c.docker.as_ref());
        let pull = docker.and_then(|docker| docker.pull_config_secret.as_ref());
        let mut secrets = self.secrets_for(&self.env, files, pull);
        for volume in self.container.iter().flat_map(|c| &c.volumes) {
            if let Volume::External { container_path, options, .. } = volume
                && let Some(name) = driver_option(options, OPTION_PASSWORD_SECRET)
            {
                secrets.push(self.secret(name, SecretUse::SharePassword(container_path.clone())));
            }
        }
        secrets
    }

    /// The secrets that one container of this pod gets, without their values.
    pub fn container_secrets(&self, pod: &Pod, container: &PodContainer) -> Vec<TaskSecret> {
        // The container's variables override the pod's.
        let mut env = self.env.clone();
        env.extend(container.environment.clone());
        let mounts = container.volume_mounts.iter();
        let files = mounts.filter_map(|mount| match &pod.volume(&mount.name)?.source {
            VolumeSource::Secret(secret) => Some((&mount.mount_path, secret)),
            _ => None,
        });
        let pull = container.image.as_ref().and_then(|image| image.pull_config_secret.as_ref());
        self.secrets_for(&env, files, pull)
    }

    /// Resolves a secret reference. A name that the app does not define (which validation rejects)
    /// refers to the secret with that name.
    pub(crate) fn secret(&self, name: &str, usage: SecretUse) -> TaskSecret {
        let source = self.secrets.get(name).map_or(name, String::as_str);
        TaskSecret { source: secret_name(source).unwrap_or(source).to_string(), usage, value: None }
    }

    fn secrets_for<'a>(
        &self,
        env: &BTreeMap<String, EnvValue>,
        files: impl Iterator<Item = (&'a String, &'a String)>,
        pull: Option<&String>,
    ) -> Vec<TaskSecret> {
        let secret = |name: &String, usage: SecretUse| self.secret(name, usage);
        let variables = env.iter().filter_map(|(variable, value)| match value {
            EnvValue::Secret(name) => Some(secret(name, SecretUse::Env(variable.clone()))),
            EnvValue::Plain(_) => None,
        });
        let files = files.map(|(path, name)| secret(name, SecretUse::File(path.clone())));
        let pull = pull.map(|name| secret(name, SecretUse::PullConfig));
        variables.chain(files).chain(pull).collect()
    }
}

impl TaskSpec {
    /// Returns every secret in this specification, including those of a pod's containers.
    pub fn secrets_mut(&mut self) -> impl Iterator<Item = &mut TaskSecret> {
        let pod_secrets = self.pod.iter_mut().flat_map(|container| &mut container.spec.secrets);
        self.secrets.iter_mut().chain(pod_secrets)
    }

    /// Like [`TaskSpec::secrets_mut`], read only.
    pub fn all_secrets(&self) -> impl Iterator<Item = &TaskSecret> {
        self.secrets.iter().chain(self.pod.iter().flat_map(|container| &container.spec.secrets))
    }
}

impl State {
    /// Returns the names of the secrets that an app needs but that do not exist.
    pub fn missing_secrets(&self, app: &App) -> Vec<String> {
        let mut missing: Vec<String> = app
            .task_secrets()
            .into_iter()
            .map(|secret| secret.source)
            .filter(|source| !self.secrets.contains_key(source))
            .collect();
        missing.sort_unstable();
        missing.dedup();
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_paths_of_plain_parts() {
        for (text, name) in [
            ("db", Some("db")),
            ("/db", Some("db")),
            ("prod/web.db_pass-1", Some("prod/web.db_pass-1")),
            ("", None),
            ("/", None),
            ("//db", None),
            ("a//b", None),
            ("a/", None),
            ("a/../b", None),
            ("a b", None),
            ("a\0", None),
            ("ä", None),
        ] {
            assert_eq!(secret_name(text), name, "{text:?}");
        }
        assert!(secret_name(&"x".repeat(SECRET_NAME_BYTES_MAX as usize)).is_some());
        assert!(secret_name(&"x".repeat(SECRET_NAME_BYTES_MAX as usize + 1)).is_none());
    }

    #[test]
    fn sealed_bytes_are_not_shown() {
        assert_eq!(format!("{:?}", Sealed(vec![77, 78])), "Sealed(2 bytes)");
    }
}
