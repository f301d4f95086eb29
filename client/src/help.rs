//! Groups the commands in `bramble --help`, which clap cannot do by itself.

use clap::Command;

const FOOTER: &str = "Most objects have ls, inspect, create and rm. See `bramble COMMAND --help`.\n\
    `bramble commands` lists all commands, the global options and the exit codes.";

/// The text below the options in `bramble commands`.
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

/// All commands by heading: those that `bramble --help` shows, and those that only `bramble commands` shows.
pub const GROUPS: [(&str, &str, &str); 4] = [
    ("Everyday", "deploy compose run ps logs exec scale stop start restart rm why", "cp inspect"),
    (
        "Objects",
        "app job node image volume network secret user backup",
        "pod deployment framework role grant registry middleware certificate kv",
    ),
    (
        "Cluster",
        "up down status doctor settings login",
        "logout token key ca restore os master agent cluster haproxy completion version commands uninstall",
    ),
    (
        "Troubleshooting",
        "",
        "events notification top traffic check-kernel support-bundle recover reset-identity",
    ),
];

/// Returns each heading with its common commands, or with all.
pub fn groups(root: &Command, all: bool) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    let find = |name: &str| root.find_subcommand(name).filter(|command| !command.is_hide_set());
    let groups = GROUPS.into_iter().map(move |(heading, common, others)| {
        let names = common.split(' ').chain(others.split(' ').filter(|_| all));
        (heading, names.filter_map(find).collect::<Vec<_>>())
    });
    groups.filter(|(_, commands)| !commands.is_empty())
}

/// Returns the first line of a command's help.
pub fn summary(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn list(root: &Command, all: bool) -> String {
    let width = if all { 16 } else { 10 };
    let mut text = String::new();
    for (heading, commands) in groups(root, all) {
        text += &format!("\n{heading}:\n");
        for command in commands {
            text += &format!("  {:<width$}{}\n", command.get_name(), summary(command));
        }
    }
    text
}

/// Replaces the flat command list in the help of `root`.
pub fn with_groups(root: Command) -> Command {
    let template =
        format!("{{about}}\n\n{{usage-heading}} {{usage}}\n{}\n{FOOTER}", list(&root, false));
    root.help_template(template)
}

/// `bramble commands`.
pub fn print_all(root: Command) -> anyhow::Result<u8> {
    let template = format!(
        "{{usage-heading}} {{usage}}\n{}\nOptions:\n{{options}}{{after-help}}",
        list(&root, true)
    );
    crate::output::print(&root.help_template(template).render_help().to_string()).map(|()| 0)
}
