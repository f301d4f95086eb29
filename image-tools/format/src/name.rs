//! Default hostnames.

/// Returns `bramble-` and the last four digits of the MAC address, which is printed on a label and
/// survives reflashing. Without a globally unique MAC address (VMs share theirs), the digits come
/// from the random machine ID.
pub fn default_hostname(mac: Option<[u8; 6]>, machine_id: &str) -> String {
    let universal_mac = mac.filter(|address| is_universal_mac(*address));
    let digits = match universal_mac {
        Some([.., high, low]) => format!("{high:02x}{low:02x}"),
        None => machine_id.chars().filter(char::is_ascii_hexdigit).take(4).collect(),
    };
    format!("bramble-{digits:0>4}")
}

/// Returns whether this is a universally administered unicast MAC address.
fn is_universal_mac(address: [u8; 6]) -> bool {
    const LOCAL_OR_GROUP: u8 = 0b11;
    address != [0; 6] && address[0] & LOCAL_OR_GROUP == 0
}

/// Parses a MAC address in sysfs format, such as `b8:27:eb:00:00:01`.
pub fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let mut address = [0; 6];
    let mut parts = text.trim().split(':');
    for byte in &mut address {
        *byte = parts.next().and_then(|part| u8::from_str_radix(part, 16).ok())?;
    }
    parts.next().is_none().then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostname_comes_from_the_mac_or_the_machine_id() {
        for (mac, name) in [
            (Some("b8:27:eb:01:3f:a2\n"), "bramble-3fa2"),
            (Some("52:54:00:12:34:56"), "bramble-0123"),
            (Some("00:00:00:00:00:00"), "bramble-0123"),
            (Some("b8:27:eb"), "bramble-0123"),
            (None, "bramble-0123"),
        ] {
            assert_eq!(default_hostname(mac.and_then(parse_mac), "0123456789abcdef"), name);
        }
        assert_eq!(default_hostname(None, ""), "bramble-0000");
    }
}
