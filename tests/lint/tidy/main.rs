//! The rules for the source (CONTRIBUTING.md) as tests: which crate may import which, what stays
//! pure, how long a file may be. Without tests, nobody would follow them for long.

mod circles;
mod compatibility;
mod docs;
mod patches;
mod sources;

use sources::{Source, manifest, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The most lines that a file may have, not counting tests. A longer file has more than one
/// purpose.
const FILE_LINES_MAX: usize = 600;

/// Which of our crates each crate may depend on.
const IMPORTS: [(&str, &[&str]); 22] = [
    ("common/compose", &["bramble-core", "bramble-protocol"]),
    ("common/storage", &["bramble-core", "bramble-protocol"]),
    ("common/core", &[]),
    ("common/protocol", &["bramble-core"]),
    ("common/io", &["bramble-core", "bramble-protocol"]),
    (
        "client",
        &[
            "bramble-core",
            "bramble-protocol",
            "bramble-io",
            "bramble-compose",
            "bramble-decompress",
        ],
    ),
    ("common/net", &["bramble-io", "bramble-storage", "bramble-core", "bramble-protocol"]),
    (
        "agent/runtime",
        &[
            "bramble-core",
            "bramble-io",
            "bramble-protocol",
            "bramble-storage",
            "bramble-net",
            "bramble-oci",
            IMAGE_FORMAT,
        ],
    ),
    ("master/ui", &["bramble-core", "bramble-protocol"]),
    (
        "master/control",
        &[
            "bramble-compose",
            "bramble-core",
            "bramble-image-format",
            "bramble-io",
            "bramble-protocol",
            "bramble-storage",
            "bramble-net",
        ],
    ),
    (
        "master/api",
        &[
            "bramble-core",
            "bramble-io",
            "bramble-protocol",
            "bramble-storage",
            "bramble-net",
            "bramble-ui",
            "bramble-compose",
            "bramble-master",
        ],
    ),
    ("agent/gateway", &["bramble-core", "bramble-protocol", "bramble-storage", "bramble-net"]),
    (
        "bramble",
        &[
            "bramble-core",
            "bramble-io",
            "bramble-protocol",
            "bramble-storage",
            "bramble-net",
            "bramble-agent",
            "bramble-gateway",
            "bramble-master",
            "bramble-master-api",
            "bramble-client",
        ],
    ),
    ("image-tools/format", &[]),
    ("common/decompress", &[]),
    ("agent/oci", &["bramble-decompress"]),
    ("image-tools/disk", &["bramble-oci", IMAGE_FORMAT]),
    ("image-tools/init", &[IMAGE_FORMAT]),
    ("image-tools/lab", &["bramble-disk", IMAGE_FORMAT]),
    ("image-tools/cli", &["bramble-disk", IMAGE_FORMAT, "bramble-lab"]),
    ("tests/support/harness", &[]),
    (
        "tests/simulation",
        &[
            "bramble-core",
            "bramble-io",
            "bramble-protocol",
            "bramble-storage",
            "bramble-net",
            "bramble-agent",
            "bramble-master",
        ],
    ),
];
/// The crate with the formats shared by the image tools and the node that runs in the image.
const IMAGE_FORMAT: &str = "bramble-image-format";

fn offending(rule: &str, violations: Vec<String>) {
    assert!(violations.is_empty(), "{rule}:\n  {}", violations.join("\n  "));
}

#[test]
fn crates_import_downwards_only() {
    let mut violations = Vec::new();
    for (crate_dir, allowed) in IMPORTS {
        for dependency in manifest(crate_dir).dependencies {
            let is_internal = dependency.starts_with("bramble-");
            let for_tests = crate_dir == "tests/support/harness";
            if is_internal && !for_tests && !allowed.contains(&dependency.as_str()) {
                violations.push(format!("{crate_dir} depends on {dependency}"));
            }
        }
    }
    offending("imports that ARCHITECTURE.md forbids", violations);
}

#[test]
fn core_depends_on_nothing_that_does_io() {
    // jiff only does calendar arithmetic: without its features, it reads no clock.
    let allowed = [
        "croner",
        "encoding_rs",
        "fancy-regex",
        "idna",
        "ipnet",
        "jiff",
        "percent-encoding",
        "schemars",
        "serde",
        "shlex",
        "strsim",
        "thiserror",
    ];
    let extra = manifest("common/core").dependencies;
    let extra = extra.into_iter().filter(|name| !allowed.contains(&name.as_str())).collect();
    offending("dependencies of core outside its list", extra);
}

/// Lines of a file before its unit tests, with their numbers.
fn code(source: &Source) -> impl Iterator<Item = (usize, &str)> {
    let lines = source.text.lines().enumerate();
    lines.take_while(|(_, line)| !line.starts_with("#[cfg(test)]")).map(|(n, l)| (n + 1, l))
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with("//")
}

/// Returns the locations where code contains one of `patterns`, in the files that `in_scope`
/// selects.
fn uses(patterns: &[&str], in_scope: impl Fn(&str) -> bool) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| in_scope(&source.path)) {
        for (number, line) in code(source).filter(|(_, line)| !is_comment(line)) {
            if let Some(pattern) = patterns.iter().find(|pattern| line.contains(**pattern)) {
                violations.push(format!("{}:{number}: {pattern}", source.path));
            }
        }
    }
    violations
}

