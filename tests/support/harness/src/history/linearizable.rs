//! Linearizability checker for the history of one register.
//!
//! Uses Wing and Gong's search with Lowe's cache of visited states ("Testing for linearizability",
//! 2017), as Knossos and Porcupine do. Writes with an unknown outcome would make the search
//! exponential, so such a write is dropped if nobody read its value, and otherwise ends at the
//! first read.

use super::{End, Kind, Operation, Value};
use std::collections::{HashMap, HashSet};

/// Maximum number of operations shown for a failing history.
const SHOWN_MAX: usize = 40;

/// A request with a beginning and an end.
#[derive(Clone, Copy, Debug)]
struct Interval {
    kind: Kind,
    from: u64,
    to: u64,
    /// Its position in the history.
    origin: usize,
}

/// Check a history of a register that had the value `initial` at first.
///
/// # Errors
/// Says why the history is impossible, and shows the requests around that time.
pub fn check(history: &[Operation], initial: Value) -> Result<(), String> {
    let intervals = to_intervals(history)?;
    let Err(furthest) = search(&intervals, initial) else { return Ok(()) };
    let mut sorted: Vec<&Operation> = history.iter().collect();
    sorted.sort_by_key(|operation| operation.invoked);
    // The earliest end of a request that the longest order does not contain.
    let stuck = intervals.iter().filter(|c| !furthest.contains(&c.origin)).map(|c| c.to).min();
    let stuck = stuck.unwrap_or_default();
    let position = sorted.iter().filter(|operation| operation.invoked <= stuck).count();
    let first = position.saturating_sub(SHOWN_MAX / 2);
    let lines: Vec<String> = sorted
        .iter()
        .skip(first)
        .take(SHOWN_MAX)
        .map(|operation| format!("{operation:?}"))
        .collect();
    Err(format!("the history is not linearizable around {stuck}:\n{}", lines.join("\n")))
}

/// Assigns every request an end time, and drops failed reads and unacknowledged writes that nobody
/// read.
fn to_intervals(history: &[Operation]) -> Result<Vec<Interval>, String> {
    let mut first_seen: HashMap<Value, u64> = HashMap::new();
    for operation in history {
        if let (Kind::Read(value), End::Completed(at)) = (operation.kind, operation.end) {
            let earliest = first_seen.entry(value).or_insert(at);
            *earliest = (*earliest).min(at);
        }
    }
    let mut intervals = Vec::new();
    for (origin, operation) in history.iter().enumerate() {
        let to = match (operation.kind, operation.end) {
            (_, End::Completed(at)) => at,
            (Kind::Read(_), _) => continue,
            (Kind::Write(value), outcome) => match (first_seen.get(&value), outcome) {
                (None, _) => continue,
                (Some(_), End::Refused) => {
                    return Err(format!("refused, and yet it was read: {operation:?}"));
                }
                (Some(earliest), _) if *earliest < operation.invoked => {
                    return Err(format!("read before it was written: {operation:?}"));
                }
                (Some(earliest), _) => *earliest,
            },
        };
        intervals.push(Interval { kind: operation.kind, from: operation.invoked, to, origin });
    }
    Ok(intervals)
}

/// The beginnings and ends of requests, sorted by time, as a list from which requests can be
/// removed and put back.
struct Timeline {
    /// Each event is a request index and whether it marks the request's end. The first event is a
    /// sentinel.
    events: Vec<(usize, bool)>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// For each request: its beginning and its end.
    positions: Vec<(usize, usize)>,
}

/// The index of the sentinel that precedes all events.
const HEAD: usize = 0;

impl Timeline {
    fn of(requests: &[Interval]) -> Self {
        let mut times: Vec<(u64, bool, usize)> = Vec::new();
        for (number, request) in requests.iter().enumerate() {
            times.push((request.from, false, number));
            times.push((request.to, true, number));
        }
        // If the times are equal, beginnings come first: those requests overlap.
        times.sort_unstable();
        let mut positions = vec![(HEAD, HEAD); requests.len()];
        let mut events = vec![(usize::MAX, false)];
        for (_, is_end, number) in times {
            if !is_end {
                positions[number].0 = events.len()
            } else {
                positions[number].1 = events.len()
            }
            events.push((number, is_end));
        }
        // A ring: after the last event comes the head.
        let count = events.len();
        let next = (0..count).map(|index| (index + 1) % count).collect();
        let previous = (0..count).map(|index| (index + count - 1) % count).collect();
        Self { events, next, previous, positions }
    }

    fn unlink(&mut self, index: usize) {
        let (before, after) = (self.previous[index], self.next[index]);
        self.next[before] = after;
        self.previous[after] = before;
    }

    fn relink(&mut self, index: usize) {
        let (before, after) = (self.previous[index], self.next[index]);
        self.next[before] = index;
        self.previous[after] = index;
    }

    fn lift(&mut self, request: usize) {
        let (from, to) = self.positions[request];
        self.unlink(from);
        self.unlink(to);
    }

    /// Undo the latest [`Timeline::lift`] that was not undone yet.
    fn put_back(&mut self, request: usize) {
        let (from, to) = self.positions[request];
        self.relink(to);
        self.relink(from);
    }
}

/// Find a possible order; otherwise return the requests of the longest order that was found.
fn search(requests: &[Interval], initial: Value) -> Result<(), HashSet<usize>> {
    let mut timeline = Timeline::of(requests);
    let mut value = initial;
    let mut done = vec![0u64; requests.len().div_ceil(64)];
    let mut visited: HashSet<(Vec<u64>, Value)> = HashSet::new();
    let mut order: Vec<(usize, Value)> = Vec::new();
    let mut longest: Vec<usize> = Vec::new();
    let mut cursor = timeline.next[HEAD];
    while timeline.next[HEAD] != HEAD {
        let (request, is_end) = timeline.events[cursor];
        if is_end {
            // This request must already have happened: undo the latest choice.
            let Some((latest, before)) = order.pop() else {
                return Err(longest.iter().map(|number| requests[*number].origin).collect());
            };
            done[latest / 64] &= !(1 << (latest % 64));
            value = before;
            timeline.put_back(latest);
            cursor = timeline.next[timeline.positions[latest].0];
            continue;
        }
        let after = match requests[request].kind {
            Kind::Write(written) => Some(written),
            Kind::Read(read) => (read == value).then_some(value),
        };
        let mut next_done = done.clone();
        next_done[request / 64] |= 1 << (request % 64);
        match after {
            Some(after) if visited.insert((next_done.clone(), after)) => {
                order.push((request, value));
                if order.len() > longest.len() {
                    longest = order.iter().map(|(number, _)| *number).collect();
                }
                (done, value) = (next_done, after);
                timeline.lift(request);
                cursor = timeline.next[HEAD];
            }
            _ => cursor = timeline.next[cursor],
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
