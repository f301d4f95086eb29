//! Secrets on this node: encrypted as soon as they arrive, decrypted only for a container that is
//! about to be created.
//!
//! The encryption key is derived from the node's own key, so the ledger alone reveals nothing, and
//! a node can start its tasks without a master. An unencrypted value must never reach a disk here.

use crate::images::Login;
use bramble_core::model::{Assignment, Sealed, SecretUse, TaskId, TaskSecret, TaskSpec};
use bramble_core::remedy::Operation;
use bramble_io::{SealError, SealingKey};
use bramble_net::NodeKey;
use bramble_protocol::executor::ExecutorSecrets;
use bramble_protocol::message::AssignmentSet;
use bramble_protocol::secret::Secret;
use std::collections::BTreeMap;
use std::sync::Arc;
use thiserror::Error;

/// Key derivation label for the key that encrypts values in the ledger.
const PURPOSE: &str = "secrets of an agent's tasks";

#[derive(Debug, Error)]
pub enum SecretsError {
    #[error(
        "secret '{0}' does not exist. Create it with `{create}`",
        create = Operation::CreateSecret { secret: .0.clone(), file: None }
    )]
    Missing(String),
    #[error(
        "secret '{secret}' cannot be used as environment variable {variable} because it \
         contains {what}. Mount it as a file with a volume {{\"containerPath\": ..., \
         \"secret\": ...}}"
    )]
    NotText { secret: String, variable: String, what: &'static str },
    #[error("failed to decrypt this agent's copy of secret '{name}'")]
    Open {
        name: String,
        #[source]
        source: SealError,
    },
}

/// Encrypts and decrypts the secrets of this agent's tasks.
#[derive(Debug)]
pub struct SecretStore {
    key: SealingKey,
}

impl SecretStore {
    pub fn new(node: &NodeKey) -> Self {
        Self { key: node.sealing_key(PURPOSE) }
    }

    /// Encrypts the secret values in an assignment set and stores them in the tasks that use them.
    /// A task that is already assigned to this agent keeps its original values.
    ///
    /// # Errors
    /// The system's random number generator fails.
    pub fn seal_assignments(
        &self,
        set: &mut AssignmentSet,
        current: &BTreeMap<TaskId, Arc<Assignment>>,
    ) -> Result<(), SealError> {
        let values = std::mem::take(&mut set.secrets);
        for assignment in &mut set.put {
            let existing_secrets = current.get(&assignment.task_id);
            let mut existing_secrets =
                existing_secrets.iter().flat_map(|current| current.spec.all_secrets());
            for secret in assignment.spec.secrets_mut() {
                // Secrets can be matched by position, because a task's spec never changes.
                let previous = existing_secrets.next().filter(|old| old.source == secret.source);
                secret.value = match previous.and_then(|old| old.value.clone()) {
                    Some(existing) => Some(existing),
                    None => self.sealed(values.get(&secret.source), &secret.source)?,
                };
            }
        }
        Ok(())
    }

    fn sealed(&self, value: Option<&Secret>, source: &str) -> Result<Option<Sealed>, SealError> {
        value.map(|value| self.key.seal(&[source], value.expose())).transpose()
    }

    /// Decrypts the secrets of a container.
    ///
    /// # Errors
    /// A secret is missing, cannot be decrypted, or is not valid as an environment variable.
    pub fn open(&self, spec: &TaskSpec) -> Result<ExecutorSecrets, SecretsError> {
        let mut opened = ExecutorSecrets::default();
        for secret in &spec.secrets {
            match &secret.usage {
                SecretUse::Env(variable) => {
                    let value = self.value(secret)?;
                    check_env_value(secret, variable, &value)?;
                    opened.env.push((variable.clone(), value));
                }
                SecretUse::File(path) => opened.files.push((path.clone(), self.value(secret)?)),
                SecretUse::SharePassword(path) => {
                    opened.share_passwords.push((path.clone(), self.value(secret)?));
                }
                SecretUse::PullConfig => {}
            }
        }
        Ok(opened)
    }

    /// Decrypts the registry credentials for the task's image.
    ///
    /// # Errors
    /// The secret is missing or cannot be decrypted.
    pub fn login(&self, spec: &TaskSpec) -> Result<Option<Login>, SecretsError> {
        let mut secrets = spec.secrets.iter();
        let Some(secret) = secrets.find(|secret| secret.usage == SecretUse::PullConfig) else {
            return Ok(None);
        };
        let docker_config = self.value(secret)?.expose().to_vec();
        Ok(Some(Login { name: format!("secret '{}'", secret.source), docker_config }))
    }

    fn value(&self, secret: &TaskSecret) -> Result<Secret, SecretsError> {
        let name = || secret.source.clone();
        let sealed = secret.value.as_ref().ok_or_else(|| SecretsError::Missing(name()))?;
        let opened = self.key.open(&[&secret.source], sealed);
        opened.map_err(|source| SecretsError::Open { name: name(), source })
    }
}

