//! Validates values. Each function returns the value or a hint about the expected format.

use super::Role;
use ipnet::Ipv4Net;
use std::net::{IpAddr, Ipv4Addr};

/// Describes the expected format of a value.
type FormatHint = &'static str;

pub fn hostname(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint =
        "use at most 63 letters, digits and '-', with no '-' at the start or end";
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let valid_ends = !text.starts_with('-') && !text.ends_with('-');
    let valid = (1..=63).contains(&text.len()) && valid_ends && text.chars().all(is_allowed);
    valid.then(|| text.to_string()).ok_or(HINT)
}

pub fn cluster(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint = "use at most 63 letters, digits, '-', '_' and '.'";
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let valid = (1..=63).contains(&text.len()) && text.chars().all(is_allowed);
    valid.then(|| text.to_string()).ok_or(HINT)
}

/// Checks only the format; bramble detects typos with the token's checksum.
pub fn token(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint = "use the output of `bramble token`, BRAMBLE-1-...";
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
    let valid = text.starts_with("BRAMBLE-") && text.len() <= 512 && text.chars().all(is_allowed);
    valid.then(|| text.to_string()).ok_or(HINT)
}

pub fn role(text: &str) -> Result<Role, FormatHint> {
    match text {
        "auto" => Ok(Role::Auto),
        "master" => Ok(Role::Master),
        "agent" => Ok(Role::Agent),
        _ => Err("use auto, master or agent"),
    }
}

/// Attributes are passed to bramble as `name:value;name:value`.
pub fn attribute(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint = "use a non-empty string without ':', ';' or line breaks";
    let is_allowed = |c: char| !c.is_control() && c != ';' && c != ':';
    let valid = !text.trim().is_empty() && text.chars().all(is_allowed);
    valid.then(|| text.trim().to_string()).ok_or(HINT)
}

pub fn ssid(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint = "use a network name of 1 to 32 bytes";
    let valid = (1..=32).contains(&text.len()) && !text.chars().any(char::is_control);
    valid.then(|| text.to_string()).ok_or(HINT)
}

pub fn wifi_password(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint = "use 8 to 63 ASCII characters, or a key of 64 hexadecimal digits";
    let phrase = (8..=63).contains(&text.len()) && text.bytes().all(|b| (32..=126).contains(&b));
    let key = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    (phrase || key).then(|| text.to_string()).ok_or(HINT)
}

pub fn country(text: &str) -> Result<String, FormatHint> {
    let code = text.to_ascii_uppercase();
    match code.as_str() {
        "UK" => Err("use GB for the United Kingdom"),
        code if COUNTRIES.split(' ').any(|country| country == code) => Ok(code.into()),
        _ => Err("use a two-letter country code, for example \"DE\""),
    }
}

/// ISO 3166 country codes.
const COUNTRIES: &str = "\
    AD AE AF AG AI AL AM AO AQ AR AS AT AU AW AX AZ BA BB BD BE BF BG BH BI BJ BL BM BN BO BQ \
    BR BS BT BV BW BY BZ CA CC CD CF CG CH CI CK CL CM CN CO CR CU CV CW CX CY CZ DE DJ DK DM \
    DO DZ EC EE EG EH ER ES ET FI FJ FK FM FO FR GA GB GD GE GF GG GH GI GL GM GN GP GQ GR GS \
    GT GU GW GY HK HM HN HR HT HU ID IE IL IM IN IO IQ IR IS IT JE JM JO JP KE KG KH KI KM KN \
    KP KR KW KY KZ LA LB LC LI LK LR LS LT LU LV LY MA MC MD ME MF MG MH MK ML MM MN MO MP MQ \
    MR MS MT MU MV MW MX MY MZ NA NC NE NF NG NI NL NO NP NR NU NZ OM PA PE PF PG PH PK PL PM \
    PN PR PS PT PW PY QA RE RO RS RU RW SA SB SC SD SE SG SH SI SJ SK SL SM SN SO SR SS ST SV \
    SX SY SZ TC TD TF TG TH TJ TK TL TM TN TO TR TT TV TW TZ UA UG UM US UY UZ VA VC VE VG VI \
    VN VU WF WS YE YT ZA ZM ZW";

pub fn interface(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint = "use a network interface name, for example \"eth1\"";
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let valid = (1..=15).contains(&text.len()) && text.chars().all(is_allowed);
    valid.then(|| text.to_string()).ok_or(HINT)
}

pub fn address(text: &str) -> Result<(Ipv4Addr, u8), FormatHint> {
    const HINT: FormatHint =
        "use an IPv4 address with a prefix length, for example \"192.168.1.5/24\"";
    let (address, prefix) = text.split_once('/').ok_or(HINT)?;
    let address = host(address).ok_or(HINT)?;
    let prefix: u8 = prefix.parse().ok().filter(|prefix| *prefix > 0).ok_or(HINT)?;
    let subnet = Ipv4Net::new(address, prefix).map_err(|_| HINT)?;
    // In /31 and /32 networks, every address is a host address (RFC 3021).
    if prefix < 31 && [subnet.network(), subnet.broadcast()].contains(&address) {
        return Err("use a host address, not the network or broadcast address");
    }
    Ok((address, prefix))
}

