//! Parses port specifications such as `8080:80`, `127.0.0.1:53:53/udp` and `9000-9010:9000-9010`.

use std::net::IpAddr;

/// Maximum ports in a range. Apps that need more should use host networking.
const RANGE_MAX: u16 = 100;

/// Why a port specification cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PortError {
    /// Docker would also reject the specification.
    Invalid(String),
    /// Docker supports the specification, but bramble does not.
    Unsupported(String),
}

/// A port of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Port {
    pub container_port: u16,
    /// The host port, or 0 for any free port.
    pub host: u16,
    pub protocol: &'static str,
    /// The address to listen on.
    pub address: Option<IpAddr>,
}

impl Port {
    pub(crate) fn has_numbers_of(&self, other: &Port) -> bool {
        (self.host, self.container_port, self.protocol)
            == (other.host, other.container_port, other.protocol)
    }

    /// Returns whether the port is bound to a loopback address.
    pub(crate) fn is_local(&self) -> bool {
        self.address.is_some_and(|address| address.is_loopback())
    }
}

/// Parses the value of `--publish`.
pub(crate) fn published(text: &str) -> Result<Vec<Port>, PortError> {
    let (text, protocol) = with_protocol(text.trim())?;
    let (host_part, container_part) = text.rsplit_once(':').unwrap_or(("", text));
    let (address, host) = host_part.rsplit_once(':').unwrap_or(("", host_part));
    let address = match address.trim_start_matches('[').trim_end_matches(']') {
        "" => None,
        address => {
            let invalid = |_| PortError::Invalid(format!("invalid IP address {address:?}"));
            Some(address.parse().map_err(invalid)?)
        }
    };
    let (first, last) = range(container_part)?;
    let (host_first, host_last) = if host.is_empty() { (0, 0) } else { range(host)? };
    let count = last - first;
    if host_first != 0 && host_last - host_first != count && count != 0 {
        return Err(PortError::Invalid(
            "host and container port ranges must have the same length".into(),
        ));
    }
    let at = |offset: u16| Port {
        container_port: first + offset,
        host: if host_first == 0 { 0 } else { host_first + offset },
        protocol,
        address,
    };
    Ok((0..=count).map(at).collect())
}

/// Parses the value of `--expose`, such as `80`, `53/udp` or `8000-8002`.
pub(crate) fn exposed(text: &str) -> Result<Vec<Port>, PortError> {
    let (text, protocol) = with_protocol(text.trim())?;
    let (first, last) = range(text)?;
    let port = |container_port| Port { container_port, host: 0, protocol, address: None };
    Ok((first..=last).map(port).collect())
}

fn with_protocol(text: &str) -> Result<(&str, &'static str), PortError> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    match protocol.to_ascii_lowercase().as_str() {
        "tcp" => Ok((ports, "tcp")),
        "udp" => Ok((ports, "udp")),
        other => {
            Err(PortError::Unsupported(format!("unsupported protocol {other}: use tcp or udp")))
        }
    }
}

fn range(text: &str) -> Result<(u16, u16), PortError> {
    let port = |text: &str| {
        let port = text.trim().parse::<u16>().ok().filter(|port| *port != 0);
        let invalid = || format!("invalid port {text:?}: expected numeric HOST:CONTAINER");
        port.ok_or_else(|| PortError::Invalid(invalid()))
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (port(first)?, port(last)?);
    match last.checked_sub(first) {
        None => Err(PortError::Invalid(format!(
            "invalid port range {text}: the end is before the start"
        ))),
        Some(span) if span >= RANGE_MAX => Err(PortError::Unsupported(format!(
            "the range has more than {RANGE_MAX} ports: use host networking instead"
        ))),
        Some(_) => Ok((first, last)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_as_docker_reads_them() {
        for (text, want) in [
            ("80", vec![(80, 0, "tcp")]),
            ("8080:80", vec![(80, 8080, "tcp")]),
            ("53:53/UDP", vec![(53, 53, "udp")]),
            ("127.0.0.1:81:80", vec![(80, 81, "tcp")]),
            ("127.0.0.1::80", vec![(80, 0, "tcp")]),
            ("[::1]:81:80", vec![(80, 81, "tcp")]),
            ("90-91:80-81", vec![(80, 90, "tcp"), (81, 91, "tcp")]),
            ("90-95:80", vec![(80, 90, "tcp")]),
        ] {
            let ports = published(text).unwrap();
            let ports: Vec<_> =
                ports.iter().map(|p| (p.container_port, p.host, p.protocol)).collect();
            assert_eq!(ports, want, "{text}");
        }
        assert!(published("127.0.0.1:81:80").unwrap()[0].is_local());
        assert!(!published("0.0.0.0:81:80").unwrap()[0].is_local());
        for text in
            ["", "0", "a:80", "80:", "x:1:2", "1-3:1-2", "3-1", "1-65535", "70000", "1/sctp"]
        {
            assert!(published(text).is_err(), "{text}");
        }
        assert_eq!(exposed("53/udp").unwrap()[0].protocol, "udp");
    }
}
