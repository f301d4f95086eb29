//! An image with the host's restic, and a server for its repositories.

use crate::{BusyboxImage, Node, eventually, require_programs, succeed};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Returns the image `restic`, with a shell and the host's copy of the programs and their libraries.
pub fn restic_image(programs: &[&str]) -> BusyboxImage {
    require_programs(programs);
    let mut image = BusyboxImage::new("restic", &["sh"]);
    (image.entrypoint, image.environment) =
        (vec!["/usr/bin/restic".into()], vec!["PATH=/bin:/usr/bin".into()]);
    image.links.extend(["wc", "kill"].map(|applet| (format!("bin/{applet}"), "busybox".into())));
    for program in programs.iter().map(|name| format!("/usr/bin/{name}")) {
        image.add_program(&program);
    }
    image
}

/// Like [`restic_image`], with the version of the default image.
pub fn default_restic_image() -> BusyboxImage {
    // This restic needs the dynamic loader, which `ldd` lists only for other programs.
    let mut image = restic_image(&["true"]);
    let program = crate::Client::restic().path("restic").display().to_string();
    image.add_program(&program);
    image.links.push(("bin/restic".into(), program));
    image
}

/// A REST server for restic in a node's network, which stores its repositories in a directory.
pub struct ResticServer {
    process: Child,
    pub directory: PathBuf,
}

impl ResticServer {
    pub const URL: &str = "rest:http://backup:hunter2@127.0.0.1:9000/home";

    pub fn start(node: &Node, directory: &Path) -> Self {
        require_programs(&["rclone"]);
        std::fs::create_dir_all(directory).expect("a directory");
        let mut command = node.inside("rclone");
        command.args([
            "serve",
            "restic",
            "--addr=127.0.0.1:9000",
            "--user=backup",
            "--pass=hunter2",
            "--config=",
        ]);
        let process = command
            .arg(directory)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("rclone starts");
        eventually("rclone listens", || {
            node.in_network(|| std::net::TcpStream::connect("127.0.0.1:9000").ok())
        });
        Self { process, directory: directory.join("home") }
    }
}

impl Drop for ResticServer {
    fn drop(&mut self) {
        let _exited = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Runs the host's restic on a repository in a directory, and returns its output.
pub fn restic(repository: &Path, password: &str, arguments: &[&str]) -> String {
    let mut command = Command::new("restic");
    command
        .arg("--no-cache")
        .arg("--repo")
        .arg(repository)
        .env("RESTIC_PASSWORD", password)
        .args(arguments);
    succeed(command)
}
