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
    /// It is `token` in a lab that an earlier release has created.
    pub agent_token: String,
    /// The unmodified bootstrap file, or `None` when joining an existing cluster.
    pub bootstrap_file: Option<Vec<u8>>,
    /// The lab's SSH public key.
    pub ssh: String,
}

impl Keys {
    /// Reads the keys in `directory`, or creates them with the bramble binary (`binary_override`,
    /// or auto-detected).
    ///
    /// # Errors
    /// The bramble binary is missing or failed.
    pub fn load_or_create(
        directory: &Path,
        binary_override: Option<&Path>,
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
        let token = token_of(&bootstrap);
        let agent_token = read("agent-token")
            .map_or(token.clone(), |text| String::from_utf8_lossy(&text).trim().into());
        Ok(Keys {
            token,
            agent_token,
            bootstrap_file: Some(bootstrap),
            ssh: ssh::public_key(directory)?,
        })
    }

    /// Prepares the keys for joining an existing cluster, with new tokens for masters and agents if there are any.
    pub fn join(self, tokens: Option<[String; 2]>) -> Keys {
        let [token, agent_token] = tokens.unwrap_or([self.token, self.agent_token]);
        Keys { token, agent_token, bootstrap_file: None, ..self }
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
        let message = Keys::load_or_create(&keys, Some(&binary)).err().unwrap().to_string();
        assert!(message.contains("--bramble"), "{message}");
        let script = |text: &str| {
            fs::write(&binary, format!("#!/bin/sh\nset -e\n{text}\n")).unwrap();
            fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        };
        script("mkdir \"$5\"; echo half > \"$5/lab.founding\"; echo no luck >&2; exit 1");
        let message = Keys::load_or_create(&keys, Some(&binary)).err().unwrap().to_string();
        assert!(message.contains("no luck") && !keys.exists(), "{message}");
        script(
            "[ \"$1 $2 $3 $4\" = \"cluster new lab --out\" ]; mkdir \"$5\"; echo token: first > \"$5/lab.founding\"; echo second > \"$5/lab.agent-token\"",
        );
        let created = Keys::load_or_create(&keys, Some(&binary)).unwrap();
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
        assert_eq!(created.agent_token, "second");
        let joined = created.join(Some(["a".into(), "b".into()]));
        assert_eq!((&*joined.token, &*joined.agent_token, joined.bootstrap_file), ("a", "b", None));
        // Later calls do not run bramble.
        assert_eq!(
            Keys::load_or_create(&keys, Some(Path::new("/nothing"))).unwrap().token,
            "first"
        );
    }
}
