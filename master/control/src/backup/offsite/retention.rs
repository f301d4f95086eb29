//! Removes the backups that neither the cluster's state nor any item needs.

use super::catalog;
use super::read::{DATA_TIMEOUT, snapshots};
use super::session::Session;
use crate::backup::FullBackupError;
use crate::backup::full::retained_items;
use crate::leader::Leader;
use bramble_core::model::DAY_MS;
use bramble_core::model::{BackupSettings, Retention};
use bramble_protocol::backup::{RetainedItem, StoredBackup, backup_time};
use std::collections::BTreeSet;

/// The last backup of a day may be from just after a loss of data.
const KEEP_ALL_WITHIN_MS: u64 = 2 * DAY_MS;
/// The number of snapshots that one `restic forget` removes.
const FORGET_BATCH: usize = 200;

/// Applies the rules of `restic forget` to the IDs of backups, newest first. restic itself cannot, because it does
/// not know which snapshots are good.
fn by_policy<'a>(ids: &[&'a str], keep: Retention) -> Vec<&'a str> {
    let ms = |id: &str| backup_time(id).unwrap_or_default().0;
    let last_of_periods = |count: u32, is_same: &dyn Fn(&str, &str) -> bool| {
        let mut last = ids.to_vec();
        last.dedup_by(|one, other| is_same(one, other));
        last.truncate(count as usize);
        last
    };
    // Day 0 was a Thursday.
    let week = |id: &str| (ms(id) / DAY_MS + 3) / 7;
    let month = .."2000-01".len();
    let is_recent =
        |id: &&str| *id == ids[0] || (keep.daily > 0 && ms(id) + KEEP_ALL_WITHIN_MS > ms(ids[0]));
    [
        ids.iter().copied().filter(is_recent).collect(),
        last_of_periods(keep.daily, &|one, other| ms(one) / DAY_MS == ms(other) / DAY_MS),
        last_of_periods(keep.weekly, &|one, other| week(one) == week(other)),
        last_of_periods(keep.monthly, &|one, other| one.get(month) == other.get(month)),
    ]
    .concat()
}

/// Returns the IDs of the backups to keep. `backups` is sorted oldest first.
fn kept<'a>(
    backups: &'a [StoredBackup],
    items: &[RetainedItem],
    keep: Retention,
) -> BTreeSet<&'a str> {
    let ids = |applies: &dyn Fn(&StoredBackup) -> bool| {
        Vec::from_iter(
            backups.iter().rev().filter(|backup| applies(backup)).map(|backup| &*backup.id),
        )
    };
    let mut kept = BTreeSet::from_iter(by_policy(&ids(&|backup| !backup.partial), keep));
    kept.extend(by_policy(&ids(&|_| true), keep));
    for item in items {
        let copies = ids(&|backup| backup.items.iter().any(|saved| item.is_saved_as(saved)));
        let mut attempted = backups
            .last()
            .into_iter()
            .flat_map(|newest| newest.items.iter().chain(&newest.missing));
        if attempted.any(|saved| item.is_saved_as(saved)) {
            kept.extend(by_policy(&copies, keep));
        }
        // A disk that is not mounted leaves an empty directory.
        let with_data = ids(&|backup| {
            backup.items.iter().any(|saved| item.is_saved_as(saved) && saved.bytes > 0)
        });
        kept.extend(copies.first().into_iter().chain(with_data.first()));
    }
    kept
}

/// The backup `current` stays even if a wrong clock has named it.
pub(super) async fn expire(
    leader: &Leader,
    session: &Session,
    (host, current): (&str, &str),
    settings: &BackupSettings,
) -> Result<(), FullBackupError> {
    let all = snapshots(session, &["--host", host]).await?;
    let (backups, items) = leader
        .store
        .read(|state| (catalog::backups(&all, state), retained_items(state, &settings.options)));
    let kept = kept(&backups, &items, settings.keep);
    let expired = all
        .iter()
        .filter(|snapshot| snapshot.backup().is_some_and(|id| id != current && !kept.contains(id)));
    let mut expired: Vec<&str> = expired.map(|snapshot| snapshot.id.as_str()).collect();
    if expired.is_empty() {
        return Ok(());
    }
    // Without its state, a backup that is partly removed does not count.
    let states: Vec<&str> =
        expired.extract_if(.., |id| backups.iter().any(|backup| backup.snapshot == *id)).collect();
    for ids in states.chunks(FORGET_BATCH).chain(expired.chunks(FORGET_BATCH)) {
        session.run(&[&["forget", "--quiet"], ids].concat(), DATA_TIMEOUT).await?;
    }
    session.run(&["prune", "--quiet"], DATA_TIMEOUT).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_core::model::{DataItem, Time};
    use bramble_protocol::backup::{BackupItem, ItemKind, backup_id};

    /// Returns the days of 1970 that remain of 100 nightly backups. `size` gives that of the volume on each day.
    fn kept_days(keep: Retention, is_deleted: bool, size: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
        let backup =
            |day| StoredBackup {
                id: backup_id(Time(day * DAY_MS)),
                items: Vec::from_iter(size(day).map(|bytes| BackupItem {
                    bytes,
                    ..BackupItem::new(ItemKind::Volume, "db", "")
                })),
                ..<_>::default()
            };
        let items = Vec::from_iter(
            (!is_deleted)
                .then(|| RetainedItem { item: DataItem::Volume("db".into()), former: Vec::new() }),
        );
        kept(&Vec::from_iter((0..100).map(backup)), &items, keep)
            .iter()
            .map(|id| backup_time(id).unwrap().0 / DAY_MS)
            .collect()
    }

    #[test]
    fn the_last_backup_of_each_day_week_and_month_stays() {
        let keep = Retention { daily: 3, weekly: 3, monthly: 3 };
        assert_eq!(kept_days(keep, false, |_| Some(1)), [58, 87, 89, 94, 97, 98, 99]);
    }

    #[test]
    fn an_items_last_good_copy_stays_until_the_item_is_deleted() {
        let keep = Retention { daily: 0, weekly: 0, monthly: 0 };
        assert_eq!(kept_days(keep, false, |day| (day < 10).then_some(1)), [9, 99]);
        assert_eq!(kept_days(keep, false, |day| Some((day < 10).into())), [9, 99]);
        assert_eq!(kept_days(keep, true, |day| (day < 10).then_some(1)), [99]);
    }
}
