//! The history of requests to one register, with their times and responses.
//!
//! This module records and checks histories; it sends no requests. Times are nanoseconds on one
//! monotonic clock.

mod linearizable;

pub use linearizable::check;

/// A value of the register. Each is written at most once in a history.
pub type Value = u64;

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Write(Value),
    /// With the value that was read.
    Read(Value),
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The response arrived at this time.
    Completed(u64),
    /// A write that may have happened, or may still happen.
    Unknown,
    /// A write that certainly did not happen.
    Refused,
}

/// One request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The client and the node it contacted, used only in error messages.
    pub client: usize,
    pub node: usize,
    pub kind: Kind,
    pub invoked: u64,
    pub end: End,
}

impl Operation {
    /// Returns the time of the response.
    pub fn completed_at(&self) -> Option<u64> {
        match self.end {
            End::Completed(at) => Some(at),
            End::Unknown | End::Refused => None,
        }
    }

    fn written(&self) -> Option<Value> {
        match self.kind {
            Kind::Write(value) => Some(value),
            Kind::Read(_) => None,
        }
    }
}

/// Check that no acknowledged write is lost: at the end, the register must have a value that no
/// acknowledged write has certainly replaced.
///
/// # Errors
/// Names the acknowledged writes that are lost.
pub fn none_lost(history: &[Operation], initial: Value, last: Value) -> Result<(), String> {
    let writer = history.iter().find(|operation| operation.written() == Some(last));
    let began_last = match writer {
        // A write without a response may have taken effect at any time after it began.
        Some(writer) if writer.end == End::Unknown => u64::MAX,
        Some(writer) => writer.completed_at().unwrap_or_default(),
        None if last == initial => 0,
        None => return Err(format!("{last} was never written")),
    };
    let lost: Vec<_> = history
        .iter()
        .filter(|w| w.written().is_some() && w.completed_at().is_some() && w.invoked > began_last)
        .collect();
    if lost.is_empty() {
        Ok(())
    } else {
        Err(format!("{last} is there at the end, but these came after it: {lost:?}"))
    }
}

/// Returns the nanoseconds from `since` to the first response to a write that began after it.
pub fn writable_after(history: &[Operation], since: u64) -> Option<u64> {
    let later = history.iter().filter(|w| w.written().is_some() && w.invoked >= since);
    later.filter_map(Operation::completed_at).min().map(|at| at - since)
}

/// The number of acknowledged writes.
pub fn acknowledged(history: &[Operation]) -> usize {
    history.iter().filter(|w| w.written().is_some() && w.completed_at().is_some()).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(value: Value, invoked: u64, outcome: End) -> Operation {
        Operation { client: 0, node: 0, kind: Kind::Write(value), invoked, end: outcome }
    }

    #[test]
    fn an_acknowledged_write_may_be_replaced_but_not_lost() {
        let history = [
            write(1, 0, End::Completed(10)),
            write(2, 20, End::Completed(30)),
            write(3, 25, End::Completed(40)),
            write(4, 12, End::Unknown),
        ];
        for last in [2, 3, 4] {
            assert_eq!(none_lost(&history, 0, last), Ok(()), "{last}");
        }
        for last in [0, 1, 9] {
            assert!(none_lost(&history, 0, last).is_err(), "{last}");
        }
        assert_eq!(none_lost(&[], 0, 0), Ok(()));
    }

    #[test]
    fn writable_after_measures_the_first_later_write() {
        let history = [
            write(1, 0, End::Completed(50)),
            write(2, 20, End::Unknown),
            write(3, 30, End::Completed(90)),
            write(4, 40, End::Completed(70)),
        ];
        assert_eq!(writable_after(&history, 10), Some(60));
        assert_eq!(writable_after(&history, 41), None);
        assert_eq!(acknowledged(&history), 3);
    }
}
