//! Resolves the address that a check probes from port indices, published ports and networks.

use bramble_core::model::{
    Check, CheckProbe, HealthCheck, HealthCheckKind, ReadinessProbe, TaskNetwork, TaskSpec,
};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// An unescaped space or newline would terminate the request line early.
const REQUEST_LINE_ESCAPES: &AsciiSet = &CONTROLS.add(b' ');

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpTarget {
    pub address: SocketAddr,
    pub tls: bool,
    /// Starts with `/` and contains no characters that would terminate the request line.
    pub path: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Http(HttpTarget),
    Tcp(SocketAddr),
    Command(String),
}

/// Returns the target of a check, or `None` if the check does not refer to a port of its task.
///
/// A task on the bridge is probed at its own address. The published port reaches the same socket
/// through an extra NAT step, and not every host translates loopback addresses.
pub(super) fn target(check: &HealthCheck, spec: &TaskSpec, ip: Option<&str>) -> Option<Target> {
    use HealthCheckKind::{Command, Http, Https, MesosHttp, MesosHttps, MesosTcp, Tcp};
    match check.kind {
        Command => check.command.clone().map(Target::Command),
        Tcp | MesosTcp => address(check.port_index, check.port, spec, ip).map(Target::Tcp),
        Http | Https | MesosHttp | MesosHttps => Some(Target::Http(HttpTarget {
            address: address(check.port_index, check.port, spec, ip)?,
            tls: matches!(check.kind, Https | MesosHttps),
            path: request_path(check.path.as_deref()),
        })),
    }
}

/// The target of a readiness check.
pub(super) fn of_readiness(
    probe: &ReadinessProbe,
    spec: &TaskSpec,
    ip: Option<&str>,
) -> Option<HttpTarget> {
    Some(HttpTarget {
        address: address_of(probe.port, spec, ip)?,
        tls: probe.check.https,
        path: request_path(Some(&probe.check.path)),
    })
}

/// The target of a generic check.
pub(super) fn of_check(check: &Check, spec: &TaskSpec, ip: Option<&str>) -> Option<Target> {
    match &check.probe {
        CheckProbe::Exec { command } => Some(Target::Command(command.clone())),
        CheckProbe::Tcp { port_index, port } => {
            address(*port_index, *port, spec, ip).map(Target::Tcp)
        }
        CheckProbe::Http { path, port_index, port, https } => Some(Target::Http(HttpTarget {
            address: address(*port_index, *port, spec, ip)?,
            tls: *https,
            path: request_path(path.as_deref()),
        })),
    }
}

fn address(
    port_index: Option<u32>,
    port: Option<u16>,
    spec: &TaskSpec,
    ip: Option<&str>,
) -> Option<SocketAddr> {
    let index = usize::try_from(port_index.unwrap_or(0)).ok()?;
    match port {
        Some(port) if port != 0 => address_of(port, spec, ip),
        _ if spec.check_ports.is_empty() => address_of(*spec.host_ports.get(index)?, spec, ip),
        _ => listen_address(*spec.check_ports.get(index)?, spec, ip),
    }
}

/// Returns the address of a port that the task itself listens on.
fn listen_address(port: u16, spec: &TaskSpec, ip: Option<&str>) -> Option<SocketAddr> {
    match &spec.network {
        TaskNetwork::Host => Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
        TaskNetwork::Bridge(_) => Some(SocketAddr::from((ip?.parse::<IpAddr>().ok()?, port))),
    }
}

fn address_of(port: u16, spec: &TaskSpec, ip: Option<&str>) -> Option<SocketAddr> {
    let mapping = match &spec.network {
        TaskNetwork::Host => None,
        // An unpublished port is treated as a container port.
        TaskNetwork::Bridge(published) => published.iter().find(|p| p.host_port == port),
    };
    listen_address(mapping.map_or(port, |p| p.container_port), spec, ip)
}

fn request_path(path: Option<&str>) -> String {
    let path = path.unwrap_or_default().trim_start_matches('/');
    format!("/{}", utf8_percent_encode(path, REQUEST_LINE_ESCAPES))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::{assignment, check};
    use bramble_core::model::PublishedPort;

    #[test]
    fn targets_follow_ports_and_networks() {
        let host = TaskSpec { host_ports: vec![31_001, 31_002], ..assignment("a", true).spec };
        let published =
            PublishedPort { host_port: 31_001, container_port: 80, tcp: true, udp: false };
        let bridge = TaskSpec { network: TaskNetwork::Bridge(vec![published]), ..host.clone() };
        // Three mappings, of which the second is published.
        let mixed = TaskSpec { check_ports: vec![5000, 80, 31_001], ..bridge.clone() };
        let tcp_check =
            |port_index, port| HealthCheck { port_index, port, ..check(HealthCheckKind::Tcp) };
        let cases = [
            ("index", &host, tcp_check(Some(1), None), Some("127.0.0.1:31002")),
            ("no index", &host, tcp_check(None, None), Some("127.0.0.1:31001")),
            ("beyond the ports", &host, tcp_check(Some(2), None), None),
            ("a port of its own", &host, tcp_check(None, Some(99)), Some("127.0.0.1:99")),
            ("port wins over index", &host, tcp_check(Some(1), Some(99)), Some("127.0.0.1:99")),
            ("published", &bridge, tcp_check(Some(0), None), Some("172.30.0.2:80")),
            ("published by number", &bridge, tcp_check(None, Some(31_001)), Some("172.30.0.2:80")),
            ("the container's own", &bridge, tcp_check(None, Some(8080)), Some("172.30.0.2:8080")),
            ("not published", &mixed, tcp_check(Some(0), None), Some("172.30.0.2:5000")),
            ("published among others", &mixed, tcp_check(Some(1), None), Some("172.30.0.2:80")),
            ("as another's host port", &mixed, tcp_check(Some(2), None), Some("172.30.0.2:31001")),
        ];
        for (name, spec, check, expected) in cases {
            let expected = expected.map(|text| Target::Tcp(text.parse().unwrap()));
            assert_eq!(target(&check, spec, Some("172.30.0.2")), expected, "{name}");
        }
        assert_eq!(target(&tcp_check(Some(0), None), &bridge, None), None, "an address is needed");
    }

    #[test]
    fn kinds_and_paths() {
        let spec = TaskSpec { host_ports: vec![80], ..assignment("a", true).spec };
        let http = |kind, path: Option<&str>| {
            let check = HealthCheck { path: path.map(str::to_string), ..check(kind) };
            match target(&check, &spec, None) {
                Some(Target::Http(http)) => (http.tls, http.path),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(http(HealthCheckKind::Http, None), (false, "/".into()));
        assert_eq!(http(HealthCheckKind::MesosHttps, Some("/up?x=1")), (true, "/up?x=1".into()));
        assert_eq!(http(HealthCheckKind::Https, Some("a b\r\n")), (true, "/a%20b%0D%0A".into()));
        let command = target(&check(HealthCheckKind::Command), &spec, None);
        assert_eq!(command, Some(Target::Command("true".into())));
    }
}
