//! `login` and `logout`: remote access to a cluster. The user confirms the cluster's HTTPS CA once,
//! and it is pinned from then on.

use super::servers::{self, Server};
use crate::api::{Client, KnownNodes, Login, Logins, Target, address, fingerprint, is_fingerprint};
use crate::commands::args::GlobalArgs;
use crate::commands::terminal::{prompt_hidden, prompt_line};
use crate::output::print;
use crate::platform::hostname;
use anyhow::{Context, Result, bail};
use bramble_io::certificate_pem;
use bramble_protocol::native::TokenChange;
use bramble_protocol::operations as op;
use clap::Args;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{IsTerminal, Read, stdin};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// Lifetime of a login, in days.
const LOGIN_DAYS: u32 = 90;
/// Timeout for revoking the token of a replaced login, whose cluster may no longer exist.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct LoginArgs {
    /// Host name or URL of any node [default: search the local network]
    #[arg(value_name = "URL")]
    node: Option<String>,
    /// User name [default: prompt]
    #[arg(long)]
    user: Option<String>,
    /// Expected CA fingerprint, from `bramble ca --fingerprint` on a node [default: prompt for
    /// confirmation]
    #[arg(long, value_name = "SHA256")]
    fingerprint: Option<String>,
}

#[derive(Args, Debug)]
pub struct LogoutArgs {
    /// URL used to log in [default: the most recent login]
    #[arg(value_name = "URL")]
    node: Option<String>,
}

pub async fn run(global: &GlobalArgs, args: LoginArgs) -> Result<u8> {
    let Server { address, ca } = match &args.node {
        Some(url) => Server::contact(address(url)?.1).await?,
        None => servers::discover(args.fingerprint.as_deref()).await?,
    };
    let presented = fingerprint(&ca);
    match &args.fingerprint {
        Some(expected) if is_fingerprint(&ca, expected) => {}
        Some(_) => bail!("CA fingerprint mismatch: the server presented {presented}"),
        None => confirm(&address, &presented)?,
    }
    let user = match args.user {
        Some(user) => user,
        None => prompt_line("user: ")?,
    };
    let password = if stdin().is_terminal() {
        prompt_hidden(&format!("password for {user}: ")).await?
    } else {
        let mut text = String::new();
        stdin().take(4096).read_to_string(&mut text).context("failed to read the password")?;
        text.trim_end_matches(['\r', '\n']).to_string()
    };
    let host = hostname();
    let sanitize =
        |c: char| if c.is_ascii_alphanumeric() || c == '-' || c == '.' { c } else { '-' };
    // Add a random part, because two hosts may have the same name.
    let suffix = RandomState::new().build_hasher().finish() as u32;
    let token_name = format!("login-{suffix:08x}-{host}");
    let token_name: String = token_name.chars().map(sanitize).take(64).collect();
    let mut login = Login {
        address: address.clone(),
        user: user.clone(),
        token_name: token_name.clone(),
        token: String::new(),
        authority: certificate_pem(&ca),
        nodes: KnownNodes::default(),
        socket: None,
    };
    let client = Client::with_password(login.clone(), &password);
    let response = client
        .send(
            op::CreateOwnToken::new(&token_name),
            &TokenChange { days: Some(LOGIN_DAYS), ..TokenChange::default() },
        )
        .await?;
    login.token = response.parse()?.token;
    login.socket = socket_of_agent(global, &client).await;
    let previous = Logins::edit(|logins| logins.put(login.clone()))?;
    // The first request with the new token also fetches the cluster's nodes.
    let identity = Client::new(Target::Https(login.into())).call(op::GetCurrentUser::new()).await;
    if let Some(previous) = previous {
        // Revoke the previous token. If that fails, it expires eventually.
        let token_name = previous.token_name.clone();
        let client = Client::new(Target::Https(previous.into()));
        let _ = timeout(REVOKE_TIMEOUT, client.call(op::RevokeOwnToken::new(&token_name))).await;
    }
    if !global.json {
        let identity = identity?.parse()?;
        let user = identity.user.unwrap_or(user);
        print(&format!(
            "{user} is logged in to https://{address} for {LOGIN_DAYS} days; try `bramble status`\n"
        ))?;
    }
    Ok(0)
}

/// Returns the socket of this host's node, if that is an agent of the cluster that `cluster` talks to.
async fn socket_of_agent(global: &GlobalArgs, cluster: &Client) -> Option<PathBuf> {
    let Target::Socket(path) = Target::socket(&global.run_dir())? else { return None };
    let local = Client::new(Target::Socket(path.clone()))
        .call(op::GetLocalNode::new())
        .await
        .ok()?
        .parse()
        .ok()?;
    let agents = cluster.call(op::ListAgents::new()).await.ok()?.parse().ok()?;
    let masters = cluster.call(op::ListMasters::new()).await.ok()?.parse().ok()?;
    let is_agent = agents.iter().any(|agent| agent.id == local.id)
        && masters.iter().all(|master| master.id != local.id);
    is_agent.then_some(path)
}

pub async fn logout(global: &GlobalArgs, args: LogoutArgs) -> Result<u8> {
    let logins = Logins::read()?;
    let saved = match &args.node {
        Some(url) => {
            let (_, address) = address(url)?;
            logins.at(&address).or_else(|| logins.with_node(&address))
        }
        None => logins.logins.first(),
    };
    let Some(login) = saved.cloned() else { bail!("no matching login") };
    Logins::edit(|logins| logins.logins.retain(|other| other.token != login.token))?;
    let (address, token_name) = (login.address.clone(), login.token_name.clone());
    let removed =
        Client::new(Target::Https(login.into())).call(op::RevokeOwnToken::new(&token_name)).await;
    removed.with_context(|| {
        format!("removed the local login, but failed to revoke its token at {address}")
    })?;
    if !global.json {
        print(&format!("logged out of https://{address}\n"))?;
    }
    Ok(0)
}

fn confirm(address: &str, presented: &str) -> Result<()> {
    if !stdin().is_terminal() {
        bail!(
            "--fingerprint is required without a terminal. Run `bramble ca --fingerprint` \
             on a node to get it"
        );
    }
    let message = format!(
        "The CA of {address} has the fingerprint\n  {presented}\nDoes it match the output of \
         `bramble ca --fingerprint` on a cluster node? [y/N] "
    );
    match prompt_line(&message)?.to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("not logged in"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_comparison_ignores_formatting() {
        let presented = fingerprint(b"a");
        assert!(presented.starts_with("CA:97:81:12:") && presented.len() == 95, "{presented}");
        assert!(is_fingerprint(b"a", &presented.replace(':', "").to_lowercase()));
        assert!(!is_fingerprint(b"b", &presented));
    }
}
