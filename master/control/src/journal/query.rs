//! Finds the latest entries that match a filter and that a user may read.

use super::Journal;
use super::dates::Corrections;
use super::line::Line;
use super::log::Class;
use bramble_core::model::{AppId, JobName, Permissions, Role, Time, role_at};
use bramble_protocol::journal::{JournalEntry, JournalFilter};
use std::cmp::Reverse;
use std::collections::BTreeMap;

impl Journal {
    /// Returns up to `limit` entries, newest first. Without permissions, all are readable. Blocks.
    pub fn query(
        &self,
        filter: &JournalFilter,
        permissions: Option<&Permissions>,
        limit: usize,
    ) -> Vec<JournalEntry> {
        let (logs, corrections, tallies) = {
            let contents = self.contents.lock();
            (
                contents.logs.clone(),
                contents.corrections.clone(),
                Vec::from_iter(contents.repeats.tallies().cloned()),
            )
        };
        let name = filter
            .app
            .as_deref()
            .map(|name| name.trim_matches('/'))
            .filter(|name| !name.is_empty());
        let mut search = Search {
            filter,
            corrections,
            paths: name.map(|name| [AppId::new(format!("/{name}")), JobName::new(name).path()]),
            text: filter.text.as_deref().map(str::to_lowercase),
            permissions: permissions
                .filter(|permissions| role_at(permissions, "/") < Some(Role::Admin)),
            limit,
            found: BTreeMap::new(),
            matches: 0,
        };
        for tally in tallies {
            search.scan(
                Class::of(&tally.record),
                &Line::format(tally.at, (&self.origin, 0), tally.count, &tally.record),
            );
        }
        logs.iter().rev().for_each(|log| search.scan(log.class, &log.unsaved));
        let segments =
            logs.iter().flat_map(|log| log.segments.iter().map(|segment| (log.class, segment)));
        let mut segments = Vec::from_iter(segments);
        segments.sort_by_key(|(_, segment)| segment.latest_time);
        for (class, segment) in segments.into_iter().rev() {
            if search.has_room_at(segment.latest_time) {
                search.scan(class, &segment.read());
            }
        }
        search.found.into_values().rev().collect()
    }
}

struct Search<'a> {
    filter: &'a JournalFilter,
    corrections: Corrections,
    /// The filter's app as an app or group, and as a job.
    paths: Option<[AppId; 2]>,
    text: Option<String>,
    /// `None` for an administrator.
    permissions: Option<&'a Permissions>,
    limit: usize,
    /// Of two lines with the same time, the later one is found first.
    found: BTreeMap<(Time, Reverse<u64>), JournalEntry>,
    matches: u64,
}

impl Search<'_> {
    fn has_room_at(&self, time: Time) -> bool {
        self.found.len() < self.limit
            || self.found.keys().next().is_some_and(|(oldest, _)| *oldest < time)
    }

    fn scan(&mut self, class: Class, text: &str) {
        for mut line in Line::all(text).rev() {
            line.at.date = self.corrections.date_of(&line);
            let is_selected = self.has_room_at(line.at.cluster_time)
                && self.passes(&line)
                && self.may_read(class, &line);
            let Some(mut entry) = is_selected.then(|| line.entry()).flatten() else { continue };
            if let Some(actor) = entry.record.actor.as_mut().filter(|_| self.permissions.is_some())
            {
                (actor.token, actor.address) = (None, None);
            }
            self.matches += 1;
            self.found.insert((line.at.cluster_time, Reverse(self.matches)), entry);
            if self.found.len() > self.limit {
                self.found.pop_first();
            }
        }
    }

    fn passes(&self, line: &Line<'_>) -> bool {
        let JournalFilter { since, until, node, user, severity, .. } = self.filter;
        let is_within = |path: &AppId| {
            line.path
                .strip_prefix(path.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let mentions = |text: &String| {
            [line.path, line.node].iter().any(|name| name.to_lowercase().contains(text))
        };
        line.severity >= *severity
            && since.is_none_or(|since| line.at.date >= since)
            && until.is_none_or(|until| line.at.date <= until)
            && node.as_ref().is_none_or(|node| node == line.node)
            && user.as_ref().is_none_or(|user| user == line.user)
            && self.paths.as_ref().is_none_or(|paths| paths.iter().any(is_within))
            && self.text.as_ref().is_none_or(mentions)
    }

    fn may_read(&self, class: Class, line: &Line<'_>) -> bool {
        self.permissions.is_none_or(|permissions| match (class, line.path) {
            (Class::Refusals, _) | (Class::Audit, "") => false,
            (_, "") => !permissions.is_empty(),
            (_, path) => role_at(permissions, path).is_some(),
        })
    }
}
