//! Orders apps for deployment by their dependencies.
//!
//! A group's dependency applies to every app in the group, and a dependency on a group covers every
//! app of that group. With app-to-app edges, two groups of a thousand apps would need a million
//! edges, so groups are graph nodes too: [`Node::GroupDone`] is resolved once all apps of a group
//! are, and [`Node::GroupReady`] once all dependencies of a group are.

use crate::model::{AppId, Group, GroupId};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Node<'a> {
    App(&'a str),
    GroupDone(&'a str),
    GroupReady(&'a str),
}

#[derive(Default)]
struct Graph<'a> {
    /// The number of unresolved dependencies of each node, and its layer so far.
    nodes: BTreeMap<Node<'a>, (usize, usize)>,
    dependants: BTreeMap<Node<'a>, Vec<Node<'a>>>,
}

/// The layer of each app.
pub(super) struct Layers<'a> {
    pub of: BTreeMap<&'a str, usize>,
    pub cyclic: bool,
}

impl<'a> Graph<'a> {
    fn of(group: &'a Group) -> Self {
        let mut graph = Graph::default();
        let dependent_groups: Vec<(&str, &[AppId])> = group
            .groups
            .iter()
            .filter(|(_, record)| !record.dependencies.is_empty())
            .map(|(id, record)| (id.as_str(), record.dependencies.as_slice()))
            .collect();
        for (gate, dependencies) in &dependent_groups {
            graph.add_dependencies(group, Node::GroupReady(gate), dependencies);
        }
        for (id, app) in &group.apps {
            graph.nodes.entry(Node::App(id.as_str())).or_default();
            graph.add_dependencies(group, Node::App(id.as_str()), &app.dependencies);
        }
        for id in group.apps.keys() {
            let app = Node::App(id.as_str());
            for ancestor in GroupId::ancestors(id.as_str()) {
                // A group has a graph node only if it takes part in a dependency.
                if graph.nodes.contains_key(&Node::GroupReady(ancestor)) {
                    graph.edge(app, Node::GroupReady(ancestor));
                }
                if graph.nodes.contains_key(&Node::GroupDone(ancestor)) {
                    graph.edge(Node::GroupDone(ancestor), app);
                }
            }
        }
        graph
    }

    /// Makes a node depend on each entry of `dependencies`: an app, or all apps of a group.
    fn add_dependencies(&mut self, group: &'a Group, node: Node<'a>, dependencies: &'a [AppId]) {
        for dependency in dependencies {
            let is_app = group.apps.contains_key(dependency);
            let prerequisite = if is_app {
                Node::App(dependency.as_str())
            } else {
                Node::GroupDone(dependency.as_str())
            };
            self.edge(node, prerequisite);
        }
    }

    fn edge(&mut self, node: Node<'a>, prerequisite: Node<'a>) {
        self.nodes.entry(prerequisite).or_default();
        self.nodes.entry(node).or_default().0 += 1;
        self.dependants.entry(prerequisite).or_default().push(node);
    }
}

/// Returns the length of each app's longest dependency chain. The graph is walked iteratively from
/// the leaves, because a chain may be as long as the number of apps. Apps in a cycle come last.
pub(super) fn layers(group: &Group) -> Layers<'_> {
    let Graph { mut nodes, dependants } = Graph::of(group);
    let mut ready: Vec<Node<'_>> =
        nodes.iter().filter(|(_, (in_degree, _))| *in_degree == 0).map(|(node, _)| *node).collect();
    let mut of = BTreeMap::new();
    let mut visited = 0;
    let mut last_layer = 0;
    while let Some(node) = ready.pop() {
        visited += 1;
        let layer = nodes.get(&node).map_or(0, |(_, layer)| *layer);
        // Only apps add a layer.
        let next_layer = match node {
            Node::App(id) => {
                of.insert(id, layer);
                layer + 1
            }
            Node::GroupDone(_) | Node::GroupReady(_) => layer,
        };
        last_layer = last_layer.max(next_layer);
        for dependant in dependants.get(&node).into_iter().flatten() {
            if let Some((in_degree, layer)) = nodes.get_mut(dependant) {
                *layer = next_layer.max(*layer);
                *in_degree -= 1;
                if *in_degree == 0 {
                    ready.push(*dependant);
                }
            }
        }
    }
    for id in group.apps.keys() {
        of.entry(id.as_str()).or_insert(last_layer);
    }
    Layers { of, cyclic: visited < nodes.len() }
}