#[test]
fn core_is_pure() {
    let impure = [
        "std::fs",
        "std::net",
        "std::thread",
        "std::env",
        "std::process",
        "std::time",
        "HashMap",
        "HashSet",
        "SystemTime",
        "Instant::",
        "async fn",
        "rand::",
    ];
    offending("core must be pure", uses(&impure, |path| path.starts_with("common/core/src/")));
}

#[test]
fn the_wall_clock_has_one_reader_in_the_master() {
    let in_scope =
        |path: &str| path.starts_with("master/") && path != "master/control/src/clock/wall.rs";
    offending("use the store's clock instead of SystemTime", uses(&["SystemTime::"], in_scope));
}

#[test]
fn stored_types_have_no_floats_and_no_usize() {
    let stored = |path: &str| {
        (path.starts_with("common/core/src/model/")
            && !path.starts_with("common/core/src/model/policy/"))
            || path.starts_with("common/core/src/command/")
            || path == "common/core/src/event.rs"
    };
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| stored(&source.path)) {
        for (number, line) in code(source).filter(|(_, line)| !is_comment(line)) {
            let field = line.trim_start();
            let declares = field.starts_with("pub ")
                && field.contains(": ")
                && !field.contains("fn ")
                && !field.starts_with("pub const ");
            if declares && ["f32", "f64", "usize", "isize"].iter().any(|kind| field.contains(kind))
            {
                violations.push(format!("{}:{number}: {field}", source.path));
            }
        }
    }
    offending("fields whose meaning differs between machines", violations);
}

#[test]
fn master_modules_respect_their_layers() {
    let module = |name: &'static str| {
        move |path: &str| path.starts_with(&format!("master/control/src/{name}"))
    };
    let internals =
        ["bramble_master::control", "bramble_master::dispatcher", "bramble_master::consensus"];
    let mut violations = uses(&internals, |path| path.starts_with("master/api/"));
    violations.extend(uses(&["crate::dispatcher", "crate::consensus"], module("control")));
    violations.extend(uses(&["crate::control"], module("dispatcher")));
    let forbidden = ["crate::control", "crate::dispatcher"];
    violations.extend(uses(&forbidden, module("consensus")));
    violations.extend(uses(&forbidden, module("membership")));
    offending("imports that ARCHITECTURE.md forbids in the master", violations);
}

#[test]
fn only_consensus_applies() {
    let in_scope = |path: &str| {
        path.starts_with("master/")
            && path.contains("/src/")
            && !path.starts_with("master/control/src/consensus/")
            && !path.ends_with("/testing.rs")
            || path.starts_with("bramble/")
            || path.starts_with("agent/")
    };
    offending("state_machine::apply outside consensus", uses(&["state_machine::apply"], in_scope));
}

