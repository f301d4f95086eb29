//! The flags that several backup commands share.

use anyhow::{Context, Result, anyhow, ensure};
use bramble_core::model::{BackupOptions, HostDirectory, PlainVolumeCopy};
use bramble_protocol::native::BackupSchedulePatch;
use clap::Args;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct ContentArgs {
    /// Stop the apps of each volume without snapshots while it is copied
    #[arg(long, conflicts_with = "live")]
    pause: bool,
    /// Copy volumes without snapshots while their apps write, which can corrupt the copy of a database
    #[arg(long)]
    live: bool,
    /// Leave out a volume, or the bound paths and host paths below an absolute path (repeatable)
    #[arg(long, value_name = "VOLUME|PATH", value_parser = crate::commands::args::name)]
    exclude: Vec<String>,
    /// Include a directory of a node that no app writes to, or that has more than 10 GB (repeatable)
    #[arg(long, value_name = "NODE:PATH", value_parser = host_directory)]
    host_dir: Vec<HostDirectory>,
}

#[derive(Args, Debug)]
pub struct PlaceArgs {
    /// Directory of `bramble backup create --all` [default: the repository of the scheduled backups]
    #[arg(long, value_name = "DIRECTORY")]
    pub from: Option<PathBuf>,
    /// Read the passphrase of that directory from a file instead of prompting
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
}

#[derive(Args, Debug, Default)]
pub struct RepositoryArgs {
    /// restic repository: s3:https://HOST/BUCKET, sftp:USER@HOST:PATH, or a directory on a node
    #[arg(long, value_name = "REPOSITORY")]
    repository: Option<String>,
    /// File with restic's variables, such as RESTIC_PASSWORD and AWS_ACCESS_KEY_ID; they become secrets
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// Node that has the repository, if it is a directory
    #[arg(long, value_name = "NODE")]
    repository_node: Option<String>,
    /// Private key for an SFTP repository
    #[arg(long, value_name = "FILE")]
    ssh_key: Option<PathBuf>,
    /// Host keys of the SFTP server, as `ssh-keyscan` prints them
    #[arg(long, value_name = "FILE")]
    known_hosts: Option<PathBuf>,
    /// Image with restic and /bin/sh [default: restic/restic:0.18.1]
    #[arg(long, value_name = "IMAGE")]
    restic_image: Option<String>,
    /// Memory limit of restic [default: 256M]
    #[arg(long, value_name = "SIZE", value_parser = crate::commands::args::mebibytes)]
    restic_memory: Option<u32>,
}

fn host_directory(text: &str) -> Result<HostDirectory, &'static str> {
    let (node, path) =
        text.split_once(":/").ok_or("expected NODE:PATH, such as pi-1:/srv/media")?;
    Ok(HostDirectory { node: node.into(), path: format!("/{}", path.trim_end_matches('/')) })
}

impl ContentArgs {
    pub fn options(&self) -> BackupOptions {
        let live = self.live.then_some(PlainVolumeCopy::Live);
        BackupOptions {
            plain_volumes: self.pause.then_some(PlainVolumeCopy::Pause).or(live),
            exclude: self.exclude.iter().cloned().collect(),
            host_directories: self.host_dir.iter().cloned().collect(),
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))
}

fn read_text(path: &Path) -> Result<String> {
    let bytes = read(path)?;
    Ok(bramble_core::text::read(&bytes)
        .map_err(|error| anyhow!("{}: {error}", path.display()))?
        .into_owned())
}

/// Reads an env file. A reference to a variable is an error, because it is more likely part of a password.
fn read_variables(path: &Path) -> Result<BTreeMap<String, String>> {
    let has_reference = Cell::new(false);
    let lookup = |_: &str| {
        has_reference.set(true);
        None
    };
    let variables = bramble_compose::parse_env_file(&read(path)?, &lookup);
    ensure!(
        !has_reference.get(),
        "{} refers to a variable. Put each value with a $ in single quotes",
        path.display()
    );
    variables.with_context(|| format!("failed to read {}", path.display()))
}

impl RepositoryArgs {
    /// Returns the change of the schedule that the flags ask for.
    pub fn patch(&self) -> Result<BackupSchedulePatch> {
        let environment = self.env_file.as_deref().map(read_variables);
        Ok(BackupSchedulePatch {
            repository: self.repository.clone(),
            node: self.repository_node.clone(),
            environment: environment.transpose()?.unwrap_or_default(),
            ssh_key: self.ssh_key.as_deref().map(read_text).transpose()?,
            known_hosts: self.known_hosts.as_deref().map(read_text).transpose()?,
            image: self.restic_image.clone(),
            memory_mib: self.restic_memory,
            ..BackupSchedulePatch::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dollar_sign_never_shortens_a_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read =
            |text: &str| std::fs::write(&file, text).map(|()| read_variables(file.path())).unwrap();
        assert!(read("A=ab$cd9").unwrap_err().to_string().contains("single quotes"));
        assert_eq!(read("A='ab$cd9'").unwrap()["A"], "ab$cd9");
    }
}
