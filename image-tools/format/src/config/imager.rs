//! Reads the settings that Raspberry Pi Imager writes in its `rpi-preseed` format.

use super::read::{Reader, repair};
use super::{ConfigWarning, NodeConfig, Setting, Wifi, check};

const SETUP_CODE: &str = "setup-code";

impl NodeConfig {
    /// Takes from Imager's file each setting that `bramble.toml` lacks. Returns the ignored ones.
    pub fn add_imager_settings(&mut self, text: &str) -> Vec<ConfigWarning> {
        let (text, warnings) = repair(text);
        let mut reader = Reader::new(&text, warnings);
        let (mut ssid, mut password, mut country, mut is_wifi_valid) = (None, None, None, true);
        for (section, table) in reader.top() {
            if !["system", "user", "ssh", "wlan"].contains(&section.as_str()) {
                if section != "config_version" {
                    reader.warn(&table, format!("[{section}] does not apply to a bramble node"));
                }
                continue;
            }
            for (key, value) in reader.table(&table) {
                match (section.as_str(), key.as_str()) {
                    ("system", "hostname") => {
                        let hostname = reader.text(&value, check::hostname);
                        self.hostname = self.hostname.take().or(hostname);
                    }
                    ("user", "password") => {
                        if let Some(code) = reader.secret(&value, setup_code) {
                            self.bramble.entry(SETUP_CODE.into()).or_insert(Setting::Text(code));
                        }
                    }
                    ("ssh", "authorized_keys") => {
                        self.ssh_keys.extend(reader.list(&value, check::ssh_key));
                    }
                    ("ssh", "password_authentication") if value.is_true() => {
                        reader.warn(&value, "SSH accepts only keys, for the user root".into());
                    }
                    ("wlan", "ssid") => ssid = reader.text(&value, check::ssid),
                    ("wlan", "ssid_hex") => {
                        reader.warn(&value, "the Wi-Fi network's name must be UTF-8".into());
                    }
                    ("wlan", "password") => {
                        password = reader.secret(&value, check::wifi_password);
                        is_wifi_valid = password.is_some();
                    }
                    ("wlan", "country") => country = reader.text(&value, check::country),
                    // The others qualify these, or describe the user account.
                    _ => {}
                }
            }
        }
        let wifi = ssid.filter(|_| is_wifi_valid).map(|ssid| Wifi { ssid, password, country });
        self.wifi = self.wifi.take().or(wifi);
        reader.finish()
    }
}

fn setup_code(hash: &str) -> Result<String, &'static str> {
    let hint =
        "only a yescrypt hash can serve as the setup code; enter the password in Imager again";
    hash.starts_with("$y$").then(|| hash.into()).ok_or(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"config_version = "1.0"

[system]
hostname = "kitchen"

[user]
name = "pi"
password = "$y$jB5$salt$hash"
password_encrypted = true
groups = ["sudo"]

[ssh]
enabled = true
password_authentication = false
authorized_keys = [
  "ssh-ed25519 AAAA me@pc",
]

[wlan]
ssid = "home"
password = "PSK"
password_encrypted = true
hidden = false
country = "DE"

[locale]
timezone = "Europe/Berlin"
"#;

    #[test]
    fn imagers_settings_fill_the_gaps_of_bramble_toml() {
        let (psk, mut config) = ("ab".repeat(32), NodeConfig::default());
        let file = FILE.replace("PSK", &psk);
        let ignored = config.add_imager_settings(&file);
        assert!(matches!(&ignored[..], [only] if only.text.contains("[locale]")), "{ignored:?}");
        assert_eq!(config.hostname.as_deref(), Some("kitchen"));
        assert_eq!(config.ssh_keys, ["ssh-ed25519 AAAA me@pc"]);
        assert_eq!(config.for_bramble(), "setup-code = \"$y$jB5$salt$hash\"\n");
        let wifi = Wifi { ssid: "home".into(), password: Some(psk), country: Some("DE".into()) };
        assert_eq!(config.wifi, Some(wifi));

        let mut config = NodeConfig::parse("hostname = 'attic'\n[wifi]\nssid = 'other'").0;
        config.add_imager_settings(&file);
        assert_eq!(config.hostname.as_deref(), Some("attic"));
        assert_eq!(config.wifi.map(|wifi| wifi.password), Some(None));
    }

    #[test]
    fn unusable_secrets_are_reported_without_their_value() {
        let mut config = NodeConfig::default();
        let ignored = format!("{:?}", config.add_imager_settings(&FILE.replace("$y$", "$5$")));
        assert!(config.wifi.is_none() && config.bramble.is_empty());
        assert!(ignored.contains("wlan.password") && ignored.contains("yescrypt"), "{ignored}");
        assert!(!ignored.contains("PSK") && !ignored.contains("salt"), "{ignored}");
    }
}
