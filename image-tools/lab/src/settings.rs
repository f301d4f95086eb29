//! Writes a lab node's settings CD: a tar archive with `bramble.toml` and, for voters, the
//! bootstrap file.

use super::config::Machine;
use super::error::LabError;
use super::keys::Keys;
use bramble_disk::error::{ErrorContext, failed_to};
use bramble_image_format::config::quoted;
use bramble_image_format::layout::{BOOTSTRAP_FILE, CONFIG_FILE};
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The name of the lab's cluster.
pub const CLUSTER: &str = "lab";
/// Length of the network's prefix.
pub const PREFIX_BITS: u8 = 24;
/// CD sector size, in bytes.
const SECTOR: usize = 2048;

/// Renders a machine's `bramble.toml`.
pub fn toml(machine: &Machine, keys: &Keys) -> String {
    let aliases = machine.aliases.join(",");
    let mut attributes = format!("type = {}", quoted(machine.kind.name()));
    if !aliases.is_empty() {
        attributes += &format!(", aliases = {}", quoted(&aliases));
    }
    let address = format!("{}/{PREFIX_BITS}", machine.ip);
    let mut lines = vec![
        format!("hostname = {}", quoted(&machine.name)),
        format!("cluster = {}", quoted(CLUSTER)),
        format!(
            "token = {}",
            quoted(if machine.kind.is_voter() { &keys.token } else { &keys.agent_token })
        ),
        format!("role = {}", quoted(machine.kind.role())),
        format!("attributes = {{ {attributes} }}"),
        String::new(),
        "[network]".into(),
        format!("address = {}", quoted(&address)),
        String::new(),
        "[ssh]".into(),
        format!("keys = [{}]", quoted(&keys.ssh)),
        String::new(),
        // The lab network is isolated, so the API is open to unauthenticated clients such as curl.
        "[bramble]".into(),
        "open-api = true".into(),
    ];
    if machine.reserved_mib > 0 && machine.kind.runs_apps() {
        let offered_mib = machine.memory_mib - machine.reserved_mib;
        lines.push(format!("resources = \"mem:{offered_mib}\""));
    }
    lines.join("\n") + "\n"
}

/// Writes a machine's CD image, readable only by its owner.
///
/// # Errors
/// The file cannot be written.
pub fn write(machine: &Machine, keys: &Keys, path: &Path) -> Result<(), LabError> {
    let text = toml(machine, keys);
    let mut files = vec![(CONFIG_FILE, text.as_bytes())];
    if let Some(bootstrap) = keys.bootstrap_file.as_deref().filter(|_| machine.kind.is_voter()) {
        files.push((BOOTSTRAP_FILE, bootstrap));
    }
    let write_archive = || {
        // Write a new file and rename it, because a running machine may have the old file in its
        // drive.
        let temp_path = path.with_extension("new");
        let _ = fs::remove_file(&temp_path);
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temp_path)?;
        file.write_all(&archive(&files)?)?;
        fs::rename(&temp_path, path)
    };
    Ok(write_archive().with_context(failed_to("write", path))?)
}

/// Builds a tar archive, padded to a whole number of CD sectors.
fn archive(files: &[(&str, &[u8])]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_ustar();
        header.set_mode(0o600);
        header.set_mtime(0);
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, name, *bytes)?;
    }
    let mut bytes = archive.into_inner()?;
    bytes.resize(bytes.len().next_multiple_of(SECTOR), 0);
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use bramble_image_format::NodeConfig;
    use bramble_image_format::config::Role;
    use std::io::Read;
    use std::os::unix::fs::MetadataExt;

    fn machine(text: &str) -> Machine {
        config::parse(text, "f").unwrap().remove(0)
    }

    fn keys() -> Keys {
        Keys {
            token: "BRAMBLE-1-ab-cd".into(),
            agent_token: "BRAMBLE-W1-ab-ef".into(),
            bootstrap_file: Some(b"x\n".repeat(3000)),
            ssh: "ssh-ed25519 AAAA lab".into(),
        }
    }

    #[test]
    fn generated_settings_are_valid() {
        let p1 = machine(
            "p1: {ip: 10.0.0.9, memory: 512, memory-reserved: 128, type: agent-public, aliases: \
             [a.test, b.test]}",
        );
        let text = toml(&p1, &keys());
        let expected = "hostname = \"p1\"\ncluster = \"lab\"\ntoken = \"BRAMBLE-W1-ab-ef\"\n\
                    role = \"agent\"\n\
                    attributes = { type = \"agent-public\", aliases = \"a.test,b.test\" }\n\n\
                    [network]\naddress = \"10.0.0.9/24\"\n\n\
                    [ssh]\nkeys = [\"ssh-ed25519 AAAA lab\"]\n\n\
                    [bramble]\nopen-api = true\nresources = \"mem:384\"\n";
        assert_eq!(text, expected);
        let (config, warnings) = NodeConfig::parse(&text);
        assert!(warnings.is_empty(), "{warnings:?}");
        assert_eq!((config.role, config.attributes.len()), (Role::Agent, 2));
        // A master offers no resources, so none are reserved.
        let m1 = toml(&machine("m1: {type: master, memory-reserved: 100}"), &keys());
        assert!(m1.contains("role = \"master\"") && !m1.contains("resources"), "{m1}");
        assert!(NodeConfig::parse(&m1).1.is_empty());
    }

    #[test]
    fn only_voters_get_the_bootstrap_file_and_the_cd_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let keys = keys();
        for (text, names) in [
            ("m1: {type: master}", &[CONFIG_FILE, BOOTSTRAP_FILE][..]),
            ("f1:", &[CONFIG_FILE, BOOTSTRAP_FILE]),
            ("a1: {type: agent-private}", &[CONFIG_FILE]),
        ] {
            let path = dir.path().join("cd.iso");
            write(&machine(text), &keys, &path).unwrap();
            write(&machine(text), &keys, &path).unwrap();
            let bytes = fs::read(&path).unwrap();
            assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
            assert!(bytes.len().is_multiple_of(SECTOR) && &bytes[257..262] == b"ustar");
            let mut archive = tar::Archive::new(&bytes[..]);
            let mut paths = Vec::new();
            for entry in archive.entries().unwrap() {
                let mut entry = entry.unwrap();
                let mut content = Vec::new();
                entry.read_to_end(&mut content).unwrap();
                paths.push(entry.path().unwrap().display().to_string());
                assert!(paths.len() == 1 || Some(content) == keys.bootstrap_file);
            }
            assert_eq!(paths, names);
        }
    }
}
