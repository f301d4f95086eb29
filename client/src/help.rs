//! Groups the commands in `bramble --help`, which clap cannot do by itself.

use clap::Command;

/// The text below the options in `bramble --help`.
pub const EXIT_CODES: &str = "Exit codes: 0 success, 1 rejected or failed, 2 usage error, 3 API unreachable, 4 \
     --wait timed out, 5 --wait stopped at a canary or blue/green deployment that needs \
     `promote` or `withdraw`. `exec` returns the command's exit code.";

/// The commands that act on the local node. The client-only binary does not have them.
pub const NODE_COMMANDS: [&str; 10] = [
    "up",
    "master",
    "agent",
    "cluster",
    "down",
    "reset-identity",
    "recover",
    "uninstall",
    "check-kernel",
    "traffic",
];

/// All visible commands by heading, with the most commonly used first.
pub const GROUPS: [(&str, &str); 6] = [
    (
        "Apps",
        "deploy compose run apps ps logs exec cp inspect scale stop start restart rm pods \
         deployments outdated update rollback promote withdraw versions history",
    ),
    ("Jobs and frameworks", "jobs job frameworks roles"),
    (
        "Cluster",
        "up down status nodes token drain undrain rm-node agents masters network settings os \
         master agent cluster haproxy completion uninstall",
    ),
    ("Images and data", "images load volume kv secret backup backups restore"),
    ("Access", "login logout user ca certificates"),
    (
        "Troubleshooting",
        "why doctor events top traffic check-kernel support-bundle recover reset-identity",
    ),
];

/// Returns each heading with its commands.
pub fn groups(root: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    let find = |name: &str| root.find_subcommand(name).filter(|command| !command.is_hide_set());
    GROUPS
        .into_iter()
        .map(move |(heading, names)| (heading, names.split(' ').filter_map(find).collect()))
}

/// Returns the first line of a command's help.
pub fn summary(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Replaces the flat command list in the help of `root`.
pub fn with_groups(root: Command) -> Command {
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (heading, commands) in groups(&root) {
        template += &format!("\n{heading}:\n");
        for command in commands {
            template += &format!("  {:<16}{}\n", command.get_name(), summary(command));
        }
    }
    template += "\nOptions:\n{options}\n\nRun `bramble COMMAND --help` for details.{after-help}";
    root.help_template(template)
}
