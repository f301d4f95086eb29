//! Users of the API, and what they may do.

use super::{AppId, GroupId, State, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Longest name of a user in bytes.
const USER_NAME_BYTES_MAX: usize = 64;

/// What a user may do in a group. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Grade {
    /// See apps, and the output of their tasks.
    View,
    /// Change apps and their data.
    Operate,
    /// Change machines, users and the cluster itself.
    Admin,
}

/// The grades of a user by group; each holds for everything below its group, too.
pub type Rights = BTreeMap<GroupId, Grade>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// As argon2 writes it; `None`: the user has tokens only.
    pub password: Option<String>,
    pub rights: Rights,
    /// By a name of their own.
    pub tokens: BTreeMap<String, UserToken>,
    pub created_at: Time,
    /// Grows with each change: what was checked before has to be checked again.
    pub version: u64,
}

/// A password for programs, made by the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserToken {
    /// Of the token, in hexadecimal.
    pub sha256: String,
    pub created_at: Time,
    /// `None`: it lasts until it is removed.
    pub expires_at: Option<Time>,
}

/// Whether a token was created by `bramble login` or the web UI, as opposed to a named API token.
pub fn is_login(name: &str, token: &UserToken) -> bool {
    let id = name.strip_prefix("login-").or_else(|| name.strip_prefix("page-"));
    let id = id.and_then(|rest| rest.split('-').next());
    token.expires_at.is_some()
        && id.is_some_and(|id| id.len() == 8 && id.bytes().all(|c| c.is_ascii_hexdigit()))
}

impl UserToken {
    pub fn is_valid_at(&self, now: Time) -> bool {
        self.expires_at.is_none_or(|end| end > now)
    }
}

impl User {
    /// Stands for the user as it is now; another one of the same name has another.
    pub fn edition(&self) -> (Time, u64) {
        (self.created_at, self.version)
    }
}

/// Whether a text can be the name of a user or a token.
pub fn is_user_name(name: &str) -> bool {
    let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@');
    // Not only dots: these mean other places in a URL.
    name.chars().any(|c| c.is_ascii_alphanumeric())
        && name.len() <= USER_NAME_BYTES_MAX
        && name.chars().all(good)
}

/// The grade that these rights give at the path of an app, a group or a secret.
pub fn grade_at(rights: &Rights, path: &str) -> Option<Grade> {
    let holds = |group: &str| {
        let rest = path.trim_start_matches('/').strip_prefix(group.trim_matches('/'));
        group == "/" || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    rights.iter().filter(|(group, _)| holds(group.as_str())).map(|(_, grade)| *grade).max()
}

impl State {
    /// Like [`State::seen_with`], and with the user's own record.
    pub fn seen_by(&self, name: &str, rights: &Rights) -> State {
        let mut seen = self.seen_with(rights);
        seen.users.extend(self.users.get(name).map(|user| (name.to_string(), user.clone())));
        seen
    }

    /// What a user with these rights may see of the cluster: their apps, and no secrets of others.
    pub fn seen_with(&self, rights: &Rights) -> State {
        let sees = |path: &str| grade_at(rights, path).is_some();
        let app = |id: &AppId| sees(id.as_str());
        // The groups around an app are a part of its path.
        let leads_to = |group: &GroupId| {
            let around = |own: &GroupId| {
                GroupId::around(own.as_str()).any(|around| around == group.as_str())
            };
            sees(group.as_str()) || rights.keys().any(around)
        };
        let mut seen = self.clone();
        seen.apps.retain(|id, _| app(id));
        seen.leaving.retain(|id, _| app(id));
        seen.instances.retain(|_, instance| app(&instance.app_id));
        seen.deployments.retain(|_, deployment| deployment.affected().iter().all(app));
        seen.groups.retain(|id, _| leads_to(id));
        seen.group_history.clear();
        seen.secrets.retain(|name, _| sees(name));
        seen.kept.retain(|_, kept| app(&kept.app_id));
        seen.jobs.retain(|name, _| app(&name.path()));
        seen.callbacks.clear();
        seen.users.clear();
        seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rights(all: &[(&str, Grade)]) -> Rights {
        all.iter().map(|(group, grade)| (GroupId::new(*group), *grade)).collect()
    }

    #[test]
    fn rights_hold_for_everything_below_their_group() {
        let joe = rights(&[("/shop", Grade::Operate), ("/shop/db", Grade::View)]);
        for (path, grade) in [
            ("/shop", Some(Grade::Operate)),
            ("/shop/web", Some(Grade::Operate)),
            ("/shop/db/one", Some(Grade::Operate)),
            ("shop/password", Some(Grade::Operate)),
            ("/shopping", None),
            ("/", None),
            ("", None),
        ] {
            assert_eq!(grade_at(&joe, path), grade, "{path}");
        }
        let all = rights(&[("/", Grade::View)]);
        assert_eq!(grade_at(&all, "/"), Some(Grade::View));
        assert_eq!(grade_at(&all, "/a/b"), Some(Grade::View));
    }

    #[test]
    fn names_stay_words() {
        for (name, good) in [
            ("joe", true),
            ("joe@example.com", true),
            ("", false),
            ("a b", false),
            ("a:b", false),
            ("..", false),
        ] {
            assert_eq!(is_user_name(name), good, "{name}");
        }
        assert!(!is_user_name(&"a".repeat(65)));
    }
}
