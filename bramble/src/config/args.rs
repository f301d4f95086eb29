//! The flags of the commands that run a node.

use bramble_protocol::settings::{self, Declaration, Flag, Scope};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches};
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Args, Debug, Default)]
pub struct NodeArgs {
    #[command(flatten)]
    pub(super) flags: SettingFlags,
    /// TOML config file [default: /etc/bramble/bramble.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "BRAMBLE_CONFIG")]
    pub(super) config: Option<PathBuf>,
    /// Print every setting with its value and origin, then exit
    #[arg(long)]
    pub print_config: bool,
}

/// The values that flags give, by setting.
#[derive(Debug, Default)]
pub(super) struct SettingFlags(pub BTreeMap<&'static str, String>);

fn flag(setting: &Declaration) -> Option<Arg> {
    let help = setting.help().trim_end_matches('.').to_string();
    let arg = Arg::new(setting.name).long(setting.name).action(ArgAction::Set);
    Some(match setting.flag {
        Flag::Value(name) if setting.default.is_empty() => arg.value_name(name).help(help),
        Flag::Value(name) => {
            arg.value_name(name).help(format!("{help} [default: {}]", setting.default))
        }
        Flag::Switch => arg.num_args(0).default_missing_value("true").help(help),
        Flag::Negated => arg
            .long(format!("no-{}", setting.name))
            .num_args(0)
            .default_missing_value("false")
            .help(format!(
                "Turns off `{}`, which {}{}",
                setting.name,
                help[..1].to_lowercase(),
                &help[1..]
            )),
        Flag::KeyOnly | Flag::Absent => return None,
    })
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(settings::of_nodes().filter_map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let value = |name| Some((name, matches.try_get_one::<String>(name).ok()??.clone()));
        Ok(Self(settings::of_nodes().filter_map(|setting| value(setting.name)).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

/// Hides runtime-only settings from the help of commands that do not run a node. The flags are
/// still accepted, so the same flags work with every command.
pub fn hide_runtime_flags(arg: Arg) -> Arg {
    let is_hidden = settings::of_nodes()
        .any(|setting| arg.get_id() == setting.name && setting.scope != Scope::Location);
    arg.hide(is_hidden)
}
