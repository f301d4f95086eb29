use super::*;
use proptest::prelude::*;

fn operation(kind: Kind, invoked: u64, outcome: End) -> Operation {
    Operation { client: 0, node: 0, kind, invoked, end: outcome }
}

fn write(value: Value, from: u64, to: u64) -> Operation {
    operation(Kind::Write(value), from, End::Completed(to))
}

fn read(value: Value, from: u64, to: u64) -> Operation {
    operation(Kind::Read(value), from, End::Completed(to))
}

fn unknown(value: Value, from: u64) -> Operation {
    operation(Kind::Write(value), from, End::Unknown)
}

#[test]
fn known_valid_and_invalid_histories() {
    let cases: [(&str, bool, Vec<Operation>); 10] = [
        ("nothing", true, vec![]),
        ("the first value", true, vec![read(0, 0, 1)]),
        ("one after the other", true, vec![write(1, 0, 1), read(1, 2, 3)]),
        ("a stale read", false, vec![write(1, 0, 1), read(0, 2, 3)]),
        ("either, while it is written", true, vec![write(1, 0, 9), read(0, 1, 2), read(1, 3, 4)]),
        ("back in time", false, vec![write(1, 0, 9), read(1, 1, 2), read(0, 3, 4)]),
        ("unknown, seen late", true, vec![unknown(1, 0), read(0, 5, 6), read(1, 7, 8)]),
        ("unknown, seen and gone again", false, vec![unknown(1, 0), read(1, 5, 6), read(0, 7, 8)]),
        (
            "two readers that disagree on the order of two writes",
            false,
            vec![write(1, 0, 9), write(2, 0, 9), read(1, 10, 11), read(2, 12, 13)],
        ),
        (
            "refused, and read",
            false,
            vec![operation(Kind::Write(1), 0, End::Refused), read(1, 2, 3)],
        ),
    ];
    for (name, is_linearizable, history) in cases {
        assert_eq!(check(&history, 0).is_ok(), is_linearizable, "{name}: {:?}", check(&history, 0));
    }
}

/// Try every order of the operations, with and without those of unknown outcome.
fn brute_force(history: &[Operation], value: Value, remaining: &mut Vec<usize>) -> bool {
    let is_completed = |number: &usize| matches!(history[*number].end, End::Completed(_));
    if !remaining.iter().any(is_completed) {
        return true;
    }
    for at in 0..remaining.len() {
        let number = remaining[at];
        let chosen = history[number];
        // A request that completed before this one began must come first.
        let too_early = remaining
            .iter()
            .any(|n| history[*n].completed_at().is_some_and(|at| at < chosen.invoked));
        let after = match chosen.kind {
            Kind::Write(written) => written,
            Kind::Read(read) if read == value => value,
            Kind::Read(_) => continue,
        };
        if too_early || chosen.end == End::Refused {
            continue;
        }
        remaining.remove(at);
        let found = brute_force(history, after, remaining);
        remaining.insert(at, number);
        if found {
            return true;
        }
    }
    false
}

/// Generates arbitrary small histories, most of which are not linearizable.
fn any_history() -> impl Strategy<Value = Vec<Operation>> {
    let step = (any::<bool>(), 0u64..4, 0u64..12, 0u64..6, 0u8..8);
    prop::collection::vec(step, 0..7).prop_map(|all| {
        let numbered = all.into_iter().enumerate();
        numbered
            .map(|(number, (is_write, value, from, duration, outcome_roll))| {
                let kind =
                    if is_write { Kind::Write(number as u64 + 1) } else { Kind::Read(value) };
                let outcome = match (is_write, outcome_roll) {
                    (true, 0..3) => End::Unknown,
                    (true, 3) => End::Refused,
                    _ => End::Completed(from + duration),
                };
                operation(kind, from, outcome)
            })
            .collect()
    })
}

/// Generates a linearizable history: each operation takes effect at a moment between its beginning
/// and end.
fn linearizable_history() -> impl Strategy<Value = Vec<Operation>> {
    let step = (any::<bool>(), 1u64..12, 0u64..12, 0u8..6);
    prop::collection::vec(step, 0..120).prop_map(|all| {
        let mut current = 0;
        let mut history = Vec::new();
        for (number, (is_write, before, after, outcome_roll)) in all.into_iter().enumerate() {
            // Effects are 3 apart, so that half a dozen requests overlap.
            let time = 100 + 3 * number as u64;
            let outcome = End::Completed(time + after);
            let (kind, outcome) = match (is_write, outcome_roll) {
                (true, 0) => {
                    // No response arrives, but half of these writes take effect.
                    if before % 2 == 0 {
                        current = number as u64 + 1;
                    }
                    (Kind::Write(number as u64 + 1), End::Unknown)
                }
                (true, _) => {
                    current = number as u64 + 1;
                    (Kind::Write(current), outcome)
                }
                (false, _) => (Kind::Read(current), outcome),
            };
            history.push(operation(kind, time - before, outcome));
        }
        history
    })
}

proptest! {
    #[test]
    fn checker_agrees_with_brute_force(history in any_history()) {
        let mut remaining: Vec<usize> = (0..history.len()).collect();
        let expected = brute_force(&history, 0, &mut remaining);
        prop_assert_eq!(check(&history, 0).is_ok(), expected, "{:?}", check(&history, 0));
    }

    #[test]
    fn linearizable_histories_pass(history in linearizable_history()) {
        prop_assert_eq!(check(&history, 0), Ok(()));
    }

    #[test]
    fn an_appended_stale_read_is_detected(history in linearizable_history()) {
        let last = history.iter().filter_map(Operation::completed_at).max().unwrap_or(1);
        let mut history = history;
        history.push(write(1_000_000, last + 1, last + 2));
        history.push(read(0, last + 3, last + 4));
        prop_assert!(check(&history, 0).is_err());
    }
}
