use super::*;

fn parsed(text: &str) -> Result<BootstrapFile, BootstrapFileError> {
    BootstrapFile::parse(Path::new("/boot/f"), text.as_bytes())
}

fn text(file: &BootstrapFile) -> String {
    String::from_utf8(file.render().expose().to_vec()).expect("a bootstrap file is UTF-8")
}

#[test]
fn a_bootstrap_file_round_trips() {
    let generated = BootstrapFile::generate("home").expect("generates");
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("any name.at all");
    let contents = text(&generated);
    assert!(contents.contains("exactly ONE node") && contents.contains("\"home\""), "{contents}");
    std::fs::write(&path, &contents).expect("writes");
    let loaded = BootstrapFile::read(&path).expect("reads");
    assert_eq!((&loaded.name, &loaded.cluster_id), (&generated.name, &generated.cluster_id));
    assert_eq!(loaded.ca.certificate(), generated.ca.certificate());
    assert_eq!(loaded.ca.private_key(), generated.ca.private_key());
    assert!(loaded.token == generated.token && loaded.cluster_id.len() == 36);
    // Windows line endings are accepted.
    parsed(&contents.replace('\n', "\r\n")).expect("parses");
    let other = BootstrapFile::generate("home").expect("generates");
    assert!(other.cluster_id != generated.cluster_id && other.token != generated.token);
}

/// This format must stay readable, because users keep bootstrap files on SD cards.
#[test]
fn the_format_is_stable() {
    let golden = include_str!("golden.founding");
    let loaded = parsed(golden).expect("reads");
    assert_eq!(loaded.name, "home");
    assert_eq!(text(&loaded), golden);
}

#[test]
fn errors_name_the_file_the_problem_and_the_fix() {
    let valid = text(&BootstrapFile::generate("home").expect("generates"));
    let other = text(&BootstrapFile::generate("home").expect("generates"));
    let line = |text: &str, field: &str| {
        let line = text.lines().find(|line| line.starts_with(&format!("{field}: ")));
        line.expect("it has the field").to_string()
    };
    let (key, name) = (line(&valid, "key"), line(&valid, "name"));
    let cases = [
        (String::new(), "is not a bootstrap file"),
        ("BRAMBLE-1-ab-cd".into(), "is not a bootstrap file"),
        (
            valid.replace("version 1", "version 2"),
            "version 2, but this bramble supports only version 1",
        ),
        (valid[..valid.len() / 2].into(), "corrupt: it has no"),
        (valid[..valid.len() - 9].into(), "checksum does not match"),
        (valid.replace(&key, &line(&other, "key")), "checksum does not match"),
        (valid.replace(&name, "name: work"), "checksum does not match"),
        (valid.replace(&format!("{key}\n"), ""), "it has no key"),
    ];
    for (text, expected) in cases {
        let error = parsed(&text).err().expect(expected).to_string();
        assert!(error.contains(expected) && error.contains("/boot/f"), "{expected}: {error}");
        assert!(error.contains("copy it again") || error.contains("Upgrade bramble"), "{error}");
    }
    let mut bytes = valid.into_bytes();
    bytes[200] = 0xff;
    let error = BootstrapFile::parse(Path::new("/f"), &bytes)
        .err()
        .expect("invalid UTF-8 is rejected")
        .to_string();
    assert!(error.contains("not valid UTF-8"), "{error}");
    let error = BootstrapFile::read(Path::new("/nowhere/f"))
        .err()
        .expect("a missing file is an error")
        .to_string();
    assert!(error.contains("/nowhere/f"), "{error}");
}

#[test]
fn fields_from_two_clusters_are_rejected() {
    let (first, other) = (
        BootstrapFile::generate("a").expect("generates"),
        BootstrapFile::generate("a").expect("generates"),
    );
    let mixed = BootstrapFile { token: other.token, ..first };
    let error = parsed(&text(&mixed)).err().expect("refused").to_string();
    assert!(error.contains("fields are inconsistent"), "{error}");
}

#[test]
fn names_can_be_file_names() {
    for invalid in ["", ".", "..", "a/b", "-x", "a b", "ä", &"x".repeat(64)] {
        let result = BootstrapFile::generate(invalid);
        assert!(matches!(result, Err(BootstrapFileError::Name(_))), "{invalid:?}");
    }
    for valid in ["home", "2nd.floor_a-b", &"x".repeat(63)] {
        BootstrapFile::generate(valid).expect(valid);
    }
}
