//! The simulation's planted bugs are patches of the real code, which `tests/simulation/planted.sh`
//! builds: they must still apply, also after a change of comments.

use crate::offending;
use std::path::Path;
use std::process::Command;

#[test]
fn planted_bugs_still_apply() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let entries = std::fs::read_dir(top.join("tests/simulation/planted")).expect("listed");
    let patches: Vec<_> = entries.map(|entry| entry.expect("read").path()).collect();
    assert!(!patches.is_empty(), "no planted bug was found");
    let mut violations = Vec::new();
    for patch in patches {
        let check = Command::new("git")
            .args(["apply", "--check", "-C1"])
            .arg(&patch)
            .current_dir(&top)
            .output()
            .expect("git runs");
        if !check.status.success() {
            let why = String::from_utf8_lossy(&check.stderr);
            violations.push(format!("{}: {}", patch.display(), why.trim()));
        }
    }
    offending("planted bugs that do not apply any more", violations);
}
