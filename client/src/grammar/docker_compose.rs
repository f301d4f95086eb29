//! The subcommands and flags of Docker Compose that bramble does not implement, with their replacements.

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

const SUBCOMMANDS: &[(&str, &str)] = &[
    ("attach", "Use `bramble compose logs -f` or `bramble compose exec SERVICE sh`"),
    ("bridge", "Use `bramble deploy --dry-run --json` for the translated definitions"),
    ("commit export", "Use `bramble compose cp SERVICE:/PATH -` for an archive of its files"),
    ("events", "Use `bramble events`"),
    (
        "kill",
        "Use `bramble compose stop`, or send a signal with `bramble compose exec SERVICE kill -HUP 1`",
    ),
    ("pause", "Use `bramble compose stop`"),
    ("unpause", "Use `bramble compose start`"),
    ("publish push", "Use Docker itself. `bramble compose build` needs no registry"),
    ("scale", "Use `bramble compose up -d --scale web=3`"),
    ("stats", "Use `bramble top`"),
    ("top", "Use `bramble compose exec SERVICE ps`"),
    ("volumes", "Use `bramble volume ls`"),
    ("wait", "Use `bramble compose run --rm SERVICE`, which returns its exit code"),
    ("watch", "Run `bramble compose up -d --build` after a change"),
];

/// A subcommand, its flags and their replacement. A flag that takes a value ends with `=`. Flags without a
/// replacement are accepted, because bramble behaves that way or they only affect the progress display.
const FLAGS: &[(&str, &str, Option<&str>)] = &[
    ("", "--all-resources --compatibility --parallel=", None),
    ("up", "--no-color --quiet-build --menu --attach-dependencies", None),
    (
        "up",
        "--abort-on-container-exit --abort-on-container-failure --exit-code-from=",
        Some("Use `bramble compose run --rm SERVICE`, which returns its exit code"),
    ),
    (
        "up",
        "--attach= --no-attach= --no-log-prefix --timestamps",
        Some("Add -d, and then run `bramble compose logs -f SERVICE`"),
    ),
    ("up", "--always-recreate-deps", Some("Use --force-recreate")),
    (
        "up",
        "-V,--renew-anon-volumes",
        Some("Run `bramble compose rm --stop --volumes SERVICE` first"),
    ),
    ("up", "-w,--watch", Some("Run `bramble compose up -d --build` after a change")),
    ("down", "--rmi=", Some("Run `bramble image prune` afterwards")),
    ("ps", "--orphans", None),
    ("logs", "--index=", Some("Pass the container's name to `bramble logs NAME`")),
    ("logs", "--until=", Some("Use --since with --timestamps")),
    ("start", "--wait --wait-timeout=", Some("Use `bramble compose up --no-recreate --wait`")),
    ("restart", "--no-deps", None),
    ("pull", "--ignore-buildable", None),
    (
        "pull",
        "--include-deps --policy=",
        Some("Name the services to pull. `bramble compose up` pulls the missing images"),
    ),
    (
        "exec",
        "-d,--detach",
        Some("Start the command in the background with sh -c 'COMMAND >/dev/null 2>&1 &'"),
    ),
    ("exec", "--privileged", Some("Set privileged in the service")),
    ("run", "-q,--quiet --quiet-build --quiet-pull", None),
    (
        "run",
        "--cap-add= --cap-drop= --env-from-file= -l,--label= -v,--volume=",
        Some("Set it in a further Compose file, and add that with -f"),
    ),
    (
        "run",
        "-d,--detach --name= -p,--publish= -P,--service-ports --use-aliases",
        Some("Use `bramble compose up -d SERVICE`"),
    ),
    ("run", "--pull=", Some("Run `bramble compose pull SERVICE` first")),
    ("cp", "--all --index=", Some("Pass each container's name to `bramble cp FILE NAME:PATH`")),
    (
        "cp",
        "-a,--archive -L,--follow-link",
        Some("Pipe an archive through `bramble compose exec -T SERVICE tar`"),
    ),
    ("config", "-o,--output=", Some("Redirect the output to a file")),
    (
        "config",
        "--hash= --lock-image-digests --resolve-image-digests",
        Some("Use `bramble compose up --dry-run`, which shows changes and digests"),
    ),
    (
        "config",
        "--environment --variables --no-interpolate --no-env-resolution --profiles",
        Some("Use `bramble compose save DIRECTORY`, which writes the files and their variables"),
    ),
    (
        "config",
        "--networks --models --no-consistency --no-normalize --no-path-resolution",
        Some("Read the JSON that `bramble compose config` prints"),
    ),
    ("ls", "--filter=", Some("Filter the output of --json")),
    (
        "build",
        "--builder= --check -m,--memory= --print --provenance= --push --sbom= --ssh=",
        Some("Build with Docker itself, and pipe docker save into `bramble image load`"),
    ),
    ("build", "--with-dependencies", Some("Name the services to build, or none for all")),
    ("images", "--format= -q,--quiet", Some("Use --json")),
    ("version", "-f,--format=", Some("Use `bramble version --json`")),
];

/// Docker Compose has this flag everywhere.
const DRY_RUN: (&str, Option<&str>) =
    ("--dry-run", Some("Only deployments have it, as in `bramble compose up --dry-run`"));

fn flags_of(subcommand: &str) -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    let own = FLAGS.iter().filter(move |(name, ..)| *name == subcommand);
    own.flat_map(|(_, flags, replacement)| flags.split(' ').map(|flag| (flag, *replacement)))
        .chain([DRY_RUN])
}

fn long(flag: &'static str) -> &'static str {
    flag.split_once("--").unwrap_or_default().1.trim_end_matches('=')
}

fn with_flags(mut command: Command, name: &str) -> Command {
    for (flag, _) in flags_of(name) {
        if command.get_arguments().all(|own| own.get_long() != Some(long(flag))) {
            let action = if flag.ends_with('=') { ArgAction::Append } else { ArgAction::SetTrue };
            let short = flag.chars().nth(1).filter(|letter| *letter != '-');
            command =
                command.arg(Arg::new(flag).long(long(flag)).short(short).action(action).hide(true));
        }
    }
    command
}

/// Lets `bramble compose` parse them.
pub(super) fn extend(compose: Command) -> Command {
    let compose = with_flags(compose, "").mut_subcommands(|command| {
        let name = command.get_name().to_string();
        with_flags(command, &name)
    });
    let rest = Arg::new("arguments").num_args(0..).allow_hyphen_values(true);
    let names = SUBCOMMANDS.iter().flat_map(|(names, _)| names.split(' '));
    compose.subcommands(
        names.map(|name| Command::new(name).hide(true).disable_help_flag(true).arg(&rest)),
    )
}

/// Returns the error for a command line that uses one of them.
pub(super) fn refusal(root: &ArgMatches) -> Option<String> {
    let compose = root.subcommand_matches("compose")?;
    let (name, own) = compose.subcommand()?;
    if let Some((_, replacement)) =
        SUBCOMMANDS.iter().find(|(names, _)| names.split(' ').any(|other| other == name))
    {
        return Some(format!("compose {name} is not supported. {replacement}\n"));
    }
    [("", compose), (name, own)].into_iter().find_map(|(name, matches)| {
        let is_set = |flag: &str| {
            matches.ids().any(|id| id == flag)
                && matches.value_source(flag) == Some(ValueSource::CommandLine)
        };
        flags_of(name).filter(|(flag, _)| is_set(flag)).find_map(|(flag, replacement)| {
            Some(format!("--{} is not supported. {}\n", long(flag), replacement?))
        })
    })
}
