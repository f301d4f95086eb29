//! Follows the tutorial on three hosts, and compares what its commands print with what it shows.

use crate::netns::cluster::Cluster;
use bramble_tests::lab::Host;
use bramble_tests::{BusyboxImage, Node, bramble, e2e, require_btrfs, require_programs};

const TUTORIAL: &str = include_str!("../../../docs/getting-started.md");
/// These only read, so a user would repeat them until the cluster has caught up.
const READS: [&str; 6] = [
    "bramble ps",
    "bramble logs",
    "bramble node",
    "bramble events",
    "bramble doctor",
    "curl -s localhost",
];

#[derive(Debug)]
enum Step {
    Run { host: usize, command: String, shown: Vec<&'static str> },
    SaveProject(&'static str),
    PowerOff,
}

fn steps() -> Vec<Step> {
    let mut steps = Vec::new();
    for part in TUTORIAL.split("```") {
        steps.extend(part.contains("<!-- pi-1 loses power -->").then_some(Step::PowerOff));
        steps.extend(part.strip_prefix("yaml\n").map(Step::SaveProject));
        for line in part.strip_prefix("console\n").unwrap_or_default().lines() {
            match (
                line.strip_prefix("pi-").and_then(|rest| rest.split_once("$ ")),
                steps.last_mut(),
            ) {
                (Some((number, command)), _) => steps.push(Step::Run {
                    host: number.parse::<usize>().unwrap() - 1,
                    command: command.replace("sudo ", ""),
                    shown: Vec::new(),
                }),
                (None, Some(Step::Run { command, .. })) if command.ends_with('\\') => {
                    *command += &format!("\n{line}")
                }
                (None, Some(Step::Run { shown, .. })) => shown.push(line),
                (None, step) => panic!("{line:?} follows {step:?}"),
            }
        }
    }
    steps
}

/// Runs a command on a terminal. Returns whether it succeeded, and the lines that stay on the screen.
fn run(node: &Node, command: &str) -> (bool, Vec<String>) {
    let path =
        format!("{}:{}", bramble().parent().unwrap().display(), std::env::var("PATH").unwrap());
    let script = format!("cd {}; stty cols 120; {command}", node.root().display());
    let mut shell = node.inside("script");
    shell.args(["-qec", &script, "/dev/null"]).env("PATH", path).env("NO_COLOR", "1");
    let output =
        shell.env("BRAMBLE_RUN_DIR", node.run_dir()).env_remove("BRAMBLE_URL").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let lines = text.lines().filter_map(|line| line.rsplit("\x1b[2K").next());
    (output.status.success(), lines.map(String::from).collect())
}

/// Words with a digit vary, and `...` stands for the rest of a line.
fn is_among(shown: &str, printed: &[String]) -> bool {
    let varies = |word: &str| word.contains(|c: char| c.is_ascii_digit());
    let (start, is_cut) = shown.strip_suffix("...").map_or((shown, false), |start| (start, true));
    let expected = Vec::from_iter(start.split_whitespace());
    let matches = |line: &String| {
        let words = Vec::from_iter(line.split_whitespace());
        (words.len() == expected.len() || is_cut && words.len() > expected.len())
            && expected
                .iter()
                .zip(words)
                .all(|(expected, word)| varies(expected) || *expected == word)
    };
    shown == "..." || printed.iter().any(matches)
}

#[e2e(slots = 2, seconds = 50)]
fn the_commands_of_the_tutorial_print_what_it_shows() {
    require_btrfs();
    require_programs(&["script"]);
    let mut cluster =
        Cluster::of((1..=3).map(|number| Host::new(&format!("pi-{number}"), "up")).collect(), 3);
    let (mut is_off, mut pages_after_failure) = (false, 0);
    for step in steps() {
        println!("{step:?}");
        match step {
            Step::SaveProject(text) => {
                std::fs::write(cluster.lab.node(0).root().join("compose.yaml"), text).unwrap();
                cluster.lab.node(0).load(&BusyboxImage::new("busybox", &["sh"]));
            }
            Step::PowerOff => {
                cluster.lab.power_off(0);
                is_off = true;
            }
            Step::Run { host, command, .. } if command == "bramble up" && is_off => {
                cluster.lab.power_on(host)
            }
            Step::Run { host, command, .. } if command == "bramble up" => {
                cluster.lab.start([host]);
                cluster.wait_for("the node", || (cluster.connected(host)? == 1).then_some(()));
            }
            Step::Run { host, command, .. } if command == "bramble up --token TOKEN" => {
                let token = cluster.token();
                cluster.lab.node_mut(host).spawn_with(&["--token", &token]);
                cluster.wait_for("the join", || (cluster.connected(0)? == host + 1).then_some(()));
            }
            Step::Run { host, command, shown } => {
                let attempt = || {
                    let (has_succeeded, printed) = run(cluster.lab.node(host), &command);
                    println!("{}", printed.join("\n"));
                    // `doctor` fails when it has found something.
                    (has_succeeded || command == "bramble doctor")
                        && shown.iter().all(|line| is_among(line, &printed))
                };
                if READS.iter().any(|read| command.starts_with(read)) {
                    cluster.wait_for(&command, || attempt().then_some(()));
                } else {
                    assert!(attempt(), "{command}");
                }
                pages_after_failure += usize::from(is_off && shown == ["Buy milk"]);
            }
        }
    }
    assert_eq!(pages_after_failure, 1, "the tutorial no longer reads its page after the failover");
}