#[test]
fn replaceable_libraries_are_confined_to_their_modules() {
    let cbor = uses(&["serde_cbor::"], |path| {
        path.contains("/src/") && path != "common/protocol/src/codec.rs"
    });
    offending("serde_cbor outside common/protocol/src/codec.rs", cbor);
    let sled = uses(&["sled::"], |path| {
        path.contains("/src/")
            && !path.starts_with("agent/runtime/src/ledger")
            && path != "master/control/src/consensus/disk.rs"
    });
    offending("sled outside the store modules", sled);
    let containers = uses(&["libcontainer::"], |path| {
        path.contains("/src/")
            && !path.starts_with("tests/support/load/")
            && !path.starts_with("agent/runtime/src/executor/")
            && !path.starts_with("agent/runtime/src/runtime/")
    });
    offending("libcontainer outside executor and runtime", containers);
}

#[test]
fn names_are_resolved_and_clients_are_built_in_one_place() {
    let is_node = |path: &str| {
        path.contains("/src/") && !path.contains("test") && !path.starts_with("image-tools/lab/")
    };
    let nss = ["lookup_host", "to_socket_addrs", "getaddrinfo", "User::from_", "Group::from_"];
    let resolver = "common/io/src/resolver.rs";
    let elsewhere = uses(&nss, |path| is_node(path) && path != resolver);
    offending(&format!("NSS crashes the static binary; use {resolver}"), elsewhere);
    // These pass socket addresses, never names.
    let by_address = [
        "common/io/src/",
        "common/net/src/",
        "agent/gateway/src/",
        "agent/runtime/src/checks/",
        "agent/runtime/src/network/",
        "master/control/src/acme/dns/query.rs",
    ];
    let by_name = |path: &str| is_node(path) && !by_address.iter().any(|top| path.starts_with(top));
    offending("use bramble_net::connect", uses(&["TcpStream::connect("], by_name));
    let constructors = ["Client::builder(", "ClientBuilder::new(", "reqwest::Client::new("];
    let in_scope = |path: &str| is_node(path) && path != "common/net/src/http_client.rs";
    offending("use bramble_net::http_client", uses(&constructors, in_scope));
}

/// The boot test runs `bramble check-kernel` on the node image. New code that writes nftables
/// rules or opens a netlink socket must be exercised by that command, and then be listed here.
#[test]
fn kernel_features_are_covered_by_check_kernel() {
    let covered = [
        "agent/runtime/src/network/dns_redirect.rs",
        "agent/runtime/src/network/link.rs",
        "agent/runtime/src/network/publish/nft.rs",
        "agent/gateway/src/cluster_address/interface.rs",
        "agent/gateway/src/services/service_listeners.rs",
        "agent/gateway/src/services/ruleset.rs",
        "agent/gateway/src/wireguard/kernel.rs",
        "agent/gateway/src/wireguard/link.rs",
        "common/net/src/kernel/conntrack.rs",
        "common/net/src/kernel/forwarding.rs",
        "common/net/src/kernel/netlink.rs",
        "common/net/src/kernel/nft.rs",
        "common/net/src/kernel/nft_table.rs",
        "common/net/src/kernel/routing_rule.rs",
        "agent/gateway/src/overlay/mod.rs",
        "agent/gateway/src/overlay/session.rs",
        "common/net/src/kernel/address_watcher.rs",
        "common/net/src/kernel/sock_diag.rs",
    ];
    let features = [" nft(", "SockProtocol::Netlink", "NETLINK_", "rtnetlink::", "netlink_sys::"];
    let unlisted = |path: &str| {
        let runs_on_node = !path.contains("test") && !path.starts_with("image-tools/");
        path.contains("/src/") && runs_on_node && !covered.contains(&path)
    };
    offending("kernel features that check-kernel does not cover", uses(&features, unlisted));
}

