//! `key rotate`, and the part of `node rm --lost` that replaces keys.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::print;
use anyhow::Result;
use bramble_protocol::native::RotatedKeys;
use bramble_protocol::operations as op;
use clap::Subcommand;

pub(super) const TOKEN_ADVICE: &str = "Get a new one with `bramble token`. For `bramble-image flash --cluster NAME`, add \
    `--ttl never` and update NAME.token and NAME.agent-token\n";

#[derive(Subcommand, Debug)]
pub enum KeyCommand {
    /// Replace the cluster's CA, the key that encrypts secrets, and the join token
    ///
    /// Tasks keep running, and logins stay valid. A node that is offline gets its new certificate when it returns.
    Rotate,
}

/// `lost` is the ID of a removed node.
pub async fn rotate(client: &Client, global: &GlobalArgs, lost: Option<String>) -> Result<u8> {
    let is_lost = lost.is_some();
    let Some(report) = global.print_or_parse(client.call(op::RotateKeys { lost }).await?)? else {
        return Ok(0);
    };
    print(&render(&report, is_lost))?;
    Ok(0)
}

fn render(report: &RotatedKeys, is_lost: bool) -> String {
    let mut text = format!("rotated the CA, the data key and the join tokens\n{TOKEN_ADVICE}");
    text.push_str(
        "Create a new backup. A restore of an earlier one brings back the old keys and removed nodes, \
         and all current agents must join again\n",
    );
    if report.has_new_https_ca {
        text.push_str(
            "The HTTPS CA was replaced. Run `bramble login` again, update BRAMBLE_FINGERPRINT from \
             `bramble ca --fingerprint`, and replace the CA wherever you have installed it\n",
        );
    }
    for (heading, names) in [
        ("These nodes trust the old CA until they reconnect", &report.outdated_nodes),
        (
            "These certificates are ordered again. The old ones are valid until they expire",
            &report.reordered_certificates,
        ),
        ("Change these secrets, which the node may have had", &report.exposed_secrets),
        ("Change these users' passwords with `bramble user passwd`", &report.exposed_passwords),
    ] {
        if !names.is_empty() {
            text.push_str(&format!("{heading}:\n  {}\n", names.join("\n  ")));
        }
    }
    if is_lost {
        text.push_str("Change any credentials in app definitions and Compose files too. Check `bramble user ls`, \
             `bramble node ls` and `bramble events --since 7d` for changes that you did not make\n");
    }
    text
}
