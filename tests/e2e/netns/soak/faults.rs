//! The fault of a round.

use super::SURVIVOR;
use bramble_tests::lab::Lab;
use rand::RngExt;
use rand::rngs::StdRng;
use std::thread::sleep;
use std::time::Duration;

#[derive(Debug)]
enum Kind {
    PowerCut,
    Partition,
    /// The host still receives packets.
    OneWayPartition,
    /// All hosts move to this network.
    Renumbering(u8),
    /// Each host gets the address of the next.
    AddressRotation,
}

#[derive(Debug)]
pub struct Fault {
    kind: Kind,
    host: usize,
    /// The time between the start of the round's operations and the fault.
    delay: Duration,
    /// About half of the faults outlast a lease and the volume's failover time.
    duration: Duration,
}

impl Fault {
    pub fn choose(rng: &mut StdRng) -> Self {
        let (kind, first_host) = match rng.random_range(0..8) {
            0..3 => (Kind::PowerCut, SURVIVOR + 1),
            3..5 => (Kind::Partition, 0),
            5 => (Kind::OneWayPartition, 0),
            6 => (Kind::Renumbering(rng.random_range(1..200)), 0),
            _ => (Kind::AddressRotation, 0),
        };
        Self {
            kind,
            host: rng.random_range(first_host..3),
            delay: Duration::from_millis(rng.random_range(0..4000)),
            duration: Duration::from_secs(rng.random_range(1..45)),
        }
    }

    pub fn cuts_power_of(&self, host: usize) -> bool {
        matches!(self.kind, Kind::PowerCut) && self.host == host
    }

    /// Returns when the fault is over. Its seeded delay and duration total less than 50 seconds.
    pub fn inject(&self, lab: &mut Lab) {
        sleep(self.delay);
        match self.kind {
            Kind::PowerCut => {
                lab.power_off(self.host);
                sleep(self.duration);
                lab.power_on(self.host);
            }
            Kind::Partition => {
                lab.cut(self.host);
                sleep(self.duration);
                lab.reconnect(self.host);
            }
            Kind::OneWayPartition => {
                lab.drop_outgoing(self.host, true);
                sleep(self.duration);
                lab.drop_outgoing(self.host, false);
            }
            Kind::Renumbering(network) => lab.renumber(network),
            Kind::AddressRotation => lab.rotate_addresses(),
        }
    }
}
