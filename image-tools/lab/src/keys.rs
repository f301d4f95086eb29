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
    pub founding: Option<Vec<u8>>,
    /// The lab's SSH public key.
    pub ssh: String,
}

impl Keys {
    /// Reads the keys in `directory`, or creates them with the bramble binary (`given`, or
    /// auto-detected). `founded` means that the lab already has a master; otherwise a node
    /// bootstraps the cluster with the original token.
    ///
    /// # Errors
    /// The bramble binary is missing or failed.
    pub fn load_or_create(
        directory: &Path,
        given: Option<&Path>,
        founded: bool,
    ) -> Result<Keys, LabError> {
        if !directory.exists() {
            // Create the keys in a temporary directory, so that an interrupted run leaves no
            // partial set.
            let beside = directory.with_extension("new");
            let _ = fs::remove_dir_all(&beside);
            let program = bramble::find_binary(given)?.ok_or_else(|| {
                DiskError::Refused(
                    "cannot create the lab's keys: bramble binary not found. Run `make \
                     build` or pass --bramble FILE"
                        .into(),
                )
            })?;
            let mut command = super::machine::command(&program.to_string_lossy());
            run(command.args(["cluster", "new", CLUSTER, "--out"]).arg(&beside))?;
            ssh::make_key(&beside)?;
            fs::rename(&beside, directory).with_context(failed_to("create", directory))?;
        }
        let read = |end: &str| {
            let path = directory.join(format!("{CLUSTER}.{end}"));
            fs::read(&path).with_context(failed_to("read", &path))
        };
        let founding = read("founding")?;
        let first = token_of(&founding);
        let token = String::from_utf8_lossy(&read("token")?).trim().to_string();
        let founding = Some(founding).filter(|_| !founded || token == first);
        let keys = Keys { token, founding, ssh: ssh::public_key(directory)? };
        if founded { Ok(keys) } else { keys.with_token(directory, first) }
    }

    /// Prepares the keys for joining an existing cluster, using its current token if known.
    ///
    /// # Errors
    /// The token cannot be stored.
    pub fn join(self, directory: &Path, token: Option<String>) -> Result<Keys, LabError> {
        let token = token.unwrap_or_else(|| self.token.clone());
        Keys { founding: None, ..self }.with_token(directory, token)
    }

    /// Replaces the token and saves it.
    fn with_token(self, directory: &Path, token: String) -> Result<Keys, LabError> {
        if token != self.token {
            let path = directory.join(format!("{CLUSTER}.token"));
            let beside = path.with_extension("new");
            let written = fs::write(&beside, &token).and_then(|()| fs::rename(&beside, &path));
            written.with_context(failed_to("write", &path))?;
        }
        Ok(Keys { token, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn keys_are_created_once_and_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let (keys, program) = (dir.path().join("keys"), dir.path().join("bramble"));
        let said = Keys::load_or_create(&keys, Some(&program), false).err().unwrap().to_string();
        assert!(said.contains("--bramble"), "{said}");
        let script = |text: &str| {
            fs::write(&program, format!("#!/bin/sh\nset -e\n{text}\n")).unwrap();
            fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        };
        script("mkdir \"$5\"; echo half > \"$5/lab.founding\"; echo no luck >&2; exit 1");
        let said = Keys::load_or_create(&keys, Some(&program), false).err().unwrap().to_string();
        assert!(said.contains("no luck") && !keys.exists(), "{said}");
        script(
            "[ \"$1 $2 $3 $4\" = \"cluster new lab --out\" ]; mkdir \"$5\"; echo token: first > \"$5/lab.founding\"; echo first > \"$5/lab.token\"",
        );
        let made = Keys::load_or_create(&keys, Some(&program), false).unwrap();
        let founding = Some(&b"token: first\n"[..]);
        assert_eq!((made.token.as_str(), made.founding.as_deref()), ("first", founding));
        assert!(made.ssh.starts_with("ssh-ed25519 ") && made.ssh.ends_with(" lab"), "{}", made.ssh);
        let joined = made.join(&keys, Some("another".into())).unwrap();
        assert_eq!((joined.token.as_str(), joined.founding), ("another", None));
        // Later calls do not run bramble, and a new token drops the bootstrap file.
        let later =
            |founded| Keys::load_or_create(&keys, Some(Path::new("/nothing")), founded).unwrap();
        assert_eq!((later(true).token.as_str(), later(true).founding), ("another", None));
        assert_eq!(
            (later(false).token.as_str(), later(false).founding.as_deref()),
            ("first", founding)
        );
    }
}