/// An environment variable ends at a NUL byte, and OCI runtimes accept only text.
fn check_env_value(
    secret: &TaskSecret,
    variable: &str,
    value: &Secret,
) -> Result<(), SecretsError> {
    let not_text = |reason| SecretsError::NotText {
        secret: secret.source.clone(),
        variable: variable.to_string(),
        what: reason,
    };
    if value.expose().contains(&0) {
        return Err(not_text("a NUL byte"));
    }
    std::str::from_utf8(value.expose()).map(|_| ()).map_err(|_| not_text("invalid UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::assignment;
    use bramble_protocol::codec;

    fn store() -> SecretStore {
        SecretStore::new(&NodeKey::generate().expect("a key"))
    }

    fn task_with_secrets(usages: &[(&str, SecretUse)]) -> Assignment {
        let mut task = assignment("a", true);
        let secret = |(source, usage): &(&str, SecretUse)| TaskSecret {
            source: source.to_string(),
            usage: usage.clone(),
            value: None,
        };
        task.spec.secrets = usages.iter().map(secret).collect();
        task
    }

    fn set(put: Vec<Assignment>, values: &[(&str, &[u8])]) -> AssignmentSet {
        let value = |(name, value): &(&str, &[u8])| (name.to_string(), Secret::new(value.to_vec()));
        let secrets = values.iter().map(value).collect();
        AssignmentSet { put, secrets, ..AssignmentSet::default() }
    }

    fn env(name: &str) -> SecretUse {
        SecretUse::Env(name.into())
    }

    fn exposed(pairs: &[(String, Secret)]) -> Vec<(&str, &[u8])> {
        pairs.iter().map(|(name, value)| (name.as_str(), value.expose())).collect()
    }

    #[test]
    fn values_are_sealed_on_arrival_and_opened_for_their_container() {
        let store = store();
        let task = task_with_secrets(&[
            ("db", env("DB")),
            ("tls", SecretUse::File("/k".into())),
            ("pull", SecretUse::PullConfig),
        ]);
        let values: [(&str, &[u8]); 3] = [("db", b"hush"), ("tls", b"\0raw"), ("pull", b"{}")];
        let mut set = set(vec![task], &values);
        store.seal_assignments(&mut set, &BTreeMap::new()).expect("seals");
        assert!(set.secrets.is_empty());
        let stored = codec::to_bytes(&set.put).expect("encodes");
        assert!(!stored.windows(4).any(|part| part == b"hush"), "no plaintext is stored");
        let opened = store.open(&set.put[0].spec).expect("opens");
        assert_eq!(exposed(&opened.env), [("DB", &b"hush"[..])]);
        assert_eq!(exposed(&opened.files), [("/k", &b"\0raw"[..])]);
        assert!(!format!("{opened:?}").contains("hush"));
        let login = store.login(&set.put[0].spec).expect("opens").expect("has a login");
        assert_eq!((login.name.as_str(), &*login.docker_config), ("secret 'pull'", &b"{}"[..]));
        let other = SecretStore::new(&NodeKey::generate().expect("a key")).open(&set.put[0].spec);
        assert!(matches!(other, Err(SecretsError::Open { .. })), "another node cannot decrypt it");
    }

    #[test]
    fn a_task_keeps_its_initial_secret_values() {
        let store = store();
        let mut first = set(vec![task_with_secrets(&[("db", env("DB"))])], &[("db", b"old")]);
        store.seal_assignments(&mut first, &BTreeMap::new()).expect("seals");
        let id = first.put[0].task_id.clone();
        let current: BTreeMap<_, _> = [(id, Arc::new(first.put.remove(0)))].into();
        for values in [&[("db", &b"new"[..])][..], &[]] {
            let mut resent = set(vec![task_with_secrets(&[("db", env("DB"))])], values);
            store.seal_assignments(&mut resent, &current).expect("seals");
            assert_eq!(
                resent.put[0],
                **current.values().next().expect("one"),
                "the value is not re-encrypted"
            );
        }
    }

    #[test]
    fn errors_do_not_reveal_the_secret_value() {
        let rows: [(Option<&[u8]>, &str); 3] = [
            (None, "secret 'db' does not exist. Create it with `bramble secret create db`"),
            (Some(b"hush\0"), "contains a NUL byte"),
            (Some(b"hush\xff"), "invalid UTF-8"),
        ];
        for (value, expected) in rows {
            let store = store();
            let values: Vec<(&str, &[u8])> = value.map(|value| ("db", value)).into_iter().collect();
            let mut set = set(vec![task_with_secrets(&[("db", env("DB"))])], &values);
            store.seal_assignments(&mut set, &BTreeMap::new()).expect("seals");
            let error = store.open(&set.put[0].spec).expect_err("refused");
            let message = format!("{error} {error:?}");
            assert!(message.contains(expected) && !message.contains("hush"), "{message}");
        }
    }
}
