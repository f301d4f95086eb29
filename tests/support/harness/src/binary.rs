//! Finds the binary under test, the binaries of earlier releases, and the files of the tests.

use bramble_skip::skip;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

static BUILT: OnceLock<PathBuf> = OnceLock::new();

/// Records the binary that cargo built together with the tests.
pub(crate) fn set_built(path: &Path) {
    BUILT.get_or_init(|| path.into());
}

/// Returns `BRAMBLE_BIN`, or the binary that cargo built together with the tests.
pub fn bramble() -> PathBuf {
    let built = || BUILT.get().expect("the runner knows the binary").clone();
    std::env::var_os("BRAMBLE_BIN").map_or_else(built, PathBuf::from)
}

/// Returns cargo's target directory.
pub(crate) fn target_dir() -> &'static Path {
    let built = BUILT.get().expect("the runner knows the binary");
    built.ancestors().nth(2).expect("binaries are in target/<profile>")
}

/// Returns the absolute path of a file or directory in the repository.
pub fn repository_path(path: &str) -> PathBuf {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3);
    top.expect("this crate is in tests/support").join(path)
}

/// Returns the binary that `cross/previous.sh` built, or skips the test if there is none.
pub fn previous_release() -> PathBuf {
    let path = target_dir().join("releases/previous");
    if !path.exists() {
        skip("needs the release that `cross/previous.sh` builds");
    }
    path
}
