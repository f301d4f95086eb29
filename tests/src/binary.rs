//! Finds the binary under test.

use std::path::PathBuf;

/// `BRAMBLE_BIN`, or the debug binary beside this test's own.
pub fn bramble() -> PathBuf {
    if let Ok(configured) = std::env::var("BRAMBLE_BIN") {
        return PathBuf::from(configured);
    }
    let test_exe = std::env::current_exe().expect("a test knows its own path");
    let profile = test_exe.ancestors().nth(2).expect("test binaries are in target/<profile>/deps");
    let path = profile.join("bramble");
    assert!(path.exists(), "{} is missing: `make test` builds it first", path.display());
    path
}

/// The previous release (`BRAMBLE_PREVIOUS`, which `make test` sets if git has it).
pub fn previous() -> Option<PathBuf> {
    let configured = std::env::var_os("BRAMBLE_PREVIOUS").filter(|path| !path.is_empty())?;
    let path = PathBuf::from(configured);
    assert!(path.exists(), "BRAMBLE_PREVIOUS is {}, which is missing", path.display());
    Some(path)
}
