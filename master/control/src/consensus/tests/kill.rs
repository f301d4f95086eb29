//! Tests durability by killing a real process while it writes.

use super::*;
use std::io::{BufRead, BufReader};
use std::process::{Command as Process, Stdio};

const DIR_VARIABLE: &str = "BRAMBLE_TEST_KILLED_IN";
const ACKNOWLEDGED: &str = "acknowledged ";

/// The work of the child process, which the test kills.
async fn write_forever(dir: &Path) {
    let mut config = config(dir, 1);
    config.snapshot_every = 40;
    let (voter, store) = single(config).await;
    let from = names(&store).len();
    for n in from..usize::MAX {
        propose(&voter, put(&format!("{n:06}"), 200)).await.expect("commits");
        println!("{ACKNOWLEDGED}{n}");
    }
}

#[tokio::test]
async fn a_killed_process_loses_nothing_acknowledged() {
    if let Some(dir) = std::env::var_os(DIR_VARIABLE) {
        return write_forever(Path::new(&dir)).await;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let mut last = 0;
    for lines in [1, 37, 120] {
        let mut child = Process::new(std::env::current_exe().expect("this test"))
            .arg("consensus::tests::kill::a_killed_process_loses_nothing_acknowledged")
            .args(["--exact", "--nocapture"])
            .env(DIR_VARIABLE, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        let output = BufReader::new(child.stdout.take().expect("piped"));
        let mut numbers = output
            .lines()
            .map_while(Result::ok)
            .filter_map(|line| line.split(ACKNOWLEDGED).nth(1)?.trim().parse::<usize>().ok());
        // The pipe stays open, so that the child is still writing when it is killed.
        last = numbers.by_ref().take(lines).last().expect("acknowledged something");
        child.kill().expect("kills");
        child.wait().expect("the process exits");
    }
    let (voter, store) = single(config(dir.path(), 1)).await;
    let stored_names = names(&store);
    assert!(stored_names.len() > last, "{} of {last}", stored_names.len());
    let expected: Vec<_> = (0..stored_names.len()).map(|n| format!("{n:06}")).collect();
    assert_eq!(stored_names, expected);
    voter.shutdown().await;
}
