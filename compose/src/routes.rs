//! Translates Traefik labels and nginx-proxy variables into marathon-lb labels, which every node
//! uses to route HTTP requests.

use crate::app::{AppDraft, EnvValue, PortMapping};
use crate::notes::Topic;
use crate::ports::exposed;
use crate::traefik::{self, Restrictions};

const PRIVATE_NETWORKS: &str = "127.0.0.0/8 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16";

impl AppDraft {
    /// Adds marathon-lb labels for the app's hostnames and their access restrictions.
    pub(crate) fn add_routes(&mut self) {
        let traefik = traefik::Labels::of(&self.labels);
        let (hosts, path) = match traefik.rule() {
            Some(rule) => (arguments(rule, "Host("), arguments(rule, "PathPrefix(")),
            None => match self.env.get("VIRTUAL_HOST") {
                Some(EnvValue::Text(hosts)) => {
                    (hosts.split(',').map(str::to_string).collect(), vec![])
                }
                _ => return,
            },
        };
        if hosts.is_empty() || self.host_network {
            return;
        }
        let restrictions = match traefik.rule() {
            Some(_) => traefik.restrictions(),
            None => Ok(self.nginx_restrictions()),
        };
        let Restrictions { auth, networks } = match restrictions {
            Ok(restrictions) => restrictions,
            Err(reason) => {
                let (name, hosts) = (&self.name, hosts.join(","));
                return self.notes.add(format!("{name}: {hosts} is not published: {reason}"));
            }
        };
        let port = self.labels.iter().find(|(key, _)| key.ends_with(".loadbalancer.server.port"));
        let port = port.map(|(_, port)| port.as_str()).or(match self.env.get("VIRTUAL_PORT") {
            Some(EnvValue::Text(port)) => Some(port),
            _ => None,
        });
        let port = port.and_then(|port| exposed(port).ok()?.pop()).map(|port| port.container_port);
        let at = self.public_mapping_index(port);
        let hosts = hosts.join(",");
        self.notes.list(Topic::Routed, format!("{hosts} ({})", self.name));
        self.labels.insert(format!("HAPROXY_{at}_VHOST"), hosts);
        let path = (!path.is_empty()).then(|| path.join(" "));
        for (name, value) in
            [("PATH", path), ("AUTH", auth), ("BACKEND_NETWORK_ALLOWED_ACL", networks)]
        {
            self.labels.extend(value.map(|value| (format!("HAPROXY_{at}_{name}"), value)));
        }
    }

    /// Returns the nginx-proxy restrictions: `NETWORK_ACCESS=internal` limits a host to private
    /// networks.
    fn nginx_restrictions(&self) -> Restrictions {
        let access = self.env.get("NETWORK_ACCESS");
        let internal = matches!(access, Some(EnvValue::Text(access)) if access == "internal");
        Restrictions { auth: None, networks: internal.then(|| PRIVATE_NETWORKS.into()) }
    }

    /// Returns the index of the mapping for `port`, defaulting to the first mapping's port and then
    /// to 80, like nginx-proxy. Adds a public mapping if only a cluster-internal one exists.
    fn public_mapping_index(&mut self, port: Option<u16>) -> usize {
        let container_port = port
            .or(self.port_mappings.first().map(|mapping| mapping.container_port))
            .unwrap_or_else(|| {
                self.notes.add(format!(
                    "{}: no port is known for its hostname, so requests go to container port \
                 80. Use `expose` to choose another",
                    self.name
                ));
                80
            });
        let is_public = |mapping: &PortMapping| {
            mapping.container_port == container_port
                && mapping.protocol == "tcp"
                && !mapping.cluster
        };
        if let Some(at) = self.port_mappings.iter().position(is_public) {
            return at;
        }
        let protocol = "tcp";
        self.port_mappings.push(PortMapping {
            container_port,
            protocol,
            host: None,
            service: None,
            cluster: false,
        });
        self.port_mappings.len() - 1
    }
}

/// Returns the arguments of a matcher in a Traefik rule, such as `a` and `b` in ``Host(`a`, `b`)``.
fn arguments(rule: &str, function: &str) -> Vec<String> {
    let calls = rule.split(function).skip(1);
    let argument_lists = calls.filter_map(|call| call.split(')').next());
    let quoted = argument_lists.flat_map(|list| list.split(','));
    let mut texts: Vec<String> =
        quoted.map(|text| text.trim_matches([' ', '`', '"', '\'']).to_string()).collect();
    texts.retain(|text| !text.is_empty());
    texts.dedup();
    texts
}
