//! Durability, bounds, replication and access.

use super::*;
use crate::clock::WallClock;
use bramble_core::model::{AppId, GroupId, JobName, Role, TaskId};
use bramble_protocol::journal::{Actor, JournalEntry, JournalFilter, NodeStart, StartCause};
use std::fs;
use tempfile::{TempDir, tempdir};

bramble_golden::encodings!(journal_record: Record);

fn open(directory: &TempDir, id: &str) -> Journal {
    let clock = ClusterClock::new(WallClock::default(), Time(0));
    Journal::open(directory.path(), &NodeId::new(id), clock.into())
}

fn request(line: &str, status: u16) -> Record {
    let actor = Actor { user: Some("ann".into()), token: Some("ci".into()), address: None };
    Record {
        actor: Some(actor),
        ..Record::new(Activity::Request { line: line.into(), status: Some(status) })
    }
}

fn exit(app: &str, task: &str) -> Record {
    let activity =
        Activity::TaskExited { task: TaskId::new(task), code: Some(1), reason: None, cause: None };
    Record::of(&AppId::new(app), activity).on("pi-1")
}

fn entries(journal: &Journal) -> Vec<JournalEntry> {
    journal.query(&JournalFilter::default(), None, 1000)
}

fn records(journal: &Journal) -> Vec<Record> {
    entries(journal).into_iter().rev().map(|entry| entry.record).collect()
}

fn exchange(follower: &Journal, leader: &Journal) {
    let mut response = JournalDelta::default();
    for _ in 0..3 {
        [follower, leader].iter().for_each(|journal| journal.save().unwrap());
        let request = follower.delta_after(&response);
        leader.merge(&request);
        response = leader.delta_after(&request);
        follower.merge(&response);
    }
}

