//! Finds the server to which a Traefik router sends its requests.

use super::port_number;
use crate::draft::app::AppDraft;
use crate::resolve::traefik::{Labels, Router};
use bramble_core::model::BackendUrl;
use std::collections::BTreeSet;

/// The name under which Traefik reaches a service on the host's network.
const DOCKER_HOST: &str = "host.docker.internal";

#[derive(Default)]
pub(super) struct Backend {
    /// `None` for the service's default port.
    pub port: Option<u16>,
    /// Whether the service itself speaks TLS.
    pub is_tls: bool,
    pub external_url: Option<String>,
}

impl AppDraft {
    /// `services` has the lowercase names of all services in the input.
    ///
    /// # Errors
    /// The route cannot lead there. The message gives the reason.
    pub(super) fn backend(
        &mut self,
        labels: &Labels,
        router: &Router<'_>,
        services: &BTreeSet<String>,
    ) -> Result<Backend, String> {
        if let Some(service) = labels.file_service(router) {
            return Err(format!(
                "the service {service} is defined in a file of Traefik. Give its address in the label \
                 loadbalancer.server.url"
            ));
        }
        if labels.load_balancer(router, "passhostheader") == Some("false") {
            self.notes.ignore(
                format!("passhostheader of the router {}", router.name),
                "The server gets the client's Host header.",
            );
        }
        if labels.load_balancer(router, "serverstransport").is_some() {
            self.notes.ignore(
                format!("serverstransport of the router {}", router.name),
                "For another host with a self-signed certificate, set the label BRAMBLE_BACKEND_FINGERPRINTS.",
            );
        }
        let Some(text) = labels.load_balancer(router, "server.url") else {
            let scheme = labels.load_balancer(router, "server.scheme");
            return Ok(Backend {
                port: labels.port(router).and_then(port_number),
                is_tls: scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("https")),
                external_url: None,
            });
        };
        let is_own = |host: &str| {
            self.names().any(|name| name.eq_ignore_ascii_case(host))
                || (self.is_host_network()
                    && [DOCKER_HOST, "localhost", "127.0.0.1"].contains(&host))
        };
        if let Some(url) = BackendUrl::split(text).filter(|url| is_own(&url.host)) {
            return Ok(Backend { port: Some(url.port), is_tls: url.tls, external_url: None });
        }
        let url = BackendUrl::parse(text).map_err(|rule| format!("its server.url {rule}"))?;
        if services.contains(&url.host) {
            Err(format!("its server.url names the service {}. Move the labels there", url.host))
        } else if url.host == DOCKER_HOST {
            Err(format!(
                "{DOCKER_HOST} differs between nodes. Give the host's address in server.url"
            ))
        } else if self.is_host_network() {
            Err("a route to another host needs a service that is not on the host's network".into())
        } else {
            Ok(Backend { port: Some(url.port), is_tls: false, external_url: Some(text.into()) })
        }
    }
}
