//! Enables controllers for the agent's subtree of the unified hierarchy. Writes the
//! `cgroup.subtree_control` files from the mount point down to the agent's parent cgroup. Must only
//! ever add controllers, because all but the last file are shared with others, such as systemd.

use super::cgroup::{CgroupError, Hierarchies};
use std::fs;
use std::io;
use std::path::{Component, Path};

impl Hierarchies {
    /// Enables every controller for the children of `parent` (an absolute cgroup path, created if
    /// missing), and from then on uses only the controllers that could be enabled. A cgroup with
    /// its own processes cannot enable controllers (cgroup v2's "no internal processes" rule),
    /// and setting their limits would then fail instead of being
    /// skipped. Does nothing on cgroup v1.
    ///
    /// # Errors
    /// A directory in `parent` cannot be created, in which case no container could be created
    /// either.
    pub fn delegate(&mut self, parent: &str) -> Result<(), CgroupError> {
        let (true, Some(unified)) = (self.is_unified(), &self.unified) else { return Ok(()) };
        empty_namespace_root(unified);
        let mut dir = unified.clone();
        let mut enabled = enable(&dir, &self.unified_controllers);
        for part in Path::new(parent).components() {
            let Component::Normal(name) = part else { continue };
            dir.push(name);
            match fs::create_dir(&dir) {
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => {
                    return Err(CgroupError::Create { path: dir, source: e });
                }
                _ => {}
            }
            enabled = enable(&dir, &enabled);
        }
        self.unified_controllers = enabled;
        Ok(())
    }
}

/// In a container, moves the processes at the root of its cgroups into a child, as Docker-in-Docker
/// does, so that tasks can have limits. The host's real root is never changed.
fn empty_namespace_root(root: &Path) {
    /// The processes may fork while they are moved.
    const PASSES_MAX: usize = 10;
    let child = root.join("init");
    for _ in 0..PASSES_MAX {
        if !has_own_processes(root) || fs::create_dir_all(&child).is_err() {
            return;
        }
        for pid in fs::read_to_string(root.join("cgroup.procs")).unwrap_or_default().lines() {
            let _exited = fs::write(child.join("cgroup.procs"), pid);
        }
    }
}

/// Enables as many of `controllers` as possible for the children of `dir`; returns those that are
/// enabled.
fn enable(dir: &Path, controllers: &[String]) -> Vec<String> {
    let file = dir.join("cgroup.subtree_control");
    let missing: &[String] = if has_own_processes(dir) { &[] } else { controllers };
    for controller in missing {
        // Enable them individually, because the kernel rejects a combined write if any controller
        // fails.
        if let Err(error) = fs::write(&file, format!("+{controller}")) {
            tracing::debug!(controller, dir = %dir.display(), %error, "failed to delegate cgroup controller");
        }
    }
    let enabled = fs::read_to_string(&file).unwrap_or_default();
    let is_enabled = |controller: &String| enabled.split_whitespace().any(|e| e == controller);
    controllers.iter().filter(|c| is_enabled(c)).cloned().collect()
}

/// Returns whether a non-root cgroup has its own processes; the root is allowed to. For such a
/// cgroup the kernel would reject `memory`, but accept `cpu` and `pids` and turn it into a threaded
/// domain, whose children can no longer accept processes.
fn has_own_processes(dir: &Path) -> bool {
    // The root cgroup has no `cgroup.type` file.
    dir.join("cgroup.type").exists()
        && fs::read_to_string(dir.join("cgroup.procs")).is_ok_and(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::super::cgroup::V1Mount;
    use super::*;

    fn unified(mount: &Path) -> Hierarchies {
        Hierarchies {
            v1: Vec::new(),
            unified: Some(mount.to_path_buf()),
            unified_controllers: vec!["cpu".into(), "memory".into()],
        }
    }

    #[test]
    fn v1_is_left_alone() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut hybrid = unified(dir.path());
        hybrid.v1.push(V1Mount { controllers: vec!["cpu".into()], mount: dir.path().into() });
        hybrid.delegate("/bramble").expect("nothing to do");
        assert!(!dir.path().join("bramble").exists());
    }

    #[test]
    fn controllers_that_cannot_be_enabled_are_unavailable() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let mut hierarchies = unified(dir.path());
        // A plain file enables nothing: it only stores the text written last ("+cpu", "+memory").
        hierarchies.delegate("/outer/inner").expect("creates the directories");
        assert!(dir.path().join("outer/inner").is_dir());
        assert!(!hierarchies.has("cpu") && !hierarchies.has("memory"));
        hierarchies.delegate("/outer/inner").expect("is idempotent");
        let subtree_control =
            fs::read_to_string(dir.path().join("cgroup.subtree_control")).expect("control");
        assert_eq!(subtree_control, "+memory");
        assert!(!dir.path().join("outer/cgroup.subtree_control").exists(), "nothing to delegate");
        fs::write(dir.path().join("file"), "").expect("file");
        assert!(matches!(hierarchies.delegate("/file/inner"), Err(CgroupError::Create { .. })));
    }

    #[test]
    fn a_cgroup_with_processes_is_not_modified() {
        let dir = tempfile::tempdir().expect("temporary directory");
        fs::write(dir.path().join("cgroup.procs"), "7\n").expect("procs");
        fs::write(dir.path().join("cgroup.subtree_control"), "memory\n").expect("control");
        let controllers = ["cpu".to_string(), "memory".to_string()];
        fs::write(dir.path().join("cgroup.type"), "domain\n").expect("type");
        assert_eq!(enable(dir.path(), &controllers), ["memory"]);
        // The root has no `cgroup.type`, and may have processes of its own.
        fs::remove_file(dir.path().join("cgroup.type")).expect("removes");
        enable(dir.path(), &controllers);
        let text = fs::read_to_string(dir.path().join("cgroup.subtree_control")).expect("control");
        assert_eq!(text, "+memory");
    }
}
