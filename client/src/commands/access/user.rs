//! `user`: manages API users, passwords and tokens. Passwords are typed or piped, never passed on
//! the command line, where every user of the host could see them.

use crate::api::{ApiResponse, Client};
use crate::commands::args::{GlobalArgs, Names, for_each};
use crate::commands::listings::{self, Kind};
use crate::commands::terminal::prompt_hidden;
use crate::output::{note, print};
use crate::table::Table;
use anyhow::{Context, Result, bail};
use bramble_core::model::DAY_MS;
use bramble_core::model::token_id;
use bramble_core::model::{GroupId, Role, is_user_name};
use bramble_core::remedy::Operation;
use bramble_protocol::native::NewToken;
use bramble_protocol::native::{PasswordChange, TOKEN_DAYS_DEFAULT, TokenChange, UserUpdate};
use bramble_protocol::native::{UserView, Users, WhoAmI};
use bramble_protocol::operations as op;
use bramble_protocol::timestamp;
use clap::{Args, Subcommand};
use std::collections::BTreeMap;
use std::io::{BufRead, IsTerminal, Read, stdin};
use std::time::SystemTime;

#[derive(Args, Debug)]
pub struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Subcommand, Debug)]
enum UserCommand {
    /// Create a user or change a user's permissions
    ///
    /// Prompts for a new user's password, or reads it from a pipe.
    ///
    /// `bramble user create ann` gives ann read access to everything. `bramble user create joe
    /// operate:/shop view` lets joe change apps under /shop and view all others.
    Create(AddArgs),
    /// List users with their roles and tokens
    ///
    /// Without the admin role, only your own user is listed.
    Ls,
    /// Print the JSON of users
    Inspect(Names),
    /// Change a password and revoke the user's login sessions
    ///
    /// Changing your own password requires the current one. With piped input, the first line is the
    /// new password and the second is the current one.
    Passwd(PasswdArgs),
    /// Remove a user and all of their tokens
    Rm {
        #[arg(required = true, value_name = "NAME", value_parser = user_name)]
        names: Vec<String>,
    },
    /// Create an API token
    ///
    /// Programs send the token instead of a password. It is shown only once.
    Token(TokenArgs),
    /// Revoke an API token
    RmToken(TokenNameArgs),
}

#[derive(Args, Debug)]
struct AddArgs {
    /// User name: letters, digits and `._-@`
    #[arg(value_parser = user_name)]
    name: String,
    /// Roles: `view`, `deploy`, `operate` or `admin`, optionally limited to a group, e.g. `operate:/shop`
    /// [default for a new user: view]
    #[arg(value_name = "ROLES")]
    rights: Vec<String>,
    /// Allow token authentication only, and remove any existing password
    #[arg(long)]
    no_password: bool,
}

#[derive(Args, Debug)]
struct PasswdArgs {
    /// User name [default: the logged-in user]
    #[arg(value_parser = user_name)]
    name: Option<String>,
}

#[derive(Args, Debug)]
struct TokenArgs {
    /// User whose permissions the token has
    #[arg(value_parser = user_name)]
    user: String,
    /// Token name, e.g. the program that uses it
    #[arg(value_parser = user_name)]
    name: String,
    /// Lifetime in days
    #[arg(long, default_value_t = TOKEN_DAYS_DEFAULT)]
    days: u32,
    /// Keep the token valid until it is revoked
    #[arg(long, conflicts_with = "days")]
    permanent: bool,
    /// Prompt for your password, so that the token does not expire with your login session
    #[arg(long)]
    confirm_password: bool,
}

#[derive(Args, Debug)]
struct TokenNameArgs {
    /// Name of the user
    #[arg(value_parser = user_name)]
    user: String,
    /// Name of the token
    #[arg(value_parser = user_name)]
    name: String,
    /// Also revoke all tokens and logins that were created with it, even if it is already revoked
    #[arg(long)]
    derived: bool,
}

pub async fn run(client: &Client, global: &GlobalArgs, args: UserArgs) -> Result<u8> {
    match args.command {
        UserCommand::Create(args) => add(client, global, args).await,
        UserCommand::Inspect(args) => listings::inspect(client, Kind::User, &args).await,
        UserCommand::Ls => list(client, global).await,
        UserCommand::Passwd(args) => passwd(client, global, args.name).await,
        UserCommand::Rm { names } => {
            for_each(&names, async |name| {
                client.call(op::RemoveUser::new(name)).await?;
                done(global, &format!("removed user {name}\n"))
            })
            .await
        }
        UserCommand::Token(args) => token(client, global, args).await,
        UserCommand::RmToken(args) => revoke_token(client, global, args).await,
    }
}

