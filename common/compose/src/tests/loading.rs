//! Tests of projects with several files. `tests/e2e/conformance/compose.rs` compares the rules for
//! merging and for variables with Docker Compose.

use super::*;

/// Translates the first file. The others are available under their paths.
fn with_files(files: &[(&str, &str)]) -> Result<Translation, TranslateError> {
    with_storage(files, <_>::default())
}

pub(super) fn with_storage(
    files: &[(&str, &str)],
    storage: crate::Storage,
) -> Result<Translation, TranslateError> {
    let read = |path: &str| {
        let found = files.iter().find(|(name, _)| *name == path.trim_start_matches("./"));
        found.map(|(_, text)| text.as_bytes().to_vec()).ok_or(std::io::ErrorKind::NotFound.into())
    };
    let project = Project::load(Sources { read: Some(&read), ..Sources::of(&files[..1]) })?;
    let networks = [("outer".to_string(), false)].into();
    planned(
        Input::Compose { project: &project, name: "" },
        &Cluster { networks, storage, ..cluster() },
    )
}

#[test]
fn paths_start_at_the_file_that_contains_them() {
    let translation = with_files(&[
        (
            "compose.yaml",
            "include: [db/compose.yaml]\n\
             services: {web: {extends: {file: lib/base.yaml, service: base}}}",
        ),
        ("lib/base.yaml", "services: {base: {build: ../src, env_file: base.env}}"),
        ("lib/base.env", "FROM=lib"),
        (
            "db/compose.yaml",
            "services: {db: {build: {args: [TAG]}, volumes: ['./init.sql:/init.sql']}}",
        ),
        ("db/.env", "TAG=16"),
    ])
    .unwrap();
    let arguments: Vec<_> =
        translation.builds.iter().map(|build| build.arguments.join(" ")).collect();
    assert_eq!(arguments, ["--tag=compose-db --build-arg=TAG=16 db", "--tag=compose-web ./src"]);
    assert_eq!(translation.apps[1]["env"], json!({ "FROM": "lib" }));
    noted(&translation, &["secret create compose/db/init.sql ./db/init.sql"]);
}

#[test]
fn errors_name_the_file() {
    let service = |keys: &str| format!("services: {{a: {{image: x, {keys}}}}}");
    for (text, other, want) in [
        (service("env_file: no.env"), "", "services.a.env_file: no.env: cannot read the file"),
        (service("env_file: other"), "A=1\nB='", "services.a.env_file: other: line 2"),
        (service("extends: {file: other, service: b}"), "b: [", "services.a.extends: other: line"),
        (service("extends: {file: other, service: b}"), "services: {}", "unknown service b"),
        ("include: [other]".into(), "name: ${A:?}", "other: line 1: variable A is not set"),
        ("include: [other]".into(), "include: [other]", "include: circular"),
        ("include: ['https://example.com/c.yaml']".into(), "", "remote Compose files"),
    ] {
        refused(with_files(&[("compose.yaml", &text), ("other", other)]), &text, want);
    }
    let many = format!("include: [{}]", "other, ".repeat(600));
    refused(with_files(&[("", &many), ("other", "name: a")]), "600 files", "more than 1000 files");
}

#[test]
fn a_service_whose_name_looks_like_an_extension_is_deployed() {
    let text = "services: {x-ui: {image: x}, x-defaults: {restart: always}}";
    assert_eq!(with_files(&[("", text)]).unwrap().apps[0]["id"], "/compose/x-ui");
}

#[test]
fn an_override_replaces_the_lists_and_values_of_x_bramble() {
    let file = |fields: &str| format!("services: {{a: {{image: x, x-bramble: {{{fields}}}}}}}");
    let base = file("args: [one], backoffSeconds: 5, labels: [A=1, B=1]");
    let overrides = file("args: [two], backoffSeconds: null, labels: {B: null, C: 2}");
    let files = [("base", &*base), ("override", &overrides), ("empty", "# nothing")];
    let project = Project::load(Sources::of(&files)).unwrap();
    let expected = json!({ "args": ["two"], "labels": { "A": "1", "C": "2" } });
    let translation =
        planned(Input::Compose { project: &project, name: "shop" }, &cluster()).unwrap();
    assert_eq!(translation.apps, [service("a", "x", expected)]);
}
