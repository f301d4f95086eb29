//! Tests of resolving settings from flags, environment variables and files.

use super::*;
use bramble_client::commands::{RUN_DIR, RUN_DIR_VARIABLE};
use clap::{Args, FromArgMatches};
use std::time::Duration;

fn flags(words: &[&str]) -> NodeArgs {
    let command = NodeArgs::augment_args(clap::Command::new("up").no_binary_name(true));
    NodeArgs::from_arg_matches(&command.get_matches_from(words)).expect("the flags parse")
}

fn resolve(args: &NodeArgs, env: &[(&str, &str)], file: &str) -> Result<Settings> {
    let table = file.parse().expect("test file is TOML");
    let variable =
        |key: &str| env.iter().find(|(name, _)| *name == key).map(|(_, v)| v.to_string());
    Settings::from_sources(args, None, variable, &table, "file")
}

#[test]
fn flag_beats_variable_beats_file_beats_default() {
    let args = flags(&["--http", "1.1.1.1:1"]);
    let env = [("BRAMBLE_HTTP", "2.2.2.2:2"), ("BRAMBLE_NAME", "pi-1")];
    let settings = resolve(&args, &env, "name = \"pi-2\"\nopen-api = true").expect("resolves");
    assert_eq!(settings.values["http"], ("1.1.1.1:1".into(), "flag".into()));
    assert_eq!(settings.values["name"], ("pi-1".into(), "BRAMBLE_NAME".into()));
    assert_eq!(settings.values["open-api"], ("true".into(), "file".into()));
    assert_eq!(settings.values["run-dir"], (RUN_DIR.into(), "default".into()));
    let (args, table) = (NodeArgs::default(), toml::Table::new());
    let variable = |key: &str| (key == RUN_DIR_VARIABLE).then(|| "/there".to_string());
    for (flag, from) in [(None, RUN_DIR_VARIABLE), (Some(Path::new(RUN_DIR)), "flag")] {
        let settings = Settings::from_sources(&args, flag, variable, &table, "file");
        assert_eq!(settings.expect("resolves").values["run-dir"].1, from);
    }
    assert_eq!(settings.values["quic"], ("[::]:7443".into(), "default".into()));
    assert!(settings.node().expect("valid settings").of_master.is_empty());
    let args = flags(&["--no-rebalance"]);
    let off = resolve(&args, &[], "rebalance = true").expect("resolves");
    assert_eq!(
        off.node().expect("valid settings").of_master["rebalance"],
        "false",
        "the flag beats the file"
    );
}

#[test]
fn errors_name_the_invalid_setting() {
    let args = NodeArgs::default();
    let error = resolve(&args, &[], "colour = 1").err().expect("unknown key").to_string();
    assert!(error.contains("colour"), "{error}");
    for (key, value) in [
        ("BRAMBLE_HTTP", "8080"),
        ("BRAMBLE_OPEN_API", "maybe"),
        ("BRAMBLE_NAME", "a b"),
        ("BRAMBLE_CGROUP_PARENT", "x"),
        ("BRAMBLE_RESOURCES", "cpus:-1"),
        ("BRAMBLE_VOTER_GRACE", "20"),
        ("BRAMBLE_ATTRIBUTES", "rack"),
    ] {
        let settings = resolve(&args, &[(key, value)], "").expect("resolves");
        let error = settings.node().expect_err(key).to_string();
        assert!(error.contains(value), "{error}");
    }
}

#[test]
fn a_token_is_checked_and_never_shown() {
    let token = format!("BRAMBLE-1-{}-{}", "ab".repeat(32), "5c".repeat(20));
    let settings = resolve(&NodeArgs::default(), &[("BRAMBLE_TOKEN", &token)], "");
    let settings = settings.expect("resolves");
    let error = settings.node().expect_err("a wrong checksum").to_string();
    assert!(error.contains("BRAMBLE_TOKEN") && error.contains("mistyped"), "{error}");
    for text in [error, settings.render(), settings.json().to_string()] {
        assert!(!text.contains(&token), "{text}");
    }
}

#[test]
fn an_empty_token_does_not_bootstrap_a_cluster() {
    let flag = |token: &str| flags(&["--token", token]);
    for (args, env, file, origin) in [
        (flag(""), vec![], "", "flag"),
        (flag(" \n"), vec![], "", "flag"),
        (NodeArgs::default(), vec![("BRAMBLE_TOKEN", "")], "", "BRAMBLE_TOKEN"),
        (NodeArgs::default(), vec![], "token = \"\"", "file"),
    ] {
        let settings = resolve(&args, &env, file).expect("resolves");
        let error = settings.node().expect_err("an empty token").to_string();
        for expected in [origin, "--token", "`bramble token`"] {
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
    let defaults = resolve(&NodeArgs::default(), &[], "").expect("resolves");
    assert!(defaults.node().expect("valid settings").token.is_none());
}

#[test]
fn durations_need_a_unit_and_errors_name_the_range() {
    for (text, seconds) in [("1s", 1), ("90s", 90), ("1h5m", 3900), ("10080m", 604_800)] {
        assert_eq!((table::AGENT_TIMEOUT.parse)(text), Ok(Duration::from_secs(seconds)), "{text}");
    }
    for bad in ["0s", "0m", "1ms", "-1s", "90", "", "604801s", "10081m"] {
        let error = (table::AGENT_TIMEOUT.parse)(bad).expect_err(bad);
        assert!(error.contains("1s to 7d"), "{bad}: {error}");
    }
}

#[test]
fn every_data_dir_has_its_own_cgroups() {
    assert_eq!(default_cgroup_parent(Path::new(DATA_DIR)), "/bramble");
    let (a, b) = (default_cgroup_parent(Path::new("/a")), default_cgroup_parent(Path::new("/b")));
    assert!(a.starts_with("/bramble-") && a != b);
}

#[test]
fn commands_that_do_not_run_a_node_show_only_location_flags() {
    let visible: Vec<String> = NodeArgs::augment_args(clap::Command::new("down"))
        .mut_args(hide_runtime_flags)
        .get_arguments()
        .filter(|arg| !arg.is_hide_set())
        .map(|arg| arg.get_id().to_string())
        .collect();
    assert_eq!(visible, ["data-dir", "isolation", "cgroup-parent", "config", "print_config"]);
}

/// Replaces the table of settings below each heading, and keeps the text around it.
#[test]
fn the_configuration_reference_is_current() {
    let mut page = include_str!("../../../docs/reference/configuration.md").to_string();
    for section in table::ALL.chunk_by(|a, b| a.section == b.section) {
        let mut rows =
            String::from("| Setting | Default | Scope | Description |\n|---|---|---|---|");
        for Declaration { name, default, scope, flag, description, .. } in section {
            let default = if default.is_empty() { String::new() } else { format!("`{default}`") };
            let scope = match (scope, flag) {
                (Scope::Node | Scope::Location, _) => "Node",
                (_, table::Flag::Absent) => "Cluster",
                _ => "Node or cluster",
            };
            rows += &format!("\n| `{name}` | {default} | {scope} | {description} |");
        }
        let heading =
            page.find(&format!("# {}\n", section[0].section)).expect("the section exists");
        let start = heading + page[heading..].find("| Setting |").expect("it has a table");
        let end = start + page[start..].find("\n\n").expect("the table ends");
        page.replace_range(start..end, &rows);
    }
    bramble_golden::check_generated("docs/reference/configuration.md", &page);
}
