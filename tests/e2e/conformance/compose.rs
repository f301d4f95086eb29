//! Docker Compose as the reference for interpolation, env files and merging.
//!
//! Each project must give the same definition as the single file that `docker-compose config`
//! resolves it to.

use bramble_tests::{Client, Node, e2e};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const PROJECTS: u64 = 80;

/// The values of variables in env files.
const ENV_VALUES: [&str; 24] = [
    "",
    "plain",
    "two words  ",
    "x # comment",
    "x#y",
    " # only",
    "a=b:c",
    "'single $A \\n' # comment",
    "'it\\'s'",
    "\"double $A ${B}\"",
    "\"tab\\t \\\"q\\\" \\\\ \\$A \\x \\0101\"",
    "\"two\nlines\"",
    "'two\n# lines'",
    "$A/$B",
    "${C:-default}",
    "${D-${A:-nested}}",
    "${A:+set}${D+set}",
    "$$A",
    "100$",
    "back\\nslash",
    "mid\"dle'",
    "žluťoučký",
    "${SHELL_VARIABLE}",
    "${MISSING}",
];

/// Service keys, each with its possible values. `@` stands for a random number: Docker Compose 5.5.1
/// drops a repeated `NAME=VALUE` even if another value came in between, against the specification.
const KEYS: [(&str, &[&str]); 19] = [
    ("image", &["x:${A:+1}2", "y"]),
    ("command", &["a '${B:+b} c'", "[a, '$$B']", "null"]),
    ("entrypoint", &["[e, f]", "g"]),
    (
        "environment",
        &[
            "[A, B=@, 'E=$C']",
            "{A: '${B:-b}', D: null, F: 1}",
            "[C, SHELL_VARIABLE, P=$COMPOSE_PROJECT_NAME]",
            "{F: !reset null, G: '${D?}$${A}'}",
            "!override {H: '${C:+x}${A-y}'}",
        ],
    ),
    (
        "env_file",
        &[
            "a.env",
            "[a.env, b.env]",
            "[{path: no.env, required: false}, b.env]",
            "[{path: raw.env, format: raw}]",
        ],
    ),
    ("labels", &["[a=@, b]", "{a: '@', c: $A}", "!reset []"]),
    ("label_file", &["[a.env]", "[a.env, b.env]"]),
    ("ports", &["['81:80']", "['81:80', '82:80']", "!override ['83:80']", "!reset []"]),
    ("volumes", &["[/a:/a]", "['/b:/a:ro', /c:/c]", "[{type: tmpfs, target: /a}]"]),
    ("devices", &["[/dev/a:/dev/x:rw]", "[/dev/b:/dev/x:r, /dev/c:/dev/c:r]"]),
    ("dns", &["192.0.2.1", "[192.0.2.2, 192.0.2.1]"]),
    ("cap_add", &["[CHOWN]", "[KILL, CHOWN]"]),
    ("sysctls", &["[net.a=@]", "{net.a: @, net.b: 3}"]),
    ("ulimits", &["{nofile: 5}", "{nofile: {soft: 1, hard: 2}, nproc: 3}"]),
    ("extra_hosts", &["['h=192.0.2.1']", "{h: 192.0.2.2, i: 192.0.2.3}"]),
    ("healthcheck", &["{test: [CMD, a], retries: 2}", "{test: b, interval: 5s}", "{timeout: 1s}"]),
    ("deploy", &["{replicas: 2}", "{resources: {limits: {memory: 1g}}}"]),
    ("user", &["'1'", "'2'", "!reset null"]),
    ("profiles", &["[on]", "[off]"]),
];

fn env_file(random: &mut StdRng) -> String {
    let ending = if random.random_bool(0.2) { "\r\n" } else { "\n" };
    let lines = (0..random.random_range(2..8)).map(|_| {
        let name = ["A", "B", "C", "D", "SHELL_VARIABLE"].choose(random).expect("not empty");
        let value = ENV_VALUES.choose(random).expect("not empty");
        match random.random_range(0..10) {
            0 => format!("export {name}={value}"),
            1 => format!("  {name} = {value}"),
            2 => format!("{name}: {value}"),
            3 => format!("# {name}='"),
            4 => name.to_string(),
            _ => format!("{name}={value}"),
        }
    });
    lines.map(|line| line + ending).collect()
}

