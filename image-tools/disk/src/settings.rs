//! Edits node settings in a `bramble.toml`, preserving comments.

use super::error::{DiskError, ErrorContext, failed_to};
use super::unset::{not_toml, unset};
use bramble_image_format::config::{Token, ca_certificates};
use bramble_image_format::{NodeConfig, layout, text};
use std::path::Path;
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike, Value, value};

/// The settings to change. Fields that are `None` or empty are left unchanged.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub hostname: Option<String>,
    pub cluster: Option<String>,
    pub token: Option<String>,
    pub role: Option<String>,
    pub attributes: Vec<(String, String)>,
    pub wifi_ssid: Option<String>,
    pub wifi_password: Option<String>,
    pub wifi_country: Option<String>,
    pub address: Option<String>,
    pub gateway: Option<String>,
    pub dns: Vec<String>,
    pub ntp: Vec<String>,
    pub ssh_keys: Vec<String>,
    /// CA certificates in PEM format.
    pub ca_certificates: Vec<String>,
    /// Name-value pairs for the `[bramble]` section.
    pub bramble: Vec<(String, String)>,
    /// Settings to remove first: `hostname`, `network`, `network.dns`.
    pub unset: Vec<String>,
}

/// Leaves room for the other settings in `bramble.toml`, which is limited to 64 KiB.
const CA_FILE_BYTES_MAX: usize = 48 << 10;

/// Reads the certificates of a PEM file in any encoding that editors use.
///
/// # Errors
/// The file is unreadable or holds no certificate.
pub fn read_ca_certificates(path: &Path) -> Result<String, DiskError> {
    let bytes = std::fs::read(path).with_context(failed_to("read", path))?;
    let to_error =
        |advice: &str| DiskError::Refused(format!("--ca-cert {}: {advice}", path.display()));
    let text = text::read(&bytes).map_err(|error| to_error(&error.to_string()))?;
    let pem = ca_certificates(&text).map_err(to_error)?;
    if pem.len() > CA_FILE_BYTES_MAX {
        return Err(to_error(
            "pass only your own CAs, at most 48 KiB; the image already has the public roots",
        ));
    }
    Ok(pem)
}

impl Settings {
    pub fn is_empty(&self) -> bool {
        let texts = [
            &self.hostname,
            &self.cluster,
            &self.token,
            &self.role,
            &self.wifi_ssid,
            &self.wifi_password,
            &self.wifi_country,
            &self.address,
            &self.gateway,
        ];
        let lists_empty =
            [&self.dns, &self.ntp, &self.ssh_keys, &self.ca_certificates, &self.unset]
                .map(Vec::is_empty);
        let pairs = self.attributes.is_empty() && self.bramble.is_empty();
        texts.iter().all(|text| text.is_none()) && lists_empty.iter().all(|empty| *empty) && pairs
    }

    /// Applies the settings to the text of a `bramble.toml` and returns the new text.
    ///
    /// # Errors
    /// The text is not valid TOML, or a node would not accept the result.
    pub fn apply(&self, text: &str) -> Result<String, DiskError> {
        if self.token.as_deref().is_some_and(|token| token.trim().is_empty()) {
            let text = "the token is empty. Pass the output of `bramble token` from a cluster \
                 node, or omit it";
            return Err(DiskError::Refused(text.into()));
        }
        // Preserve Windows line endings for the user's editor.
        let windows = text.contains("\r\n");
        let mut text = unset(&text.replace("\r\n", "\n"), &self.unset)?;
        let old = NodeConfig::parse(&text).0.token;
        if let (Some(new), Token::Given(old), None) = (&self.token, &old, &self.cluster)
            && new != old
        {
            // The cluster name belonged to the old token.
            text = unset(&text, &["cluster".into()])?;
        }
        let mut file: DocumentMut = text.parse().map_err(not_toml)?;
        for (key, text) in [
            ("hostname", &self.hostname),
            ("cluster", &self.cluster),
            ("token", &self.token),
            ("role", &self.role),
        ] {
            if text.is_some() {
                uncomment_example(&mut file, "", key);
            }
            set(file.as_table_mut(), key, text);
        }
        if !self.attributes.is_empty() {
            let had_attributes = file.contains_key("attributes");
            uncomment_example(&mut file, "", "attributes");
            if !had_attributes && let Some(example) = file.get_mut("attributes") {
                // Only the position of the example is used, not its value.
                *example = value(InlineTable::new());
            }
            attributes(&mut file, &self.attributes)?;
        }
        let wifi = [
            ("ssid", &self.wifi_ssid),
            ("password", &self.wifi_password),
            ("country", &self.wifi_country),
        ];
        section(&mut file, "wifi", &wifi, &[])?;
        let network = [("address", &self.address), ("gateway", &self.gateway)];
        section(&mut file, "network", &network, &[("dns", &self.dns), ("ntp", &self.ntp)])?;
        section(&mut file, "ssh", &[], &[("keys", &self.ssh_keys)])?;
        section(&mut file, "tls", &[], &[("ca", &self.ca_certificates)])?;
        for (key, text) in &self.bramble {
            let literal = text.parse::<Value>().ok().filter(|value| !value.is_str());
            let literal = literal.filter(|value| value.is_bool() || value.is_integer());
            let new_value = literal.unwrap_or_else(|| text.as_str().into());
            uncomment_example(&mut file, "bramble", key);
            put(table(&mut file, "bramble")?, key, new_value);
        }
        let text = file.to_string();
        let (_, warnings) = NodeConfig::parse(&text);
        if let Some(warning) = warnings.first() {
            return Err(DiskError::Refused(format!("invalid settings: {warning}")));
        }
        Ok(if windows { text.replace('\n', "\r\n") } else { text })
    }
}

