//! The parsers of settings. An empty text means that an optional setting has no value.

use bramble_core::model::{ALTERNATIVE_API_PORT, RegistryName, ServiceAccess};
use bramble_core::units::parse_duration;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

type Parsed<T> = Result<T, String>;

/// Ports that nodes use by default for other purposes.
const RESERVED_PORTS: [u16; 6] = [0, 53, 80, 443, 7443, 7444];
const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);

fn expect<T>(value: Option<T>, expected: &str) -> Parsed<T> {
    value.ok_or_else(|| format!("expected {expected}"))
}

fn optional_if(
    text: &str,
    is_valid: impl Fn(&str) -> bool,
    expected: &str,
) -> Parsed<Option<String>> {
    optional(text)?.map(|text| expect(is_valid(&text).then_some(text), expected)).transpose()
}

fn is_url(text: &str, schemes: &[&str]) -> bool {
    text.parse::<http::Uri>().is_ok_and(|url| {
        url.scheme_str().is_some_and(|scheme| schemes.contains(&scheme))
            && url.host().is_some_and(|host| !host.is_empty())
            && url.authority().is_some_and(has_valid_port)
    })
}

/// The parser accepts any text after the host's colon.
fn has_valid_port(authority: &http::uri::Authority) -> bool {
    authority.as_str().ends_with(authority.host())
        || authority.port_u16().is_some_and(|port| port > 0)
}

pub fn network_name(text: &str) -> Parsed<Option<String>> {
    let name = optional(text)?;
    name.as_deref().map(bramble_core::model::check_network_name).transpose()?;
    Ok(name)
}

pub fn text(text: &str) -> Parsed<String> {
    Ok(text.into())
}

pub fn optional(text: &str) -> Parsed<Option<String>> {
    Ok(Some(text.trim().to_string()).filter(|text| !text.is_empty()))
}

pub fn optional_path(text: &str) -> Parsed<Option<PathBuf>> {
    Ok(optional(text)?.map(PathBuf::from))
}

pub fn list(text: &str) -> Parsed<Vec<String>> {
    Ok(text.split(',').flat_map(str::split_whitespace).map(String::from).collect())
}

pub fn hosts(text: &str) -> Parsed<Vec<String>> {
    Ok(list(text)?.iter().map(|host| host.trim_end_matches('.').to_ascii_lowercase()).collect())
}

pub fn switch(text: &str) -> Parsed<bool> {
    expect(text.parse().ok(), "true or false")
}

pub fn rate(text: &str) -> Parsed<u32> {
    expect(text.parse().ok(), "a number of writes per second, or 0 for no limit")
}

pub fn service_access(text: &str) -> Parsed<ServiceAccess> {
    expect(text.parse().ok(), "network, route, cluster or off")
}

pub fn address(text: &str) -> Parsed<SocketAddr> {
    expect(text.parse().ok(), "ADDRESS:PORT, for example 0.0.0.0:8080 or [::1]:8080")
}

pub fn addresses(text: &str) -> Parsed<Vec<SocketAddr>> {
    list(text)?.iter().map(|item| address(item)).collect()
}

pub fn port(text: &str) -> Parsed<Option<u16>> {
    let parse = |text: String| {
        expect(text.parse().ok().filter(|port| *port != 0), "a port from 1 to 65535")
    };
    optional(text)?.map(parse).transpose()
}

pub fn api_port(text: &str) -> Parsed<u16> {
    let port = text.parse().ok().filter(|port| !RESERVED_PORTS.contains(port));
    port.ok_or_else(|| format!("must be a free port, such as {ALTERNATIVE_API_PORT}, or default"))
}

pub fn host(text: &str) -> Parsed<Option<String>> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    let is_valid = |host: &str| {
        host.parse::<IpAddr>().is_ok() || (host.len() <= 253 && host.chars().all(is_allowed))
    };
    optional_if(text, is_valid, "a hostname or IP address without a port, for example pi-1.lan")
}

pub fn http_url(text: &str) -> Parsed<Option<String>> {
    optional_if(
        text,
        |url| is_url(url, &["http", "https"]),
        "http://HOST/PATH or https://HOST/PATH",
    )
}

pub fn proxy_url(text: &str) -> Parsed<Option<String>> {
    optional_if(text, |url| is_url(url, &["http", "https"]), "http://[USER:PASSWORD@]HOST:PORT")
}

pub fn mirrors(text: &str) -> Parsed<Vec<(RegistryName, String)>> {
    let mirror = |item: &String| {
        let (registry, url) = match item.split_once('=') {
            Some((registry, url)) => (registry.parse().map_err(String::from)?, url),
            None => (RegistryName::docker_hub(), item.as_str()),
        };
        if url.contains('@') {
            return Err(
                "a mirror's URL cannot have a password. Use `bramble registry login`".into()
            );
        }
        let is_valid = is_url(url, &["http", "https"]) && !url.contains(['?', '#']);
        expect(
            is_valid.then(|| (registry, url.into())),
            "https://HOST[/PATH] or REGISTRY=https://HOST[/PATH]",
        )
    };
    list(text)?.iter().map(mirror).collect()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    #[default]
    Generic,
    Ntfy,
    Gotify,
    Slack,
    Discord,
    Telegram,
    Alertmanager,
}

pub fn webhook_format(text: &str) -> Parsed<WebhookFormat> {
    expect(
        serde_json::from_value(text.to_ascii_lowercase().into()).ok(),
        "generic, ntfy, gotify, slack, discord, telegram or alertmanager",
    )
}

pub fn acme_url(text: &str) -> Parsed<Option<String>> {
    optional_if(
        text,
        |url| is_url(url, &["https"]),
        "an ACME directory URL that starts with https://",
    )
}

pub fn email(text: &str) -> Parsed<Option<String>> {
    let is_valid = |mail: &str| mail.contains('@') && !mail.contains([' ', ',', ':', '?']);
    optional_if(text, is_valid, "one email address, for example me@example.com")
}

/// Less than a second would evict nodes that pause briefly, and no returning node needs more than a week.
pub fn timeout(text: &str) -> Parsed<Duration> {
    let duration =
        parse_duration(text).filter(|time| (Duration::from_secs(1)..=WEEK).contains(time));
    expect(duration, "a duration from 1s to 7d, for example 90s or 1h30m")
}

pub fn timeout_or_zero(text: &str) -> Parsed<Duration> {
    parse_duration(text).filter(Duration::is_zero).map_or_else(|| timeout(text), Ok)
}