async fn revoke_token(client: &Client, global: &GlobalArgs, args: TokenNameArgs) -> Result<u8> {
    let TokenNameArgs { user, name, mut derived } = args;
    let id = token_id(&user, &name);
    let mut descendants = Vec::new();
    for owner in users(client).await?.parse()?.users {
        let tokens = owner.tokens.iter().filter(|token| token.derived_from.contains(&id));
        descendants.extend(
            tokens.map(|token| token_id(&owner.name, &token.name)).filter(|other| *other != id),
        );
    }
    let list = descendants.join(", ");
    if !derived && !list.is_empty() && std::io::stdin().is_terminal() {
        derived = crate::commands::terminal::confirm(&format!(
            "Also revoke the tokens that were created with it ({list})?"
        ))?;
    }
    match token_owner(client, &user).await? {
        Some(user) => client.call(op::RevokeToken::new(user, &name).derived(derived)).await?,
        None => client.call(op::RevokeOwnToken::new(&name).derived(derived)).await?,
    };
    done(global, &format!("revoked token {name} of user {user}\n"))?;
    if derived && !list.is_empty() {
        done(global, &format!("also revoked: {list}\n"))?;
    } else if !list.is_empty() {
        note!(
            "note: tokens that were created with it are still valid: {list}. To revoke them: {}",
            Operation::RemoveToken {
                user: user.to_string(),
                token: name.to_string(),
                derived: true
            }
        );
    }
    Ok(0)
}

/// Returns the owner to name in a token request, or `None` for the caller's own tokens, which do
/// not require the admin role.
async fn token_owner<'a>(client: &Client, user: &'a str) -> Result<Option<&'a str>> {
    let is_self =
        client.call(op::GetCurrentUser::new()).await?.parse()?.user.as_deref() == Some(user);
    Ok((!is_self).then_some(user))
}

/// Returns the users that the caller is allowed to see.
async fn users(client: &Client) -> Result<ApiResponse<Users>> {
    let WhoAmI { user, rights: roles } = client.call(op::GetCurrentUser::new()).await?.parse()?;
    if user.is_none() || roles.get(&GroupId::root()) == Some(&Role::Admin) {
        return Ok(client.call(op::ListUsers::new()).await?);
    }
    Ok(client.own_user().await?)
}

fn done(global: &GlobalArgs, text: &str) -> Result<u8> {
    if !global.json {
        print(text)?;
    }
    Ok(0)
}

async fn add(client: &Client, global: &GlobalArgs, args: AddArgs) -> Result<u8> {
    let exists = user(client, &args.name).await?.is_some();
    if exists && args.rights.is_empty() && !args.no_password {
        bail!(
            "user {} already exists. Specify new roles, or change the password with `{}`",
            args.name,
            Operation::SetPassword { user: args.name.clone() }
        );
    }
    let mut change = UserUpdate::default();
    if !args.rights.is_empty() {
        change.rights = Some(parse_roles(&args.rights)?);
    } else if !exists {
        change.rights = Some([("/".into(), Role::View)].into());
    }
    if args.no_password {
        change.password = Some(String::new());
    } else if !exists {
        change.password = Some(password(&args.name).await?);
    }
    let Some(user) =
        global.print_or_parse(client.send(op::PutUser::new(&args.name), &change).await?)?
    else {
        return Ok(0);
    };
    done(global, &format!("{} has roles: {}\n", user.name, format_roles(&user)))
}

async fn user(client: &Client, name: &str) -> Result<Option<UserView>> {
    let users = users(client).await?.parse()?;
    Ok(users.users.into_iter().find(|user| user.name == name))
}

/// Parses roles such as `operate:/shop`. The highest role for a group wins.
fn parse_roles(specs: &[String]) -> Result<BTreeMap<String, Role>> {
    let mut roles = BTreeMap::new();
    for spec in specs {
        let (role, group) = spec.split_once(':').unwrap_or((spec, "/"));
        let Ok(role) = serde_json::from_value::<Role>(role.into()) else {
            bail!(
                "invalid role {spec:?}: expected view, deploy, operate or admin, optionally with a \
                 group, such as operate:/shop"
            );
        };
        let entry = roles.entry(format!("/{}", group.trim_matches('/'))).or_insert(role);
        *entry = role.max(*entry);
    }
    Ok(roles)
}

/// Validates a user or token name against the API's rules.
fn user_name(text: &str) -> Result<String, &'static str> {
    if is_user_name(text) {
        Ok(text.to_string())
    } else {
        Err("use at most 64 letters, digits and '._-@'")
    }
}

fn format_roles(user: &UserView) -> String {
    let format_role = |(group, role): (&GroupId, &Role)| {
        let role = format!("{role:?}").to_lowercase();
        if group.is_root() { role } else { format!("{role}:{group}") }
    };
    user.rights.iter().map(format_role).collect::<Vec<_>>().join(" ")
}

