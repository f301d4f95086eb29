//! The HTTPS CA, which signs certificates for apps that have no certificate of their own.
//!
//! Browsers do not support the cluster CA's key type (Ed25519), so this CA uses ECDSA P-256. Users
//! either install its certificate on their computers or replace it with a CA that their computers
//! already trust.

use bramble_protocol::secret::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    date_time_ymd,
};
use thiserror::Error;
use time::{Duration, OffsetDateTime};
use x509_parser::asn1_rs::Tag;
use x509_parser::pem::Pem;

/// Common name of the CA, as shown by browsers.
const NAME: &str = "bramble HTTPS authority";
/// Certificate lifetime in days. Apple's systems accept no more than 825.
const VALID_DAYS: i64 = 800;
/// Days by which a certificate is backdated, to allow for clock skew.
const BACKDATE_DAYS: i64 = 2;
/// The earliest plausible year. An earlier date means that the cluster's clock is wrong.
const YEAR_FIRST: i32 = 2025;
const YEAR_LAST: i32 = 2099;
/// Maximum number of retained cross-certificates from earlier CAs.
const CROSS_CERTIFICATES_MAX: usize = 5;

#[derive(Debug, Error)]
pub enum HttpsCaError {
    #[error("failed to generate a key or certificate for HTTPS")]
    Generate(#[source] rcgen::Error),
    #[error("the secret must contain a certificate and its private key in PEM format")]
    NoPem,
    #[error("the certificate is a server certificate, not a CA certificate: it needs CA:TRUE")]
    NotACa,
    #[error("the private key does not belong to the first certificate")]
    KeyMismatch,
    #[error("the HTTPS CA is invalid: its certificate or key cannot sign")]
    Unusable(#[source] rcgen::Error),
}

/// The HTTPS CA, including its private key.
pub struct HttpsCa {
    /// The CA certificate (PEM).
    certificate: String,
    /// Cross-certificates (PEM) that chain this CA to earlier ones.
    cross_certificates: Vec<String>,
    issuer: Issuer<'static, KeyPair>,
}

impl HttpsCa {
    /// Generates a new CA and returns its certificate and private key in PEM.
    ///
    /// # Errors
    /// When the system provides no randomness.
    pub fn generate(cluster_id: &str) -> Result<Secret, HttpsCaError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(HttpsCaError::Generate)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, NAME);
        params.distinguished_name.push(DnType::OrganizationName, cluster_id);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(YEAR_LAST, 1, 1);
        let certificate = params.self_signed(&key).map_err(HttpsCaError::Generate)?;
        Ok(Secret::new((certificate.pem() + &key.serialize_pem()).into_bytes()))
    }

    /// Loads a CA from its certificate and key in PEM.
    ///
    /// # Errors
    /// When the PEM does not contain a CA certificate and a usable key.
    pub fn open(pem: &Secret) -> Result<HttpsCa, HttpsCaError> {
        let text = std::str::from_utf8(pem.expose()).map_err(|_| HttpsCaError::NoPem)?;
        let mut certificates: Vec<String> = blocks(text, "CERTIFICATE").collect();
        if certificates.is_empty() {
            return Err(HttpsCaError::NoPem);
        }
        let certificate = certificates.remove(0);
        if !is_ca_certificate(&certificate) {
            return Err(HttpsCaError::NotACa);
        }
        let key = key_of(text)?;
        if !certifies(&certificate, &key) {
            return Err(HttpsCaError::KeyMismatch);
        }
        let issuer = Issuer::from_ca_cert_pem(&certificate, key);
        let issuer = issuer.map_err(HttpsCaError::Unusable)?;
        Ok(HttpsCa { certificate, cross_certificates: certificates, issuer })
    }

    /// Whether bramble has generated this CA, as opposed to an administrator.
    pub fn is_generated(&self) -> bool {
        let name = name_of(&self.certificate);
        name.is_some_and(|name| {
            name.iter().any(|(_, value)| *value == DnValue::Utf8String(NAME.into()))
        })
    }