/// Uncomments a key's example and its section header, so that the new value appears where the user
/// expects it. Does nothing if there is no example or if other keys would change meaning. `section`
/// is empty for top-level keys.
fn uncomment_example(file: &mut DocumentMut, section: &str, key: &str) {
    let text = file.to_string();
    let mut lines: Vec<String> = text.lines().map(String::from).collect();
    let header = format!("[{section}]");
    let uncommented = |line: &str| line.strip_prefix('#').map(str::to_string);
    let start = match section {
        "" => 0,
        _ => match lines.iter().position(|line| line.trim_start_matches('#') == header) {
            Some(at) => at + 1,
            None => return,
        },
    };
    let is_section_header = |line: &String| line.trim_start_matches('#').starts_with('[');
    let end =
        lines[start..].iter().position(is_section_header).map_or(lines.len(), |at| start + at);
    let example = [format!("#{key} = "), format!("#{key}=")];
    let is_example = |line: &String| example.iter().any(|example| line.starts_with(example));
    let Some(at) = lines[start..end].iter().position(is_example) else { return };
    for at in [Some(start + at), start.checked_sub(1)].into_iter().flatten() {
        if let Some(line) = uncommented(&lines[at]) {
            lines[at] = line;
        }
    }
    let changed = lines.join("\n") + "\n";
    let (Ok(before), Ok(mut after)) = (text.parse::<toml::Table>(), changed.parse::<toml::Table>())
    else {
        return;
    };
    // Check that nothing has changed except the key.
    if section.is_empty() {
        after.remove(key);
    } else if let Some(section_table) = after.get_mut(section).and_then(toml::Value::as_table_mut) {
        section_table.remove(key);
        if section_table.is_empty() && !before.contains_key(section) {
            after.remove(section);
        }
    }
    if before == after
        && let Ok(parsed) = changed.parse()
    {
        *file = parsed;
    }
}

fn set(table: &mut dyn TableLike, key: &str, text: &Option<String>) {
    if let Some(text) = text {
        put(table, key, text.as_str().into());
    }
}

/// Sets a key. Replacing a value preserves the comments around it.
fn put(table: &mut dyn TableLike, key: &str, mut new: Value) {
    match table.get_mut(key).and_then(Item::as_value_mut) {
        Some(old) => {
            *new.decor_mut() = old.decor().clone();
            *old = new;
        }
        None => drop(table.insert(key, Item::Value(new))),
    }
}

fn table<'f>(file: &'f mut DocumentMut, name: &str) -> Result<&'f mut dyn TableLike, DiskError> {
    if !file.contains_key(name) {
        let mut table = Table::new();
        // Append after the trailing comments, so that lines the user uncomments later do not become
        // part of this section.
        let above = file.trailing().as_str().unwrap_or_default().to_string();
        let gap = if above.is_empty() || above.ends_with("\n\n") { "" } else { "\n" };
        table.decor_mut().set_prefix(format!("{above}{gap}"));
        file.set_trailing("");
        file.insert(name, Item::Table(table));
    }
    let entry = file.entry(name).or_insert_with(|| Item::Table(Table::new()));
    let text = || format!("{name} in {} must be a section: use [{name}]", layout::CONFIG_FILE);
    entry.as_table_like_mut().ok_or_else(|| DiskError::Refused(text()))
}

