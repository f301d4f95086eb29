//! Orders TLS cipher suites by their speed on this CPU.
//!
//! Without AES instructions, as on every Pi before the Pi 5, ChaCha20 is about four times as fast as AES.
//! A client offers its order, and a server imposes its own only if it lacks AES. A connection therefore
//! uses ChaCha20 if either end needs it.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, cipher_suite};
use std::sync::Arc;

/// The cipher that is faster on a CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastCipher {
    Aes,
    ChaCha20,
}

impl FastCipher {
    pub fn of_host() -> Self {
        if has_aes() { Self::Aes } else { Self::ChaCha20 }
    }

    /// Returns ring's provider, so that no process-wide default is needed.
    pub fn provider(self) -> Arc<CryptoProvider> {
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange, but the alternative is a large C library"
        )]
        let mut provider = ring::default_provider();
        let chacha20 = [
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
        ];
        if self == Self::ChaCha20 {
            provider.cipher_suites.sort_by_key(|suite| !chacha20.contains(suite));
        }
        Arc::new(provider)
    }

    /// The value of a server's `ignore_client_order`.
    pub fn overrides_clients(self) -> bool {
        self == Self::ChaCha20
    }
}

/// Returns the provider for this host.
pub fn tls_provider() -> Arc<CryptoProvider> {
    FastCipher::of_host().provider()
}

#[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
fn has_aes() -> bool {
    std::arch::is_x86_feature_detected!("aes")
}

#[cfg(target_arch = "aarch64")]
fn has_aes() -> bool {
    std::arch::is_aarch64_feature_detected!("aes")
}

#[cfg(not(any(target_arch = "x86", target_arch = "x86_64", target_arch = "aarch64")))]
fn has_aes() -> bool {
    false
}
