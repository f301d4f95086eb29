//! The join token, which lets a new node verify the cluster and prove that it may join.
//!
//! The format is `BRAMBLE-1-<ca hash>-<secret>`: 64 hex digits of the CA certificate's SHA-256,
//! then 32 hex digits of secret and 8 of checksum. Users may type tokens by hand, so each kind of
//! mistake has its own error message.

use bramble_core::model::TokenRole;
use rand::TryRng;
use rand::rngs::SysRng;
use sha2::{Digest, Sha256};
use std::fmt;
use std::str::FromStr;
use subtle::ConstantTimeEq;
use thiserror::Error;

const PREFIX: &str = "BRAMBLE-1-";
const AGENT_PREFIX: &str = "BRAMBLE-W1-";
const RESTRICTED_PREFIX: &str = "BRAMBLE-A1-";
const SECRET_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;
const CA_SHORT_BYTES: usize = 6;
const CA_HEX: usize = 64;
const SECRET_HEX: usize = (SECRET_BYTES + CHECKSUM_BYTES) * 2;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TokenError {
    #[error("a join token starts with {PREFIX}")]
    Prefix,
    #[error(
        "the token has version {0:?}, but this bramble supports only version 1. Upgrade \
         bramble"
    )]
    Version(String),
    #[error("the token is truncated or too long: its {part} has {got} characters, not {want}")]
    Length { part: &'static str, got: usize, want: usize },
    #[error("the token's {part} may contain only 0-9 and a-f, not {found:?}")]
    Character { part: &'static str, found: char },
    #[error("the token is mistyped: its checksum does not match; copy it again")]
    Checksum,
    #[error("failed to generate a token: the system's random number generator is unavailable")]
    Randomness,
}

/// A join token.
#[derive(Clone)]
pub struct JoinToken {
    /// SHA-256 of the cluster's CA certificate (DER).
    pub ca_sha256: [u8; 32],
    /// Any host that knows this secret may join.
    pub secret: [u8; SECRET_BYTES],
    /// Tells the node how to start. The cluster goes by the secret.
    pub role: TokenRole,
}

impl JoinToken {
    /// Creates a token with a new secret for the cluster with this CA certificate (DER).
    ///
    /// # Errors
    /// When the system provides no randomness.
    pub fn generate(ca_der: &[u8]) -> Result<JoinToken, TokenError> {
        let mut secret = [0; SECRET_BYTES];
        SysRng.try_fill_bytes(&mut secret).map_err(|_| TokenError::Randomness)?;
        Ok(JoinToken { ca_sha256: Sha256::digest(ca_der).into(), secret, role: TokenRole::Master })
    }

    /// Derives the token for agents from a cluster's bootstrap token. It does not reveal that token's secret.
    #[must_use]
    pub fn for_agents(&self) -> JoinToken {
        let digest = Sha256::new().chain_update(AGENT_PREFIX).chain_update(self.secret).finalize();
        let secret = std::array::from_fn(|index| digest[index]);
        JoinToken { secret, role: TokenRole::Agent, ..*self }
    }

    /// Returns the marker that replaces a used token in a node's settings. It is a valid token whose secret is
    /// zero, so that the previous release still starts after a rollback.
    #[must_use]
    pub fn erased(&self) -> JoinToken {
        JoinToken { secret: [0; SECRET_BYTES], ..*self }
    }

    pub fn is_erased(&self) -> bool {
        *self == self.erased()
    }

    /// Returns whether the token is for this CA certificate (DER). After a CA replacement, earlier
    /// tokens of the same cluster no longer match.
    pub fn matches_ca(&self, ca_der: &[u8]) -> bool {
        self.ca_sha256 == <[u8; 32]>::from(Sha256::digest(ca_der))
    }

    /// Returns the prefix of the CA hash, in the same form as [`short_ca`].
    pub fn ca_short(&self) -> String {
        short(&self.ca_sha256)
    }

    /// Returns the lowercase hex SHA-256 of the secret, which is what the cluster stores.
    pub fn secret_sha256(&self) -> String {
        secret_digest(&self.secret)
    }

    /// Returns whether a stored digest matches this token's secret, in constant time.
    pub fn matches(&self, secret_sha256: &str) -> bool {
        self.secret_sha256().as_bytes().ct_eq(secret_sha256.as_bytes()).into()
    }

    fn checksum(&self) -> [u8; CHECKSUM_BYTES] {
        let digest =
            Sha256::new().chain_update(self.ca_sha256).chain_update(self.secret).finalize();
        let mut sum = [0; CHECKSUM_BYTES];
        sum.copy_from_slice(&digest[..CHECKSUM_BYTES]);
        sum
    }
}

/// Returns a prefix of the hash of a CA certificate (DER). It is long enough to tell CAs apart, and
/// is not secret.
pub fn short_ca(ca_der: &[u8]) -> String {
    short(&Sha256::digest(ca_der))
}

fn short(digest: &[u8]) -> String {
    hex::encode(&digest[..CA_SHORT_BYTES])
}

/// Returns the digest of a secret, for storage and comparison.
pub(crate) fn secret_digest(secret: &[u8]) -> String {
    hex::encode(Sha256::digest(secret))
}

impl PartialEq for JoinToken {
    fn eq(&self, other: &JoinToken) -> bool {
        (self.ca_sha256.ct_eq(&other.ca_sha256) & self.secret.ct_eq(&other.secret)).into()
    }
}

impl Eq for JoinToken {}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ca, secret) = (hex::encode(self.ca_sha256), hex::encode(self.secret));
        let prefix = match self.role {
            TokenRole::Master => PREFIX,
            TokenRole::Agent => AGENT_PREFIX,
            TokenRole::Restricted => RESTRICTED_PREFIX,
        };
        write!(f, "{prefix}{ca}-{secret}{}", hex::encode(self.checksum()))
    }
}