async fn passwd(client: &Client, global: &GlobalArgs, name: Option<String>) -> Result<u8> {
    let current_user = client.call(op::GetCurrentUser::new()).await?.parse()?.user;
    let Some(name) = name.filter(|name| Some(name) != current_user.as_ref()) else {
        let Some(current_user) = current_user else { bail!("not logged in; specify a user name") };
        let change = PasswordChange {
            password: password(&current_user).await?,
            current_password: Some(current_password().await?),
        };
        client.send(op::ChangeOwnPassword::new(), &change).await?;
        return done(global, "password changed; run `bramble login` again\n");
    };
    if user(client, &name).await?.is_none() {
        bail!("user '{name}' does not exist. Create it with `bramble user create`");
    }
    let change = UserUpdate { password: Some(password(&name).await?), ..<_>::default() };
    client.send(op::PutUser::new(&name), &change).await?;
    done(global, &format!("changed the password of {name}\n"))
}

/// Prompts twice for a new password, or reads one line from a pipe.
async fn password(name: &str) -> Result<String> {
    if !stdin().is_terminal() {
        return piped_line();
    }
    let input = prompt_hidden(&format!("password for {name}: ")).await?;
    if prompt_hidden("confirm password: ").await? != input {
        bail!("the passwords do not match; nothing was changed");
    }
    Ok(input)
}

async fn current_password() -> Result<String> {
    if stdin().is_terminal() {
        prompt_hidden("your current password: ").await
    } else {
        piped_line()
    }
}

fn piped_line() -> Result<String> {
    let mut line = String::new();
    stdin().lock().take(4096).read_line(&mut line).context("failed to read the password")?;
    Ok(line.trim_end_matches(['\r', '\n']).to_string())
}

async fn token(client: &Client, global: &GlobalArgs, args: TokenArgs) -> Result<u8> {
    let owner = token_owner(client, &args.user).await?;
    let days = (!args.permanent).then_some(args.days);
    let mut body = TokenChange { days, permanent: args.permanent, current_password: None };
    if args.confirm_password {
        body.current_password = Some(current_password().await?);
    }
    let response = match owner {
        Some(user) => client.send(op::CreateToken::new(user, &args.name), &body).await?,
        None => client.send(op::CreateOwnToken::new(&args.name), &body).await?,
    };
    let lifetime = days.map(|days| u64::from(days) * DAY_MS);
    if let Ok(NewToken { created_at, expires_at: Some(expires_at), .. }) = response.parse()
        && lifetime
            .is_none_or(|lifetime| expires_sooner(created_at.as_deref(), &expires_at, lifetime))
    {
        note!(
            "note: the token expires with your login, at {expires_at}. Use --confirm-password to avoid that"
        );
    }
    let Some(token) = global.print_or_parse(response)? else { return Ok(0) };
    print(&format!("{}\n", token.token))?;
    Ok(0)
}

/// Returns whether a token that expires at `expires_at` has a much shorter lifetime than requested.
fn expires_sooner(created_at: Option<&str>, expires_at: &str, lifetime_ms: u64) -> bool {
    let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs() * 1000);
    let now = created_at.and_then(timestamp::parse).map_or(now, |date| date.0);
    timestamp::parse(expires_at)
        .is_some_and(|expires_at| expires_at.0 + DAY_MS / 2 < now + lifetime_ms)
}

async fn list(client: &Client, global: &GlobalArgs) -> Result<u8> {
    let Some(all) = global.print_or_parse(users(client).await?)? else { return Ok(0) };
    let mut table = Table::new(&["NAME", "ROLES", "PASSWORD", "TOKENS"]);
    for user in &all.users {
        let tokens = user.tokens.iter().map(|token| match &token.expires_at {
            Some(expires_at) => format!("{} (until {expires_at})", token.name),
            None => token.name.clone(),
        });
        let password = if user.has_password { "yes" } else { "no" };
        let tokens = tokens.collect::<Vec<_>>().join(", ");
        table.row(vec![user.name.clone(), format_roles(user), password.into(), tokens]);
    }
    table.sorted().print()?;
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parses_roles_with_optional_groups() {
        let parse =
            |specs: &[&str]| parse_roles(&specs.iter().map(|w| w.to_string()).collect::<Vec<_>>());
        assert_eq!(
            parse(&["view"]).map(|roles| json!(roles)).expect("valid roles"),
            json!({"/": "view"})
        );
        let both =
            parse(&["operate:/shop/", "view"]).map(|roles| json!(roles)).expect("valid roles");
        assert_eq!(both, json!({"/": "view", "/shop": "operate"}));
        let highest =
            parse(&["operate:/shop", "view:shop"]).map(|roles| json!(roles)).expect("valid roles");
        assert_eq!(highest, json!({"/shop": "operate"}));
        for invalid in ["all", "View", "/shop", ""] {
            assert!(parse(&[invalid]).is_err(), "{invalid}");
        }
    }
}
