//! `node what-if`: shows what the loss of each node would cost.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{escape_line, print};
use anyhow::Result;
use bramble_protocol::native::NodeLossView;
use bramble_protocol::operations as op;
use clap::Args;

#[derive(Args, Debug)]
pub struct WhatIfArgs {
    /// Node name or ID [default: each node in turn]
    #[arg(value_parser = crate::commands::args::name)]
    node: Option<String>,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: WhatIfArgs) -> Result<u8> {
    if let Some(losses) =
        global.print_or_parse(client.call(op::WhatIf { node: args.node }).await?)?
    {
        print(&losses.iter().map(render).collect::<Vec<_>>().join("\n"))?;
    }
    Ok(0)
}

fn render(loss: &NodeLossView) -> String {
    let quorum = if loss.quorum_holds {
        "the quorum holds"
    } else {
        "the masters lose their quorum, so nothing can move"
    };
    let mut lines = vec![(quorum.to_string(), &loss.quorum_remedy)];
    lines.extend(
        loss.apps.iter().map(|app| (format!("app {} {}", app.app, app.message), &app.remedy)),
    );
    lines.extend(loss.data.iter().map(|data| {
        let kind = if data.item.path().is_some() { "path" } else { "volume" };
        (format!("{kind} {} {}", data.item, data.message), &data.remedy)
    }));
    let mut text = format!("If {} is lost:\n", escape_line(&loss.node));
    for (line, remedy) in lines {
        text += &format!("  {}\n", escape_line(&line));
        text.extend(remedy.iter().map(|remedy| format!("    remedy: {}\n", escape_line(remedy))));
    }
    text
}
