//! Identifiers. Each kind is its own type, so that one kind cannot be used in place of another.
//! Clones share their text, because indexes, service tables and snapshots copy ids by the thousand.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

macro_rules! string_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        #[schemars(inline)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Wraps text that is known to be valid.
            pub fn new(text: impl Into<String>) -> Self {
                Self(text.into().into())
            }

            /// The identifier's text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

string_id!(
    /// Absolute path of an app: `/prod/web` (Marathon's app id, always with its leading slash).
    AppId
);
string_id!(
    /// Absolute path of a group: `/prod`; `/` is the root, which always exists.
    GroupId
);
string_id!(
    /// One replica of an app: `<safe app id>.instance-<uuid>` (Marathon 1.8).
    InstanceId
);
string_id!(
    /// One run of an instance on one agent: `<instance id>._app.<incarnation>` (Marathon 1.8), or
    /// one of a pod's containers: `<instance id>.<container>.<incarnation>`.
    TaskId
);
string_id!(
    /// A node's agent; equal to the text of its [`NodeId`].
    AgentId
);
string_id!(
    /// Lower-case hex SHA-256 of a node's Ed25519 public key (SPKI DER).
    NodeId
);
string_id!(
    /// UUID of a deployment, chosen by the leader.
    DeploymentId
);

string_id!(
    /// A volume. For a persistent volume of an instance, this is Marathon's `persistenceId`.
    VolumeId
);

string_id!(
    /// A Mesos framework: letters, digits, `.` and `-`.
    FrameworkId
);

impl GroupId {
    /// Returns the root group.
    pub fn root() -> Self {
        Self("/".into())
    }

    pub fn is_root(&self) -> bool {
        self.as_str() == "/"
    }

    /// Returns the path prefix of the group's members: `/prod/`, or `/`.
    pub fn prefix(&self) -> String {
        if self.is_root() { "/".into() } else { format!("{}/", self.0) }
    }

    /// Returns the ancestor groups of an app or group path, root first.
    pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
        let separators = path.char_indices().filter(|(at, c)| *c == '/' && *at > 0);
        let root = (path != "/").then_some("/");
        root.into_iter().chain(separators.map(|(at, _)| &path[..at]))
    }

    /// Returns the parent group of `path`; the root has none.
    pub fn parent_of(path: &str) -> Option<Self> {
        Self::ancestors(path).last().map(Self::new)
    }
}

impl AppId {
    /// Path segments from the root: `/prod/web` gives `prod`, `web`.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.split('/').filter(|s| !s.is_empty())
    }

    /// Segments joined with `_`, used inside task ids: `/prod/web` gives `prod_web`.
    pub fn safe(&self) -> String {
        self.segments().collect::<Vec<_>>().join("_")
    }

    /// Service discovery name: segments reversed, joined with `.` (`web.prod`).
    pub fn task_name(&self) -> String {
        self.segments().rev().collect::<Vec<_>>().join(".")
    }
}

impl InstanceId {
    /// Builds the id of a new instance from its app id and a UUID.
    pub fn compose(app: &AppId, uuid: &str) -> Self {
        Self::new(format!("{}{uuid}", Self::prefix(app)))
    }

    /// Returns the id prefix of an app's instances. Another app whose last path segment looks like
    /// an instance id may share the prefix, so callers must also compare the instance's app id.
    pub fn prefix(app: &AppId) -> String {
        format!("{}.instance-", app.safe())
    }

    /// Returns the hostname of a container with its own network namespace: the first 12 characters
    /// of the UUID, which is the length that Docker uses.
    pub fn hostname(&self) -> String {
        let uuid = self.0.rsplit_once(".instance-").map_or(self.as_str(), |(_, uuid)| uuid);
        uuid.chars().filter(char::is_ascii_alphanumeric).take(12).collect()
    }

    /// Returns the id of this instance's task number `incarnation` (1-based).
    pub fn task(&self, incarnation: u32) -> TaskId {
        TaskId::new(format!("{}._app.{incarnation}", self.0))
    }

    /// Returns the id of this pod instance's task number `incarnation`, which covers all its
    /// containers. No container can be named `_pod`, because names cannot contain underscores.
    pub fn pod_task(&self, incarnation: u32) -> TaskId {
        TaskId::new(format!("{}._pod.{incarnation}", self.0))
    }
}

impl TaskId {
    /// Returns the task id of container `name`, given the task id of its pod or of any container in
    /// the pod.
    pub fn of_container(&self, name: &str) -> Option<TaskId> {
        let (rest, incarnation) = self.0.rsplit_once('.')?;
        let (instance, _container) = rest.rsplit_once('.')?;
        Some(TaskId::new(format!("{instance}.{name}.{incarnation}")))
    }

    /// Returns whether an app owns this task, rather than a job or a framework.
    pub fn is_of_app(id: &str) -> bool {
        !id.starts_with('@')
    }

    /// Returns the task's instance, if the id has the format that bramble generates.
    pub fn instance(&self) -> Option<InstanceId> {
        let (rest, n) = self.0.rsplit_once('.')?;
        n.parse::<u32>().ok()?;
        let (instance, _container) = rest.rsplit_once('.')?;
        Some(InstanceId::new(instance))
    }
}

impl NodeId {
    /// The agent id of this node.
    pub fn agent(&self) -> AgentId {
        AgentId(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostnames_are_short() {
        let id = InstanceId::new("web.instance-01234567-89ab-cdef-0123-456789abcdef");
        assert_eq!(id.hostname(), "0123456789ab");
        assert_eq!(InstanceId::new("odd").hostname(), "odd");
    }

    #[test]
    fn task_ids_name_their_instance() {
        let instance = InstanceId::compose(&AppId::new("/prod/web.x"), "u-1");
        let pod = instance.pod_task(3);
        let container = pod.of_container("side-car").expect("a valid task id");
        assert_eq!(container.as_str(), "prod_web.x.instance-u-1.side-car.3");
        assert_eq!(
            container.of_container("b").map(|id| id.0).as_deref(),
            Some("prod_web.x.instance-u-1.b.3")
        );
        for id in [&pod, &container, &instance.task(3)] {
            assert_eq!(id.instance().as_ref(), Some(&instance), "{id}");
        }
        for foreign in ["", "a", "a.b", "a.b.x"] {
            assert_eq!(TaskId::new(foreign).instance(), None, "{foreign}");
        }
    }
}
