//! `login`, `logout`: lets a user work with a cluster from another machine. The authority of the cluster's HTTPS is
//! shown once, and known from then on.

use super::Common;
use super::terminal::ask_hidden;
use crate::client::{
    Client, Login, Logins, Target, address, authority_of, fingerprint, is_fingerprint,
};
use crate::output::print;
use anyhow::{Context, Result, bail};
use bramble_net::certificate_pem;
use bramble_protocol::native::{NewToken, WhoAmI};
use clap::Args;
use http::Method;
use nix::unistd::gethostname;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{BufRead, IsTerminal, Read, Write, stderr, stdin};

/// Days for which a login is valid.
const DAYS: u32 = 90;

#[derive(Args, Debug)]
pub struct LoginArgs {
    /// Any node: `https://HOST:8080`
    #[arg(value_name = "URL")]
    node: String,
    /// Name of the user [default: asked for]
    #[arg(long)]
    user: Option<String>,
    /// Fingerprint of the cluster's authority, as `bramble ca --fingerprint` shows it on a node; without it you
    /// are asked whether it is right
    #[arg(long, value_name = "SHA256")]
    fingerprint: Option<String>,
}

#[derive(Args, Debug)]
pub struct LogoutArgs {
    /// The node of the login [default: the latest one]
    #[arg(value_name = "URL")]
    node: Option<String>,
}

pub async fn run(common: &Common, args: LoginArgs) -> Result<u8> {
    let (_, address) = address(&args.node)?;
    let stream = bramble_net::connect(&address)
        .await
        .with_context(|| format!("no bramble answers at {address}"))?;
    let authority = authority_of(stream).await.with_context(|| {
        format!(
            "{address} speaks no HTTPS: it does once the cluster has a user (`bramble user add`)"
        )
    })?;
    let shown = fingerprint(&authority);
    match &args.fingerprint {
        Some(given) if is_fingerprint(&authority, given) => {}
        Some(_) => bail!("the authority there has the fingerprint {shown}: that is another one"),
        None => confirm(&address, &shown)?,
    }
    let user = match args.user {
        Some(user) => user,
        None => ask("user: ")?,
    };
    let password = match stdin().is_terminal() {
        true => ask_hidden(&format!("password of {user}: ")).await?,
        false => {
            let mut text = String::new();
            stdin().take(4096).read_to_string(&mut text).context("reading the password")?;
            text.trim_end_matches(['\r', '\n']).to_string()
        }
    };
    let host = gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let allowed = |c: char| if c.is_ascii_alphanumeric() || c == '-' || c == '.' { c } else { '-' };
    // Two machines may have the same name.
    let own = RandomState::new().build_hasher().finish() as u32;
    let token_name = format!("login-{own:08x}-{host}");
    let token_name: String = token_name.chars().map(allowed).take(64).collect();
    let mut login = Login {
        address: address.clone(),
        user: user.clone(),
        token_name: token_name.clone(),
        token: String::new(),
        authority: certificate_pem(&authority),
    };
    let client = Client::with_password(login.clone(), &password);
    let path = format!("/v1/bramble/whoami/tokens/{token_name}");
    let body = format!(r#"{{"days": {DAYS}}}"#);
    let answer = client.call(Method::PUT, &path, Some(body.as_bytes())).await?;
    let token: NewToken = serde_json::from_value(answer).context("reading the answer")?;
    login.token = token.token;
    let mut logins = Logins::read()?;
    if let Some(before) = logins.at(&address) {
        // Nobody uses it any more. If it cannot be removed, it ends by itself.
        let path = format!("/v1/bramble/whoami/tokens/{}", before.token_name);
        let client = Client::new(Target::Https(before.clone().into()));
        let _ = client.call(Method::DELETE, &path, None).await;
    }
    logins.put(login.clone());
    logins.write()?;
    if !common.json {
        let who = Client::new(Target::Https(login.into())).get("/v1/bramble/whoami").await?;
        let who: WhoAmI = serde_json::from_value(who).context("reading the answer")?;
        let who = who.user.unwrap_or(user);
        print(&format!(
            "{who} is logged in to https://{address} for {DAYS} days; try `bramble status`\n"
        ))?;
    }
    Ok(0)
}

pub async fn logout(common: &Common, args: LogoutArgs) -> Result<u8> {
    let mut logins = Logins::read()?;
    let known = match &args.node {
        Some(url) => logins.at(&address(url)?.1),
        None => logins.logins.first(),
    };
    let Some(login) = known.cloned() else { bail!("there is no such login") };
    logins.logins.retain(|other| *other != login);
    logins.write()?;
    let path = format!("/v1/bramble/whoami/tokens/{}", login.token_name);
    let address = login.address.clone();
    let removed = Client::new(Target::Https(login.into())).call(Method::DELETE, &path, None).await;
    removed.with_context(|| {
        format!("the login is forgotten here, but its token at {address} could not be removed")
    })?;
    if !common.json {
        print(&format!("logged out of https://{address}\n"))?;
    }
    Ok(0)
}

fn confirm(address: &str, shown: &str) -> Result<()> {
    if !stdin().is_terminal() {
        bail!("give --fingerprint: `bramble ca --fingerprint` shows it on a node of the cluster");
    }
    let question = format!(
        "The authority of {address} has the fingerprint\n  {shown}\n`bramble ca --fingerprint` on a node of the \
         cluster must show the same. Does it? [y/N] "
    );
    match ask(&question)?.to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("not logged in"),
    }
}

fn ask(question: &str) -> Result<String> {
    let mut prompt = stderr();
    write!(prompt, "{question}").and_then(|()| prompt.flush()).context("asking")?;
    let mut line = String::new();
    stdin().lock().read_line(&mut line).context("reading the answer")?;
    Ok(line.trim().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_compared_as_people_write_them() {
        let shown = fingerprint(b"a");
        assert!(shown.starts_with("CA:97:81:12:") && shown.len() == 95, "{shown}");
        assert!(is_fingerprint(b"a", &shown.replace(':', "").to_lowercase()));
        assert!(!is_fingerprint(b"b", &shown));
    }
}
