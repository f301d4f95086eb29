//! The data that tasks keep in host paths and plain volumes, and whether one has started without it.

use crate::volumes::VolumeDisk;
use bramble_core::model::{AppId, Assignment, Volume};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const DATA_FILE: &str = "rows";
const PATH_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Observations {
    /// The apps that have written data, and whose user has not given it up.
    pub with_data: BTreeSet<AppId>,
    pub violation: Option<String>,
}

/// One agent's disk. All share their observations.
#[derive(Clone)]
pub struct DataDisk {
    pub volumes: Arc<VolumeDisk>,
    observations: Arc<Mutex<Observations>>,
}

impl DataDisk {
    pub fn new(node_index: usize, observations: &Arc<Mutex<Observations>>) -> Self {
        Self { volumes: Arc::new(VolumeDisk::new(node_index)), observations: observations.clone() }
    }

    pub fn observations(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock()
    }

    pub fn host_path(&self, path: &str) -> PathBuf {
        self.volumes.root().join(format!("host{path}"))
    }

    /// Waits for the paths that must not be created, like the real driver.
    pub async fn wait_for_paths(&self, task: &Assignment) {
        while task.spec.required_paths.iter().any(|path| !self.host_path(path).exists()) {
            tokio::time::sleep(PATH_POLL_INTERVAL).await;
        }
    }

    /// Lets a new task look for its data, and write it.
    pub fn start(&self, task: &Assignment, volumes: impl Iterator<Item = PathBuf>) {
        let paths = task.spec.volumes.iter().filter_map(|volume| match volume {
            Volume::Host { host_path, .. } => Some(self.host_path(host_path)),
            _ => None,
        });
        paths.chain(volumes).for_each(|directory| self.open(task, &directory));
    }

    fn open(&self, task: &Assignment, directory: &Path) {
        let (file, mut observations) = (directory.join(DATA_FILE), self.observations());
        if !file.exists() && observations.with_data.contains(&task.app_id) {
            let violation = format!("{} starts on the empty {}", task.task_id, directory.display());
            observations.violation.get_or_insert(violation);
        }
        std::fs::create_dir_all(directory).expect("the directory can be created");
        std::fs::write(file, task.app_id.as_str()).expect("the data can be written");
    }
}
