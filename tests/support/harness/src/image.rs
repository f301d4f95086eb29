//! A small image made from Debian's static busybox: no registry is needed.

use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Builds a `docker save` archive around busybox.
pub struct BusyboxImage {
    pub name: String,
    pub command: Vec<String>,
    pub entrypoint: Vec<String>,
    pub environment: Vec<String>,
    pub user: String,
    pub working_directory: String,
    /// Its `HEALTHCHECK`: `CMD-SHELL` and a command, which runs every half second.
    pub health: Vec<String>,
    /// The paths of its `VOLUME`s.
    pub volumes: Vec<String>,
    /// The TCP ports that it exposes.
    pub ports: Vec<u16>,
    /// The OCI architecture name. Defaults to this host's architecture.
    pub architecture: String,
    /// More files: path in the image, and content.
    pub files: Vec<(String, Vec<u8>)>,
    /// Symbolic links: path in the image, and target.
    pub links: Vec<(String, String)>,
    /// The absolute paths of programs and libraries to copy from the host.
    pub programs: BTreeSet<String>,
    /// Tar archives of the layers above the one with busybox.
    pub upper_layers: Vec<Vec<u8>>,
}

impl BusyboxImage {
    /// An image called `name` whose command is `command`.
    pub fn new(name: &str, command: &[&str]) -> Self {
        Self {
            name: name.into(),
            command: command.iter().map(|s| s.to_string()).collect(),
            entrypoint: Vec::new(),
            environment: vec!["PATH=/bin".into()],
            user: String::new(),
            working_directory: String::new(),
            health: Vec::new(),
            ports: Vec::new(),
            volumes: Vec::new(),
            architecture: host_architecture().into(),
            files: Vec::new(),
            links: Vec::new(),
            programs: BTreeSet::new(),
            upper_layers: Vec::new(),
        }
    }

    /// Add a file.
    pub fn file(mut self, path: &str, content: &[u8]) -> Self {
        self.files.push((path.into(), content.to_vec()));
        self
    }

    /// Copies a program from the host, with its libraries and dynamic loader.
    pub fn add_program(&mut self, path: &str) {
        let libraries = Command::new("ldd").arg(path).output().expect("ldd runs").stdout;
        let libraries = String::from_utf8_lossy(&libraries);
        let paths = libraries.split_whitespace().filter(|word| word.starts_with('/'));
        self.programs.extend(paths.chain([path]).map(str::to_string));
    }

    fn layer(&self) -> Vec<u8> {
        crate::require_programs(&["busybox"]);
        let mut layer = tar::Builder::new(Vec::new());
        let busybox = std::fs::read("/bin/busybox").expect("busybox-static is installed");
        for directory in ["bin/", "etc/", "tmp/", "www/"] {
            append(&mut layer, directory, &[], 0o755, tar::EntryType::Directory);
        }
        append(&mut layer, "bin/busybox", &busybox, 0o755, tar::EntryType::Regular);
        append(
            &mut layer,
            "etc/passwd",
            b"root:x:0:0:root:/root:/bin/sh\nweb:x:101:102:web:/www:/bin/sh\n",
            0o644,
            tar::EntryType::Regular,
        );
        append(&mut layer, "etc/group", b"root:x:0:\nweb:x:102:\n", 0o644, tar::EntryType::Regular);
        let applets = ["sh", "sleep", "httpd", "cat", "echo", "ls", "id", "env", "nc", "wget"];
        let applets = applets.map(|applet| (format!("bin/{applet}"), "busybox".to_string()));
        for (path, target) in applets.iter().chain(&self.links) {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_size(0);
            header.set_mode(0o777);
            layer.append_link(&mut header, path, target).expect("a link is appended");
        }
        for (path, content) in &self.files {
            append(&mut layer, path, content, 0o644, tar::EntryType::Regular);
        }
        for path in &self.programs {
            let content = std::fs::read(path).expect("the program is installed");
            append(&mut layer, &path[1..], &content, 0o755, tar::EntryType::Regular);
        }
        layer.into_inner().expect("the layer is complete")
    }

    /// Adds a layer with one file.
    #[must_use]
    pub fn upper_layer(mut self, path: &str, content: &[u8]) -> Self {
        let mut layer = tar::Builder::new(Vec::new());
        append(&mut layer, path, content, 0o644, tar::EntryType::Regular);
        self.upper_layers.push(layer.into_inner().expect("the layer is complete"));
        self
    }

    /// Write the archive into `directory`; returns its path.
    pub fn save(&self, directory: &Path) -> PathBuf {
        let base = self.layer();
        let layers = Vec::from_iter([&base].into_iter().chain(&self.upper_layers));
        let digests = Vec::from_iter(layers.iter().map(|layer| sha256(layer)));
        let diff_ids = Vec::from_iter(digests.iter().map(|digest| format!("sha256:{digest}")));
        let config = json!({
            "architecture": self.architecture,
            "os": "linux",
            "history": [{ "created_by": "the harness" }],
            "config": {
                "Env": self.environment,
                "Cmd": self.command,
                "Entrypoint": self.entrypoint,
                "User": self.user,
                "Volumes": serde_json::Map::from_iter(self.volumes.iter().map(|path| (path.clone(), json!({})))),
                "ExposedPorts": serde_json::Map::from_iter(self.ports.iter().map(|port| (format!("{port}/tcp"), json!({})))),
                "WorkingDir": self.working_directory,
                "Healthcheck": { "Test": self.health, "Interval": 500_000_000u64 },
            },
            "rootfs": { "type": "layers", "diff_ids": diff_ids },
        })
        .to_string();
        let config_name = format!("{}.json", sha256(config.as_bytes()));
        let names = Vec::from_iter(digests.iter().map(|digest| format!("{digest}/layer.tar")));
        let manifest = json!([{
            "Config": config_name, "RepoTags": [self.name], "Layers": names,
        }])
        .to_string();
        let mut archive = tar::Builder::new(Vec::new());
        append(&mut archive, &config_name, config.as_bytes(), 0o644, tar::EntryType::Regular);
        for (name, layer) in names.iter().zip(layers) {
            append(&mut archive, name, layer, 0o644, tar::EntryType::Regular);
        }
        append(&mut archive, "manifest.json", manifest.as_bytes(), 0o644, tar::EntryType::Regular);
        let path = directory.join(format!("{}.tar", self.name.replace(['/', ':'], "_")));
        let bytes = archive.into_inner().expect("the archive is complete");
        std::fs::write(&path, bytes).expect("the archive can be written");
        path
    }
}

/// This host's OCI architecture name.
pub fn host_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

fn append(
    archive: &mut tar::Builder<Vec<u8>>,
    path: &str,
    content: &[u8],
    mode: u32,
    kind: tar::EntryType,
) {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(content.len() as u64);
    header.set_mode(mode);
    header.set_mtime(1);
    archive.append_data(&mut header, path, content).expect("an entry is appended");
}

/// A digest from coreutils, so that the harness does not trust the code that it tests.
pub fn sha256(bytes: &[u8]) -> String {
    let mut child = std::process::Command::new("sha256sum")
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("sha256sum starts");
    child.stdin.take().expect("stdin is piped").write_all(bytes).expect("stdin is writable");
    let output = child.wait_with_output().expect("the process exits");
    String::from_utf8_lossy(&output.stdout)[..64].to_string()
}
