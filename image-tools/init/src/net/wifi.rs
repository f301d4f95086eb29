//! Wi-Fi: runs wpa_supplicant, which connects to the network in the node's settings.

use super::super::identity::hex;
use super::super::tree::write_file;
use crate::process::ProgramError;
use bramble_image_format::config::Wifi;
use std::path::Path;

const SUPPLICANT: &str = "/sbin/wpa_supplicant";
const CONFIG: &str = "/run/wpa_supplicant.conf";

/// Returns the wpa_supplicant command for an interface, or the reason that Wi-Fi is unavailable.
pub fn supplicant(interface: &str, wifi: &Wifi) -> Result<Vec<String>, ProgramError> {
    if !Path::new(SUPPLICANT).exists() {
        return Err(ProgramError::Missing("wpa_supplicant"));
    }
    write_file(CONFIG, config(wifi), 0o600);
    let args = [SUPPLICANT, "-i", interface, "-c", CONFIG, "-D", "nl80211,wext"];
    Ok(args.map(String::from).to_vec())
}

/// Returns the command that disables power saving. The Pi's driver enables it by default, and then
/// misses mDNS queries and delays heartbeats by seconds.
pub fn disable_power_saving(interface: &str) -> Vec<String> {
    ["/sbin/iw", "dev", interface, "set", "power_save", "off"].map(String::from).to_vec()
}

fn config(wifi: &Wifi) -> String {
    let country = wifi.country.as_ref().map(|code| format!("country={code}\n"));
    // Hex-encode the SSID, so that no character needs quoting.
    let ssid = hex(wifi.ssid.as_bytes());
    let key = match &wifi.password {
        None => "key_mgmt=NONE".to_string(),

        Some(key) if key.len() == 64 => format!("psk={key}"),
        // wpa_supplicant cannot quote every passphrase, so it gets the key (IEEE 802.11, annex J.4).
        Some(phrase) => {
            let key = pbkdf2::pbkdf2_hmac_array::<sha1::Sha1, 32>(
                phrase.as_bytes(),
                wifi.ssid.as_bytes(),
                4096,
            );
            format!("psk={}", hex(&key))
        }
    };
    let secure = if wifi.password.is_some() {
        "\n\tkey_mgmt=WPA-PSK WPA-PSK-SHA256\n\tieee80211w=1"
    } else {
        ""
    };
    format!(
        "{}network={{\n\tssid={ssid}\n\tscan_ssid=1\n\t{key}{secure}\n}}\n",
        country.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_ssid_nor_passphrase_needs_quoting() {
        let mut wifi = Wifi { ssid: "a\"b".into(), password: None, country: Some("DE".into()) };
        let expected = "country=DE\nnetwork={\n\tssid=612262\n\tscan_ssid=1\n\tkey_mgmt=NONE\n}\n";
        assert_eq!(config(&wifi), expected);
        // The first test vector of the standard.
        wifi = Wifi { ssid: "IEEE".into(), password: Some("password".into()), country: None };
        let key = "psk=f42c6fc52df0ebef9ebb4b90b38a5f902e83fe1b135a70e23aed762e9710a12e\n";
        let text = config(&wifi);
        assert!(text.starts_with("network={") && text.contains(key), "{text}");
        wifi.password = Some("ab".repeat(32));
        assert!(config(&wifi).contains(&format!("psk={}\n", "ab".repeat(32))));
    }
}
