//! The index of the names that exist within networks.

use super::fingerprint;
use crate::model::{AppId, Attachment, Ipv4Cidr};
use crate::services::members::{Rank, best};
use crate::services::{Member, MemberGroup, Members, Readiness};
use ::core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Finds tasks by address and by name. It stores no text per task, so it is cheap to rebuild.
#[derive(Debug)]
pub(super) struct NetworkNames {
    groups: Vec<IndexedGroup>,
    /// Sorted by address.
    addresses: Vec<(Ipv4Addr, Position)>,
    /// Sorted by the hash of the hostname.
    hostnames: Vec<(u64, Position)>,
    /// The groups that have each name on any of their networks.
    names: BTreeMap<String, Vec<usize>>,
}

#[derive(Debug)]
struct IndexedGroup {
    app: AppId,
    all: Arc<Vec<MemberGroup>>,
    index: usize,
}

#[derive(Clone, Copy, Debug)]
struct Position {
    group: usize,
    task: usize,
}

/// A task on networks, with its app and its settings.
#[derive(Clone, Copy, Debug)]
pub struct NetworkTask<'a> {
    pub app: &'a AppId,
    pub group: &'a MemberGroup,
    pub task: &'a Member,
}

impl<'a> NetworkTask<'a> {
    /// Returns whether the task is on this network.
    pub fn is_on(&self, network: &str) -> bool {
        attachment(self.group, network).is_some()
    }

    /// Returns the first of this task's networks that the tasks of `other` are on too.
    pub fn shared_network(&self, other: &MemberGroup) -> Option<&'a str> {
        self.networks().find(|network| attachment(other, network).is_some())
    }

    fn networks(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.group.attachments.iter().map(|attachment| attachment.network.as_str())
    }
}

impl NetworkNames {
    pub fn of(members: &Members) -> NetworkNames {
        let (groups, addresses, hostnames, names) = <_>::default();
        let mut all = NetworkNames { groups, addresses, hostnames, names };
        for (app, groups) in members {
            for (index, group) in groups.iter().enumerate() {
                all.add(group);
                all.groups.push(IndexedGroup { app: app.clone(), all: groups.clone(), index });
            }
        }
        all.addresses.sort_unstable_by_key(|(address, _)| *address);
        all.hostnames.sort_unstable_by_key(|(hash, _)| *hash);
        all
    }

    fn add(&mut self, group: &MemberGroup) {
        let number = self.groups.len();
        for name in group.attachments.iter().flat_map(|attachment| &attachment.names) {
            let groups = self.names.entry(name.clone()).or_default();
            if groups.last() != Some(&number) {
                groups.push(number);
            }
        }
        for (task, member) in group.tasks.iter().enumerate() {
            let position = Position { group: number, task };
            self.addresses.push((member.address, position));
            self.hostnames.push((fingerprint(&member.hostname), position));
        }
    }

    /// Returns the task that has this address.
    pub fn task(&self, address: Ipv4Addr) -> Option<NetworkTask<'_>> {
        let at = self.addresses.binary_search_by_key(&address, |(address, _)| *address).ok()?;
        self.task_at(self.addresses.get(at)?.1)
    }

    /// Resolves a lowercase `NAME` or `NAME.NETWORK`, which may start with `tasks.`. Returns `None` if
    /// no network of the client has the name. `unreachable` are the subnets whose tunnels are down.
    pub fn resolve(
        &self,
        client: NetworkTask<'_>,
        name: &str,
        unreachable: &[Ipv4Cidr],
    ) -> Option<Vec<Ipv4Addr>> {
        let on_networks = || {
            let plain = client.networks().map(move |network| (network, name));
            let qualified = client
                .networks()
                .filter_map(move |network| Some((network, unqualified(name, network)?)));
            plain.chain(qualified)
        };
        let by_name = on_networks().find_map(|(network, name)| {
            let groups = self.groups_named(network, name)?.into_iter();
            Some(best(
                groups
                    .flat_map(|(app, group)| candidates(client, app, group, unreachable))
                    .collect(),
            ))
        });
        let by_hostname = || on_networks().find_map(|(network, name)| self.hostname(network, name));
        by_name.or_else(|| Some(vec![by_hostname()?])).or_else(|| {
            let groups = on_networks().find_map(|(network, name)| {
                self.groups_named(network, name.strip_prefix("tasks.")?)
            })?;
            let tasks = groups.into_iter().flat_map(|(_, group)| &group.tasks);
            let running = tasks.filter(|task| {
                matches!(task.readiness, Some(Readiness::Ready | Readiness::Starting))
            });
            Some(running.map(|task| task.address).collect())
        })
    }

    /// Returns the groups that have a name on a network, if there are any.
    fn groups_named(&self, network: &str, name: &str) -> Option<Vec<(&AppId, &MemberGroup)>> {
        let groups = self.names.get(name)?.iter().filter_map(|number| self.group(*number));
        let has_name = |group| attachment(group, network).is_some_and(|on| on.names.contains(name));
        Some(groups.filter(|(_, group)| has_name(group)).collect::<Vec<_>>())
            .filter(|groups| !groups.is_empty())
    }

    fn hostname(&self, network: &str, name: &str) -> Option<Ipv4Addr> {
        let hash = fingerprint(name);
        let first = self.hostnames.partition_point(|(other, _)| *other < hash);
        let entries = self.hostnames.iter().skip(first).take_while(|(other, _)| *other == hash);
        let mut tasks = entries.filter_map(|(_, position)| self.task_at(*position));
        let found = tasks.find(|found| found.task.hostname == name && found.is_on(network))?;
        Some(found.task.address)
    }

    fn group(&self, number: usize) -> Option<(&AppId, &MemberGroup)> {
        let IndexedGroup { app, all, index } = self.groups.get(number)?;
        Some((app, all.get(*index)?))
    }

    fn task_at(&self, position: Position) -> Option<NetworkTask<'_>> {
        let (app, group) = self.group(position.group)?;
        Some(NetworkTask { app, group, task: group.tasks.get(position.task)? })
    }
}

/// Returns the addresses at which `client` may reach a group of `app`.
fn candidates(
    client: NetworkTask<'_>,
    app: &AppId,
    group: &MemberGroup,
    unreachable: &[Ipv4Cidr],
) -> Vec<(Rank, Ipv4Addr)> {
    const FIRST: Rank = (false, 0);
    const LAST: Rank = (true, u8::MAX);
    let tasks = group.tasks.iter().map(|task| (task.rank(unreachable), task.address));
    let is_own = app == client.app;
    match (group.vip.filter(|_| !is_own), group.service) {
        (Some(vip), _) => vec![(FIRST, vip)],
        // The task may want to bind to its own name.
        (None, Some(service)) if is_own && service.is_single => vec![(FIRST, client.task.address)],
        (None, Some(service)) => {
            vec![(tasks.map(|(rank, _)| rank).min().unwrap_or(LAST), service.address)]
        }
        (None, None) => tasks.collect(),
    }
}

fn attachment<'a>(group: &'a MemberGroup, network: &str) -> Option<&'a Attachment> {
    group.attachments.iter().find(|attachment| attachment.network == network)
}

/// Returns `NAME` for `NAME.NETWORK`.
fn unqualified<'a>(name: &'a str, network: &str) -> Option<&'a str> {
    let (rest, suffix) = name.split_at_checked(name.len().checked_sub(network.len())?)?;
    rest.strip_suffix('.').filter(|_| suffix.eq_ignore_ascii_case(network))
}
