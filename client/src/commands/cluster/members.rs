//! `node masters`, `node rm` and `token`: manage cluster membership and the join token.

use super::keys;
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::data::volumes::NodeVolumes;
use crate::output::print;
use crate::table::{Table, age};
use anyhow::{Context, Result, bail};
use bramble_core::model::TokenRole;
use bramble_core::units::parse_duration;
use bramble_protocol::native::{
    AgentTokenRequest, JoinTokenRequest, MasterView, NEVER_EXPIRES, RemovedNode,
};
use bramble_protocol::operations as op;
use clap::ValueEnum;
use clap::{Args, Subcommand};
use std::io::{IsTerminal, Write};

/// Number of ID characters shown, which is enough to identify a node.
const ID_CHARS: usize = 12;

#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// Node name, ID or ID prefix
    #[arg(value_parser = crate::commands::args::name)]
    node: String,
    /// Do not prompt for confirmation
    #[arg(long)]
    yes: bool,
    /// Do not move replicated volumes first, and lose the writes since their last copy. Give up the originals
    /// of recent moves, diverged snapshots, and loaded images that no other node can take.
    /// Do not require a report from a newer node with the same name
    #[arg(long)]
    force: bool,
    /// The node or its disk may be in other hands. Also replace the HTTPS CA and ACME certificates, and
    /// list the secrets and passwords to change. Works for a node that is already removed
    #[arg(long)]
    lost: bool,
}

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct TokenArgs {
    /// The kind of node that the token admits. A master's token also admits agents [default: master]
    #[arg(long)]
    role: Option<JoinRole>,
    /// Time until the token expires, or `never` for nodes that are flashed in advance [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = ttl)]
    ttl: Option<String>,
    #[command(subcommand)]
    command: Option<TokenCommand>,
}

fn ttl(text: &str) -> Result<String, &'static str> {
    let is_valid = text == NEVER_EXPIRES || parse_duration(text).is_some();
    is_valid
        .then(|| text.into())
        .ok_or("expected a duration with a unit, such as 30m or 7d, or `never`")
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum JoinRole {
    Master,
    Agent,
}

#[derive(Subcommand, Debug)]
enum TokenCommand {
    /// Revoke all join tokens, and print a new one
    Rotate,
    /// Create a token with which one restricted agent can join
    ///
    /// Such a node runs and serves only what `bramble node set` gives it, and has no access to the API.
    Create {
        /// Time until the token expires
        #[arg(long, default_value = "24h", value_name = "DURATION")]
        ttl: String,
        /// Public address of the new node, which masters behind NAT then contact
        #[arg(long, value_name = "HOST[:PORT]")]
        address: Option<String>,
    },
}

pub async fn masters(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(masters) = global.print_or_parse(client.call(op::ListMasters::new()).await?)? else {
        return Ok(0);
    };
    masters_table(&masters).print()?;
    print(&duplicate_name_notes(&masters))?;
    Ok(0)
}

fn masters_table(masters: &[MasterView]) -> Table {
    let headers = ["MASTER", "ID", "STATUS", "LEADER", "LAST SEEN", "LAG", "ADDRESSES"];
    let mut table = Table::new(&headers);
    for master in masters {
        let last_seen = match (master.answers, master.heard_seconds_ago) {
            (true, _) => "now".into(),
            (false, Some(seconds)) => format!("{} ago", age(seconds)),
            (false, None) => "never".into(),
        };
        table.row(vec![
            master.name.clone(),
            master.id.chars().take(ID_CHARS).collect(),
            master.standing.clone(),
            if master.leader { "yes" } else { "-" }.into(),
            last_seen,
            master.lag.map_or_else(|| "-".into(), |entries| entries.to_string()),
            master.addresses.join(" "),
        ]);
    }
    table.sorted()
}

fn duplicate_name_notes(masters: &[MasterView]) -> String {
    let mut text = String::new();
    for master in masters.iter().filter(|master| !master.same_name.is_empty()) {
        let short_id: String = master.id.chars().take(ID_CHARS).collect();
        text.push_str(&format!(
            "\n{short_id}: another node is also named {}. Reinstalling a node leaves its old \
             entry behind; remove that by ID with `bramble node rm`\n",
            master.name
        ));
    }
    text
}

