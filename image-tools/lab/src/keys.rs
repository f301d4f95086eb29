//! The lab's cluster keys and SSH key.

use super::error::LabError;
use super::settings::CLUSTER;
use super::ssh;
use bramble_disk::cluster::token_of;
use bramble_disk::error::{ErrorContext, failed_to};
use bramble_disk::tool::run;
use bramble_disk::{DiskError, bramble};
use std::fs;
use std::path::Path;

/// The cluster's join token and bootstrap file, and the SSH public key.
pub struct Keys {
    pub token: String,
    /// The unmodified bootstrap file, or `None` when joining an existing cluster or after its token
    /// has changed.
    pub bootstrap_file: Option<Vec<u8>>,
    /// The lab's SSH public key.
    pub ssh: String,
}

impl Keys {
    /// Reads the keys in `directory`, or creates them with the bramble binary (`binary_override`,
    /// or auto-detected). `bootstrapped` means that the lab already has a master; otherwise a node
    /// bootstraps the cluster with the original token.
    ///
    /// # Errors
    /// The bramble binary is missing or failed.
    pub fn load_or_create(
        directory: &Path,
        binary_override: Option<&Path>,
        bootstrapped: bool,
    ) -> Result<Keys, LabError> {
        if !directory.exists() {
            // Create the keys in a temporary directory, so that an interrupted run leaves no
            // partial set.
            let temp_dir = directory.with_extension("new");
            let _ = fs::remove_dir_all(&temp_dir);
            let binary = bramble::find_binary(binary_override)?.ok_or_else(|| {
                DiskError::Refused(
                    "cannot create the lab's keys: bramble binary not found. Run `make \
                     build` or pass --bramble FILE"
                        .into(),
                )
            })?;
            let mut command = super::machine::command(&binary.to_string_lossy());
            run(command.args(["cluster", "new", CLUSTER, "--out"]).arg(&temp_dir))?;
            ssh::make_key(&temp_dir)?;
            fs::rename(&temp_dir, directory).with_context(failed_to("create", directory))?;
        }
        let read = |extension: &str| {
            let path = directory.join(format!("{CLUSTER}.{extension}"));
            fs::read(&path).with_context(failed_to("read", &path))
        };
        let bootstrap = read("founding")?;
        let original_token = token_of(&bootstrap);
        let token = String::from_utf8_lossy(&read("token")?).trim().to_string();
        let bootstrap = (!bootstrapped || token == original_token).then_some(bootstrap);
        let keys = Keys { token, bootstrap_file: bootstrap, ssh: ssh::public_key(directory)? };
        if bootstrapped { Ok(keys) } else { keys.with_token(directory, original_token) }
    }

    /// Prepares the keys for joining an existing cluster, using its current token if known.
    ///
    /// # Errors
    /// The token cannot be stored.
    pub fn join(self, directory: &Path, token: Option<String>) -> Result<Keys, LabError> {
        let token = token.unwrap_or_else(|| self.token.clone());
        Keys { bootstrap_file: None, ..self }.with_token(directory, token)
    }

    /// Replaces the token and saves it.
    fn with_token(self, directory: &Path, token: String) -> Result<Keys, LabError> {
        if token != self.token {
            let path = directory.join(format!("{CLUSTER}.token"));
            let temp_path = path.with_extension("new");
            let result = fs::write(&temp_path, &token).and_then(|()| fs::rename(&temp_path, &path));
            result.with_context(failed_to("write", &path))?;
        }
        Ok(Keys { token, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    #[ignore = "needs ssh-keygen"]
    fn keys_are_created_once_and_atomically() {
        bramble_skip::require_programs(&["ssh-keygen"]);
        let dir = tempfile::tempdir().unwrap();
        let (keys, binary) = (dir.path().join("keys"), dir.path().join("bramble"));
        let message = Keys::load_or_create(&keys, Some(&binary), false).err().unwrap().to_string();
        assert!(message.contains("--bramble"), "{message}");
        let script = |text: &str| {
            fs::write(&binary, format!("#!/bin/sh\nset -e\n{text}\n")).unwrap();
            fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        };
        script("mkdir \"$5\"; echo half > \"$5/lab.founding\"; echo no luck >&2; exit 1");
        let message = Keys::load_or_create(&keys, Some(&binary), false).err().unwrap().to_string();
        assert!(message.contains("no luck") && !keys.exists(), "{message}");
        script(
            "[ \"$1 $2 $3 $4\" = \"cluster new lab --out\" ]; mkdir \"$5\"; echo token: first > \"$5/lab.founding\"; echo first > \"$5/lab.token\"",
        );
        let created = Keys::load_or_create(&keys, Some(&binary), false).unwrap();
        let bootstrap = Some(&b"token: first\n"[..]);
        assert_eq!(
            (created.token.as_str(), created.bootstrap_file.as_deref()),
            ("first", bootstrap)
        );
        assert!(
            created.ssh.starts_with("ssh-ed25519 ") && created.ssh.ends_with(" lab"),
            "{}",
            created.ssh
        );
        let joined = created.join(&keys, Some("another".into())).unwrap();
        assert_eq!((joined.token.as_str(), joined.bootstrap_file), ("another", None));
        // Later calls do not run bramble, and a new token drops the bootstrap file.
        let reload = |bootstrapped| {
            Keys::load_or_create(&keys, Some(Path::new("/nothing")), bootstrapped).unwrap()
        };
        assert_eq!((reload(true).token.as_str(), reload(true).bootstrap_file), ("another", None));
        assert_eq!(
            (reload(false).token.as_str(), reload(false).bootstrap_file.as_deref()),
            ("first", bootstrap)
        );
    }
}
