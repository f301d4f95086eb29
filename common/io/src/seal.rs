//! Encrypts values that are stored on disk or in the Raft log.
//!
//! Uses ChaCha20-Poly1305, because Raspberry Pis before the Pi 5 have no AES instructions. Each
//! ciphertext is bound to a context (its kind and owner) and cannot be decrypted in another
//! context.

use bramble_core::model::Sealed;
use bramble_protocol::secret::Secret;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use ring::rand::{SecureRandom, SystemRandom};
use std::fmt;
use std::num::NonZeroU32;
use std::ops::Range;
use thiserror::Error;

/// First byte of an encrypted value, which identifies the format of the rest (nonce, ciphertext,
/// tag).
const FORMAT_VERSION: u8 = 1;
/// Key length in bytes.
const KEY_BYTES: usize = 32;

#[derive(Debug, Error)]
pub enum SealError {
    #[error("failed to encrypt: the system's random number generator is unavailable")]
    Randomness,
    #[error("failed to encrypt {bytes} bytes")]
    Seal { bytes: usize },
    #[error("invalid key length: {bytes} bytes")]
    Key { bytes: usize },
    #[error("failed to decrypt {bytes} bytes: wrong key or corrupt data")]
    Open { bytes: usize },
}

/// A symmetric encryption key.
pub struct SealingKey(LessSafeKey);

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealingKey(hidden)")
    }
}

impl SealingKey {
    /// The bytes that encryption adds to a value: the format version, the nonce and the tag.
    pub const OVERHEAD_BYTES: usize = 1 + NONCE_LEN + ring::aead::MAX_TAG_LEN;

    /// Generates the bytes of a new random key.
    ///
    /// # Errors
    /// When the system provides no randomness.
    pub fn generate() -> Result<Secret, SealError> {
        let mut bytes = vec![0; KEY_BYTES];
        SystemRandom::new().fill(&mut bytes).map_err(|_| SealError::Randomness)?;
        Ok(Secret::new(bytes))
    }

    /// Creates a key from its bytes.
    ///
    /// # Errors
    /// When the length is wrong.
    pub fn new(key: &Secret) -> Result<SealingKey, SealError> {
        let bytes = key.expose().len();
        UnboundKey::new(&CHACHA20_POLY1305, key.expose())
            .map(|key| SealingKey(LessSafeKey::new(key)))
            .map_err(|_| SealError::Key { bytes })
    }

    /// Derives a key from a passphrase (PBKDF2-HMAC-SHA256). This is slow on purpose: an attacker
    /// needs the same number of rounds for every guess.
    pub fn from_passphrase(passphrase: &Secret, salt: &[u8], rounds: NonZeroU32) -> SealingKey {
        let mut bytes = vec![0; KEY_BYTES];
        pbkdf2::derive(PBKDF2_HMAC_SHA256, rounds, salt, passphrase.expose(), &mut bytes);
        SealingKey::new(&Secret::new(bytes)).expect("a key has as many bytes as were derived")
    }

    /// Derives a key for one purpose from high-entropy key material (HKDF-SHA256, RFC 5869).
    pub fn derive(material: &[u8], salt: &[u8], purpose: &str) -> SealingKey {
        let derived = Salt::new(HKDF_SHA256, salt).extract(material);
        let info = [purpose.as_bytes()];
        let key = derived
            .expand(&info, &CHACHA20_POLY1305)
            .expect("a key is shorter than HKDF's longest output");
        SealingKey(LessSafeKey::new(UnboundKey::from(key)))
    }

