//! `secret`: manages secrets. Values come from a file, a pipe or the terminal, never from the
//! command line, where every user of the host could see them.

use crate::api::Client;
use crate::api::full_body;
use crate::commands::args::{GlobalArgs, Names, for_each};
use crate::commands::listings::{self, Kind};
use crate::commands::terminal::prompt_hidden;
use crate::output::print;
use crate::table::Table;
use anyhow::{Context, Result, bail};
use bramble_protocol::operations as op;
use bramble_protocol::secret::{SECRET_BYTES_MAX, Secret};
use clap::{Args, Subcommand};
use std::io::{IsTerminal, Read, stdin};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct SecretArgs {
    #[command(subcommand)]
    command: SecretCommand,
}

#[derive(Subcommand, Debug)]
enum SecretCommand {
    /// Create or replace a secret
    ///
    /// Reads the value from a file or pipe, or prompts for it. The value is stored as is, including
    /// a trailing newline; use `printf %s VALUE | bramble secret create NAME` to avoid one. Running
    /// tasks keep their current value, and new tasks get the new one.
    Create(PutArgs),
    /// List secrets (without their values)
    Ls,
    /// Print the JSON of secrets, without their values
    Inspect(Names),
    /// Remove a secret
    ///
    /// Running tasks keep their value. New tasks wait until the secret is created again.
    Rm(RemoveArgs),
}

#[derive(Args, Debug)]
struct PutArgs {
    /// Secret name: `/`-separated segments of letters, digits and `._-`
    name: String,
    /// File that contains the value. Use `-` for standard input
    file: Option<PathBuf>,
}

#[derive(Args, Debug)]
struct RemoveArgs {
    #[command(flatten)]
    secrets: Names,
    /// Allow removing the cluster's HTTPS CA, which invalidates all login sessions
    #[arg(long)]
    force: bool,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: SecretArgs) -> Result<u8> {
    match args.command {
        SecretCommand::Create(args) => put(client, global, args).await,
        SecretCommand::Inspect(args) => listings::inspect(client, Kind::Secret, &args).await,
        SecretCommand::Ls => list(client, global).await,
        SecretCommand::Rm(args) => {
            for_each(&args.secrets.names, async |name| {
                remove(client, global, name, args.force).await
            })
            .await
        }
    }
}

async fn put(client: &Client, global: &GlobalArgs, args: PutArgs) -> Result<u8> {
    let value = value(&args.name, args.file.as_deref()).await?;
    let response = client
        .upload(op::PutSecret::new(&args.name).if_changed(false), full_body(value.expose()))
        .await?;
    if let Some(view) = global.print_or_parse(response)? {
        print(&format!("{} is now at version {}\n", view.name, view.version))?;
        if view.version > 1 && !view.apps.is_empty() {
            let apps = view.apps.join(", ");
            print(&format!("running tasks keep the old value until you restart {apps}\n"))?;
        }
    }
    Ok(0)
}

/// Reads the secret's value from a file, a pipe or the terminal.
async fn value(name: &str, file: Option<&Path>) -> Result<Secret> {
    let bytes = match file {
        Some(file) if file.as_os_str() != "-" => {
            let opened = std::fs::File::open(file).with_context(|| {
                format!(
                    "failed to open {} (the value is read from a file, not from the command \
                     line)",
                    file.display()
                )
            })?;
            read_bounded(opened)?
        }
        None if stdin().is_terminal() => {
            prompt_hidden(&format!("value for {name}: ")).await?.into_bytes()
        }
        _ => read_bounded(stdin())?,
    };
    if bytes.is_empty() {
        bail!("the value is empty; nothing was changed");
    }
    Ok(Secret::new(bytes))
}

fn read_bounded(from: impl Read) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = SECRET_BYTES_MAX as u64 + 1;
    from.take(limit).read_to_end(&mut bytes).context("failed to read the value")?;
    if bytes.len() > SECRET_BYTES_MAX {
        bail!("the value exceeds {SECRET_BYTES_MAX} bytes; mount larger files as a volume");
    }
    Ok(bytes)
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(all) = global.print_or_parse(client.call(op::ListSecrets::new()).await?)? else {
        return Ok(0);
    };
    let mut table = Table::new(&["NAME", "VERSION", "CHANGED", "APPS"]);
    for view in all.secrets {
        let jobs = view.jobs.iter().map(|job| format!("job:{job}"));
        let cluster = view.cluster.then(|| "(cluster)".to_string());
        let apps = view.apps.into_iter().chain(jobs).chain(cluster).collect::<Vec<_>>().join(",");
        table.row(vec![view.name, view.version.to_string(), view.changed_at, apps]);
    }
    table.sorted().print()?;
    Ok(0)
}

async fn remove(client: &Client, global: &GlobalArgs, name: &str, force: bool) -> Result<u8> {
    let response = client.call(op::RemoveSecret::new(name).force(force)).await?;
    if let Some(view) = global.print_or_parse(response)? {
        print(&format!("removed {}\n", view.name))?;
        if !view.apps.is_empty() {
            let apps = view.apps.join(", ");
            print(&format!(
                "running tasks of {apps} keep their value; new tasks wait until the secret \
                 exists again\n"
            ))?;
        }
        if !view.jobs.is_empty() {
            print(&format!(
                "new runs of these jobs cannot start without it: {}\n",
                view.jobs.join(", ")
            ))?;
        }
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn values_are_read_whole_and_bounded() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let file = dir.path().join("value");
        std::fs::write(&file, b"a\0\n").expect("writes");
        assert_eq!(value("n", Some(&file)).await.expect("reads").expose(), b"a\0\n");
        std::fs::write(&file, b"").expect("writes");
        let error_for =
            async |file: &Path| format!("{:#}", value("n", Some(file)).await.expect_err("refused"));
        assert!(error_for(&file).await.contains("empty"));
        std::fs::write(&file, vec![1; SECRET_BYTES_MAX + 1]).expect("writes");
        assert!(error_for(&file).await.contains("65536 bytes"));
        assert!(error_for(&dir.path().join("absent")).await.contains("read from a file"));
    }
}
