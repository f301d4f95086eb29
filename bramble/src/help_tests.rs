//! Checks the help of the complete binary, and generates the CLI reference from it.

use crate::root;
use bramble_client::commands::ClientCommand;
use bramble_client::grammar::spellings::SPELLINGS;
use bramble_client::help::{GROUPS, NODE_COMMANDS, groups, summary};
use clap::{Arg, Command, Subcommand};

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set() && subcommand.get_name() != "help")
}

#[test]
fn every_command_is_in_one_group() {
    let root = root();
    let mut grouped: Vec<&str> = GROUPS
        .iter()
        .flat_map(|(_, common, others)| common.split_whitespace().chain(others.split_whitespace()))
        .collect();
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
    if rows.is_empty() { rows } else { format!("\n| Argument | Description |\n|---|---|\n{rows}") }
}

fn section(command: &Command, path: &str) -> String {
    let about = command.get_long_about().map_or_else(|| summary(command), ToString::to_string);
    let usage = command.clone().render_usage().to_string();
    let examples = command.get_after_help().map(|text| format!("\n{text}\n"));
    let args = command.get_arguments().filter(|arg| !arg.is_global_set() && arg.get_id() != "help");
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
    let mut root = root();
    root.build();
    let mut page = format!(
        "# CLI reference\n\n<!-- Generated from the source: BRAMBLE_UPDATE_GOLDEN=1 make check -->\n\n{}\n\n## Global options\n{}",
        root.get_after_help().unwrap(),
        option_table(root.get_arguments().filter(|option| option.is_global_set()))
    );
    for (heading, commands) in groups(&root, true) {
        page += &format!("\n## {heading}\n");
        page.extend(
            commands.iter().map(|subcommand| {
                section(subcommand, &format!("bramble {}", subcommand.get_name()))
            }),
        );
    }
    page += "\n## Other spellings\n\n`list` and `remove` stand for `ls` and `rm`. Docker's short forms also work:\n\n| Spelling | Runs |\n|---|---|\n";
    page.extend(SPELLINGS.iter().map(|(other, current)| format!("| `{other}` | `{current}` |\n")));
    bramble_golden::check_generated("docs/reference/cli.md", &page);
}

#[test]
fn the_client_knows_every_node_command() {
    let root = root();
    let is_for_nodes = |name: &&str| {
        !matches!(*name, "completion" | "commands" | "restore")
            && !ClientCommand::has_subcommand(name)
    };
    let names: Vec<&str> = visible(&root).map(Command::get_name).filter(is_for_nodes).collect();
    assert_eq!(names, NODE_COMMANDS);
}