    /// Encrypts `plaintext` for `context` with a random 96-bit nonce, which allows billions of
    /// values before a nonce repeats.
    ///
    /// # Errors
    /// When the system provides no randomness.
    pub fn seal(&self, context: &[&str], plaintext: &[u8]) -> Result<Sealed, SealError> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(|_| SealError::Randomness)?;
        let mut body = plaintext.to_vec();
        self.0
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(associated_data(context)),
                &mut body,
            )
            .map_err(|_| SealError::Seal { bytes: plaintext.len() })?;
        let mut sealed = Vec::with_capacity(1 + NONCE_LEN + body.len());
        sealed.push(FORMAT_VERSION);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(&body);
        Ok(Sealed(sealed))
    }

    /// Decrypts a value that was encrypted for the same context.
    ///
    /// # Errors
    /// When the value was encrypted with another key or for another context, or is corrupt.
    pub fn open(&self, context: &[&str], sealed: &Sealed) -> Result<Secret, SealError> {
        let mut bytes = sealed.0.clone();
        let plaintext = self.open_in_place(context, &mut bytes)?;
        bytes.truncate(plaintext.end);
        bytes.drain(..plaintext.start);
        Ok(Secret::new(bytes))
    }

    /// Like [`Self::open`], but overwrites `sealed` and returns the position of the plaintext in it.
    ///
    /// # Errors
    /// The same as for [`Self::open`].
    pub fn open_in_place(
        &self,
        context: &[&str],
        sealed: &mut [u8],
    ) -> Result<Range<usize>, SealError> {
        let bytes = sealed.len();
        let failed = || SealError::Open { bytes };
        let Some((&mut FORMAT_VERSION, rest)) = sealed.split_first_mut() else {
            return Err(failed());
        };
        let (nonce, body) = rest.split_at_mut_checked(NONCE_LEN).ok_or_else(failed)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| failed())?;
        let context = Aad::from(associated_data(context));
        let plaintext = self.0.open_in_place(nonce, context, body).map_err(|_| failed())?;
        let start = 1 + NONCE_LEN;
        Ok(start..start + plaintext.len())
    }
}

/// Encodes a context with a length prefix for each part, so that different contexts never produce
/// the same bytes.
fn associated_data(context: &[&str]) -> Vec<u8> {
    let mut all = Vec::new();
    for part in context {
        all.extend_from_slice(&(part.len() as u64).to_be_bytes());
        all.extend_from_slice(part.as_bytes());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_requires_the_same_key_and_context() {
        let key = SealingKey::new(&SealingKey::generate().expect("generates")).expect("a key");
        let other = SealingKey::new(&SealingKey::generate().expect("generates")).expect("a key");
        let sealed = key.seal(&["secret", "db"], b"open sesame").expect("seals");
        assert!(!sealed.0.windows(4).any(|part| part == b"open"), "not in the clear");
        let opened = key.open(&["secret", "db"], &sealed).expect("opens");
        assert_eq!(opened.expose(), b"open sesame");
        assert!(other.open(&["secret", "db"], &sealed).is_err(), "another key");
        for context in [&["secret", "bd"][..], &["secretdb"], &["secret", "d", "b"], &[]] {
            assert!(key.open(context, &sealed).is_err(), "{context:?}");
        }
        let resealed = key.seal(&["secret", "db"], b"open sesame").expect("seals");
        assert_ne!(resealed, sealed, "another nonce");
        for at in [0, 5, sealed.0.len() - 1] {
            let mut tampered = sealed.clone();
            tampered.0[at] ^= 1;
            assert!(key.open(&["secret", "db"], &tampered).is_err(), "byte {at}");
        }
        for len in [0, 1, 12, 20] {
            assert!(key.open(&["secret", "db"], &Sealed(sealed.0[..len].to_vec())).is_err());
        }
        assert!(SealingKey::new(&Secret::new(vec![1; 31])).is_err());
    }

    #[test]
    fn a_passphrase_key_requires_the_same_salt_and_rounds() {
        let passphrase = |text: &str| Secret::new(text.as_bytes().to_vec());
        let rounds = |n| NonZeroU32::new(n).expect("some");
        let sealed = SealingKey::from_passphrase(&passphrase("a"), b"salt", rounds(3))
            .seal(&[], b"x")
            .expect("seals");
        let can_decrypt = |text, salt: &[u8], n| {
            SealingKey::from_passphrase(&passphrase(text), salt, rounds(n))
                .open(&[], &sealed)
                .is_ok()
        };
        assert!(can_decrypt("a", b"salt", 3));
        assert!(
            !can_decrypt("b", b"salt", 3)
                && !can_decrypt("a", b"tlas", 3)
                && !can_decrypt("a", b"salt", 4)
        );
    }
}
