//! API users. Password hashing and token generation happen in the API.

use crate::command::{Rejection, UserChange};
use crate::event::Event;
use crate::model::{Grant, GroupId, HeldCredentials, State, User, UserToken, is_login, token_id};
use crate::replay;
use std::collections::BTreeSet;

/// Maximum number of users. `TOKENS_MAX` limits each user's API tokens and logins separately.
const USERS_MAX: u32 = 1000;
const TOKENS_MAX: u32 = 100;
/// Beyond this number, a token's ancestors that no longer exist are dropped.
const ANCESTORS_MAX: usize = 16;

pub(super) fn change(
    state: &mut State,
    name: &str,
    change: &UserChange,
) -> Result<Vec<Event>, Rejection> {
    let (now, full) = (state.now, state.users.len() >= USERS_MAX as usize);
    let has_logins = state.follows(replay::LOGINS);
    let has_dates = state.follows(replay::CORRECTED_DATES);
    let unknown = || Rejection::UserUnknown(name.to_string());
    let user = match change {
        UserChange::Remove => {
            state.users.remove(name).ok_or_else(unknown)?;
            state.unconfirmed.credentials.remove(name);
            return Ok(Vec::new());
        }
        UserChange::Put { .. } if full && !state.users.contains_key(name) => {
            return Err(Rejection::UsersFull { max: USERS_MAX });
        }
        UserChange::Put { password, permissions } => {
            let new = || User { created_at: now, ..User::default() };
            let user = state.users.entry(name.to_string()).or_insert_with(new);
            if let Some(password) = password {
                user.password = Some(password.clone()).filter(|password| !password.is_empty());
                user.tokens.retain(|name, token| !(has_logins && is_login(name, token)));
                if let Some(held) = state.unconfirmed.credentials.get_mut(name) {
                    held.password = None;
                    held.tokens.retain(|name, token| !is_login(name, token));
                }
            }
            if let Some(permissions) = permissions {
                user.permissions.clone_from(permissions);
            }
            user
        }
        UserChange::PutToken { name: token_name, token } => {
            let ancestors = ancestors_of(state, token)?;
            let user = state.users.get_mut(name).ok_or_else(unknown)?;
            // The new token has the date, of which cluster time may be far ahead.
            let now = if has_dates { now.min(token.created_at) } else { now };
            user.tokens.retain(|_, token| token.expires_at.is_none_or(|expiry| expiry > now));
            let login = has_logins && is_login(token_name, token);
            let same_kind = user.tokens.iter().filter(|(name, other)| {
                *name != token_name && login == (has_logins && is_login(name, other))
            });
            if same_kind.clone().count() >= TOKENS_MAX as usize {
                let oldest = same_kind.min_by_key(|(_, other)| other.created_at).filter(|_| login);
                let oldest = oldest.ok_or(Rejection::TokensFull { max: TOKENS_MAX })?.0.clone();
                user.tokens.remove(&oldest);
            }
            user.tokens.insert(token_name.clone(), UserToken { ancestors, ..token.clone() });
            user
        }
        UserChange::RemoveToken { name: token_name, derived } => {
            let id = token_id(name, token_name);
            let user = state.users.get_mut(name).ok_or_else(unknown)?;
            let mut has_removed = user.tokens.remove(token_name).is_some();
            for user in state.users.values_mut().filter(|_| *derived) {
                let count = user.tokens.len();
                user.tokens.retain(|_, token| !token.ancestors.contains(&id));
                if user.tokens.len() < count {
                    user.version += 1;
                    has_removed = true;
                }
            }
            for (owner, held) in &mut state.unconfirmed.credentials {
                let is_revoked = |other: &String, token: &mut UserToken| {
                    (owner == name && other == token_name)
                        || (*derived && token.ancestors.contains(&id))
                };
                has_removed |= held.tokens.extract_if(.., is_revoked).count() > 0;
            }
            state.users.get_mut(name).filter(|_| has_removed).ok_or_else(|| unknown_token(&id))?
        }
    };
    user.version += 1;
    state.unconfirmed.prune();
    Ok(Vec::new())
}

