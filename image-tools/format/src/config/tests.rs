//! Config files with typical mistakes, and how a node reports them.

use super::*;

fn parse(text: &str) -> (NodeConfig, Vec<String>) {
    let (config, warnings) = NodeConfig::parse(text);
    (config, warnings.iter().map(ConfigWarning::to_string).collect())
}

#[test]
fn everything_can_be_set() {
    let (config, warnings) = parse(
        r#"
hostname = "pi-kitchen"
cluster = "home"
token = "BRAMBLE-1-ab-cd"
role = "agent"
attributes = { rack = "1", row = 2, fan = true }
[wifi]
ssid = "my \"home\""
password = "secret words"
country = "de"
[network]
interface = "eth1"
address = "192.168.1.5/24"
gateway = "192.168.1.1"
dns = ["192.168.1.1", "2001:db8::1"]
ntp = ["ntp.example.org", "2001:db8::1"]
[ssh]
keys = ["ssh-ed25519 AAAAC3Nz me@pc"]
[bramble]
open-api = true
agent-timeout = "75s"
"#,
    );
    assert_eq!(warnings, [""; 0]);
    assert_eq!(config.hostname.as_deref(), Some("pi-kitchen"));
    assert_eq!(config.token, Token::Given("BRAMBLE-1-ab-cd".into()));
    assert_eq!((config.role, config.role.subcommand()), (Role::Agent, "agent"));
    let attributes: Vec<_> = config.attributes.iter().map(|(k, v)| format!("{k}:{v}")).collect();
    assert_eq!(attributes, ["fan:true", "rack:1", "row:2"]);
    let wifi = config.wifi.unwrap();
    assert_eq!(wifi.ssid, "my \"home\"");
    assert_eq!(wifi.country.as_deref(), Some("DE"));
    assert_eq!(config.network.address, Some((Ipv4Addr::new(192, 168, 1, 5), 24)));
    assert_eq!(config.network.interface.as_deref(), Some("eth1"));
    assert_eq!(config.network.dns.len(), 2);
    assert_eq!(config.network.ntp, ["ntp.example.org", "2001:db8::1"]);
    assert_eq!(config.ssh_keys, ["ssh-ed25519 AAAAC3Nz me@pc"]);
    let settings: Vec<_> = config.bramble.iter().map(|(k, v)| format!("{k} = {v}")).collect();
    assert_eq!(settings, ["agent-timeout = \"75s\"", "open-api = true"]);
}

#[test]
fn the_template_sets_nothing_and_every_example_is_valid() {
    assert_eq!(parse(TEMPLATE), (NodeConfig::default(), Vec::new()));
    let set = TEMPLATE.lines().map(|line| match line.strip_prefix('#') {
        Some(rest) if !rest.starts_with(' ') => rest,
        _ => line,
    });
    let set: String = set.map(|line| format!("{line}\r\n")).collect();
    let set = set.replace("AAAA...", "AAAA").replace("1-...", "1-ab");
    let (config, warnings) = parse(&set);
    assert_eq!(warnings, [""; 0]);
    assert!(config.wifi.is_some() && config.network.address.is_some());
    assert_eq!(config.bramble.len(), 3);
    assert_eq!(config.data_disk.as_deref(), Some("LABEL=ssd"));
    assert_eq!(config.mounts, [("media".into(), "LABEL=media".into())].into());
}

#[test]
fn a_disk_needs_a_file_system_and_a_plain_name() {
    let (config, warnings) = parse("[disks]\ndata = '/dev/sda'\n'../x' = 'LABEL=x'");
    assert_eq!(config, NodeConfig::default());
    assert!(warnings[0].contains("LABEL=ssd") && warnings[1].contains("1 to 16"), "{warnings:?}");
}

