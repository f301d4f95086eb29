//! Finds a firewall that drops the traffic of containers by counting their new connections before and after it.
//! This works for rules that [`Firewall`] cannot interpret.

use super::firewall::{Firewall, Hook, Path};
use super::nft::{Message, NftError, attribute, attributes, has_table, request, split_table};
use super::nft_table::OwnedTable;
use super::overlay::ALL_INTERFACES;
use bramble_core::model::HostAlert;
use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

/// The first counter follows bramble's own filters, and precedes the usual priority of firewalls.
const PRIORITIES: [(&str, i32); 2] = [("before", -2), ("after", 10_000)];
/// Packets that must be dropped, with none passing, before that is reported. TCP sends three within 3 s.
const DROPPED_MIN: u64 = 3;
/// An alert ends this long after the last drop, because nothing shows that a firewall without traffic is fixed.
const ALERT_DURATION: Duration = Duration::from_secs(5 * 60);

/// The counters of one path, at the last reading.
#[derive(Debug, Default)]
struct Tally {
    packets: [u64; 2],
    /// Since a packet last passed.
    dropped: u64,
    dropped_at: Option<Instant>,
}

impl Tally {
    fn record(&mut self, packets: [u64; 2], now: Instant) {
        let [sent, passed] = [0, 1].map(|at| packets[at].saturating_sub(self.packets[at]));
        self.packets = packets;
        if passed > 0 || self.dropped_at.is_some_and(|at| now - at > ALERT_DURATION) {
            (self.dropped, self.dropped_at) = (0, None);
        }
        if passed == 0 && sent > 0 {
            (self.dropped, self.dropped_at) = (self.dropped + sent, Some(now));
        }
    }
}

#[derive(Debug)]
pub struct DropCounters {
    table: OwnedTable,
    /// Each path with its interfaces, in the notation of iptables.
    paths: [(Path, String, Tally); 5],
    /// Whether the table may exist. An earlier process may have left it.
    may_exist: bool,
}

impl DropCounters {
    pub fn new(bridge: &str) -> Self {
        let suffix = bridge.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let paths = [
            (Path::ToHost, bridge),
            (Path::Outbound, bridge),
            (Path::ToHost, ALL_INTERFACES),
            (Path::Outbound, ALL_INTERFACES),
            (Path::Inbound, ALL_INTERFACES),
        ];
        let paths = paths.map(|(path, interfaces)| (path, interfaces.into(), Tally::default()));
        Self {
            table: OwnedTable::new(format!("ip bramble_drops_{suffix}")),
            paths,
            may_exist: true,
        }
    }

    /// Keeps the table for as long as the host has a firewall. Call this after each change of the ruleset.
    ///
    /// # Errors
    /// nft is missing, or rejects the table.
    pub async fn maintain(&mut self, firewall: &Firewall) -> Result<(), NftError> {
        if !firewall.is_present() {
            self.remove().await;
        } else if !self.table.is_intact() {
            self.write().await?;
        }
        Ok(())
    }

    /// # Errors
    /// nft is missing, or rejects the table.
    pub async fn write(&mut self) -> Result<(), NftError> {
        let table = self.table.name();
        let mut script = format!("table {table} {{}}\ndelete table {table}\ntable {table} {{}}\n");
        for (stage, priority) in PRIORITIES {
            for hook in ["input", "forward"] {
                script += &format!(
                    "add chain {table} {hook}_{stage} {{ type filter hook {hook} priority {priority}; }}\n"
                );
            }
            for (index, (path, interfaces, _)) in self.paths.iter().enumerate() {
                let hook = if path.hook() == Hook::Input { "input" } else { "forward" };
                let name = format!("{:?}", interfaces.replace('+', "*"));
                let selected = match path {
                    // A firewall may well close a published port.
                    Path::Inbound => {
                        format!("oifname {name} iifname != \"bramble*\" ct status & dnat == 0")
                    }
                    _ => format!("iifname {name}"),
                };
                // Firewalls often let pings pass.
                script += &format!(
                    "add counter {table} {stage}_{index}\n\
                     add rule {table} {hook}_{stage} ct state new meta l4proto {{ tcp, udp }} {selected} counter name {stage}_{index}\n"
                );
            }
        }
        self.may_exist = true;
        self.paths.iter_mut().for_each(|(.., tally)| tally.packets = [0; 2]);
        self.table.write(None, || script).await
    }

    /// Reads the counters, and returns an alert for each path on which nothing passes.
    pub fn alerts(&mut self, firewall: &Firewall) -> Vec<HostAlert> {
        let Some(counters) = self.may_exist.then(|| self.read().ok()).flatten() else {
            return Vec::new();
        };
        let blocked =
            self.paths.iter_mut().enumerate().filter_map(|(index, (path, interfaces, tally))| {
                let [before, after] = PRIORITIES.map(|(stage, _)| {
                    counters.get(format!("{stage}_{index}\0").as_bytes()).copied()
                });
                tally.record([before?, after?], Instant::now());
                firewall.alert_for_drops(*path, interfaces).filter(|_| tally.dropped >= DROPPED_MIN)
            });
        blocked.collect()
    }

    /// Returns the packets of each counter.
    fn read(&self) -> io::Result<BTreeMap<Vec<u8>, u64>> {
        const TABLE: u16 = 1;
        const NAME: u16 = 2;
        const DATA: u16 = 4;
        const PACKETS: u16 = 2;
        let (family, table) = split_table(self.table.name())?;
        let counter = |object: Vec<u8>| {
            let fields: BTreeMap<u16, &[u8]> = attributes(&object).collect();
            let (_, packets) = attributes(fields.get(&DATA)?).find(|(kind, _)| *kind == PACKETS)?;
            Some((fields.get(&NAME)?.to_vec(), u64::from_be_bytes(*packets.first_chunk()?)))
        };
        Ok(request(Message::Object, family, &attribute(TABLE, &table)?, true)?
            .into_iter()
            .filter_map(counter)
            .collect())
    }

    pub async fn remove(&mut self) {
        if std::mem::take(&mut self.may_exist) && has_table(self.table.name()).unwrap_or(false) {
            self.table.remove().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_count_until_a_packet_passes_or_they_are_old() {
        let (mut tally, now) = (Tally::default(), Instant::now());
        let later = now + 2 * ALERT_DURATION;
        for (packets, at, dropped) in [
            ([2, 0], now, 2),
            ([5, 0], now, 5),
            ([9, 1], now, 0),
            ([12, 1], now, 3),
            ([12, 1], later, 0),
        ] {
            tally.record(packets, at);
            assert_eq!(tally.dropped, dropped, "{packets:?}");
        }
    }
}
