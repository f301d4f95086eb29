//! `middleware`: manages the access rules that the routes of all apps can name.

use crate::api::Client;
use crate::commands::args::{GlobalArgs, Names, for_each, name};
use crate::output::{note, print};
use crate::table::Table;
use anyhow::{Result, ensure};
use bramble_protocol::native::{MiddlewareDefinition, MiddlewareView};
use bramble_protocol::operations as op;
use clap::Subcommand;
use std::collections::BTreeMap;

#[derive(Subcommand, Debug)]
pub enum MiddlewareCommand {
    /// Define or replace a middleware
    ///
    /// The routes that name it change at once.
    Set {
        /// Name, as in the routers' labels
        #[arg(value_parser = name)]
        name: String,
        /// Traefik's options, such as basicauth.users, forwardauth.address or ipallowlist.sourcerange
        #[arg(required = true, value_name = "OPTION=VALUE", value_parser = option)]
        options: Vec<(String, String)>,
    },
    /// List the middlewares and the apps that use them
    Ls,
    /// Remove middlewares that no app uses
    Rm(Names),
}

fn option(text: &str) -> Result<(String, String), &'static str> {
    let (option, value) = text.split_once('=').ok_or("expected OPTION=VALUE")?;
    Ok((option.to_lowercase(), value.into()))
}

pub async fn run(client: &Client, global: &GlobalArgs, command: MiddlewareCommand) -> Result<u8> {
    match command {
        MiddlewareCommand::Set { name, options } => set(client, global, &name, options).await,
        MiddlewareCommand::Ls => list(client, global).await,
        MiddlewareCommand::Rm(args) => {
            for_each(&args.names, async |name| {
                client.call(op::RemoveMiddleware::new(name)).await?;
                note!("removed {name}");
                Ok(0)
            })
            .await
        }
    }
}

async fn set(
    client: &Client,
    global: &GlobalArgs,
    name: &str,
    given: Vec<(String, String)>,
) -> Result<u8> {
    let mut options = BTreeMap::new();
    for (option, value) in given {
        ensure!(
            options.insert(option.clone(), value).is_none(),
            "{option} is given twice. Separate its values with commas"
        );
    }
    let response =
        client.send(op::PutMiddleware::new(name), &MiddlewareDefinition { options }).await?;
    if let Some(view) = global.print_or_parse(response)? {
        print(&format!("{}: {}\n", view.name, effect(&view)))?;
        if !view.ignored.is_empty() {
            note!("note: only Traefik itself applies {}", view.ignored.join(", "));
        }
    }
    Ok(0)
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(all) = global.print_or_parse(client.call(op::ListMiddlewares::new()).await?)? else {
        return Ok(0);
    };
    let mut table = Table::new(&["NAME", "EFFECT", "APPS"]);
    for view in all {
        let apps = if view.apps.is_empty() { "-".into() } else { view.apps.join(", ") };
        table.row(vec![view.name.clone(), effect(&view), apps]);
    }
    table.print()?;
    Ok(0)
}

fn effect(view: &MiddlewareView) -> String {
    let mut parts = Vec::new();
    if view.redirects_to_https {
        parts.push("redirects to HTTPS".into());
    }
    if !view.source_ranges.is_empty() {
        parts.push(format!("allows {}", view.source_ranges.join(", ")));
    }
    if !view.users.is_empty() {
        parts.push(format!("requires the password of {}", view.users.join(" or ")));
    }
    parts.extend(view.forward_auth.as_ref().map(|url| format!("authenticates at {url}")));
    if parts.is_empty() { "no effect".into() } else { parts.join("; ") }
}