#[test]
fn every_mistake_is_reported_and_the_rest_applies() {
    let cases = [
        ("hostnam = \"a\"", "unknown key hostnam; did you mean hostname?"),
        (
            "colour = 1",
            "unknown key colour; valid keys: hostname, cluster, token, role, attributes, \
             wifi, network, ssh, tls, disks, bramble",
        ),
        (
            "hostname = \"pi_1\"",
            "hostname is \"pi_1\"; use at most 63 letters, digits and '-', with no '-' at \
             the start or end",
        ),
        ("hostname = 5", "hostname is 5; use a quoted string"),
        (
            "token = \"oops\"",
            "token is not a token; use the output of `bramble token`, BRAMBLE-1-...",
        ),
        ("role = \"slave\"", "role is \"slave\"; use auto, master or agent"),
        ("attributes = 1", "attributes must be a section, [attributes]"),
        (
            "attributes = { a = \"b:c\" }",
            "attributes.a is \"b:c\"; use a non-empty string without ':', ';' or line breaks",
        ),
        (
            "wifi.password = \"secret words\"",
            "wifi has no ssid; set the network name, for example ssid = \"home\"",
        ),
        (
            "[wifi]\nssid = \"home\"\ncountry = \"UK\"",
            "wifi.country is \"UK\"; use GB for the United Kingdom",
        ),
        (
            "[wifi]\nssid = \"home\"\ncountry = \"E \"",
            "wifi.country is \"E \"; use a two-letter country code, for example \"DE\"",
        ),
        (
            "[network]\ndns = [\"0.0.0.0\"]",
            "network.dns is \"0.0.0.0\"; use IP addresses, for example [\"192.168.1.1\"]",
        ),
        (
            "[network]\naddress = \"240.0.0.1/8\"",
            "network.address is \"240.0.0.1/8\"; use an IPv4 address with a prefix length, \
             for example \"192.168.1.5/24\"",
        ),
        (
            "[network]\naddress = \"192.168.1.5\"",
            "network.address is \"192.168.1.5\"; use an IPv4 address with a prefix length, \
             for example \"192.168.1.5/24\"",
        ),
        (
            "[network]\ngateway = \"10.0.0.1\"",
            "network.gateway is 10.0.0.1, but network.address is not set; set both, or \
             neither for DHCP",
        ),
        (
            "[network]\ninterface = \"eth1\"",
            "network.interface is \"eth1\", but network.address is not set; set both, or \
             neither for DHCP",
        ),
        (
            "[network]\naddress = \"10.0.0.1/8\"\ninterface = \"the first one\"",
            "network.interface is \"the first one\"; use a network interface name, for \
             example \"eth1\"",
        ),
        ("[network]\ndns = 8", "network.dns is 8; use a list of strings: [\"..\", \"..\"]"),
        (
            "[network]\nipv4 = \"1\"",
            "unknown key network.ipv4; valid keys: interface, address, gateway, dns, ntp",
        ),
        (
            "[ssh]\nkeys = [\"AAAA\"]",
            "ssh.keys is \"AAAA\"; use public keys as in id_ed25519.pub, for example \
             \"ssh-ed25519 AAAA... me\"",
        ),
        (
            "[bramble]\ndata-dir = \"/x\"",
            "bramble.data-dir cannot be changed on a node image; set data in [disks]",
        ),
        (
            "[bramble]\nhttp = [1]",
            "bramble.http is an array; use a string, a number, true or false",
        ),
    ];
    for (text, expected) in cases {
        let (_, warnings) = parse(text);
        let line = text.lines().count();
        assert_eq!(warnings, [format!("bramble.toml line {line}: {expected}")], "{text}");
        let (config, warnings) = parse(&format!("cluster = \"home\"\n{text}"));
        assert_eq!(config.cluster.as_deref(), Some("home"), "{text}");
        assert_eq!(warnings, [format!("bramble.toml line {}: {expected}", line + 1)], "{text}");
    }
}

#[test]
fn an_invalid_password_disables_wifi_and_is_not_shown() {
    let (config, warnings) = parse("[wifi]\nssid = \"home\"\npassword = \"short\"");
    assert_eq!(config.wifi, None);
    assert!(
        warnings[0].starts_with("bramble.toml line 3: wifi.password: use 8 to 63"),
        "{warnings:?}"
    );
    assert!(!warnings[0].contains("short"));
    let (config, _) = parse("[wifi]\nssid = \"open\"\npassword = \"\"");
    assert_eq!(config.wifi.unwrap().password, None);
}

#[test]
fn an_invalid_token_does_not_create_a_new_cluster() {
    assert_eq!(parse("token = \"\"").0.token, Token::None);
    for text in ["token = 1", "token = \"bramble-1\"", "token = \"BRAMBLE-1-\\\"x\""] {
        assert_eq!(parse(text).0.token, Token::Invalid, "{text}");
    }
    for mistake in [
        "token = BRAMBLE-1-ab-cd",
        "token = \u{201c}BRAMBLE-1-ab-cd\u{201d}",
        "tokn = \"BRAMBLE-1-ab-cd\"",
        "[wifi]\nssid = \"a\"\ntoken = \"BRAMBLE-1-ab-cd\"",
        "[bramble]\ntoken = \"BRAMBLE-1-ab-cd\"",
        "  BRAMBLE-1-ab-cd",
    ] {
        let (config, warnings) = parse(mistake);
        assert_eq!(config.token, Token::Invalid, "{mistake}");
        assert!(warnings.len() == 1 && !warnings[0].contains("cd"), "{mistake}: {warnings:?}");
    }
    assert_eq!(parse("#token = \"BRAMBLE-1-...\"\nhostname = \"a\"").0.token, Token::None);
}