    /// Cross-signs the next CA, so that clients that trust this CA also trust the next. Returns the
    /// next CA with the cross-certificates appended.
    ///
    /// # Errors
    /// When the next CA is invalid, or its subject name cannot be reproduced exactly.
    pub fn cross_sign(&self, next: &Secret) -> Result<Secret, HttpsCaError> {
        let mut text = String::from_utf8_lossy(next.expose()).into_owned();
        let certificate = certificate_of(&text).ok_or(HttpsCaError::NoPem)?;
        if certificate == self.certificate {
            return Ok(next.clone());
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = name_of(&certificate).ok_or(HttpsCaError::NoPem)?;
        // No path length limit, because the next CA may cross-sign its own successor.
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(YEAR_LAST, 1, 1);
        let cross_signed = params.signed_by(&key_of(&text)?, &self.issuer);
        let cross_signed = cross_signed.map_err(HttpsCaError::Generate)?.pem();
        for cross_certificate in
            [&cross_signed].into_iter().chain(&self.cross_certificates).take(CROSS_CERTIFICATES_MAX)
        {
            text = format!("{}\n{cross_certificate}", text.trim_end());
        }
        Ok(Secret::new(text.into_bytes()))
    }

    /// Issues a certificate for these names and addresses; the first is the common name. `now` is
    /// the Unix time in seconds. Returns the certificate, the CA certificate and the private key in
    /// PEM.
    ///
    /// # Errors
    /// When a name is not valid in a certificate.
    pub fn issue(&self, names: &[String], now: i64) -> Result<Secret, HttpsCaError> {
        let (issued, key) = self.sign(names, now)?;
        Ok(Secret::new((issued + &self.certificate + &key).into_bytes()))
    }

    /// Like [`HttpsCa::issue`], but includes the cross-certificates for clients that only
    /// trust an earlier CA.
    ///
    /// # Errors
    /// As [`HttpsCa::issue`].
    pub fn issue_for_api(&self, names: &[String], now: i64) -> Result<Secret, HttpsCaError> {
        let (issued, key) = self.sign(names, now)?;
        let cross_certificates = self.cross_certificates.concat();
        Ok(Secret::new((issued + &cross_certificates + &self.certificate + &key).into_bytes()))
    }

    /// Returns a new certificate and its private key in PEM.
    fn sign(&self, names: &[String], now: i64) -> Result<(String, String), HttpsCaError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(HttpsCaError::Generate)?;
        let params = CertificateParams::new(names);
        let mut params = params.map_err(HttpsCaError::Generate)?;
        let common_name = names.first().map_or("", String::as_str);
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let now = OffsetDateTime::from_unix_timestamp(now).ok();
        (params.not_before, params.not_after) = match now.filter(|now| now.year() >= YEAR_FIRST) {
            Some(now) => (now - Duration::days(BACKDATE_DAYS), now + Duration::days(VALID_DAYS)),
            None => (date_time_ymd(2000, 1, 1), date_time_ymd(YEAR_LAST, 1, 1)),
        };
        let issued = params.signed_by(&key, &self.issuer).map_err(HttpsCaError::Generate)?;
        Ok((issued.pem(), key.serialize_pem()))
    }
}

/// Returns the first certificate in a PEM text.
pub fn certificate_of(text: &str) -> Option<String> {
    block(text, "CERTIFICATE")
}

/// Returns the start and end of the validity period of the first certificate in a PEM text, in Unix
/// seconds.
pub fn validity(pem: &[u8]) -> Option<(i64, i64)> {
    let certificate = certificate_of(&String::from_utf8_lossy(pem))?;
    let first = Pem::iter_from_buffer(certificate.as_bytes()).next()?.ok()?;
    let validity = first.parse_x509().ok()?.validity().clone();
    Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

/// Returns the first PEM block whose label ends with `kind`.
fn block(text: &str, kind: &str) -> Option<String> {
    blocks(text, kind).next()
}

/// Returns all PEM blocks whose label ends with `kind`.
fn blocks<'a>(text: &'a str, kind: &str) -> impl Iterator<Item = String> + use<'a> {
    let suffix = format!("{kind}-----");
    let mut lines = text.lines();
    std::iter::from_fn(move || {
        let is_begin_line =
            |line: &&str| line.starts_with("-----BEGIN ") && line.trim_end().ends_with(&suffix);
        let mut block = format!("{}\n", lines.by_ref().find(is_begin_line)?.trim_end());
        for line in lines.by_ref() {
            block.push_str(line.trim_end());
            block.push('\n');
            if line.starts_with("-----END ") {
                return Some(block);
            }
        }
        None
    })
}

fn key_of(text: &str) -> Result<KeyPair, HttpsCaError> {
    let key = block(text, "PRIVATE KEY").ok_or(HttpsCaError::NoPem)?;
    KeyPair::from_pem(&key).map_err(HttpsCaError::Unusable)
}

/// Returns whether this certificate (PEM) is a CA certificate.
fn is_ca_certificate(certificate: &str) -> bool {
    let pem = Pem::iter_from_buffer(certificate.as_bytes()).next().and_then(Result::ok);
    pem.is_some_and(|pem| pem.parse_x509().is_ok_and(|parsed| parsed.is_ca()))
}

/// Returns whether this certificate (PEM) contains the public half of `key`.
fn certifies(certificate: &str, key: &KeyPair) -> bool {
    let pem = Pem::iter_from_buffer(certificate.as_bytes()).next().and_then(Result::ok);
    pem.is_some_and(|pem| {
        pem.parse_x509().is_ok_and(|parsed| {
            *parsed.public_key().subject_public_key.data == *key.public_key_raw()
        })
    })
}

