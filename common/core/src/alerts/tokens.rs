//! Alerts about API tokens that are about to expire.

use super::{Alert, AlertKind, AlertSubject};
use crate::date::Moment;
use crate::model::{DAY_MS, State, is_login};
use crate::remedy::{Operation, Remedy};

const NOTICE_MS: u64 = 14 * DAY_MS;
/// A token for a day is meant to expire.
const LIFETIME_MS_MIN: u64 = 2 * DAY_MS;

pub(super) fn alerts(state: &State, now: Moment) -> impl Iterator<Item = Alert> {
    let tokens = state
        .users
        .iter()
        .flat_map(|(user, record)| record.tokens.iter().map(move |token| (user, token)));
    tokens.filter_map(move |(user, (name, token))| {
        if !token.is_valid_at(now) || is_login(name, token) {
            return None;
        }
        let expiry = token.expires_at?;
        let lifetime_ms = expiry.since_ms(token.created_at);
        let is_due = expiry.since_ms(now.date) < NOTICE_MS.min(lifetime_ms / 4);
        (is_due && lifetime_ms >= LIFETIME_MS_MIN).then(|| {
            let revoke =
                Operation::RemoveToken { user: user.clone(), token: name.clone(), derived: false };
            AlertSubject::Cluster.alert(
                AlertKind::TokenExpiring,
                format!("the API token {name} of {user} expires at {}", expiry.to_timestamp()),
                Remedy::run(
                    "give its program a new token",
                    Operation::CreateToken { user: user.clone() },
                )
                .and_run("then revoke this one", revoke),
            )
        })
    })
}
