//! `settings`: shows and changes cluster-wide settings.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{note, print};
use crate::table::Table;
use anyhow::Result;
use bramble_core::model::Ipv4Cidr;
use clap::Args;
use serde_json::Value;

#[derive(Args, Debug)]
pub struct SettingsArgs {
    /// Settings to change
    #[arg(value_name = "NAME=VALUE", value_parser = assignment)]
    changes: Vec<(String, String)>,
    /// Change network-range even though this restarts all tasks on networks
    #[arg(long)]
    force: bool,
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').ok_or("expected NAME=VALUE, for example dropout-tolerance=30s")?;
    Ok((name.into(), value.into()))
}

/// Returns whether a range is outside those for private use, carrier-grade NAT and benchmarks.
fn is_public(range: Ipv4Cidr) -> bool {
    let private =
        ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "198.18.0.0/15"];
    !private.into_iter().filter_map(Ipv4Cidr::parse).any(|private| private.covers(range))
}

pub async fn run(client: &Client, global: &GlobalArgs, args: SettingsArgs) -> Result<u8> {
    let is_plain =
        |(name, value): &(String, String)| name == "network-transport" && value.trim() == "plain";
    let disables_encryption = args.changes.iter().any(is_plain);
    let public_range = args.changes.iter().find_map(|(name, value)| {
        Ipv4Cidr::parse(value).filter(|range| name == "network-range" && is_public(*range))
    });
    let response = if args.changes.is_empty() {
        client.settings().await?
    } else {
        client.update_settings(&Value::from_iter(args.changes), args.force).await?
    };
    if disables_encryption {
        note!(
            "warning: traffic between tasks on different nodes is now not encrypted. Any host on the \
             LAN can read it and forge its source addresses"
        );
    }
    if let Some(range) = public_range {
        note!("warning: {range} is not a private range. Nodes cannot reach the hosts that own it");
    }
    let Some(settings) = global.print_or_parse(response)? else { return Ok(0) };
    let mut table = Table::new(&["SETTING", "VALUE"]);
    for (name, value) in settings {
        table.row(vec![name, value.as_str().unwrap_or_default().into()]);
    }
    print(&table.render())?;
    Ok(0)
}