impl fmt::Debug for JoinToken {
    /// Omits the secret, so that it never reaches a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({PREFIX}{}-...)", hex::encode(self.ca_sha256))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<JoinToken, TokenError> {
        let mut parts = text.trim().splitn(4, '-');
        if !parts.next().is_some_and(|name| name.eq_ignore_ascii_case("BRAMBLE")) {
            return Err(TokenError::Prefix);
        }
        let role = match parts.next() {
            Some("1") => TokenRole::Master,
            Some("W1" | "w1") => TokenRole::Agent,
            Some("A1" | "a1") => TokenRole::Restricted,
            Some(version) => return Err(TokenError::Version(version.to_string())),
            None => return Err(TokenError::Prefix),
        };
        let ca = digits("CA hash", parts.next().unwrap_or_default(), CA_HEX)?;
        let rest = digits("secret", parts.next().unwrap_or_default(), SECRET_HEX)?;
        let mut token = JoinToken { ca_sha256: [0; 32], secret: [0; SECRET_BYTES], role };
        token.ca_sha256.copy_from_slice(&ca);
        token.secret.copy_from_slice(&rest[..SECRET_BYTES]);
        if token.checksum() != rest[SECRET_BYTES..] {
            return Err(TokenError::Checksum);
        }
        Ok(token)
    }
}

/// Decodes exactly `expected_len` hex digits.
fn digits(part: &'static str, text: &str, expected_len: usize) -> Result<Vec<u8>, TokenError> {
    if let Some(found) = text.chars().find(|c| !c.is_ascii_hexdigit()) {
        return Err(TokenError::Character { part, found });
    }
    if text.len() != expected_len {
        return Err(TokenError::Length { part, got: text.len(), want: expected_len });
    }
    // Cannot fail: all characters are hex digits, and their number is even.
    Ok(hex::decode(text).expect("an even number of hex digits"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken { ca_sha256: [0xab; 32], secret: [0x5c; SECRET_BYTES], role: TokenRole::Master }
    }

    #[test]
    fn tokens_round_trip() {
        let generated = JoinToken::generate(b"a certificate").expect("generates");
        let text = generated.to_string();
        assert_eq!(text.parse(), Ok(generated.clone()));
        assert_eq!(format!("  {}\n", text.to_lowercase()).parse(), Ok(generated.clone()));
        assert_eq!(generated.ca_sha256, <[u8; 32]>::from(Sha256::digest(b"a certificate")));
        assert!(generated.matches_ca(b"a certificate") && !generated.matches_ca(b"another"));
        assert_eq!(generated.ca_short(), short_ca(b"a certificate"));
        assert!(text.contains(&format!("BRAMBLE-1-{}", generated.ca_short())));
        assert_ne!(JoinToken::generate(b"a certificate").expect("generates"), generated);
        assert!(!format!("{generated:?}").contains(&hex::encode(generated.secret)));
    }

    #[test]
    fn the_format_is_stable() {
        let text = format!("BRAMBLE-1-{}-{}c09ed6f1", "ab".repeat(32), "5c".repeat(16));
        assert_eq!(token().to_string(), text);
    }

    #[test]
    fn each_mistake_has_its_own_error() {
        let valid = token().to_string();
        let mistyped = valid.replace("-ababab", "-abacab");
        let length = |part, got, expected| Err(TokenError::Length { part, got, want: expected });
        let cases: [(String, Result<JoinToken, TokenError>); 10] = [
            (String::new(), Err(TokenError::Prefix)),
            ("SWMTKN-1-ab-cd".into(), Err(TokenError::Prefix)),
            ("BRAMBLE".into(), Err(TokenError::Prefix)),
            (valid.replace("-1-", "-2-"), Err(TokenError::Version("2".into()))),
            ("BRAMBLE-1-".into(), length("CA hash", 0, CA_HEX)),
            (valid[..80].into(), length("secret", 5, SECRET_HEX)),
            (valid[..valid.len() - 1].into(), length("secret", SECRET_HEX - 1, SECRET_HEX)),
            (format!("{valid}0"), length("secret", SECRET_HEX + 1, SECRET_HEX)),
            (mistyped, Err(TokenError::Checksum)),
            (
                valid.replace("-ababab", "-abOcab"),
                Err(TokenError::Character { part: "CA hash", found: 'O' }),
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse::<JoinToken>(), expected, "{text:?}");
        }
    }

    #[test]
    fn any_single_wrong_digit_is_noticed() {
        let valid = token().to_string();
        for at in PREFIX.len()..valid.len() {
            let mut bytes = valid.clone().into_bytes();
            bytes[at] = match bytes[at] {
                b'-' => continue,
                b'0' => b'1',
                _ => b'0',
            };
            let mistyped = String::from_utf8(bytes).expect("ASCII");
            assert_eq!(mistyped.parse::<JoinToken>(), Err(TokenError::Checksum), "digit {at}");
        }
    }

    #[test]
    fn secrets_match_their_digest_only() {
        let digest = token().secret_sha256();
        assert!(token().matches(&digest));
        for other in ["", &digest[1..], &digest.replace('a', "b"), &format!("{digest}0")] {
            assert!(!token().matches(other), "{other:?}");
        }
    }
}
