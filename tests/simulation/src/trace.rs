//! The trace of a run: a digest of all events, and an optional human-readable log.

use std::time::Duration;

/// Multiplier of the digest (FNV's 64-bit prime): the digest only has to distinguish two runs.
const PRIME: u64 = 0x0000_0100_0000_01b3;

#[derive(Default)]
pub struct Trace {
    digest: u64,
    events: u64,
    printed: bool,
}

impl Trace {
    /// A trace, whose lines are printed if `printed` is set.
    pub fn new(printed: bool) -> Self {
        Self { printed, ..Self::default() }
    }

    /// Records an event. `numbers` go into the digest, and `describe` into the printed line.
    pub fn note(&mut self, now: Duration, numbers: &[u64], describe: impl FnOnce() -> String) {
        self.events += 1;
        self.mix(u64::try_from(now.as_millis()).unwrap_or(u64::MAX));
        for number in numbers {
            self.mix(*number);
        }
        if self.printed {
            println!("{:>9.3} {}", now.as_secs_f64(), describe());
        }
    }

    fn mix(&mut self, number: u64) {
        self.digest = (self.digest.rotate_left(5) ^ number).wrapping_mul(PRIME);
    }

    /// The digest and the number of all events so far.
    pub fn sum(&self) -> (u64, u64) {
        (self.digest, self.events)
    }
}

/// A digest of bytes.
pub fn digest(bytes: &[u8]) -> u64 {
    let mut sum = bytes.len() as u64;
    for chunk in bytes.chunks(8) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        sum = (sum.rotate_left(5) ^ u64::from_le_bytes(word)).wrapping_mul(PRIME);
    }
    sum
}