fn service(random: &mut StdRng, name: &str, fixed: &str) -> String {
    let mut text = format!("  {name}:\n    {fixed}\n");
    // Of two services with one port, the first gets it, and Compose sorts the included `c` later.
    let is_allowed = |key: &str| !fixed.starts_with(key) && (name, key) != ("c", "ports");
    for (key, values) in KEYS.iter().filter(|(key, _)| is_allowed(key)) {
        if random.random_bool(if *key == "profiles" { 0.1 } else { 0.35 }) {
            let value = values.choose(random).expect("not empty");
            let value = value.replace('@', &random.random::<u16>().to_string());
            text += &format!("    {key}: {value}\n");
        }
    }
    text
}

/// Writes a project with an override file, `extends` and `include`.
fn generate(directory: &Path, random: &mut StdRng) {
    let write = |name: &str, text: String| {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("it is writable");
        std::fs::write(path, text).expect("it is writable");
    };
    for prefix in ["", "lib/", "included/"] {
        write(&format!("{prefix}.env"), format!("D=\n{}", env_file(random)));
        write(&format!("{prefix}a.env"), env_file(random));
        write(&format!("{prefix}b.env"), env_file(random));
        write(
            &format!("{prefix}raw.env"),
            format!("# c\nA='{prefix} $B' # kept\nSHELL_VARIABLE\n"),
        );
    }
    let mut file = |name: &str, head: &str, services: &[(&str, &str)]| {
        let services = services.iter().map(|(name, fixed)| service(random, name, fixed));
        write(name, format!("{head}services:\n{}", services.collect::<String>()));
    };
    let image = "image: x";
    file("lib/base.yaml", "", &[("root", image), ("base", "extends: root")]);
    file("included/compose.yaml", "", &[("c", image)]);
    let services = [("a", image), ("b", "extends: {file: lib/base.yaml, service: base}")];
    let head = "name: shop\ninclude: [included/compose.yaml]\n";
    file("compose.yaml", head, &[services[0], services[1], ("d", "extends: a")]);
    file("compose.override.yaml", "", &["a", "b", "c"].map(|name| (name, "init: true")));
}

/// Runs a command in a project's directory, and returns its JSON output or its error.
fn output(mut command: Command, directory: &Path) -> Result<Value, String> {
    command.current_dir(directory).env("SHELL_VARIABLE", "shell").env("COMPOSE_PROFILES", "on");
    let output = command.output().expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    output
        .status
        .success()
        .then(|| serde_json::from_slice(&output.stdout).expect("JSON"))
        .ok_or(errors)
}

/// Returns the apps of a project, with the lists sorted whose order follows that of the keys.
fn apps(node: &Node, directory: &Path, arguments: &[&str]) -> Result<Vec<Value>, String> {
    let command = node.command(&[&["deploy", "--dry-run", "--json"], arguments].concat());
    let definition = output(command, directory)?["definition"].take();
    let mut apps = definition["apps"].as_array().cloned().unwrap_or(vec![definition]);
    apps.sort_by_key(|app| app["id"].to_string());
    for app in &mut apps {
        let parameters =
            app.pointer_mut("/container/docker/parameters").and_then(Value::as_array_mut);
        parameters.into_iter().for_each(|list| list.sort_by_key(Value::to_string));
    }
    Ok(apps)
}

