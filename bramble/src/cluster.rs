//! `bramble cluster new`: generates a cluster's keys offline, before any of its nodes exists.

use anyhow::{Context, Result, bail};
use bramble_client::output::{print, print_json};
use bramble_net::BootstrapFile;
use clap::{Args, Subcommand};
use serde_json::json;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Readable and writable only by the owner.
const PRIVATE_MODE: u32 = 0o600;

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Generate a bootstrap file and join tokens
    ///
    /// Writes NAME.founding, NAME.token for masters and NAME.agent-token for agents. Start exactly one node
    /// with `bramble up --founding FILE` to bootstrap the cluster, and all others with `bramble up --token
    /// TOKEN`. Nodes can start in any order. The tokens are valid until `bramble token rotate` or `bramble node rm`.
    New(NewArgs),
}

#[derive(Args, Debug)]
pub struct NewArgs {
    /// Cluster name, also used for the file names
    #[arg(default_value = "home")]
    name: String,
    /// Output directory (created if missing)
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
}

pub fn run(command: ClusterCommand, as_json: bool) -> Result<u8> {
    let ClusterCommand::New(NewArgs { name, out }) = command;
    let bootstrap = BootstrapFile::generate(&name)?;
    std::fs::create_dir_all(&out).with_context(|| format!("failed to create {}", out.display()))?;
    let (bootstrap_path, token_path) =
        (out.join(format!("{name}.founding")), out.join(format!("{name}.token")));
    let agent_path = out.join(format!("{name}.agent-token"));
    // `bramble-image flash` writes `NAME.founded` once an SD card has the bootstrap file.
    for path in [&bootstrap_path, &token_path, &agent_path, &out.join(format!("{name}.founded"))] {
        if path.symlink_metadata().is_ok() {
            bail!(
                "{} already exists and may be the only copy of a cluster's keys. Choose \
                 another NAME or --out, or move the file",
                path.display()
            );
        }
    }
    let text = bootstrap.token.to_string();
    write_new(&bootstrap_path, bootstrap.render().expose())?;
    let agent_text = bootstrap.token.for_agents().to_string();
    let tokens = [(&token_path, &text), (&agent_path, &agent_text)];
    if let Err(error) =
        tokens.iter().try_for_each(|(path, text)| write_new(path, format!("{text}\n").as_bytes()))
    {
        // The bootstrap file is useless without the token, and nobody has seen it yet.
        let _ = std::fs::remove_file(&bootstrap_path);
        return Err(error);
    }
    if as_json {
        print_json(&json!({
            "name": name, "cluster": bootstrap.cluster_id, "token": text,
            "foundingFile": bootstrap_path, "tokenFile": token_path,
            "agentToken": agent_text, "agentTokenFile": agent_path,
        }))?;
        return Ok(0);
    }
    let (bootstrap_path, token_path) = (bootstrap_path.display(), token_path.display());
    print(&format!(
        "{bootstrap_path} bootstraps cluster \"{name}\" ({id}) and contains its master key.\nUse \
         it on exactly ONE node, which deletes it after use:\n    bramble up --founding \
         {bootstrap_path}\n{token_path} contains the join token for the other masters:\n    bramble up \
         --token {text}\n{agent_path} contains the join token for agents, which only run apps.\nNodes can start in any order.\n",
        agent_path = agent_path.display(),
        id = bootstrap.cluster_id,
    ))?;
    Ok(0)
}

/// Creates a private file and syncs it to disk. Fails if the file exists.
fn write_new(path: &Path, bytes: &[u8]) -> Result<()> {
    let write = || {
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(PRIVATE_MODE).open(path)?;
        let result = file.write_all(bytes).and_then(|()| file.sync_all());
        if result.is_err() {
            let _ = std::fs::remove_file(path);
        }
        result?;
        let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
    };
    write().with_context(|| format!("failed to write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    fn new(name: &str, out: &Path) -> Result<u8> {
        run(ClusterCommand::New(NewArgs { name: name.into(), out: out.into() }), true)
    }

    #[test]
    fn writes_matching_private_files_and_never_overwrites() {
        let directory = tempfile::tempdir().expect("a directory");
        let out = directory.path().join("made/here");
        new("home", &out).expect("creates the files");
        let (bootstrap_path, token) = (out.join("home.founding"), out.join("home.token"));
        for path in [&bootstrap_path, &token] {
            assert_eq!(path.metadata().expect("the file exists").mode() & 0o777, 0o600);
        }
        let parsed = BootstrapFile::read(&bootstrap_path).expect("reads");
        let text = std::fs::read_to_string(&token).expect("reads");
        assert_eq!(text.trim(), parsed.token.to_string());
        for (existing, other) in [(&bootstrap_path, &token), (&token, &bootstrap_path)] {
            std::fs::remove_file(other).expect("removes");
            let before = std::fs::read(existing).expect("reads");
            let error = new("home", &out).expect_err("refused").to_string();
            assert!(
                error.contains(&existing.display().to_string()) && error.contains("NAME"),
                "{error}"
            );
            assert!(!other.exists() && std::fs::read(existing).expect("reads") == before);
            std::fs::write(other, &before).expect("writes");
        }
        let error = new("a/b", &out).expect_err("refused").to_string();
        assert!(error.contains("a/b"), "{error}");
    }
}
