//! Distinguishes the floating cluster address from a host's own addresses.
//!
//! The gateway gives the address a label, which `getifaddrs` reports as its interface name.

use socket2::SockFilter;

const LABEL_SUFFIX: &str = ":bramble";
/// The maximum length of a label, which is that of an interface name.
const LABEL_BYTES_MAX: usize = 15;

/// Returns the label for the cluster address on an interface.
pub fn label(interface: &str) -> String {
    // Tools such as ifconfig fail unless the label starts with the name of some interface.
    let fits = interface.len() + LABEL_SUFFIX.len() <= LABEL_BYTES_MAX;
    format!("{}{LABEL_SUFFIX}", if fits { interface } else { "lo" })
}

/// Returns whether an address with this label or interface name is the cluster address.
pub fn is_label(name: &str) -> bool {
    name.ends_with(LABEL_SUFFIX)
}

/// Returns a BPF program for a netlink socket that drops the notifications caused by renewing the
/// cluster address, which is a deprecated IPv4 address with a prefix length of 32.
pub(super) fn renewal_filter() -> [SockFilter; 8] {
    use nix::libc::{AF_INET, IFA_F_DEPRECATED, RTM_NEWADDR};
    use nix::libc::{BPF_ABS, BPF_B, BPF_H, BPF_JEQ, BPF_JMP, BPF_JSET, BPF_LD, BPF_RET};
    /// Offsets in a message: `nlmsg_type`, `ifa_family` with `ifa_prefixlen`, and `ifa_flags`.
    const TYPE: u32 = 4;
    const FAMILY_AND_PREFIX: u32 = 16;
    const FLAGS: u32 = 18;
    let instruction =
        |code: u32, skip_unless: u8, k| SockFilter::new(code as u16, 0, skip_unless, k);
    [
        instruction(BPF_LD | BPF_H | BPF_ABS, 0, TYPE),
        // BPF loads are big-endian, whereas netlink uses the host's byte order.
        instruction(BPF_JMP | BPF_JEQ, 5, RTM_NEWADDR.to_be().into()),
        instruction(BPF_LD | BPF_H | BPF_ABS, 0, FAMILY_AND_PREFIX),
        instruction(BPF_JMP | BPF_JEQ, 3, u16::from_be_bytes([AF_INET as u8, 32]).into()),
        instruction(BPF_LD | BPF_B | BPF_ABS, 0, FLAGS),
        instruction(BPF_JMP | BPF_JSET, 1, IFA_F_DEPRECATED),
        instruction(BPF_RET, 0, 0),
        instruction(BPF_RET, 0, u32::MAX),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::libc::{RTM_DELADDR, RTM_NEWADDR};
    use std::os::unix::net::UnixDatagram;

    #[test]
    fn labels_fit_and_differ_from_interface_names() {
        for interface in ["eth0", "enp0s25", "enp0s31f6", "enxb827eb123456"] {
            let label = label(interface);
            assert!(label.len() <= LABEL_BYTES_MAX && is_label(&label) && !is_label(interface));
        }
    }

    #[test]
    fn only_renewals_are_filtered() {
        let (sender, receiver) = UnixDatagram::pair().unwrap();
        receiver.set_nonblocking(true).unwrap();
        socket2::SockRef::from(&receiver).attach_filter(&renewal_filter()).unwrap();
        let passes = |kind: u16, address: [u8; 3]| {
            let mut message = [0; 24];
            message[4..6].copy_from_slice(&kind.to_ne_bytes());
            message[16..19].copy_from_slice(&address);
            sender.send(&message).unwrap();
            receiver.recv(&mut message).is_ok()
        };
        assert!(!passes(RTM_NEWADDR, [2, 32, 0x20]));
        assert!(passes(RTM_DELADDR, [2, 32, 0x20]));
        for other in [[2, 32, 0x80], [2, 24, 0x20], [10, 32, 0x20]] {
            assert!(passes(RTM_NEWADDR, other), "{other:?}");
        }
    }
}