fn section(
    file: &mut DocumentMut,
    name: &str,
    texts: &[(&str, &Option<String>)],
    lists: &[(&str, &Vec<String>)],
) -> Result<(), DiskError> {
    let has_values = texts.iter().any(|(_, text)| text.is_some());
    if !has_values && lists.iter().all(|(_, list)| list.is_empty()) {
        return Ok(());
    }
    let has_values = texts.iter().filter(|(_, text)| text.is_some()).map(|(key, _)| *key);
    for key in
        has_values.chain(lists.iter().filter(|(_, list)| !list.is_empty()).map(|(key, _)| *key))
    {
        uncomment_example(file, name, key);
    }
    let table = table(file, name)?;
    for (key, text) in texts {
        set(table, key, text);
    }
    for (key, list) in lists.iter().filter(|(_, list)| !list.is_empty()) {
        let list: Array = list.iter().map(String::as_str).collect();
        put(table, key, Value::Array(list));
    }
    Ok(())
}

fn attributes(file: &mut DocumentMut, pairs: &[(String, String)]) -> Result<(), DiskError> {
    let entry = file.entry("attributes").or_insert_with(|| value(InlineTable::new()));
    let text = "attributes must be a table: use attributes = { name = \"value\" }";
    let table = entry.as_table_like_mut().ok_or_else(|| DiskError::Refused(text.into()))?;
    for (name, text) in pairs {
        put(table, name, text.as_str().into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bramble_image_format::config;

    fn some(text: &str) -> Option<String> {
        Some(text.into())
    }

    fn all() -> Settings {
        Settings {
            hostname: some("pi-1"),
            cluster: some("home"),
            token: some("BRAMBLE-1-ab-cd"),
            role: some("agent"),
            attributes: vec![("rack".into(), "1".into()), ("row".into(), "b".into())],
            wifi_ssid: some("my \"home\""),
            wifi_password: some("secret words"),
            wifi_country: some("DE"),
            address: some("10.0.0.5/24"),
            gateway: some("10.0.0.1"),
            dns: vec!["10.0.0.1".into()],
            ntp: vec!["ntp.lan".into()],
            ssh_keys: vec!["ssh-ed25519 AAAA me@pc".into()],
            ca_certificates: vec![
                "-----BEGIN CERTIFICATE-----\nMIIAAgAA\n-----END CERTIFICATE-----\n".into(),
            ],
            bramble: vec![
                ("open-api".into(), "true".into()),
                ("agent-timeout".into(), "75s".into()),
            ],
            unset: Vec::new(),
        }
    }

    #[test]
    fn settings_reach_the_node_and_comments_stay() {
        let text = all().apply(config::TEMPLATE).unwrap();
        for line in config::TEMPLATE.lines().filter(|line| line.starts_with("# ")) {
            assert!(text.contains(line), "{line}");
        }
        let (parsed, warnings) = NodeConfig::parse(&text);
        assert!(warnings.is_empty());
        assert_eq!(parsed.hostname.as_deref(), Some("pi-1"));
        assert_eq!(parsed.attributes.len(), 2);
        let zone =
            Settings { attributes: vec![("zone".into(), "b".into())], ..Settings::default() };
        let zone = NodeConfig::parse(&zone.apply(config::TEMPLATE).unwrap()).0.attributes;
        assert_eq!(zone, [("zone".to_string(), "b".to_string())].into());
        assert_eq!(parsed.wifi.as_ref().unwrap().ssid, "my \"home\"");
        assert_eq!(parsed.network.dns.len(), 1);
        assert_eq!(parsed.bramble.len(), 2);
        // Each setting replaces its commented-out example in place.
        let expected_order =
            ["hostname", "token", "role", "attributes", "[wifi]", "ssid", "[network]", "dns"];
        let positions: Vec<_> = expected_order
            .iter()
            .map(|key| text.find(&format!("\n{key}")).unwrap_or_else(|| panic!("{key}: {text}")))
            .collect();
        assert!(positions.is_sorted(), "{text}");
        // Applying is idempotent, and changing one setting leaves the rest untouched.
        assert_eq!(all().apply(&text).unwrap(), text);
        let new_hostname = Settings { hostname: some("pi-2"), ..Settings::default() };
        assert_eq!(new_hostname.apply(&text).unwrap(), text.replace("\"pi-1\"", "\"pi-2\""));
        assert_eq!(Settings::default().apply(&text).unwrap(), text);
        assert!(Settings::default().is_empty() && !new_hostname.is_empty());
        let windows = |text: &str| text.replace('\n', "\r\n");
        assert_eq!(
            new_hostname.apply(&windows(&text)).unwrap(),
            windows(&new_hostname.apply(&text).unwrap())
        );
        // Setting another cluster's token removes the old cluster name.
        let new_token = Settings { token: some("BRAMBLE-1-ef-gh"), ..Settings::default() };
        assert_eq!(NodeConfig::parse(&new_token.apply(&text).unwrap()).0.cluster, None);
        let same_token = Settings { token: some("BRAMBLE-1-ab-cd"), ..Settings::default() };
        assert_eq!(same_token.apply(&text).unwrap(), text);
        // Settings are removed before new ones are set.
        let unset = vec!["wifi".into(), "network.address".into(), "network.gateway".into()];
        let wifi = Settings { wifi_ssid: some("other"), unset, ..Settings::default() };
        let parsed = NodeConfig::parse(&wifi.apply(&text).unwrap()).0;
        assert_eq!((parsed.wifi.unwrap().password, parsed.network.address), (None, None));
    }

    #[test]
    fn examples_uncommented_later_stay_in_their_section() {
        let wifi = Settings { wifi_ssid: some("home"), ..Settings::default() };
        let with_http = Settings { bramble: vec![("http".into(), "0.0.0.0:80".into())], ..wifi };
        let text = with_http.apply(config::TEMPLATE).unwrap();
        let text = text.replacen("#hostname", "hostname", 1).replacen("#country", "country", 1);
        let (parsed, warnings) = NodeConfig::parse(&text);
        assert!(warnings.is_empty(), "{warnings:?}: {text}");
        assert_eq!(parsed.hostname.as_deref(), Some("pi-kitchen"));
        assert_eq!(parsed.wifi.unwrap().country.as_deref(), Some("DE"));
        // A section without an example is appended, and a key below the comments stays in place.
        let custom = "# mine\n#[wifi]\n#ssid = \"x\"\nrole = \"agent\" # no votes\n# end\n";
        let text = with_http.apply(custom).unwrap();
        assert!(text.starts_with(custom), "{text}");
        let text = Settings { role: some("auto"), ..Settings::default() }.apply(&text).unwrap();
        assert!(text.contains("role = \"auto\" # no votes"), "{text}");
        assert_eq!(NodeConfig::parse(&text).0.wifi.unwrap().ssid, "home");
    }

    #[test]
    fn invalid_settings_are_rejected() {
        let assert_rejected = |settings: Settings, text: &str, part: &str| {
            let error = settings.apply(text).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        };
        let with_hostname = |hostname| Settings { hostname: some(hostname), ..Settings::default() };
        assert_rejected(with_hostname("pi_1"), "", "hostname is \"pi_1\"; use at most 63 letters");
        assert_rejected(with_hostname("a"), "= nothing", "is not valid TOML");
        let empty_token = Settings { token: some(" "), ..Settings::default() };
        assert_rejected(empty_token, "", "the token is empty");
        let key =
            |key: &str| Settings { bramble: vec![(key.into(), "x".into())], ..Settings::default() };
        for invalid in ["open_api", "a.b", "a\nb", "A"] {
            assert_rejected(key(invalid), "", "without --");
        }
        let at = |address, gateway| Settings {
            address: some(address),
            gateway: some(gateway),
            ..Settings::default()
        };
        assert_rejected(at("192.168.1.5/24", "10.0.0.1"), "", "in the network of 192.168.1.5/24");
        assert_rejected(at("192.168.1.5/24", "192.168.1.5"), "", "another host's");
        assert_rejected(at("192.168.1.0/24", "192.168.1.1"), "", "network or broadcast address");
        assert_rejected(at("192.168.1.255/24", "192.168.1.1"), "", "network or broadcast address");
        assert_rejected(at("127.0.0.1/8", "127.0.0.2"), "", "network.address is");
        assert!(at("10.0.0.1/31", "10.0.0.0").apply("").is_ok());
        assert_rejected(with_hostname("a"), "hostnam = 'x'", "did you mean hostname?");
        let wifi = Settings { wifi_ssid: some("home"), ..Settings::default() };
        assert_rejected(wifi.clone(), "wifi = 3", "use [wifi]");
        let text = wifi.apply("wifi = { country = \"DE\" }").unwrap();
        let (parsed, _) = NodeConfig::parse(&text);
        let wifi = parsed.wifi.unwrap();
        assert_eq!((wifi.ssid.as_str(), wifi.country.as_deref()), ("home", Some("DE")));
    }
}
