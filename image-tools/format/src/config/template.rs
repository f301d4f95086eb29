//! The default `bramble.toml` in a new image.

/// `bramble.toml` with every key, commented out.
pub const TEMPLATE: &str = r#"# Node settings. Uncomment the settings you need, save the file, insert the SD card and power on.
# The node reports invalid settings in status.txt, next to this file.

# Hostname. Default: bramble- and the last four digits of the MAC address.
#hostname = "pi-kitchen"

# Join token, as printed by `bramble token` on a master. Without a token, the node creates a new
# cluster. After joining, the node replaces the token's secret with zeros.
#token = "BRAMBLE-1-..."
#cluster = "home"

# auto: votes and runs apps; master: votes only; agent: runs apps only.
#role = "auto"

# Attributes for placement constraints.
#attributes = { rack = "1" }

#[wifi]
#ssid = "home"
#password = "secret of 8 or more characters"
#country = "DE"

# By default the node uses DHCP and falls back to a link-local address. A static address applies
# to the first network interface, or to the one named here; other interfaces use DHCP.
#[network]
#address = "192.168.1.5/24"
#gateway = "192.168.1.1"
#dns = ["192.168.1.1"]
#ntp = ["ntp.example.org"]
#interface = "eth1"

# Public keys that may log in as root over SSH.
#[ssh]
#keys = ["ssh-ed25519 AAAA... me@pc"]

# Additional CA certificates to trust, for example a private registry's. Paste each PEM file
# between triple quotes.
#[tls]
#ca = ["""-----BEGIN CERTIFICATE----- MIIAAgAA -----END CERTIFICATE-----"""]

# Existing file systems on other disks. data must be ext4 and empty, and gets all of the node's data.
# Any other name is mounted in /mnt. To format a disk, use the node's page in the web UI.
#[disks]
#data = "LABEL=ssd"
#media = "LABEL=media"

# Any `bramble up` setting; `bramble up --print-config` lists them.
#[bramble]
# With this secret you can create the first user in the web UI, without a screen on the node.
#setup-code = "secret of 8 or more characters"
# Lets apps use the node's directories and devices.
#allow-host-volumes = true
#open-api = true
"#;
