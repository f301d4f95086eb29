//! `registry`: manages the cluster's logins and CAs for registries.

use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names, for_each};
use crate::commands::terminal::{prompt_hidden, prompt_line};
use crate::output::{note, print};
use crate::table::Table;
use anyhow::{Context, Result, anyhow, bail};
use bramble_core::model::RegistryName;
use bramble_protocol::native::RegistryChange;
use bramble_protocol::operations as op;
use clap::{Args, Subcommand};
use std::io::{IsTerminal, Read, stdin};
use std::path::PathBuf;

/// More than the API accepts, so that its error names the limit.
const INPUT_BYTES_MAX: u64 = 1 << 20;

#[derive(Subcommand, Debug)]
pub enum RegistryCommand {
    /// Test a login, and store it for all nodes
    ///
    /// Reads the password or access token from a pipe, or prompts for it.
    Login(LoginArgs),
    /// Remove a login
    Logout {
        /// Registry, as HOST[:PORT]
        #[arg(default_value = "docker.io")]
        registry: RegistryName,
    },
    /// Trust a private CA or a self-signed certificate for one registry
    Trust {
        /// Registry, as HOST[:PORT]
        registry: RegistryName,
        /// PEM file with the certificate
        file: PathBuf,
        /// Store it without a test
        #[arg(long)]
        force: bool,
    },
    /// List the registries that have a login or a CA
    Ls,
    /// Remove the login and the CA of registries
    Rm(Names),
}

#[derive(Args, Debug)]
pub struct LoginArgs {
    /// Registry, as HOST[:PORT]
    #[arg(default_value = "docker.io")]
    registry: RegistryName,
    /// User name
    #[arg(short, long, value_name = "NAME")]
    username: Option<String>,
    /// Read the password from standard input, even if it is a terminal
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// Store it without a test
    #[arg(long)]
    force: bool,
}

pub async fn run(client: &Client, global: &GlobalArgs, command: RegistryCommand) -> Result<u8> {
    let (registry, change, force) = match command {
        RegistryCommand::Ls => return list(client, global).await,
        RegistryCommand::Logout { registry } => return remove(client, &registry, true).await,
        RegistryCommand::Rm(args) => {
            return for_each(&args.names, async |name| {
                remove(client, &name.parse().map_err(|rule| anyhow!("{name}: {rule}"))?, false)
                    .await
            })
            .await;
        }
        RegistryCommand::Login(args) => {
            (args.registry.clone(), credentials(&args).await?, args.force)
        }
        RegistryCommand::Trust { registry, file, force } => {
            let ca = std::fs::File::open(&file).map_err(Into::into).and_then(read_text);
            let ca = ca.with_context(|| {
                format!("failed to read a PEM certificate from {}", file.display())
            })?;
            (registry, RegistryChange { ca, ..<_>::default() }, force)
        }
    };
    let response =
        client.send(op::PutRegistry::new(registry.as_str()).force(force), &change).await?;
    if global.print_or_parse(response)?.is_some() {
        let what = if change.ca.is_empty() { "login" } else { "CA" };
        let how = if force { "without a test" } else { "after a successful test" };
        print(&format!("stored the {what} for {registry} {how}\n"))?;
    }
    Ok(0)
}

async fn credentials(args: &LoginArgs) -> Result<RegistryChange> {
    let is_interactive = stdin().is_terminal() && !args.password_stdin;
    let username = match &args.username {
        Some(name) => name.clone(),
        None if is_interactive => prompt_line(&format!("user name for {}: ", args.registry))?,
        None => bail!("without a terminal, name the user with --username and pipe the password"),
    };
    let password = if is_interactive {
        prompt_hidden("password or access token: ").await?
    } else {
        read_text(stdin()).context("failed to read the password")?
    };
    Ok(RegistryChange { username, password, ..<_>::default() })
}

fn read_text(from: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    from.take(INPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = bramble_core::text::read(&bytes).map_err(|_| anyhow!("it is not text"))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => bail!("it is empty"),
        text => Ok(text.into()),
    }
}

async fn remove(client: &Client, registry: &RegistryName, keep_ca: bool) -> Result<u8> {
    client.call(op::RemoveRegistry::new(registry.as_str()).keep_ca(keep_ca)).await?;
    let what = if keep_ca { "the login for " } else { "" };
    note!("removed {what}{registry}. Nodes keep the images that they have pulled");
    Ok(0)
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(all) = global.print_or_parse(client.call(op::ListRegistries::new()).await?)? else {
        return Ok(0);
    };
    let mut table = Table::new(&["REGISTRY", "USER", "CA"]);
    for view in all {
        let ca = if view.has_ca { "private" } else { "system" };
        table.row(vec![view.name, view.username.unwrap_or("-".into()), ca.into()]);
    }
    table.print()?;
    Ok(0)
}
