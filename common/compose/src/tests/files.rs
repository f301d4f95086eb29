//! Tests of whole Compose files: format variants and errors.

use super::*;

fn translate(text: &str) -> Result<Translation, TranslateError> {
    compose(text, "shop", &|_| None)
}

fn ids(text: &str) -> Vec<String> {
    let done = translate(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    done.apps.iter().map(|app| app["id"].as_str().unwrap().to_string()).collect()
}

#[test]
fn all_format_versions_are_read() {
    for (text, want) in [
        ("services: {a_b: {image: x}, c: {image: y}}", vec!["/shop/a-b", "/shop/c"]),
        ("web:\n  image: x\n  links: [db]\ndb:\n  image: y\n", vec!["/shop/web", "/shop/db"]),
        ("\u{feff}version: \"2\"\r\nservices:\r\n  a:\r\n    image: x\r\n", vec!["/shop/a"]),
        ("---\nservices:\n a:\n  build: .\n...\n", vec!["/shop/a"]),
        ("services: {a: {image: x}, b: {image: x, profiles: [debug]}}", vec!["/shop/a"]),
    ] {
        assert_eq!(ids(text), want, "{text}");
    }
    let linked = translate("web: {image: x, links: ['db:sql']}\ndb: {image: postgres}").unwrap();
    assert_eq!(linked.apps[0]["dependencies"], json!(["/shop/db"]));
    assert_eq!(linked.apps[1]["networks"][0]["labels"]["BRAMBLE_ALIASES"], "sql");
    let lookup_env = |name: &str| (name == "COMPOSE_PROFILES").then(|| "debug,x".to_string());
    let text = "name: my_shop\nservices: {a: {image: x, profiles: [debug]}}";
    assert_eq!(compose(text, "", &lookup_env).unwrap().apps[0]["id"], "/my-shop/a");
}

#[test]
fn anchors_merges_and_extends_share_keys() {
    let text = "x-env: &env {A: 1, B: 2}\n\
                x-base: &base {image: x, restart: always, environment: *env}\n\
                services:\n\
                \x20 a:\n    <<: *base\n    environment: {<<: *env, B: 3}\n\
                \x20 b:\n    <<: [{image: y}, *base]\n\
                \x20 c:\n    extends: {service: a}\n    environment: [C=4]\n    command: z\n\
                \x20 d:\n    extends: c\n    command: w\n";
    let done = translate(text).unwrap();
    let image = |at: usize| &done.apps[at]["container"]["docker"]["image"];
    assert_eq!((image(0), image(1), image(2)), (&json!("x"), &json!("y"), &json!("x")));
    assert_eq!(done.apps[0]["env"], json!({ "A": "1", "B": "3" }));
    assert_eq!(done.apps[1]["env"], json!({ "A": "1", "B": "2" }));
    assert_eq!(done.apps[2]["env"], json!({ "A": "1", "B": "3", "C": "4" }));
    assert_eq!(done.apps[3]["args"], json!(["w"]));
    assert_eq!(done.notes, Vec::<String>::new());
}

#[test]
fn every_error_reports_its_location() {
    for (text, want) in [
        ("", "found nothing"),
        ("[1]", "found a list"),
        ("a: b", "services: expected 1 to 100"),
        ("services:", "services: expected 1 to 100"),
        ("services: {a: {image: x, x-bramble: {id: b}}}", "services.a.x-bramble.id: cannot be set"),
        (
            "services: {a: {image: x, volumes: ['v:/v']}}\nvolumes: {v: {x-bramble: {copies: 2}}}",
            "x-bramble.size: is required",
        ),
        ("services: {a: {image: x, deploy: 5}}", "services.a.deploy: expected a mapping"),
        ("services: {a: {image: x, scale: 2, deploy: {replicas: 3}}}", "scale and deploy.replicas"),
        ("services: [a]", "services: expected a mapping of service names"),
        ("services: {}", "services: expected 1 to 100"),
        ("apiVersion: v1\nkind: Pod", "Kubernetes"),
        ("services:\n  a: x", "services.a: expected a mapping with keys"),
        ("services:\n  a: {ports: ['80']}", "services.a: missing image"),
        ("services:\n  a:\n\timage: x", "line 3: the line is indented with a tab"),
        ("services:\n  a:\n    image: x\n    image: y", "line 4: duplicate key in image: y"),
        ("services:\n  a:\n    image: [x]", "services.a.image: expected a string, found a list"),
        ("services:\n  a: {image: x, ports: {a: b}}", "services.a.ports: expected a list"),
        (
            "services:\n  a: {image: x, ports: ['x:80']}",
            "services.a.ports x:80: invalid port \"x\"",
        ),
        (
            "services:\n  a: {image: x, environment: y}",
            "services.a.environment: expected a mapping",
        ),
        ("services:\n  a: {image: x, volumes: ['a:b']}", "container path \"b\" is not absolute"),
        ("services:\n  a: {image: x, scale: two}", "services.a.scale: expected a number"),
        ("services:\n  a: {image: x, depends_on: [a]}", "cannot depend on itself"),
        ("services:\n  a: {image: 'x:$TAG'}", "These variables are not set: TAG"),
        ("services:\n  a:\n    image: ${TAG:?set it}", "line 3: variable TAG is not set: set it"),
        ("services:\n  a: {image: x, extends: b}", "unknown service b"),
        ("services: {a: {extends: b}, b: {extends: a}}", "circular or too deeply nested `extends`"),
        ("services: {a_b: {image: x}, a-b: {image: x}}", "same id"),
        ("services:\n  a: {image: x, <<: 5}", "<< requires an alias"),
        ("services:\n  a: {image: x", "line"),
        ("services: {a: *b}", "line 1"),
        ("services: {a: {image: x, profiles: [p]}}", "every service has an inactive profile"),
        ("services: {a: {image: x, healthcheck: {test: [curl]}}}", "the list must start with CMD"),
        ("services: {a: {image: x, entrypoint: ''}}", "needs a command"),
    ] {
        refused(translate(text), text, want);
    }
}

#[test]
fn the_size_of_a_file_is_limited() {
    let names = (0..100).map(|n| format!("  a{n}: {{image: x, expose: [{}]}}\n", n + 1));
    let document = format!("services:\n{}", names.collect::<String>());
    assert_eq!(translate(&document).unwrap().apps.len(), 100);
    refused(translate(&format!("{document}  b: {{image: x}}")), "101 services", "1 to 100");
    let big = format!(
        "x: &x {}\nservices: {{a: {{image: x, labels: [{}]}}}}",
        "y".repeat(9999),
        "*x, ".repeat(9999)
    );
    refused(translate(&big), "a YAML alias bomb", "4 MiB");
    let base =
        format!("services:\n  a0: {{image: x, labels: [{}]}}\n", "'yyyyyyyyyyyy', ".repeat(50_000));
    let services = (1..100).map(|n| format!("  a{n}: {{extends: a0}}\n"));
    refused(
        translate(&format!("{base}{}", services.collect::<String>())),
        "copies",
        "too large after resolving",
    );
}

#[test]
fn special_spaces_stay_in_values_and_are_errors_in_syntax() {
    let text = "services:\n  a:\n    image: x\n    environment:\n      NAME: 山田\u{3000}太郎\n      \
                TEXT: |\n        Note:\u{a0}oui\u{202f}!\n";
    let expected = json!({ "NAME": "山田\u{3000}太郎", "TEXT": "Note:\u{a0}oui\u{202f}!\n" });
    assert_eq!(translate(text).unwrap().apps[0]["env"], expected);
    for (rest, line) in [
        ("\u{a0}\u{a0}  image: x", 3),
        ("    image:\u{a0}x", 3),
        ("    image: x\n    user:\u{a0}d", 4),
        ("    image: x\n    ports:\n      -\u{a0}80:80", 5),
    ] {
        let text = format!("services:\n  a:\n{rest}\n");
        refused(translate(&text), &text, &format!("line {line}: replace the special space"));
    }
}
