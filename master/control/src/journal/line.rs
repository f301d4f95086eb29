//! The stored form of an entry: tab-separated columns for ordering and filtering, and then the record as JSON.
//!
//! A query parses the JSON of only the lines that it returns, and a master passes on lines that it cannot parse.

use bramble_core::date::Moment;
use bramble_core::model::{AppId, Time};
use bramble_protocol::journal::{JournalEntry, Record, Severity};

pub(super) struct Line<'a> {
    pub text: &'a str,
    pub at: Moment,
    /// The master that recorded the entry.
    pub origin: &'a str,
    /// Increases with each entry of the origin.
    pub sequence: u64,
    count: &'a str,
    pub severity: Severity,
    pub path: &'a str,
    pub node: &'a str,
    pub user: &'a str,
    json: &'a str,
}

impl<'a> Line<'a> {
    /// Returns the complete and readable lines of a text.
    pub fn all(text: &'a str) -> impl DoubleEndedIterator<Item = Self> {
        text.split_inclusive('\n').filter_map(Self::parse)
    }

    fn parse(text: &'a str) -> Option<Self> {
        let mut columns = text.strip_suffix('\n')?.splitn(10, '\t');
        let mut time = || columns.next()?.parse().ok().map(Time);
        Some(Self {
            text,
            at: Moment { cluster_time: time()?, date: time()? },
            origin: columns.next()?,
            sequence: columns.next()?.parse().ok()?,
            count: columns.next()?,
            severity: columns.next()?.parse().ok()?,
            path: columns.next()?,
            node: columns.next()?,
            user: columns.next()?,
            json: columns.next()?,
        })
    }

    pub fn format(
        at: Moment,
        (origin, sequence): (&str, u64),
        count: u64,
        record: &Record,
    ) -> String {
        let user = record.actor.as_ref().and_then(|actor| actor.user.as_deref());
        let [path, node, user] =
            [record.path.as_ref().map(AppId::as_str), record.node.as_deref(), user]
                .map(|column| column.unwrap_or_default().replace(char::is_control, " "));
        let Moment { cluster_time: Time(time), date: Time(date) } = at;
        let severity = record.activity.severity().as_str();
        let json = serde_json::to_string(record).unwrap_or_default();
        format!(
            "{time}\t{date}\t{origin}\t{sequence}\t{count}\t{severity}\t{path}\t{node}\t{user}\t{json}\n"
        )
    }

    pub fn entry(&self) -> Option<JournalEntry> {
        let record = serde_json::from_str(self.json).ok()?;
        Some(JournalEntry { date: self.at.date, count: self.count.parse().ok()?, record })
    }

    /// Parses the record only if a quick test, which may have false positives, finds this part of its kind.
    pub fn record_of_kind(&self, kind: &str) -> Option<Record> {
        Some(self.json.contains(kind).then(|| self.entry())??.record)
    }
}
