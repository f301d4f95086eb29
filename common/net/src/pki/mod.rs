//! Keys and certificates: node identities, the cluster CA, the HTTPS CA and join tokens.

pub(super) mod authority;
pub(super) mod certificate;
pub(super) mod https_ca;
pub(super) mod identity;
pub(super) mod token;
pub(super) mod web_tls;