#[e2e(full, slots = 5, seconds = 20)]
fn generated_projects_resolve_as_in_docker_compose() {
    let compose = Client::docker_compose();
    let (node, mut compared) = (Node::builder().arg("--allow-host-volumes").start(), 0);
    // A dry run reads the configuration of each image.
    for image in ["x", "x:2", "x:12", "y"] {
        node.load(&bramble_tests::BusyboxImage::new(image, &["true"]));
    }
    for seed in 0..PROJECTS {
        let directory = node.root().join(format!("project{seed}"));
        generate(&directory, &mut StdRng::seed_from_u64(seed));
        let mut config = Command::new(compose.path("docker-compose"));
        config.args(["config", "--format", "json"]);
        let actual = apps(&node, &directory, &[]);
        let Ok(resolved) = output(config, &directory) else {
            assert!(actual.is_err(), "seed {seed}: only Docker Compose rejects the project");
            continue;
        };
        std::fs::write(directory.join("resolved.yaml"), resolved.to_string())
            .expect("it is writable");
        let expected = apps(&node, &directory, &["-f", "resolved.yaml", "--env-file", "/dev/null"]);
        let (actual, expected) = match (actual, expected) {
            (Ok(actual), Ok(expected)) => (actual, expected),
            (Err(_), Err(_)) => continue,
            results => panic!("seed {seed}: {:?}", (results.0.err(), results.1.err())),
        };
        assert_eq!(actual.len(), expected.len(), "seed {seed}");
        for (actual, expected) in actual.iter().zip(&expected) {
            for key in
                [actual, expected].iter().filter_map(|value| value.as_object()).flat_map(Map::keys)
            {
                let (left, right) = (actual[key].to_string(), expected[key].to_string());
                assert_eq!(left, right, "seed {seed}: {key} of {}", actual["id"]);
            }
        }
        // The variables are also compared directly, which does not depend on bramble's interpolation.
        for app in &actual {
            let service = app["id"].as_str().expect("an id").trim_start_matches("/shop/");
            for (name, value) in
                resolved["services"][service]["environment"].as_object().into_iter().flatten()
            {
                let value = value.as_str().map(|text| text.replace("$$", "$"));
                assert_eq!(app["env"][name].as_str(), value.as_deref(), "seed {seed}: {name}");
            }
        }
        compared += 1;
    }
    assert!(compared > PROJECTS * 3 / 4, "only {compared} projects were valid");
}

#[e2e(full)]
fn the_list_of_keys_is_that_of_the_schema_in_docker_compose() {
    let compose = Client::docker_compose();
    let program = std::fs::read(compose.path("docker-compose")).expect("it is readable");
    let program = String::from_utf8_lossy(&program);
    let id = program.find(r#""$id": "compose_spec.json""#).expect("the schema is embedded");
    let start = program[..id].rfind('{').expect("the schema is an object");
    let mut values = serde_json::Deserializer::from_str(&program[start..]).into_iter::<Value>();
    let schema = values.next().expect("a value").expect("the schema is JSON");
    let mut keys = BTreeSet::new();
    collect_keys(&schema, &schema, "", &mut keys);
    let listed = include_str!("../../../common/compose/src/tests/schema_keys.txt").lines();
    let listed: BTreeSet<String> =
        listed.filter(|line| !line.starts_with('#')).map(Into::into).collect();
    assert_eq!(keys.symmetric_difference(&listed).collect::<Vec<_>>(), [""; 0]);
}

fn collect_keys(schema: &Value, node: &Value, path: &str, keys: &mut BTreeSet<String>) {
    let referenced = node["$ref"].as_str().and_then(|pointer| schema.pointer(&pointer[1..]));
    let alternatives = ["oneOf", "anyOf", "allOf"].map(|key| node[key].as_array());
    let alternatives = alternatives.into_iter().flatten().flatten();
    for other in alternatives.chain(referenced).chain(node.get("items")) {
        collect_keys(schema, other, path, keys);
    }
    for (key, value) in node["properties"].as_object().into_iter().flatten() {
        keys.insert(format!("{path}{key}"));
        collect_keys(schema, value, &format!("{path}{key}.",), keys);
    }
    let named = node["patternProperties"].as_object().into_iter().flatten();
    for (_, value) in named.filter(|(pattern, _)| !pattern.starts_with("^x-")) {
        collect_keys(schema, value, &format!("{path}*."), keys);
    }
}
