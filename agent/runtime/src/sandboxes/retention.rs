//! Selects the sandboxes of exited tasks that must go.

use bramble_core::model::TaskId;
use bramble_protocol::logs::TaskSelector;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// The space for all sandboxes of exited tasks, usually and on a nearly full disk.
const BYTES_MAX: u64 = 1 << 30;
const BYTES_MAX_ON_FULL_DISK: u64 = 64 << 20;
/// Each counts as at least this many bytes, which bounds their number and their inodes.
const CHARGE_BYTES_MIN: u64 = 1 << 20;
/// The largest app or job gives up sandboxes first while it has more than the space divided by this value.
const FAIR_SHARE_DIVISOR: u64 = 16;
/// Maximum time a sandbox is retained after its last modification.
pub(super) const AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// A greater age is treated as a wall clock jump, and only the size limit applies.
const PLAUSIBLE_AGE_MAX: Duration = Duration::from_secs(366 * 24 * 3600);
/// A task that has written output for this long ends a crash loop.
const STABLE_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// The number of tasks at each end of a crash loop that outlast those in its middle.
const LOOP_ENDS: usize = 5;

#[derive(Clone, Copy, Debug)]
pub(super) struct Exited {
    pub changed: SystemTime,
    pub lifetime: Duration,
    pub bytes: u64,
}

type Entry<'a> = (&'a TaskId, &'a Exited);

fn charge(entries: &[Entry<'_>]) -> u64 {
    entries.iter().map(|(_, exited)| exited.bytes.clamp(CHARGE_BYTES_MIN, 2 * BYTES_MAX)).sum()
}

pub(super) fn excess(
    all: &BTreeMap<TaskId, Exited>,
    is_disk_full: bool,
    now: SystemTime,
) -> Vec<&TaskId> {
    let budget = if is_disk_full { BYTES_MAX_ON_FULL_DISK } else { BYTES_MAX };
    let is_expired = |exited: &Exited| {
        now.duration_since(exited.changed)
            .is_ok_and(|age| (AGE_MAX..PLAUSIBLE_AGE_MAX).contains(&age))
    };
    let (mut excess, retained): (Vec<_>, Vec<_>) =
        all.iter().partition(|(_, exited)| is_expired(exited) || exited.bytes > budget);
    let mut total = charge(&retained);
    let mut owners = BTreeMap::<_, Vec<_>>::new();
    for entry in retained.into_iter().filter(|_| total > budget) {
        owners.entry(TaskSelector::of_id(entry.0.as_str()).owner).or_default().push(entry);
    }
    let mut queues = Vec::from_iter(owners.into_values().map(by_importance));
    while total > budget {
        let next = queues.iter_mut().filter(|queue| !queue.is_empty()).max_by_key(|queue| {
            let above_share = charge(queue).saturating_sub(budget / FAIR_SHARE_DIVISOR);
            (above_share, std::cmp::Reverse(queue.last().map(|(_, exited)| exited.changed)))
        });
        let Some(entry) = next.and_then(Vec::pop) else { break };
        total -= charge(&[entry]);
        excess.push(entry);
    }
    excess.into_iter().map(|(id, _)| id).collect()
}

/// Sorts the tasks of one app or job from new to old, but puts the middle of each crash loop last.
fn by_importance(mut tasks: Vec<Entry<'_>>) -> Vec<Entry<'_>> {
    tasks.sort_by_key(|(_, exited)| exited.changed);
    let newest = tasks.split_off(tasks.len().saturating_sub(LOOP_ENDS));
    let mut streaks = BTreeMap::new();
    let (repeats, others): (Vec<_>, Vec<_>) = tasks.into_iter().partition(|(id, exited)| {
        let TaskSelector { instance, container, .. } = TaskSelector::of_id(id.as_str());
        let streak = streaks.entry((instance, container)).or_insert(0);
        *streak = if exited.lifetime >= STABLE_LIFETIME { 0 } else { *streak + 1 };
        *streak > LOOP_ENDS
    });
    repeats.into_iter().chain(others).chain(newest).rev().collect()
}

#[test]
fn a_crash_loop_displaces_neither_its_first_failure_nor_other_output() {
    let at = |minute: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(minute * 60);
    let task = |number| TaskId::new(format!("web.instance-a._app.{number}"));
    let exited = |minute| Exited { changed: at(minute), lifetime: Duration::ZERO, bytes: 9 };
    let nightly = TaskId::new("@jobs_nightly.instance-b._app.1");
    let mut all = BTreeMap::from([(nightly.clone(), exited(0))]);
    for number in 1..=500 {
        let lifetime = if number == 200 { STABLE_LIFETIME } else { Duration::ZERO };
        all.insert(task(number), Exited { lifetime, ..exited(number) });
        excess(&all.clone(), true, at(number)).into_iter().for_each(|id| _ = all.remove(id));
    }
    assert!(all.len() == 64 && all.contains_key(&nightly));
    assert_eq!(
        [1, 6, 200, 201, 206, 500].map(|number| all.contains_key(&task(number))),
        [true, false, true, true, false, true]
    );
    assert_eq!(
        [2, 900].map(|factor| excess(&all, false, at(0) + AGE_MAX * factor).len()),
        [64, 0],
        "a jump deletes nothing"
    );
}
