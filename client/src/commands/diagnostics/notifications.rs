//! `notification test`: checks that alerts and heartbeats arrive.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use anyhow::Result;
use bramble_protocol::operations as op;
use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum NotificationCommand {
    /// Send a test alert to the webhook, and a request to the heartbeat URL
    Test,
}

pub async fn run(
    client: &Client,
    global: &GlobalArgs,
    NotificationCommand::Test: NotificationCommand,
) -> Result<u8> {
    let tested = global.print_or_parse(client.call(op::TestNotifications::new()).await?)?;
    for setting in tested.unwrap_or_default() {
        print(&format!("{setting}: delivered\n"))?;
    }
    Ok(0)
}
