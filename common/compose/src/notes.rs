//! Translation notes for the user. Notes on the same topic are merged into one.

use std::collections::{BTreeMap, BTreeSet};

/// A note that lists all the items it applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    /// Variables without a value.
    Unset,
    /// Other files that the input refers to.
    ExternalFiles,
    /// Commands that upload files as secrets.
    RequiredSecrets,
    /// Local directories that are replaced by a persistent volume.
    ReplacedByVolume,
    /// Local paths that are named like files, but do not exist.
    MissingFiles,
    /// Local paths of different services, one inside the other.
    NestedPaths,
    /// Local files that are mounted writable.
    WritableFiles,
    /// Host directories, files and devices.
    HostPaths,
    /// Privileges that the node must allow.
    Privileged,
    /// Network settings that have no effect.
    NetworkSettings,
    /// Published ports of apps without access to the outside.
    NotPublished,
    /// Ports whose servers may act on the client's address.
    ClientAddress,
    /// Volumes that several containers use.
    Shared,
    /// Hostnames that are routed to web apps.
    Routed,
}

const WARNINGS: [Topic; 6] = [
    Topic::ReplacedByVolume,
    Topic::MissingFiles,
    Topic::NestedPaths,
    Topic::WritableFiles,
    Topic::ClientAddress,
    Topic::Shared,
];

impl Topic {
    fn describe(self, items: Vec<String>) -> String {
        format!("{}: {}", joined(items), self.sentence())
    }

    /// Returns the explanation that follows the list of items.
    fn sentence(self) -> &'static str {
        match self {
            Topic::Unset => "these variables are not set: set them or use literal values",
            Topic::ExternalFiles => {
                "not read, because only `bramble deploy` has access to the project's other files"
            }
            Topic::RequiredSecrets => {
                "run these commands once to upload the files (at most 64 KiB each). The \
                 apps wait until the files exist"
            }
            Topic::ReplacedByVolume => {
                "these directories do not exist on the nodes. Each app gets a persistent \
                 volume instead, initialized from the image. To mount files from a node, use \
                 an absolute path as hostPath"
            }
            Topic::MissingFiles => "not found, so an empty directory is mounted, as in Docker",
            Topic::NestedPaths => {
                "nested local paths do not share data. To share it, mount the same path or a \
                 named volume in both services"
            }
            Topic::WritableFiles => {
                "each task gets its own copy of these files, and its changes are lost when it \
                 stops. To keep them, mount the file's directory"
            }
            Topic::HostPaths => {
                "host paths and devices require the allow-host-volumes setting on the node. \
                 To choose the node in a Compose file, add node.hostname==NAME to deploy.placement.constraints"
            }
            Topic::Privileged => {
                "the app only runs on nodes with the allow-privileged setting. Remove this \
                 option if the app does not need it"
            }
            Topic::NetworkSettings => {
                "ignored: bramble gives each task one IPv4 address from the cluster range, which \
                 can change. Connect to services by name"
            }
            Topic::NotPublished => {
                "not published, as in Docker, because the container has no network with access \
                 to the outside"
            }
            Topic::ClientAddress => {
                "a client that connects through another node appears with that node's private address, \
                 so rules by address treat it as local. Send clients to the task's node, or set the label \
                 BRAMBLE_CLUSTER_ADDRESS=follow or BRAMBLE_PROXY_PROTOCOL=true"
            }
            Topic::Shared => {
                "each instance gets its own volume. To share files, mount the same hostPath \
                 directory on one node"
            }
            Topic::Routed => {
                "every node routes requests for these hosts to the app on ports 80 and 443. \
                 Traefik and nginx-proxy are not needed and would conflict on these ports"
            }
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Notes {
    single: Vec<String>,
    /// The invalid values, and the keys without which a service would not work, each with its problem.
    pub mistakes: Vec<(String, String)>,
    pub unknown_keys: Vec<String>,
    lists: BTreeMap<Topic, Vec<String>>,
    /// The ignored settings, by reason.
    ignored: BTreeMap<&'static str, Vec<String>>,
}

impl Notes {
    pub(crate) fn add(&mut self, note: impl Into<String>) {
        self.single.push(note.into());
    }

    /// Adds an item to the note for a topic.
    pub(crate) fn list(&mut self, topic: Topic, item: impl Into<String>) {
        self.lists.entry(topic).or_default().push(item.into());
    }

    /// Reports a setting that has no effect. `reason` consists of whole sentences.
    pub(crate) fn ignore(&mut self, setting: String, reason: &'static str) {
        self.ignored.entry(reason).or_default().push(setting);
    }

    pub(crate) fn append(&mut self, other: Notes) {
        for (reason, settings) in other.ignored {
            self.ignored.entry(reason).or_default().extend(settings);
        }
        self.single.extend(other.single);
        for (topic, items) in other.lists {
            self.lists.entry(topic).or_default().extend(items);
        }
    }

    /// Removes a topic, and returns its items.
    pub(crate) fn take(&mut self, topic: Topic) -> Option<String> {
        self.lists.remove(&topic).map(joined)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        WARNINGS.into_iter().filter_map(|topic| self.on(topic)).collect()
    }

    pub(crate) fn on(&self, topic: Topic) -> Option<String> {
        Some(topic.describe(self.lists.get(&topic)?.clone()))
    }

    /// Returns all notes, without duplicates.
    pub(crate) fn sentences(self) -> Vec<String> {
        let lists = self.lists.into_iter();
        let lists = lists.map(|(topic, items)| topic.describe(items));
        let mut seen = BTreeSet::new();
        let ignored = self.ignored.into_iter();
        let ignored = ignored.map(|(reason, all)| format!("{}: ignored. {reason}", joined(all)));
        let all = self.single.into_iter().chain(ignored).chain(lists);
        all.filter(|sentence| seen.insert(sentence.clone())).collect()
    }
}

/// Joins the items with commas, omitting duplicates.
fn joined(mut items: Vec<String>) -> String {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(item.clone()));
    items.join(", ")
}