#[test]
fn a_torn_write_loses_only_its_own_entry() {
    let directory = tempdir().unwrap();
    let all = ["/a\t\n", "/b", "/c"].map(|app| exit(app, "t"));
    let journal = open(&directory, "a");
    all[..2].iter().for_each(|record| journal.record(record.clone()));
    journal.save().unwrap();
    let file = directory.path().join("master/journal/workloads/00000000");
    let bytes = fs::read(&file).unwrap();
    fs::write(file, [&bytes[..bytes.len() - 9], &[0xff; 900]].concat()).unwrap();
    let journal = open(&directory, "a");
    journal.record(all[2].clone());
    journal.save().unwrap();
    assert_eq!(records(&open(&directory, "a")), [all[0].clone(), all[2].clone()]);
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_keeps_its_first_exits_and_counts_the_others() {
    let directory = tempdir().unwrap();
    let journal = open(&directory, "a");
    for number in 0..1000 {
        journal.record(exit("/web", &number.to_string()));
        tokio::time::advance(Duration::from_secs(1)).await;
        journal.store_tallies(false);
    }
    assert_eq!(
        Vec::from_iter(entries(&journal).iter().map(|entry| entry.count)),
        [400, 597, 1, 1, 1]
    );
    assert_eq!(records(&journal), ["0", "1", "2", "599", "999"].map(|task| exit("/web", task)));
}

#[test]
fn floods_are_bounded_and_leave_administrative_actions() {
    let directory = tempdir().unwrap();
    let journal = open(&directory, "a");
    journal.record(request("PUT /users/eve", 201));
    for number in 0..2000 {
        journal.record(exit(&format!("/app-{number}"), &"x".repeat(4000)));
        journal.record(request(&format!("PUT /{number}"), 403));
        if number % 50 == 49 {
            journal.save().unwrap();
        }
    }
    let files = fs::read_dir(directory.path().join("master/journal/workloads")).unwrap();
    let bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!((4 << 20..=5 << 20).contains(&bytes), "{bytes}");
    let of_ann =
        journal.query(&JournalFilter { user: Some("ann".into()), ..<_>::default() }, None, 1000);
    assert_eq!((of_ann.len(), &of_ann[256].record), (257, &request("PUT /users/eve", 201)));
}

#[test]
fn entries_and_open_alerts_outlive_their_origin_and_arrive_once() {
    let directories = [(); 3].map(|()| tempdir().unwrap());
    let [a, b, c] = [0, 1, 2].map(|index| open(&directories[index], &index.to_string()));
    let key = AlertKey { kind: "disk-full".into(), subject: "pi-1".into() };
    a.record(Record::new(Activity::AlertRaised { key: key.clone(), what: "full".into() }));
    b.record(request("PUT /b", 200));
    c.record(request("PUT /c", 200));
    exchange(&b, &a);
    // The new leader has never heard from the old one.
    exchange(&b, &c);
    assert_eq!((entries(&b).len(), entries(&c).len()), (3, 3));
    assert!(open(&directories[2], "2").open_alerts().contains_key(&key));
    c.record(Record::new(Activity::AlertEnded { key }));
    exchange(&a, &c);
    assert_eq!((entries(&a).len(), a.open_alerts().len()), (4, 0));
}

#[test]
fn queries_apply_filters_and_permissions() {
    let directory = tempdir().unwrap();
    let journal = open(&directory, "a");
    let in_shop = |record| Record { path: Some(AppId::new("/shop/web")), ..record };
    for record in [
        exit("/shop/web", "t"),
        exit("/shopping", "t"),
        exit(JobName::new("etl").path().as_str(), "t"),
        Record::new(Activity::NodeJoined).on("pi-2"),
        request("PUT /users/eve", 201),
        in_shop(request("POST /exec", 101)),
        in_shop(request("POST /exec", 403)),
    ] {
        journal.record(record);
    }
    let all = JournalFilter::default;
    for (filter, count) in [
        (JournalFilter { app: Some("shop".into()), ..all() }, 3),
        (JournalFilter { app: Some("etl".into()), ..all() }, 1),
        (JournalFilter { node: Some("pi-2".into()), ..all() }, 1),
        (JournalFilter { text: Some("SHOPP".into()), ..all() }, 1),
        (JournalFilter { severity: Severity::Warning, ..all() }, 4),
        (JournalFilter { until: Some(Time(5)), ..all() }, 0),
        (JournalFilter { since: Some(Time(u64::MAX)), ..all() }, 0),
    ] {
        assert_eq!(journal.query(&filter, None, 99).len(), count, "{filter:?}");
    }
    for (group, role, count) in
        [("/shop", Role::Admin, 3), ("/", Role::Operate, 5), ("/", Role::Admin, 7)]
    {
        let visible = journal.query(&all(), Some(&[(GroupId::new(group), role)].into()), 99);
        let has_token =
            visible.iter().flat_map(|entry| &entry.record.actor).any(|actor| actor.token.is_some());
        assert_eq!((visible.len(), has_token), (count, count == 7), "{group}");
    }
}

#[tokio::test(start_paused = true)]
async fn entries_from_before_a_step_of_the_clock_get_the_right_date_on_every_master() {
    use bramble_core::date::{DAY_MS, EARLIEST_DATE};
    let right = EARLIEST_DATE.plus_ms(100 * DAY_MS);
    for wrong in [Time(5), EARLIEST_DATE, right.plus_ms(3000 * DAY_MS)] {
        let (directories, wall) =
            ([(); 2].map(|()| tempdir().unwrap()), Arc::new(Mutex::new(wrong)));
        let earlier = open(&directories[0], "a");
        earlier.record(exit("/earlier", "t"));
        earlier.save().unwrap();
        let shared = wall.clone();
        let clock = ClusterClock::new(WallClock::new(move || *shared.lock()), Time(0));
        let journal = Journal::open(directories[0].path(), &NodeId::new("a"), clock.into());
        let start = Record::new(Activity::NodeStarted(NodeStart {
            cause: StartCause::PowerLoss,
            version: "1".into(),
        }));
        journal.record_start(start.clone());
        journal.record(exit("/before", "t"));
        tokio::time::advance(Duration::from_secs(30)).await;
        *wall.lock() = right.plus_ms(30_000);
        journal.record(exit("/after", "t"));
        let other = open(&directories[1], "b");
        exchange(&journal, &other);
        assert_eq!(other.take_incidents(), [start]);
        for journal in [journal, other, open(&directories[0], "a")] {
            let dates = Vec::from_iter(entries(&journal).iter().map(|entry| entry.date));
            assert_eq!(
                dates,
                [
                    right.plus_ms(30_000),
                    right.plus_ms(30_000),
                    right,
                    right,
                    entries(&earlier)[0].date
                ]
            );
            let filter = JournalFilter { since: Some(right), until: Some(right), ..<_>::default() };
            assert_eq!(journal.query(&filter, None, 9).len(), 2);
        }
    }
}
