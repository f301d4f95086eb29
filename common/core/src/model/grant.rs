//! The items that an administrator can add to the allowlist of the role `deploy` for a group.

use super::{GroupId, Permissions, Role, State};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

pub const GRANTS_MAX: usize = 10_000;
const GRANT_BYTES_MAX: usize = 1024;

macro_rules! grant_kinds {
    ($($kind:ident: $form:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum GrantKind { $($kind),+ }

        impl GrantKind {
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            pub fn form(self) -> &'static str {
                match self { $(Self::$kind => $form),+ }
            }
        }
    };
}

grant_kinds! {
    Path: "path:PATH",
    ReadPath: "read-path:PATH",
    Device: "device:DEVICE",
    Share: "share:SHARE",
    Port: "port:NUMBER",
    Network: "network:NAME",
    Volume: "volume:NAME",
    Secret: "secret:NAME",
    Hostname: "hostname:NAME",
    Image: "image:REPOSITORY",
    Capability: "capability:NAME",
    Label: "label:NAME",
    ResourceRole: "resource-role:NAME",
    HostNetwork: "host-network",
    DockerSocket: "docker-socket",
    Fetch: "fetch",
    Privileged: "privileged",
}

impl GrantKind {
    fn name(self) -> &'static str {
        self.form().split(':').next().unwrap_or_default()
    }

    pub fn of(self, value: impl ToString) -> Grant {
        let value = value.to_string();
        let value = match self {
            Self::Path | Self::ReadPath => format!("/{}", value.trim_matches('/')),
            Self::Secret => value.trim_start_matches('/').into(),
            Self::Hostname => value.to_ascii_lowercase(),
            Self::Capability => value.to_ascii_uppercase().trim_start_matches("CAP_").into(),
            Self::Image => repository_of(&value),
            _ => value,
        };
        Grant { kind: self, value }
    }
}

/// Returns an image's fully qualified name without its tag or digest.
pub fn repository_of(image: &str) -> String {
    let mut name = image.to_ascii_lowercase();
    if let Some(path) = ["index.docker.io/", "registry-1.docker.io/"]
        .iter()
        .find_map(|alias| name.strip_prefix(alias))
    {
        name = format!("docker.io/{path}");
    }
    let name = super::qualified_name(&name);
    name.split_once('@').or(name.rsplit_once(':')).unwrap_or_default().0.into()
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    pub kind: GrantKind,
    /// Empty for a kind that has no items.
    pub value: String,
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.value.is_empty() { "" } else { ":" };
        write!(f, "{}{separator}{}", self.kind.name(), self.value)
    }
}

impl FromStr for Grant {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > GRANT_BYTES_MAX || text.contains(char::is_control) {
            return Err(format!(
                "a grant must have at most {GRANT_BYTES_MAX} bytes, and no control characters"
            ));
        }
        let (name, value) = text.split_once(':').unwrap_or((text, ""));
        let Some(kind) = GrantKind::ALL.iter().find(|kind| kind.name() == name) else {
            let forms = Vec::from_iter(GrantKind::ALL.iter().map(|kind| kind.form()));
            return Err(format!("unknown grant {text:?}: use one of {}", forms.join(", ")));
        };
        match kind {
            GrantKind::Port => value
                .parse::<u16>()
                .map(|port| kind.of(port))
                .map_err(|_| format!("{text:?} needs one port number, as in port:443")),
            GrantKind::Path | GrantKind::ReadPath if !value.starts_with('/') => {
                Err(format!("{text:?} needs an absolute path"))
            }
            _ if value.is_empty() == kind.form().contains(':') => {
                Err(format!("{text:?} must have the form {}", kind.form()))
            }
            _ => Ok(kind.of(value)),
        }
    }
}

impl State {
    /// A path does not cover those below it, because a task could replace them with symbolic links.
    pub fn is_granted(&self, path: &str, grant: &Grant) -> bool {
        let wider = (grant.kind == GrantKind::ReadPath).then(|| GrantKind::Path.of(&grant.value));
        let mut granted = GroupId::ancestors(path)
            .chain([path])
            .filter_map(|group| self.grants.get(&GroupId::new(group)));
        granted.any(|grants| {
            grants.contains(grant) || wider.iter().any(|wider| grants.contains(wider))
        })
    }

    /// Returns whether any group that the user deploys to has the grant. Such an item is visible to the user,
    /// because a Compose file can name only the external networks and volumes that are listed.
    pub fn is_granted_to(&self, permissions: &Permissions, grant: &Grant) -> bool {
        let deploys_to = |group: &GroupId| {
            super::role_at(permissions, group.as_str()) >= Some(Role::Deploy)
                && self.is_granted(group.as_str(), grant)
        };
        permissions.keys().chain(self.grants.keys()).any(deploys_to)
    }
}
