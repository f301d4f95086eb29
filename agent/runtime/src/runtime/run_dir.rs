//! The layout of the run directory, which has one subdirectory for each task.

use super::error::RuntimeError;
use super::handle::read_file;
use bramble_protocol::executor::{ExecutorSpec, SPEC_FILE};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Longest task ID that is used unchanged as a directory name, in bytes. File names are limited to
/// 255.
const NAME_BYTES_MAX: usize = 200;
/// Number of bytes of a longer task ID that are kept in the directory name.
const NAME_PREFIX_BYTES: usize = 120;
/// Separates the prefix of a long ID from its hash. Task IDs never contain this character.
const NAME_HASH_MARK: char = '~';

/// Directory in the run directory that has one directory for each task.
pub(super) const TASKS_DIR: &str = "tasks";

pub(super) fn make_private(dir: &Path) -> Result<(), RuntimeError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|source| RuntimeError::file(dir, source))
}

/// Returns the name of a task's directory and cgroup.
pub(super) fn dir_name(task_id: &str) -> Result<String, RuntimeError> {
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || "._-+:@".contains(c);
    if task_id.is_empty() || task_id.starts_with('.') || !task_id.chars().all(is_valid_char) {
        return Err(RuntimeError::TaskId(task_id.to_string()));
    }
    if task_id.len() <= NAME_BYTES_MAX {
        return Ok(task_id.to_string());
    }
    let hash = hex::encode(&Sha256::digest(task_id)[..16]);
    Ok(format!("{}{NAME_HASH_MARK}{hash}", &task_id[..NAME_PREFIX_BYTES]))
}

/// Returns the IDs of all tasks in a run directory, even if they belong to another node.
///
/// # Errors
/// The directory cannot be read.
pub fn tasks_in(run_dir: &Path) -> Result<Vec<String>, RuntimeError> {
    let tasks = run_dir.join(TASKS_DIR);
    let entries = match fs::read_dir(&tasks) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|source| RuntimeError::file(&tasks, source))?,
    };
    let mut ids: Vec<String> = entries
        .flatten()
        .filter(|e| e.file_type().is_ok_and(|t| t.is_dir()))
        .filter_map(|e| id_of(&e.path()))
        .collect();
    ids.sort();
    Ok(ids)
}

fn id_of(dir: &Path) -> Option<String> {
    let name = dir.file_name()?.to_str()?.to_string();
    if !name.contains(NAME_HASH_MARK) {
        return Some(name);
    }
    read_file::<ExecutorSpec>(&dir.join(SPEC_FILE)).map(|spec| spec.task_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_ids_name_directories() {
        assert_eq!(dir_name("web.instance-1._app.2").expect("plain"), "web.instance-1._app.2");
        let long = "x".repeat(900);
        let name = dir_name(&long).expect("long");
        assert!(name.len() < 200 && name.contains(NAME_HASH_MARK));
        assert_ne!(name, dir_name(&"x".repeat(901)).expect("longer"));
        for bad in ["", ".", "..", ".hidden", "a/b", "../x", "a\0b", "a b", "ü"] {
            assert!(matches!(dir_name(bad), Err(RuntimeError::TaskId(_))), "{bad:?}");
        }
    }
}
