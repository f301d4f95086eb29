//! Tests of mounts in a cluster that supports named volumes.

use super::*;
use crate::{ExistingVolume, Storage};

fn translate(text: &str, storage: Storage) -> Translation {
    let project = Project::load(Sources::of(&[("", text)])).expect("a valid file");
    let cluster = Cluster { storage, ..cluster() };
    planned(Input::Compose { project: &project, name: "shop" }, &cluster).expect("a translation")
}

fn with_directories(paths: &[&str]) -> Storage {
    let paths = paths.iter().map(|path| (path.to_string(), PathKind::Directory));
    Storage {
        local: LocalFiles { paths: Some(paths.collect()), ..<_>::default() },
        ..Storage::default()
    }
}

fn mount<'a>(done: &'a Translation, app: usize, target: &str) -> &'a Value {
    let mut mounts = done.apps[app]["container"]["volumes"].as_array().into_iter().flatten();
    mounts.find(|mount| mount["containerPath"] == target).expect("the mount")
}

#[test]
fn a_pasted_project_keeps_the_volumes_that_it_has() {
    let named = |name: &str| ExistingVolume { name: Some(name.into()), ..<_>::default() };
    let persistent = |target: &str| ExistingVolume {
        id: format!("shop_a#{target}#1"),
        app: Some("/shop/a".into()),
        ..<_>::default()
    };
    let volumes = vec![
        named("shop_data"),
        named("shop_local-state"),
        persistent("/cache"),
        persistent("/old"),
    ];
    let done = translate(
        "services: {a: {image: x, volumes: ['data:/d', './state:/s', /cache, 'old:/old']}}",
        Storage { volumes, keeps_persistent_volumes: true, ..Storage::default() },
    );
    assert_eq!(mount(&done, 0, "/d")["external"]["name"], "shop_data");
    assert_eq!(mount(&done, 0, "/s")["external"]["name"], "shop_local-state");
    assert!(mount(&done, 0, "/cache")["persistent"].is_object());
    assert!(mount(&done, 0, "/old")["persistent"].is_object());
}

#[test]
fn a_read_only_directory_is_sent_even_if_a_volume_has_its_name() {
    let done = translate(
        "services: {a: {image: x, volumes: ['.:/app:ro', /app/modules, './www:/w:ro', 'www:/v']}}",
        with_directories(&[".", "./www"]),
    );
    let sent: Vec<_> = done.resources.files.iter().map(|files| &files.container_path).collect();
    assert_eq!(sent, ["/app", "/w"]);
}

#[test]
fn a_path_below_the_working_directory_is_local_even_if_it_is_missing() {
    let relative_sources = [("/home/me/shop/data".into(), "./data".into())].into();
    let done = translate(
        "services: {a: {image: x, volumes: ['/home/me/shop/data:/d']}}",
        Storage {
            local: LocalFiles { relative_sources, ..with_directories(&[]).local },
            ..<_>::default()
        },
    );
    assert_eq!(mount(&done, 0, "/d")["external"]["name"], "shop_local-data");
}

#[test]
fn nested_paths_of_different_services_are_reported() {
    let notes = |first: &str, second: &str| {
        let text = format!(
            "services: {{a: {{image: x, volumes: ['{first}']}}, b: {{image: x, volumes: ['{second}']}}}}"
        );
        translate(&text, with_directories(&[])).notes.join("\n")
    };
    assert!(notes("./d:/d", "./d/up:/u:ro").contains("./d/up of b and ./d of a"));
    for (first, second) in [("./d:/d", "./d:/d"), ("./d:/d:ro", "./d/e:/e:ro"), (".:/d", "../e:/e")]
    {
        assert!(!notes(first, second).contains("nested"), "{first} {second}");
    }
}

#[test]
fn smb_shares_are_read_as_docker_reads_them() {
    let file = |device: &str, options: &str| {
        format!(
            "services: {{a: {{image: x, volumes: ['s:/s']}}}}\n\
             volumes: {{s: {{driver_opts: {{type: cifs, device: '{device}', o: '{options}'}}}}}}"
        )
    };
    for (device, options, expected) in [
        ("//nas/My%20Files", "user=me,pass=a,,b", "//nas/My Files"),
        ("//nas/My%20Files", "addr=nas,password=a,,b", "//nas/My%20Files"),
        (r"\\nas\share\dir", "pass=a,,b,suid", "//nas/share/dir"),
    ] {
        let done = translate(&file(device, options), with_directories(&[]));
        let stored =
            serde_json::from_value(mount(&done, 0, "/s")["external"]["options"].clone()).unwrap();
        let share = bramble_core::model::NetworkShare::parse("cifs", "s", &stored).unwrap();
        assert_eq!((share.device().as_str(), share.password()), (expected, None));
        assert_eq!(done.resources.secrets[0].source, crate::Source::Text("a,b".into()));
        if options.contains("suid") {
            noted(&done, &["suid is ignored"]);
        }
    }
    let text = file("//nas/share", "credentials=/root/.smb");
    let project = Project::load(Sources::of(&[("", &text)])).unwrap();
    let cluster = Cluster { storage: with_directories(&[]), ..cluster() };
    let error =
        planned(Input::Compose { project: &project, name: "shop" }, &cluster).err().unwrap();
    assert!(error.to_string().contains("username=USER"), "{error}");
}
