//! Resource amounts, stored as integers in base units so that every replica computes the same sums.

use serde::{Deserialize, Serialize};

/// Bytes per MiB, the unit of Marathon's `mem` and `disk`.
pub const BYTES_PER_MIB: u64 = 1024 * 1024;
/// One million: 100 % of a ratio that is stored in parts per million.
pub const PPM: u64 = 1_000_000;

/// The resources of a task or an agent, excluding ports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// Thousandths of a core.
    pub cpus_milli: u64,
    /// Memory in bytes.
    pub mem_bytes: u64,
    /// Sandbox disk in bytes.
    pub disk_bytes: u64,
    /// Whole GPUs.
    pub gpus: u32,
}

impl Resources {
    /// Returns the saturating sum.
    pub fn plus(&self, other: &Resources) -> Resources {
        Resources {
            cpus_milli: self.cpus_milli.saturating_add(other.cpus_milli),
            mem_bytes: self.mem_bytes.saturating_add(other.mem_bytes),
            disk_bytes: self.disk_bytes.saturating_add(other.disk_bytes),
            gpus: self.gpus.saturating_add(other.gpus),
        }
    }

    /// Returns the difference, with each resource saturating at zero.
    pub fn minus(&self, other: &Resources) -> Resources {
        Resources {
            cpus_milli: self.cpus_milli.saturating_sub(other.cpus_milli),
            mem_bytes: self.mem_bytes.saturating_sub(other.mem_bytes),
            disk_bytes: self.disk_bytes.saturating_sub(other.disk_bytes),
            gpus: self.gpus.saturating_sub(other.gpus),
        }
    }

    /// Returns the maximum of each resource.
    pub fn covering(&self, other: &Resources) -> Resources {
        Resources {
            cpus_milli: self.cpus_milli.max(other.cpus_milli),
            mem_bytes: self.mem_bytes.max(other.mem_bytes),
            disk_bytes: self.disk_bytes.max(other.disk_bytes),
            gpus: self.gpus.max(other.gpus),
        }
    }

    /// Returns the smaller amount of each resource.
    pub fn within(&self, limit: &Resources) -> Resources {
        self.minus(&self.minus(limit))
    }

    /// Returns whether every resource is sufficient for `required`.
    pub fn holds(&self, required: &Resources) -> bool {
        self.cpus_milli >= required.cpus_milli
            && self.mem_bytes >= required.mem_bytes
            && self.disk_bytes >= required.disk_bytes
            && self.gpus >= required.gpus
    }
}

/// An inclusive range of port numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRange {
    pub begin: u16,
    pub end: u16,
}

impl PortRange {
    /// Whether `port` lies in the range.
    pub fn contains(&self, port: u16) -> bool {
        self.begin <= port && port <= self.end
    }
}

/// Removes ports from ranges, splitting the ranges where needed. `used` need not be sorted.
pub fn without_ports(ranges: &[PortRange], used: &[u16]) -> Vec<PortRange> {
    let mut used: Vec<u16> = used.to_vec();
    used.sort_unstable();
    used.dedup();
    let mut out = Vec::new();
    for range in ranges {
        let mut begin = u32::from(range.begin);
        let end = u32::from(range.end);
        for &port in used.iter().filter(|p| range.contains(**p)) {
            let port = u32::from(port);
            if port > begin {
                out.push(PortRange { begin: begin as u16, end: (port - 1) as u16 });
            }
            begin = port + 1;
        }
        if begin <= end {
            out.push(PortRange { begin: begin as u16, end: range.end });
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(begin: u16, end: u16) -> PortRange {
        PortRange { begin, end }
    }

    #[test]
    fn taken_ports_split_ranges() {
        let all = [range(10, 15), range(20, 20), range(65_530, 65_535)];
        assert_eq!(
            without_ports(&all, &[15, 12, 20, 65_535, 9]),
            vec![range(10, 11), range(13, 14), range(65_530, 65_534)]
        );
        assert_eq!(without_ports(&all, &[]), all.to_vec());
        assert_eq!(without_ports(&[range(1, 2)], &[1, 2]), vec![]);
    }
}
