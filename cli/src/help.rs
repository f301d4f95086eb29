//! Groups the commands in `bramble --help`, which clap cannot do by itself.

use clap::Command;

/// All visible commands by heading, with the most commonly used first.
const GROUPS: [(&str, &str); 6] = [
    (
        "Apps",
        "deploy run apps ps logs exec inspect scale stop start restart rm pods deployments \
         rollback promote withdraw versions history",
    ),
    ("Jobs and frameworks", "jobs job frameworks roles"),
    (
        "Cluster",
        "up down status nodes token drain undrain rm-node agents masters network settings os \
         master agent cluster haproxy completion uninstall",
    ),
    ("Images and data", "images load volume kv secret backup restore"),
    ("Access", "login logout user ca certificates"),
    (
        "Troubleshooting",
        "why doctor events top traffic check-kernel support-bundle recover reset-identity",
    ),
];

/// Returns each heading with its commands.
fn groups(root: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    let find = |name: &str| root.find_subcommand(name);
    GROUPS
        .into_iter()
        .map(move |(heading, names)| (heading, names.split(' ').filter_map(find).collect()))
}

fn summary(command: &Command) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;
    use clap::{Arg, CommandFactory};

    fn visible(command: &Command) -> impl Iterator<Item = &Command> {
        command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set() && subcommand.get_name() != "help")
    }

    #[test]
    fn every_command_is_in_one_group() {
        let root = Cli::command();
        let mut grouped: Vec<&str> =
            GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        let mut all: Vec<&str> = visible(&root).map(Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
    }

    fn option_table<'a>(options: impl Iterator<Item = &'a Arg>) -> String {
        let row = |option: &Arg| {
            let short = option.get_short().filter(|_| option.get_long().is_some());
            let short = short.map(|short| format!("-{short}, ")).unwrap_or_default();
            let help = option.get_long_help().or(option.get_help());
            let mut help = help.map(ToString::to_string).unwrap_or_default();
            if let [value] = option.get_default_values()
                && option.get_action().takes_values()
            {
                help += &format!(" [default: {}]", value.display());
            }
            if let Some(variable) = option.get_env() {
                help += &format!(" [env: {}]", variable.display());
            }
            format!("| `{short}{option}` | {} |\n", help.replace('\n', " ").replace('|', "\\|"))
        };
        let rows: String = options.filter(|option| !option.is_hide_set()).map(row).collect();
        if rows.is_empty() {
            rows
        } else {
            format!("\n| Argument | Description |\n|---|---|\n{rows}")
        }
    }

    fn section(command: &Command, path: &str) -> String {
        let about = command.get_long_about().map_or_else(|| summary(command), ToString::to_string);
        let usage = command.clone().render_usage().to_string();
        let examples = command.get_after_help().map(|text| format!("\n{text}\n"));
        let args =
            command.get_arguments().filter(|arg| !arg.is_global_set() && arg.get_id() != "help");
        let mut text = format!(
            "\n### {path}\n\n{about}\n\n```text\n{usage}\n{}```\n",
            examples.unwrap_or_default()
        );
        text += &option_table(args);
        text.extend(
            visible(command).map(|child| section(child, &format!("{path} {}", child.get_name()))),
        );
        text
    }

    #[test]
    fn the_cli_reference_is_current() {
        let mut root = Cli::command();
        root.build();
        let mut page = format!(
            "# CLI reference\n\n<!-- Generated from the source: BRAMBLE_UPDATE_GOLDEN=1 make check -->\n\n{}\n\n## Global options\n{}",
            root.get_after_help().unwrap(),
            option_table(root.get_arguments().filter(|option| option.is_global_set()))
        );
        for (heading, commands) in groups(&root) {
            page += &format!("\n## {heading}\n");
            page.extend(commands.iter().map(|subcommand| {
                section(subcommand, &format!("bramble {}", subcommand.get_name()))
            }));
        }
        bramble_golden::check_generated("docs/reference/cli.md", &page);
    }
}
