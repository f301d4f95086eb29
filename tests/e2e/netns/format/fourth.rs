//! The objects that format 4 adds: Compose projects with bound and with copied paths, a backup
//! schedule, and a full backup of each kind.

use crate::netns::cluster::Cluster;
use crate::scenarios::local_paths::compose;
use crate::scenarios::volumes::sh;
use bramble_tests::{BusyboxImage, Node, eventually, restic_image, succeed};
use std::path::Path;
use std::process::Command;

/// The cluster records absolute paths, so the archive's directory `host` is always mounted here.
pub const HOST: &str = "/var/opt";
/// Each project is named after its mode.
const PATH_MODES: [&str; 2] = ["bind", "copy"];
const PROJECT: &str = "
services:
  app: {image: 'shop/menu:1', init: true, volumes: ['./state:/state', './motd:/motd:ro', /anonymous]}
";
/// Puts the host's restic into the repository, which restic's task mounts. In an image, it would make
/// the archive ten times as large.
const INSTALL_RESTIC: &str = r#"mkdir -p repository/bin && cd repository/bin &&
    cp /usr/bin/restic program && cp $(ldd program | grep -o '/[^ ]*') . &&
    printf '#!/bin/sh\nexec %s/ld-linux* --library-path %s %s/program "$@"\n' $PWD $PWD $PWD > restic &&
    chmod +x restic"#;

#[derive(Clone, Copy)]
pub enum FullBackup {
    Directory,
    Repository,
}

/// The mount at [`HOST`], in the test's own mount namespace.
pub struct HostFiles;

impl HostFiles {
    pub fn mount(files: &Path) -> Self {
        sh(files, &format!("mkdir -p host && mount --bind host {HOST}"));
        Self
    }
}

impl Drop for HostFiles {
    fn drop(&mut self) {
        let _ends_with_the_namespace = Command::new("umount").args(["-l", HOST]).status();
    }
}

pub fn with_restic(mut image: BusyboxImage) -> BusyboxImage {
    image.links.extend(["wc", "kill"].map(|applet| (format!("bin/{applet}"), "busybox".into())));
    image.links.push(("bin/restic".into(), format!("{HOST}/repository/bin/restic")));
    image
}

fn run(node: &Node, line: &str, passphrase: &Path) {
    let mut command = node.command(&Vec::from_iter(line.split(' ')));
    command.arg("--passphrase-file").arg(passphrase);
    succeed(command);
}

fn repository_flags(node: &Node, image: &str) -> String {
    let name = &node.name;
    format!(
        "--repository {HOST}/repository --repository-node {name} --env-file {HOST}/restic.env --restic-image {image}"
    )
}

fn allow_host_volumes(node: &Node) {
    node.succeeds(&["settings", "allow-host-volumes=true"]);
    eventually("the setting on all agents", || {
        node.get("/v1/bramble/agents")
            .as_array()?
            .iter()
            .all(|agent| agent["hostVolumes"] == true)
            .then_some(())
    });
}

/// `nsenter` resets the working directory, so the file has an absolute path.
fn up(node: &Node, project: &str, flags: &[&str]) {
    let file = format!("{HOST}/{project}/compose.yaml");
    succeed(compose(
        node,
        Path::new(HOST),
        &[&["-f", &file, "up", "-d", "--wait"], flags].concat(),
    ));
}

pub fn populate(cluster: &Cluster) {
    let node = cluster.lab.node(0);
    node.succeeds(&["settings", "trusted-proxies=192.0.2.0/24"]);
    for mode in PATH_MODES {
        sh(
            Path::new(HOST),
            &format!("mkdir -p {mode}/state && cd {mode} && echo local | tee motd state/sent"),
        );
        std::fs::write(format!("{HOST}/{mode}/compose.yaml"), PROJECT).unwrap();
        up(node, mode, &["--local-paths", mode]);
        node.shell(&format!("{mode}/app"), "echo app | tee /state/written /anonymous/written");
    }
}

pub fn back_up(cluster: &Cluster, passphrase: &Path, image: &str) {
    let node = cluster.lab.node(0);
    sh(
        Path::new(HOST),
        &format!("echo RESTIC_PASSWORD=repository > restic.env && {INSTALL_RESTIC}"),
    );
    allow_host_volumes(node);
    let repository = repository_flags(node, image);
    run(
        node,
        &format!(
            "backup schedule {repository} --live --keep-daily 3 --cron R/2099-01-01T00:00:00Z/P1D"
        ),
        passphrase,
    );
    sh(Path::new(HOST), "rm -r repository/bin");
    // The bound paths must then work by the project's own permission.
    node.succeeds(&["settings", "allow-host-volumes=false"]);
    run(node, &format!("backup --all {HOST}/directory --live"), passphrase);
}

pub fn restore(cluster: &Cluster, backup: FullBackup, passphrase: &Path) {
    let node = cluster.lab.node(0);
    sh(Path::new(HOST), "rm -r bind/state bind/motd");
    allow_host_volumes(node);
    let source = match backup {
        FullBackup::Directory => format!("{HOST}/directory"),
        FullBackup::Repository => {
            node.load(&restic_image(&["restic"]));
            repository_flags(node, "restic")
        }
    };
    run(node, &format!("restore --all --yes --confirm {source}"), passphrase);
    // `check` must find the saved contents again.
    for mode in PATH_MODES.into_iter().filter(|_| cfg!(target_arch = "x86_64")) {
        let app = format!("{mode}/app");
        assert_eq!(node.shell(&app, "cat /state/written /anonymous/written"), "app\napp\n");
        node.shell(&app, "rm /state/written /anonymous/written");
        run(node, &format!("restore --project {mode} --yes {source}"), passphrase);
    }
}

pub fn check(cluster: &Cluster) {
    let node = cluster.lab.node(0);
    assert!(node.succeeds(&["settings"]).contains("192.0.2.0/24"));
    assert_eq!(node.get("/v1/bramble/backups/schedule")["keep"]["daily"], 3);
    // The image is for x86_64 only.
    for mode in PATH_MODES.into_iter().filter(|_| cfg!(target_arch = "x86_64")) {
        let app = format!("{mode}/app");
        let contents = node.shell(&app, "cat /motd /state/sent /state/written /anonymous/written");
        assert_eq!(contents, "local\nlocal\napp\napp\n", "{mode}");
        let task = node.running(&app, 1)[0]["id"].clone();
        up(node, mode, &[]);
        assert_eq!(
            node.running(&app, 1)[0]["id"],
            task,
            "{mode}: an unchanged project restarts nothing"
        );
        node.shell(&app, "echo > /state/new");
        assert_eq!(Path::new(&format!("{HOST}/{mode}/state/new")).exists(), mode == "bind");
    }
}