/// Returns the subject of a certificate (PEM), or `None` if it cannot be re-encoded byte for byte.
fn name_of(certificate: &str) -> Option<DistinguishedName> {
    let pem = Pem::iter_from_buffer(certificate.as_bytes()).next()?.ok()?;
    let parsed = pem.parse_x509().ok()?;
    let mut name = DistinguishedName::new();
    for attribute in parsed.subject().iter_attributes() {
        let kind = DnType::CustomDnType(attribute.attr_type().iter()?.collect());
        let text = attribute.as_str().ok()?;
        let value = match attribute.attr_value().tag() {
            Tag::Utf8String => DnValue::Utf8String(text.into()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => return None,
        };
        // `DistinguishedName` holds each attribute type only once.
        if name.get(&kind).is_some() {
            return None;
        }
        name.push(kind, value);
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_io::certificate_pem;

    #[test]
    fn a_ca_cross_signs_its_successors() {
        use crate::pki::web_tls::certified_key;
        use rustls::client::WebPkiServerVerifier;
        use rustls::client::danger::ServerCertVerifier;
        use rustls::pki_types::{ServerName, UnixTime};
        let mut current_pem = HttpsCa::generate("1").expect("generates");
        let first = HttpsCa::open(&current_pem).expect("opens");
        let anchor = certified_key(current_pem.expose()).expect("a pair").cert.remove(0);
        let mut roots = rustls::RootCertStore::empty();
        roots.add(anchor).expect("a root");
        let provider = bramble_io::tls_provider();
        let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider);
        let verifier = verifier.build().expect("a verifier");
        for cluster in ["2", "3", "4"] {
            let next = HttpsCa::generate(cluster).expect("generates");
            current_pem =
                HttpsCa::open(&current_pem).expect("opens").cross_sign(&next).expect("cross-signs");
            let current_ca = HttpsCa::open(&current_pem).expect("opens");
            let issued = current_ca.issue_for_api(&["pi".into()], 1_798_000_000).expect("issues");
            let chain = certified_key(issued.expose()).expect("a pair").cert;
            let name = ServerName::try_from("pi").expect("a name");
            let at = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_798_000_000));
            let verified = verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], at);
            assert!(verified.is_ok(), "{cluster}: {verified:?}");
            assert_eq!(certificate_pem(chain.last().expect("a chain")), current_ca.certificate);
        }
        let cross_signed =
            first.cross_sign(&HttpsCa::generate("5").expect("generates")).expect("cross-signs");
        let cross_signed = HttpsCa::open(&cross_signed).expect("opens");
        assert_eq!(cross_signed.cross_certificates.len(), 1);
    }

    #[test]
    fn a_ca_needs_its_own_key_in_any_order() {
        let text = |id| {
            String::from_utf8_lossy(HttpsCa::generate(id).expect("generates").expose()).into_owned()
        };
        let (own, other) = (text("1"), text("2"));
        let certificate = certificate_of(&own).expect("a certificate");
        let with_key_of = |text: &str| block(text, "PRIVATE KEY").expect("a key") + &certificate;
        let open = |pem: String| HttpsCa::open(&Secret::new(pem.into_bytes()));
        assert!(open(with_key_of(&own)).is_ok());
        assert!(matches!(open(with_key_of(&other)), Err(HttpsCaError::KeyMismatch)));
        assert!(validity(with_key_of(&own).as_bytes()).is_some());
    }

    #[test]
    fn certificates_have_one_host_and_a_limited_validity() {
        let generated = HttpsCa::generate("3f1c").expect("generates");
        let https_ca = HttpsCa::open(&generated).expect("opens");
        // Test with the end of 2026, and with a clock that was never set.
        for (now, years) in [(1_798_000_000, 2), (0, 99)] {
            let issued = https_ca.issue(&["shop.lan".into()], now).expect("issues");
            let pems: Vec<Pem> =
                Pem::iter_from_buffer(issued.expose()).collect::<Result<_, _>>().expect("PEM");
            let labels: Vec<&str> = pems.iter().map(|pem| pem.label.as_str()).collect();
            assert_eq!(labels, ["CERTIFICATE", "CERTIFICATE", "PRIVATE KEY"]);
            let (leaf, ca) = (pems[0].parse_x509(), pems[1].parse_x509());
            let (leaf, ca) = (leaf.expect("a certificate"), ca.expect("a certificate"));
            assert_eq!(leaf.issuer(), ca.subject());
            let names = leaf.subject_alternative_name().expect("names").expect("names");
            assert_eq!(names.value.general_names.len(), 1);
            let days =
                leaf.validity().not_after.timestamp() - leaf.validity().not_before.timestamp();
            assert_eq!(days / (365 * 86_400), years);
            let not_after = leaf.validity().not_after.timestamp();
            assert_eq!(validity(issued.expose()).map(|(_, until)| until), Some(not_after));
        }
        for invalid in ["", "x", "-----BEGIN CERTIFICATE-----"] {
            assert!(HttpsCa::open(&Secret::new(invalid.into())).is_err(), "{invalid}");
        }
    }
}