/// Adds a user of a backup. A user who exists keeps their password and their own tokens.
pub(super) fn add_unconfirmed(state: &mut State, name: &str, mut saved: User) {
    let mut held = HeldCredentials::take_from(&mut saved);
    if state.users.contains_key(name) {
        held.password = None;
    }
    state.users.entry(name.into()).or_insert(saved);
    state.unconfirmed.credentials.entry(name.into()).or_insert(held);
    state.unconfirmed.prune();
}

pub(super) fn confirm_restore(state: &mut State) -> Vec<Event> {
    for (name, held) in std::mem::take(&mut state.unconfirmed).credentials {
        let Some(user) = state.users.get_mut(&name) else { continue };
        user.password = user.password.take().or(held.password);
        for (name, token) in held.tokens {
            user.tokens.entry(name).or_insert(token);
        }
    }
    Vec::new()
}

pub(super) fn change_grants(
    state: &mut State,
    group: &GroupId,
    add: &[Grant],
    remove: &[Grant],
) -> Vec<Event> {
    let grants = state.grants.entry(group.clone()).or_default();
    grants.extend(add.iter().cloned());
    grants.retain(|grant| !remove.contains(grant));
    state.grants.retain(|_, grants| !grants.is_empty());
    Vec::new()
}

fn unknown_token(id: &str) -> Rejection {
    let (user, name) = id.split_once('/').unwrap_or_default();
    Rejection::TokenUnknown { user: user.into(), name: name.into() }
}

/// A new token names only its parent, which must not have been revoked during the request.
fn ancestors_of(state: &State, token: &UserToken) -> Result<BTreeSet<String>, Rejection> {
    let Some(id) = token.ancestors.first().filter(|_| state.follows(replay::KEY_ROTATION)) else {
        return Ok(BTreeSet::new());
    };
    let parent = state.token(id).ok_or_else(|| unknown_token(id))?;
    let mut ancestors = parent.ancestors.clone();
    if ancestors.len() >= ANCESTORS_MAX {
        ancestors.retain(|id| state.token(id).is_some());
    }
    ancestors.insert(id.clone());
    Ok(ancestors)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{GroupId, Role, Time, UserToken};

    #[test]
    fn users_and_tokens_are_created_updated_and_removed() {
        let mut state = State { now: Time(10), ..State::default() };
        let mut act =
            |name: &str, user_change: UserChange| change(&mut state, name, &user_change).map(drop);
        let token = |expires_at| UserToken {
            sha256: "ab".into(),
            created_at: Time(1),
            expires_at,
            ancestors: [].into(),
        };
        let put = |password: Option<&str>| UserChange::Put {
            password: password.map(str::to_string),
            permissions: Some([(GroupId::root(), Role::View)].into()),
        };
        let add =
            |name: &str, expiry| UserChange::PutToken { name: name.into(), token: token(expiry) };
        assert_eq!(act("joe", add("ci", None)), Err(Rejection::UserUnknown("joe".into())));
        assert_eq!(act("joe", put(Some("hash"))), Ok(()));
        assert_eq!(act("joe", put(None)), Ok(()));
        assert_eq!(act("joe", add("old", Some(Time(10)))), Ok(()));
        assert_eq!(act("joe", add("ci", None)), Ok(()));
        let remove_token = UserChange::RemoveToken { name: "old".into(), derived: false };
        let unknown = Rejection::TokenUnknown { user: "joe".into(), name: "old".into() };
        assert_eq!(act("joe", remove_token), Err(unknown), "it has expired");
        assert_eq!(act("ann", UserChange::Remove), Err(Rejection::UserUnknown("ann".into())));
        let joe = &state.users["joe"];
        assert_eq!((joe.password.as_deref(), joe.version), (Some("hash"), 4));
        assert_eq!(joe.tokens.keys().collect::<Vec<_>>(), ["ci"]);
        let mut act =
            |name: &str, user_change: UserChange| change(&mut state, name, &user_change).map(drop);
        for number in 1..USERS_MAX {
            assert_eq!(act(&number.to_string(), put(None)), Ok(()));
        }
        assert_eq!(act("one-more", put(None)), Err(Rejection::UsersFull { max: USERS_MAX }));
        assert_eq!(act("joe", UserChange::Remove), Ok(()));
        assert_eq!(act("one-more", put(None)), Ok(()));
    }
}