#[test]
fn an_invalid_toml_line_is_skipped() {
    for broken in
        ["hostname = pi kitchen", "hostname = \"pi", "hostname", "= 3", "[wifi\nssid = \"a\""]
    {
        let text = format!("cluster = \"home\"\n{broken}\n[network]\naddress = \"10.0.0.2/8\"\n");
        let (config, warnings) = parse(&text);
        assert_eq!(warnings.len(), 1, "{broken}: {warnings:?}");
        assert!(warnings[0].starts_with("bramble.toml line 2: "), "{broken}: {warnings:?}");
        assert_eq!(config.cluster.as_deref(), Some("home"), "{broken}: {warnings:?}");
        assert!(config.network.address.is_some(), "{broken}: {warnings:?}");
    }
}

#[test]
fn unrelated_files_produce_few_warnings() {
    let noise: String = (0..200).map(|n| format!("<p>{n}</p>\n")).collect();
    let (config, warnings) = parse(&noise);
    assert!(config == NodeConfig::default() && warnings.len() <= 21, "{warnings:?}");
    assert_eq!(parse("ünd\n€\nhostname = \"a\"").0.hostname.as_deref(), Some("a"));
    assert_eq!(parse(&"x".repeat(100_000)).1.len(), 1);
}

#[test]
fn the_bramble_config_is_derived_from_the_node_config() {
    let (config, warnings) = parse(
        "token = \"BRAMBLE-1-a-b\"\nattributes = { rack = 1, zone = \"a\" }\n[bramble]\n\
         open-api = true\nresources = \"cpus:1\"\n",
    );
    assert_eq!(warnings, [""; 0]);
    assert_eq!(
        config.for_bramble(),
        "token = \"BRAMBLE-1-a-b\"\nattributes = \"rack:1;zone:a\"\nopen-api = true\n\
         resources = \"cpus:1\"\n"
    );
    assert_eq!(NodeConfig::default().for_bramble(), "");
}

#[test]
fn files_are_read_as_editors_save_them() {
    let text = "hostname = \"a\"\r\n";
    let utf16 = |bom: [u8; 2], unit: fn(u16) -> [u8; 2]| {
        bom.into_iter().chain(text.encode_utf16().flat_map(unit)).collect::<Vec<u8>>()
    };
    let forms = [
        text.as_bytes().to_vec(),
        [b"\xef\xbb\xbf", text.as_bytes()].concat(),
        utf16([0xff, 0xfe], u16::to_le_bytes),
        utf16([0xfe, 0xff], u16::to_be_bytes),
    ];
    for bytes in forms {
        let (config, warnings) = NodeConfig::read(&bytes);
        assert_eq!((config.hostname.as_deref(), warnings), (Some("a"), vec![]), "{bytes:?}");
    }
}

#[test]
fn only_the_certificates_of_a_pem_text_are_kept() {
    let certificate =
        "-----BEGIN CERTIFICATE-----\nMIIABwAA\nAAAA\nAAA=\n-----END CERTIFICATE-----\n";
    let key = "-----BEGIN PRIVATE KEY-----\nMIGH\n-----END PRIVATE KEY-----\n";
    let pasted = format!("[tls]\nca = \"\"\"{key}{certificate}\"\"\"\n").replace('\n', "\r\n");
    let (config, warnings) = NodeConfig::parse(&pasted);
    assert_eq!((config.ca_certificates, warnings), (vec![certificate.to_string()], vec![]));
    let lost_line = certificate.replace("\nAAAA\n", "\n");
    for invalid in [key, "", &certificate[..40], &certificate.replace("AAA=", "A?"), &lost_line] {
        assert!(ca_certificates(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn a_value_of_the_wrong_type_is_described_with_the_right_article() {
    for (value, described) in [("[1]", "is an array;"), ("1.5", "is a float;")] {
        let (_, warnings) = parse(&format!("hostname = {value}"));
        assert!(warnings.iter().any(|warning| warning.contains(described)), "{warnings:?}");
    }
}