pub async fn remove(client: &Client, global: &GlobalArgs, args: RemoveArgs) -> Result<u8> {
    let volumes = NodeVolumes::report(client, &args.node, args.force).await?;
    if !args.yes && !confirm(&args.node)? {
        bail!("nothing was removed. Use --yes to skip the confirmation");
    }
    volumes.move_away(client).await?;
    let response = client.call(op::RemoveNode::new(&args.node).force(args.force)).await?;
    if args.lost {
        let removed = response.parse()?;
        crate::output::note!("removed {}", removed.name);
        let rotated = keys::rotate(client, global, Some(removed.id)).await;
        return rotated
            .context("its HTTPS keys are still valid, so repeat this command on a member");
    }
    let Some(removed) = global.print_or_parse(response)? else { return Ok(0) };
    print(&render_removal(&removed))?;
    Ok(0)
}

fn render_removal(removed: &RemovedNode) -> String {
    let id: String = removed.id.chars().take(ID_CHARS).collect();
    let mut text = format!("removed {} ({id})", removed.name);
    match removed.tasks {
        0 => {}
        1 => text.push_str("; its task moves to another node, unless it waits for its data"),
        more => text.push_str(&format!(
            "; its {more} tasks move to other nodes, unless they wait for their data"
        )),
    }
    text.push_str("\nall join tokens were revoked. ");
    text.push_str(keys::TOKEN_ADVICE);
    if removed.master {
        text.push_str("the node was a master, so the CA and the data key are being rotated\n");
    }
    text
}

/// Prompts for confirmation. Fails without a terminal.
fn confirm(node: &str) -> Result<bool> {
    if !std::io::stdin().is_terminal() {
        bail!("removing {node} stops its tasks. Rerun with --yes to confirm");
    }
    let mut out = std::io::stdout();
    write!(out, "Remove {node} and stop its tasks? [y/N] ")?;
    out.flush()?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(matches!(line.trim(), "y" | "Y" | "yes"))
}

pub async fn token(client: &Client, global: &GlobalArgs, args: TokenArgs) -> Result<u8> {
    let response = match args.command {
        None if args.role.is_none() && args.ttl.is_none() => {
            client.call(op::GetJoinToken::new()).await?
        }
        None => {
            let role = args.role.map(|role| match role {
                JoinRole::Master => TokenRole::Master,
                JoinRole::Agent => TokenRole::Agent,
            });
            client
                .send(op::CreateJoinToken::new(), &JoinTokenRequest { role, ttl: args.ttl })
                .await?
        }
        Some(TokenCommand::Create { ttl, address }) => {
            client
                .send(op::CreateAgentToken::new(), &AgentTokenRequest { ttl: Some(ttl), address })
                .await?
        }
        Some(TokenCommand::Rotate) => client.call(op::RotateJoinToken::new()).await?,
    };
    let Some(token) = global.print_or_parse(response)? else { return Ok(0) };
    print(&format!("{}\n", token.token))?;
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_masters_and_removals() {
        let view = |id: &str, reachable| MasterView {
            id: id.into(),
            name: "pi-1".into(),
            standing: "voter".into(),
            leader: reachable,
            answers: reachable,
            heard_seconds_ago: (!reachable).then_some(3),
            lag: Some(0),
            addresses: vec!["10.0.0.1:7443".into()],
            same_name: if reachable { vec![] } else { vec!["other".into()] },
        };
        let masters = [view("0123456789abcdef", true), view("fedcba9876543210", false)];
        let text = masters_table(&masters).render() + &duplicate_name_notes(&masters);
        let row = |n: usize| text.lines().nth(n).expect("a row").split_whitespace();
        let first: Vec<&str> = row(1).collect();
        assert_eq!(first, ["pi-1", "0123456789ab", "voter", "yes", "now", "0", "10.0.0.1:7443"]);
        assert_eq!(row(2).nth(3), Some("-"));
        assert!(text.contains("fedcba987654: another node is also named pi-1"), "{text}");

        let removed =
            |master, tasks| RemovedNode { id: "x".into(), name: "a".into(), master, tasks };
        assert!(render_removal(&removed(true, 2)).contains("its 2 tasks"));
        assert!(render_removal(&removed(true, 0)).contains("data key"));
        assert!(!render_removal(&removed(false, 0)).contains("data key"));
    }
}
