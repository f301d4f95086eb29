//! Arguments and output of `bramble-image lab`.

use super::accel::AccelMode;
use super::error::LabError;
use super::{config, destroy, ssh, status, up};
use clap::{Args, Subcommand};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default lab directory, next to the config file.
const DIRECTORY: &str = ".bramble-lab";

#[derive(Args)]
pub struct LabArgs {
    #[command(subcommand)]
    verb: LabCommand,
}

#[derive(Subcommand)]
enum LabCommand {
    /// Start machines and wait until they respond
    ///
    /// Requires root to create the lab network. Machines that fail to start, or are interrupted
    /// before they can join existing ones, are rolled back. Machines that time out keep running so
    /// that you can inspect them.
    Up(UpArgs),
    /// Show each machine's address, state and API status
    Status(StatusArgs),
    /// Log in to a machine as root, or run a command on it
    Ssh(SshArgs),
    /// Remove machines and their disks; removing the last machine removes the lab
    Destroy(DestroyArgs),
}

#[derive(Args)]
struct DestroyArgs {
    #[command(flatten)]
    which: SelectionArgs,
    /// Remove masters even if the cluster loses quorum
    #[arg(long)]
    force: bool,
}

#[derive(Args)]
struct SshArgs {
    #[command(flatten)]
    lab: LocationArgs,
    name: String,
    /// Command line for the remote shell [default: an interactive shell]
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

#[derive(Args)]
struct SelectionArgs {
    /// Machine names [default: all]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    lab: LocationArgs,
}

#[derive(Args)]
struct LocationArgs {
    /// Read the machine definitions from this file
    #[arg(
        long,
        value_name = "FILE",
        env = "VAGRANT_CONFIG",
        hide_env_values = true,
        default_value = "VagrantConfig.yaml"
    )]
    config: PathBuf,
    /// Store the lab in this directory [default: .bramble-lab next to the config file]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Args)]
struct UpArgs {
    #[command(flatten)]
    which: SelectionArgs,
    /// Create new machines from this `build --board x86` image [default: the lab's latest image]
    #[arg(long, value_name = "FILE")]
    image: Option<PathBuf>,
    /// Select the QEMU accelerator
    #[arg(
        long,
        value_enum,
        default_value = "auto",
        env = "BRAMBLE_LAB_ACCEL",
        hide_env_values = true
    )]
    accel: AccelMode,
    /// Wait this long for machines to respond; 0 disables waiting
    #[arg(long, value_name = "SECONDS", default_value = "300")]
    wait: u64,
    /// Create the lab's keys with this bramble binary [default: next to bramble-image, the local
    /// build, or in PATH]
    #[arg(long, value_name = "FILE", env = "BRAMBLE", hide_env_values = true)]
    bramble: Option<OsString>,
}

#[derive(Args)]
struct StatusArgs {
    #[command(flatten)]
    which: SelectionArgs,
    /// Print a JSON array instead of text
    #[arg(long)]
    json: bool,
}

impl LocationArgs {
    fn directory(&self) -> PathBuf {
        let default_dir = self.config.parent().unwrap_or(Path::new("")).join(DIRECTORY);
        self.dir.clone().unwrap_or(default_dir)
    }
}

/// Runs a lab subcommand.
///
/// # Errors
/// See [`up::up`], [`status::collect`], [`destroy::destroy`].
pub fn run(args: LabArgs) -> Result<(), LabError> {
    match args.verb {
        LabCommand::Up(args) => up::up(&up::UpOptions {
            directory: args.which.lab.directory(),
            config: args.which.lab.config,
            names: args.which.names,
            image: args.image,
            bramble: args.bramble.map(PathBuf::from),
            accel: args.accel,
            timeout: Duration::from_secs(args.wait),
        }),
        LabCommand::Status(args) => print_status(&args),
        LabCommand::Ssh(args) => ssh::log_in(&args.lab.directory(), &args.name, &args.command),
        LabCommand::Destroy(args) => {
            let directory = args.which.lab.directory();
            let destroyed = destroy::destroy(&directory, &args.which.names, args.force)?;
            for name in &destroyed.machines {
                println!("{name}: removed");
            }
            match (destroyed.lab, destroyed.machines.is_empty()) {
                (true, _) => println!("Lab removed."),
                (false, true) => println!("No lab found in {}.", directory.display()),
                (false, false) if destroyed.leaderless => println!(
                    "No master is left, and the remaining nodes cannot join a new one. Run \
                     `lab destroy` to remove them too."
                ),
                (false, false) => println!(
                    "The cluster still lists the removed nodes as unreachable. To remove \
                     them permanently, run `bramble node rm NAME --yes` on a remaining \
                     machine (`lab ssh`)."
                ),
            }
            Ok(())
        }
    }
}

fn print_status(args: &StatusArgs) -> Result<(), LabError> {
    let lab = &args.which.lab;
    // Show existing machines even if the config file is missing.
    let configured = if lab.config.exists() || !lab.directory().exists() {
        config::read(&lab.config)?
    } else {
        Vec::new()
    };
    let rows = status::collect(&lab.directory(), &configured, &args.which.names)?;
    if args.json {
        println!("{}", serde_json::json!(rows));
    } else {
        print!("{}", status::table(&rows));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        lab: LabArgs,
    }

    #[test]
    fn machine_names_and_options_parse_in_any_order() {
        let line = |command_line: &str| {
            let command_line = format!("lab {command_line}");
            Line::try_parse_from(command_line.split(' ')).map(|line| line.lab.verb)
        };
        let Ok(LabCommand::Up(args)) =
            line("up m1 --image x.img a1 --config some/f.yaml --accel tcg")
        else {
            panic!("no up")
        };
        assert_eq!(args.which.names, ["m1", "a1"]);
        assert_eq!(args.which.lab.directory(), Path::new("some/.bramble-lab"));
        assert_eq!((args.accel, args.wait), (AccelMode::Tcg, 300));
        let Ok(LabCommand::Destroy(args)) = line("destroy --dir /lab") else {
            panic!("no destroy")
        };
        assert_eq!(
            (args.which.lab.directory().to_str(), args.which.names.len()),
            (Some("/lab"), 0)
        );
        assert!(!args.force);
        let Ok(LabCommand::Ssh(args)) = line("ssh --dir /lab m1 bramble ps --json") else {
            panic!("no ssh")
        };
        assert_eq!(
            (args.name.as_str(), args.command.join(" ")),
            ("m1", "bramble ps --json".into())
        );
        assert!(matches!(
            line("status --json"),
            Ok(LabCommand::Status(StatusArgs { json: true, .. }))
        ));
        assert!(line("up --accel fast").is_err() && line("reload").is_err());
    }
}
