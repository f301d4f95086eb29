//! Table and property tests of the autopilot's Raft membership changes.

use super::*;
use proptest::prelude::*;

/// Parses a list of masters such as "v l? -v!". The first is the leader.
///
/// `v` is a voter, `l` a learner and `o` a non-member. Masters are ready unless followed by `?`
/// (unsure) or `!` (gone). A leading `-` means no longer admitted.
fn parse_masters(text: &str) -> Vec<MasterStatus> {
    let tokens = text.split_whitespace().enumerate();
    tokens
        .map(|(number, token)| {
            let admitted = !token.starts_with('-');
            let token = token.trim_start_matches('-');
            let raft_role = match token.chars().next().map(|c| c.to_ascii_lowercase()) {
                Some('v') => RaftRole::Voter,
                Some('l') => RaftRole::Learner,
                _ => RaftRole::NonMember,
            };
            let liveness = match token.chars().last() {
                Some('?') => Liveness::Unsure,
                Some('!') => Liveness::Gone,
                _ => Liveness::Ready,
            };
            MasterStatus { id: NodeId::new(number.to_string()), raft_role, liveness, admitted }
        })
        .collect()
}

fn change(text: &str) -> String {
    match next_change(&NodeId::new("0"), &parse_masters(text)) {
        None => String::new(),
        Some(MembershipChange::AddLearner(id)) => format!("add {id}"),
        Some(MembershipChange::Remove(id)) => format!("remove {id}"),
        Some(MembershipChange::SetVoters(ids)) => {
            let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
            format!("voters {}", ids.join(" "))
        }
    }
}

#[test]
fn every_situation_has_its_next_change() {
    let rows = [
        ("v", ""),
        ("v o", "add 1"),
        ("v o!", "add 1"),
        // An even number of voters lowers availability.
        ("v l", ""),
        ("v l l", "voters 0 1 2"),
        ("v l? l", ""),
        ("v l! l", ""),
        ("v v v l", ""),
        ("v v v l l", "voters 0 1 2 3 4"),
        ("v v v l l l l", "voters 0 1 2 3 4"),
        ("v v v v v l", ""),
        // A ready learner replaces a voter that is gone.
        ("v v! v", ""),
        ("v v? v l", ""),
        ("v v! v l", "voters 0 2 3"),
        ("v v! v l?", ""),
        ("v v v v! v l", "voters 0 1 2 4 5"),
        // When three of five are left, they survive one more failure as a cluster of three.
        ("v v v v! v!", "voters 0 1 2"),
        ("v v v v v!", ""),
        ("v v v! v!", ""),
        // Masters that were removed.
        ("v -v v", "voters 0"),
        ("v -v v l", "voters 0 2 3"),
        ("v -l v v", "remove 1"),
        ("v v v -v v", "voters 0 1 2"),
        ("v v v -v v!", "voters 0 1 2"),
        ("-v v v", "voters 1"),
        ("-v", ""),
        ("v -o", ""),
    ];
    for (text, want) in rows {
        let is_leader_removed = text == "-v v v";
        let got = change(text);
        if is_leader_removed {
            // Either of the other two may stay: the rules treat both alike.
            assert!(got == "voters 1" || got == "voters 2", "{text}: {got}");
            continue;
        }
        assert_eq!(got, want, "{text}");
    }
}

fn masters() -> impl Strategy<Value = Vec<MasterStatus>> {
    let master_strategy = (
        prop_oneof![Just(RaftRole::NonMember), Just(RaftRole::Learner), Just(RaftRole::Voter)],
        prop_oneof![Just(Liveness::Ready), Just(Liveness::Unsure), Just(Liveness::Gone)],
        prop::bool::weighted(0.85),
    );
    prop::collection::vec(master_strategy, 0..8).prop_map(|others| {
        let leader = (RaftRole::Voter, Liveness::Ready, true);
        let all = [leader].into_iter().chain(others).enumerate();
        let to_status = |(number, (raft_role, liveness, admitted)): (usize, _)| MasterStatus {
            id: NodeId::new(number.to_string()),
            raft_role,
            liveness,
            admitted,
        };
        all.map(to_status).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// Changes terminate, always leave a voter, never turn an odd number of voters into an even
    /// one, and promote only masters that are ready.
    #[test]
    fn changes_terminate_and_never_lower_availability(start in masters()) {
        let leader_id = NodeId::new("0");
        let mut masters = start;
        for _ in 0..64 {
            let before = ids(&masters, |m| m.raft_role == RaftRole::Voter);
            match next_change(&leader_id, &masters) {
                None => {
                    let ready = candidates(&masters).len();
                    let lost = masters.iter().any(|m| m.raft_role == RaftRole::Voter && m.liveness == Liveness::Gone);
                    prop_assert!(lost || target_voter_count(before.len() + ready) <= before.len());
                    prop_assert!(masters.iter().all(|m| m.admitted || m.raft_role == RaftRole::NonMember));
                    return Ok(());
                }
                Some(MembershipChange::AddLearner(id)) => {
                    masters.iter_mut().find(|m| m.id == id).expect("known").raft_role = RaftRole::Learner;
                }
                Some(MembershipChange::Remove(id)) => {
                    let removed = masters.iter_mut().find(|m| m.id == id).expect("known");
                    prop_assert_eq!(removed.raft_role, RaftRole::Learner);
                    removed.raft_role = RaftRole::NonMember;
                }
                Some(MembershipChange::SetVoters(voters)) => {
                    prop_assert!(!voters.is_empty());
                    prop_assert!(voters.contains(&leader_id));
                    if before.len() % 2 == 1 {
                        prop_assert!(voters.len() % 2 == 1, "{before:?} -> {voters:?}");
                    }
                    for master in &mut masters {
                        let is_voter = voters.contains(&master.id);
                        if is_voter && master.raft_role != RaftRole::Voter {
                            prop_assert!(master.admitted && master.liveness == Liveness::Ready);
                        }
                        if is_voter {
                            master.raft_role = RaftRole::Voter;
                        } else if master.raft_role == RaftRole::Voter {
                            master.raft_role = RaftRole::Learner;
                        }
                    }
                }
            }
        }
        prop_assert!(false, "the changes do not terminate: {masters:?}");
    }
}