/// Returns whether any app depends on itself, directly or transitively.
pub fn is_cyclic(group: &Group) -> bool {
    layers(group).cyclic
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{App, GroupRecord};

    fn group(apps: &[(&str, &[&str])], groups: &[(&str, &[&str])]) -> Group {
        let ids = |names: &[&str]| names.iter().map(|n| AppId::new(*n)).collect::<Vec<_>>();
        let mut all = Group::default();
        for (id, dependencies) in apps {
            let id = AppId::new(*id);
            let app = App { dependencies: ids(dependencies), ..App::with_defaults(id.clone()) };
            all.apps.insert(id, app.into());
        }
        for (id, dependencies) in groups {
            let record = GroupRecord { dependencies: ids(dependencies), ..<_>::default() };
            all.groups.insert(GroupId::new(*id), record);
        }
        all
    }

    /// Apps with dependencies, groups with dependencies, the expected layer of each app, and
    /// whether the graph is cyclic.
    type Row<'a> =
        (&'a [(&'a str, &'a [&'a str])], &'a [(&'a str, &'a [&'a str])], &'a [usize], bool);

    #[test]
    fn groups_have_and_are_dependencies() {
        let rows: &[Row<'_>] = &[
            (&[("/a", &[]), ("/b", &["/a"])], &[], &[0, 1], false),
            (&[("/g/a", &[]), ("/g/b", &["/g/a"]), ("/x", &["/g"])], &[], &[0, 1, 2], false),
            // The group's dependency applies to every member, at any depth.
            (
                &[("/db/a", &[]), ("/g/a", &[]), ("/g/h/b", &[])],
                &[("/g", &["/db"])],
                &[0, 1, 1],
                false,
            ),
            (
                &[("/db", &[]), ("/g/a", &[]), ("/g/h/b", &[])],
                &[("/g/h", &["/db", "/g/a"])],
                &[0, 0, 1],
                false,
            ),
            // Dependencies are transitive across groups.
            (
                &[("/a/x", &[]), ("/b/x", &[]), ("/c/x", &[])],
                &[("/c", &["/b"]), ("/b", &["/a"])],
                &[0, 1, 2],
                false,
            ),
            // A dependency that does not exist is ignored.
            (&[("/a", &["/nowhere"])], &[("/g", &["/none"])], &[0], false),
            (&[("/a", &["/b"]), ("/b", &["/a"]), ("/c", &[])], &[], &[1, 1, 0], true),
            (&[("/a", &["/a"])], &[], &[0], true),
            (&[("/g/a", &["/g"])], &[], &[0], true),
            (&[("/g/a", &[]), ("/h/b", &[])], &[("/g", &["/h"]), ("/h", &["/g"])], &[0, 0], true),
            (&[("/g/a", &[])], &[("/g", &["/g/a"])], &[0], true),
        ];
        for (apps, groups, expected, cyclic) in rows {
            let all = group(apps, groups);
            let layers = layers(&all);
            let actual: Vec<usize> = all.apps.keys().map(|id| layers.of[id.as_str()]).collect();
            assert_eq!(
                (actual.as_slice(), layers.cyclic),
                (*expected, *cyclic),
                "{apps:?} {groups:?}"
            );
        }
    }

    #[test]
    fn groups_of_a_thousand_cost_thousands_of_edges_and_not_a_million() {
        let ids: Vec<String> =
            ["/g", "/h"].iter().flat_map(|g| (0..1000).map(move |n| format!("{g}/a{n}"))).collect();
        let apps: Vec<(&str, &[&str])> = ids.iter().map(|id| (id.as_str(), &[][..])).collect();
        let all = group(&apps, &[("/g", &["/h"])]);
        let edges: usize = Graph::of(&all).dependants.values().map(Vec::len).sum();
        assert_eq!(edges, 2001);
        let layers = layers(&all);
        assert!(
            all.apps
                .keys()
                .all(|id| layers.of[id.as_str()] == usize::from(id.as_str().starts_with("/g")))
        );
    }
}