#[test]
fn commands_with_arguments_are_typed_operations() {
    // These crates cannot import the operations, or describe how to start this host's own node.
    let exempt = ["agent/oci/", "image-tools/", "bramble/", "client/src/main.rs", "tests/"];
    let is_checked =
        |path: &str| !path.contains("test") && !exempt.iter().any(|top| path.starts_with(top));
    let mut violations = Vec::new();
    for source in sources().iter().filter(|source| is_checked(&source.path)) {
        let lines = code(source).map(|(_, line)| line).filter(|line| !is_comment(line));
        let text = String::from_iter(lines);
        let commands = text.split("`bramble ").skip(1).filter_map(|rest| rest.split('`').next());
        let built = commands.filter(|command| command.contains('{'));
        violations.extend(built.map(|command| format!("{}: {command}", source.path)));
    }
    let has_remedies = |path: &str| {
        ["common/core/src/alerts/", "common/core/src/command/", "master/api/src/error"]
            .iter()
            .any(|start| path.starts_with(start))
            || path.ends_with("/what_if.rs")
    };
    violations.extend(uses(&["`bramble ", "\"bramble "], has_remedies));
    offending("commands that are built as text; use remedy::Operation", violations);
}

#[test]
fn handlers_read_typed_queries() {
    // These serve all operations, or one whose parameters follow etcd's rules or a page's own.
    let generic = [
        "audit/mod.rs",
        "authorization/agent.rs",
        "dispatch.rs",
        "handlers.rs",
        "native/kv.rs",
        "web_ui/views.rs",
    ];
    let is_handler = |path: &str| {
        path.strip_prefix("master/api/src/").is_some_and(|file| !generic.contains(&file))
    };
    offending("declare the parameter with the operation", uses(&["call.query"], is_handler));
}

#[test]
fn files_have_one_purpose() {
    let mut violations = Vec::new();
    for source in sources() {
        let lines = code(source).count();
        let is_test = source.path.ends_with("tests.rs") || source.path.contains("tests/");
        if lines > FILE_LINES_MAX && !is_test {
            violations.push(format!("{} has {lines} lines", source.path));
        }
        let name = source.path.rsplit('/').next().unwrap_or_default().trim_end_matches(".rs");
        if ["util", "utils", "helper", "helpers", "manager", "common", "misc"].contains(&name) {
            violations.push(format!("{} has a generic name", source.path));
        }
        let documented = source.text.starts_with("//!") || source.text.starts_with("#!");
        let unit_tests = source.path.ends_with("/tests.rs") || source.path.contains("/tests/");
        if source.path.contains("/src/") && !documented && !unit_tests {
            violations.push(format!("{} has no module comment", source.path));
        }
    }
    offending("files to split, rename or document", violations);
}

#[test]
fn nothing_is_skipped_or_left_for_later() {
    // The patterns are split so that this file does not match them.
    let markers =
        [["#[ig", "nore"].concat(), ["todo", "!("].concat(), ["unimplemented", "!("].concat()];
    // Plain `cargo test` skips a test that states what it needs, and `make test` runs it.
    let with_reason = format!("{} = \"needs ", markers[0]);
    let mut violations = Vec::new();
    for source in sources() {
        for (number, line) in source.text.lines().enumerate() {
            if markers.iter().any(|marker| line.contains(marker)) && !line.contains(&with_reason) {
                violations.push(format!("{}:{}", source.path, number + 1));
            }
        }
    }
    offending("skipped tests and unfinished code", violations);
}

#[test]
fn one_version_of_each_dependency_is_named() {
    let mut versions: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (crate_dir, _) in IMPORTS {
        for (name, text) in manifest(crate_dir).own_versions {
            versions.entry(name).or_default().insert(format!("{crate_dir}: {text}"));
        }
    }
    let violations = versions.into_iter().map(|(name, at)| format!("{name} {at:?}")).collect();
    offending("versions outside the workspace Cargo.toml", violations);
}