/// Returns whether a gateway is another host in the address's subnet.
pub fn is_valid_gateway((address, prefix): (Ipv4Addr, u8), gateway: Ipv4Addr) -> bool {
    gateway != address
        && Ipv4Net::new(address, prefix).is_ok_and(|subnet| subnet.contains(&gateway))
}

pub fn gateway(text: &str) -> Result<Ipv4Addr, FormatHint> {
    host(text).ok_or("use an IPv4 address, for example \"192.168.1.1\"")
}

fn host(text: &str) -> Option<Ipv4Addr> {
    let address: Ipv4Addr = text.parse().ok()?;
    // A host address cannot have a first octet of 0, or of 224 or above (RFC 1122, 5771, 1112).
    let host = (1..224).contains(&address.octets()[0]) && !address.is_loopback();
    host.then_some(address)
}

pub fn resolver(text: &str) -> Result<IpAddr, FormatHint> {
    let address = text.parse().ok();
    let address = address.filter(|ip: &IpAddr| !ip.is_unspecified() && !ip.is_multicast());
    address.ok_or("use IP addresses, for example [\"192.168.1.1\"]")
}

pub fn time_server(text: &str) -> Result<String, FormatHint> {
    let is_name = text.len() <= 253 && text.split('.').all(|label| hostname(label).is_ok());
    let server = (is_name || resolver(text).is_ok()).then(|| text.to_string());
    server.ok_or("use hostnames or IP addresses without a port, for example [\"ntp.example.org\"]")
}

/// Validates one `authorized_keys` line without options.
pub fn ssh_key(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint =
        "use public keys as in id_ed25519.pub, for example \"ssh-ed25519 AAAA... me\"";
    const KINDS: [&str; 5] = [
        "ssh-ed25519",
        "ssh-rsa",
        "ecdsa-sha2-nistp256",
        "ecdsa-sha2-nistp384",
        "ecdsa-sha2-nistp521",
    ];
    let mut parts = text.split_ascii_whitespace();
    let kind = parts.next().is_some_and(|kind| KINDS.contains(&kind));
    let base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    let key = parts.next().is_some_and(|key| key.starts_with("AAAA") && key.chars().all(base64));
    let valid = kind && key && !text.trim().chars().any(char::is_control);
    valid.then(|| text.trim().to_string()).ok_or(HINT)
}

/// Extracts the certificates from PEM text and drops everything else, such as a private key.
///
/// # Errors
/// The text has no certificate, or a certificate is corrupt.
pub fn ca_certificates(text: &str) -> Result<String, FormatHint> {
    const HINT: FormatHint = "use a complete certificate in PEM format, from -----BEGIN CERTIFICATE----- to its \
         END line; `openssl x509 -inform der` converts a binary one";
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let mut pem = String::new();
    for block in text.split(BEGIN).skip(1) {
        let lines: Vec<&str> = block.split_once(END).ok_or(HINT)?.0.split_whitespace().collect();
        if !is_complete_der(&lines.concat()) {
            return Err(HINT);
        }
        pem += &format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"));
    }
    if pem.is_empty() { Err(HINT) } else { Ok(pem) }
}

/// Returns whether base64 text decodes to one DER sequence whose length matches its header. This
/// detects a missing line.
fn is_complete_der(base64: &str) -> bool {
    const ALPHABET: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits: Option<Vec<usize>> =
        base64.trim_end_matches('=').chars().map(|digit| ALPHABET.find(digit)).collect();
    let Some(digits) = digits.filter(|_| base64.len().is_multiple_of(4)) else { return false };
    let bits = digits.iter().take(8).fold(0_u64, |bits, digit| bits << 6 | *digit as u64);
    let length = match bits.to_be_bytes()[2..] {
        [0x30, 0x81, low, ..] => 3 + usize::from(low),
        [0x30, 0x82, high, low, ..] => 4 + usize::from(u16::from_be_bytes([high, low])),
        _ => return false,
    };
    length == digits.len() * 3 / 4
}

pub fn file_system(text: &str) -> Result<String, FormatHint> {
    match text.split_once('=') {
        Some(("LABEL" | "UUID", name)) if !name.is_empty() => Ok(text.into()),
        _ => Err("name an existing file system, for example \"LABEL=ssd\" or \"UUID=...\""),
    }
}

/// Checks the name of a directory in `/mnt`.
///
/// # Errors
/// The name is invalid.
pub fn mount_name(text: &str) -> Result<String, FormatHint> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    // It is also the label of a new file system.
    let is_valid = (1..=16).contains(&text.len()) && text.chars().all(is_allowed);
    is_valid.then(|| text.into()).ok_or("use 1 to 16 letters, digits, - and _")
}
