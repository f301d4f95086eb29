//! Applies the cluster's logins, CAs, mirrors and proxy to this node's pulls.

use super::Images;
use bramble_net::{HttpProxy, Trust, ca_certificates, http_client_via};
use bramble_oci::{Connection, PullError, SharedAccess};
use bramble_protocol::message::RegistryAccess;
use bramble_protocol::secret::Secret;

pub(super) fn http_client(connection: &Connection<'_>) -> reqwest::ClientBuilder {
    let Connection { is_insecure, ca, proxy, no_proxy: exceptions } = *connection;
    let trust = if is_insecure { Trust::Any } else { Trust::SystemAnd(ca_certificates(ca)) };
    http_client_via(trust, proxy.map(|url| HttpProxy { url, exceptions }))
}

fn shared(access: RegistryAccess) -> SharedAccess {
    let RegistryAccess { logins, cas, mirrors, proxy, no_proxy } = access;
    let text = |secret: Secret| String::from_utf8_lossy(secret.expose()).into_owned();
    let login = |(registry, secret)| {
        text(secret)
            .split_once(':')
            .map(|(user, password)| (registry, (user.into(), password.into())))
    };
    SharedAccess {
        logins: logins.into_iter().filter_map(login).collect(),
        cas: cas.into_iter().map(|(registry, pem)| (registry, pem.expose().to_vec())).collect(),
        mirrors,
        proxy: proxy.map(text),
        no_proxy,
    }
}

impl Images {
    pub fn set_registry_access(&self, access: RegistryAccess) {
        self.registry.share(shared(access));
    }

    /// See [`bramble_protocol::message::StreamRequest::CheckRegistry`].
    ///
    /// # Errors
    /// The test fails.
    pub async fn check_registry(
        &self,
        server: &str,
        access: RegistryAccess,
    ) -> Result<(), PullError> {
        self.registry.check(&shared(access), server).await
    }
}
