//! API users. Password hashing and token generation happen in the API.

use crate::command::{Rejection, UserChange};
use crate::event::Event;
use crate::level;
use crate::model::{State, User, is_login};

/// Maximum number of users. `TOKENS_MAX` limits each user's API tokens and logins separately.
const USERS_MAX: u32 = 1000;
const TOKENS_MAX: u32 = 100;

pub(super) fn change(
    state: &mut State,
    name: &str,
    change: &UserChange,
) -> Result<Vec<Event>, Rejection> {
    let (now, full) = (state.now, state.users.len() >= USERS_MAX as usize);
    let has_logins = state.supports(level::LOGINS);
    let has_dates = state.supports(level::CORRECTED_DATES);
    let unknown = || Rejection::UserUnknown(name.to_string());
    let user = match change {
        UserChange::Remove => {
            state.users.remove(name).ok_or_else(unknown)?;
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
            }
            if let Some(permissions) = permissions {
                user.permissions.clone_from(permissions);
            }
            user
        }
        UserChange::PutToken { name: token_name, token } => {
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
            user.tokens.insert(token_name.clone(), token.clone());
            user
        }
        UserChange::RemoveToken { name: token_name } => {
            let user = state.users.get_mut(name).ok_or_else(unknown)?;
            let token = (name.to_string(), token_name.clone());
            user.tokens
                .remove(token_name)
                .ok_or(Rejection::TokenUnknown { user: token.0, name: token.1 })?;
            user
        }
    };
    user.version += 1;
    Ok(Vec::new())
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
        let token = |expires_at| UserToken { sha256: "ab".into(), created_at: Time(1), expires_at };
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
        let remove_token = UserChange::RemoveToken { name: "old".into() };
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
