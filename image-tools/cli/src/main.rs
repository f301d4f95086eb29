//! `bramble-image`: makes, configures and writes images of nodes.

use anyhow::{Context, Result, bail};
use bramble_disk::board::Board;
use bramble_disk::build::{self, Order};
use bramble_disk::card;
use bramble_disk::format::Format;
use bramble_disk::manifest;
use bramble_disk::progress::Progress;
use bramble_disk::settings::{Settings, read_ca_certificates};
use bramble_disk::vagrant::{self, Provider};
use bramble_lab::command::{self as lab, LabArgs};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Images of bramble nodes: build, configure, flash.
#[derive(Parser)]
#[command(version = option_env!("BRAMBLE_BUILD_VERSION").unwrap_or(env!("CARGO_PKG_VERSION")))]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Build an image, and beside it the update for nodes that run already
    Build(BuildArgs),
    /// Change the settings in an image or on a card
    Configure(ConfigureArgs),
    /// Write an image to a card, verify it, and give it its settings
    Flash(FlashArgs),
    /// Make a Vagrant box of an x86 image
    Box(BoxArgs),
    /// Run the machines of a VagrantConfig.yaml under QEMU, without Vagrant
    Lab(LabArgs),
    /// Print the list of images that Raspberry Pi Imager reads
    Manifest(ManifestArgs),
}

/// Settings of a node; what is not given stays as it is in the image.
#[derive(Args)]
struct SettingsArgs {
    /// Its name [default: bramble- and four digits of its network card's address]
    #[arg(long)]
    hostname: Option<String>,
    /// What `bramble token` prints: the cluster it joins
    #[arg(long)]
    token: Option<String>,
    /// auto, master or agent
    #[arg(long)]
    role: Option<String>,
    /// An attribute that constraints of apps can ask for; may be given again
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    attribute: Vec<(String, String)>,
    /// The wireless network it joins
    #[arg(long, value_name = "NAME")]
    wifi_ssid: Option<String>,
    /// Of that network
    #[arg(long, value_name = "PASSWORD")]
    wifi_password: Option<String>,
    /// Two letters, for example DE
    #[arg(long, value_name = "COUNTRY")]
    wifi_country: Option<String>,
    /// Instead of DHCP, for example 192.168.1.5/24
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    address: Option<String>,
    /// The router, beside `--address`
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<String>,
    /// Name server; may be given again
    #[arg(long, value_name = "ADDRESS")]
    dns: Vec<String>,
    /// A file with a public key that may log in as root; may be given again
    #[arg(long, value_name = "FILE")]
    ssh_key: Vec<PathBuf>,
    /// PEM file with a CA certificate to trust, for example a private registry's; may be repeated,
    /// and replaces the CAs that were configured before
    #[arg(long, value_name = "FILE")]
    ca_cert: Vec<PathBuf>,
    /// Let other machines use its API without being asked who they are
    #[arg(long)]
    open_api: bool,
    /// Any setting of `bramble up`; may be given again
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// The bramble that is asked whether it would take its settings [default: beside this program,
    /// built here, in PATH; where there is none, the node says what it left out]
    #[arg(long, value_name = "FILE", env = "BRAMBLE", hide_env_values = true)]
    bramble: Option<OsString>,
}

#[derive(Args)]
struct ConfigureArgs {
    /// An image, or the disk of a card
    image: PathBuf,
    /// Let it join the cluster that `bramble cluster new NAME` made keys for, unless a --token is
    /// given; it does not found it: that is `flash --cluster`
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    cluster: Option<String>,
    /// Where these keys are
    #[arg(long, value_name = "DIR", default_value = ".", requires = "cluster")]
    keys: PathBuf,
    /// Take a setting out, called as in bramble.toml: hostname, network, network.dns; may be given
    /// again
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Args)]
struct FlashArgs {
    /// An image, plain or packed by xz or gzip
    image: PathBuf,
    /// The whole disk of the card, for example /dev/sdb
    device: PathBuf,
    /// Give it the keys that `bramble cluster new NAME` made; the first card founds the cluster
    #[arg(
        long,
        value_name = "NAME",
        value_parser = NonEmptyStringValueParser::new(),
        conflicts_with = "token"
    )]
    cluster: Option<String>,
    /// Where these keys are
    #[arg(long, value_name = "DIR", default_value = ".", requires = "cluster")]
    keys: PathBuf,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Args)]
struct BoxArgs {
    /// An image made by `build --board x86`
    image: PathBuf,
    /// The box to write
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[arg(long, value_enum, default_value = "libvirt")]
    provider: Provider,
    /// Size of a machine's disk
    #[arg(long, value_parser = size, default_value = "8G")]
    size: u64,
}

#[derive(Args)]
struct ManifestArgs {
    /// Images for the Pi, plain or packed by xz or gzip
    #[arg(required = true)]
    images: Vec<PathBuf>,
    /// Where they will be fetched from
    #[arg(long)]
    url: String,
    /// What to call it
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    release: String,
    /// Day of release [default: today]
    #[arg(long, value_name = "YYYY-MM-DD")]
    date: Option<String>,
    /// They were built with --pi-files for a Pi 5
    #[arg(long)]
    pi_5: bool,
}

#[derive(Args)]
struct BuildArgs {
    /// For which machines
    #[arg(long, value_enum)]
    board: Board,
    /// The image to write
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[arg(long, value_enum, default_value = "raw")]
    format: Format,
    /// The bramble to put into it, statically linked [default: the one cross/build.sh made]
    #[arg(long, value_name = "FILE")]
    bramble: Option<PathBuf>,
    /// The bramble-init to put into it [default: the one cross/build.sh made]
    #[arg(long, value_name = "FILE")]
    init: Option<PathBuf>,
    /// Kernel, modules and firmware as the Pi's makers publish them (for --board pi)
    #[arg(long, value_name = "DIR")]
    pi_files: Option<PathBuf>,
    /// Firmware for the radios of Pis that packages lack, as in the /lib/firmware of a Raspberry Pi OS
    #[arg(long, value_name = "DIR")]
    firmware: Option<PathBuf>,
    /// An archive of an OCI image that nodes have from the beginning; may be given again
    #[arg(long, value_name = "TAR")]
    preload: Vec<PathBuf>,
    /// Size of the disk, for example 4G; nodes use all of the card they are on anyway
    #[arg(long, value_parser = size)]
    size: Option<u64>,
    /// What to call its version [default: bramble's, and a digest of what is in it]
    #[arg(long, value_name = "VERSION")]
    release: Option<String>,
    /// Where packages are kept between builds
    #[arg(long, value_name = "DIR", default_value = "target/images")]
    cache: PathBuf,
    /// Ask for new lists of packages first
    #[arg(long)]
    refresh: bool,
    /// Print a JSON object instead of text
    #[arg(long)]
    json: bool,
}

/// Parse a size: `512M`, `4G`.
fn size(text: &str) -> Result<u64, String> {
    const FORM: &str = "write a number with M or G, for example 4G";
    let text = text.trim_end_matches("iB").trim_end_matches('B');
    let (number, unit) = match text.strip_suffix(['M', 'm']) {
        Some(number) => (number, 1 << 20),
        None => (text.strip_suffix(['G', 'g']).ok_or(FORM)?, 1 << 30),
    };
    let number: u64 = number.parse().map_err(|_| FORM)?;
    number.checked_mul(unit).ok_or_else(|| FORM.into())
}

/// Parse `name=value`.
fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.trim().into(), value.trim().into()))
}

fn main() -> ExitCode {
    // A release has no tables for unwinding: with RUST_BACKTRACE, each error would abort it.
    // SAFETY: there is no other thread yet.
    #[allow(unsafe_code)]
    unsafe {
        std::env::set_var("RUST_LIB_BACKTRACE", "0");
    }
    let Arguments { verb } = Arguments::parse();
    let done = match verb {
        Verb::Build(args) => build(args),
        Verb::Configure(args) => configure(args),
        Verb::Flash(args) => flash(args),
        Verb::Box(args) => make_box(args),
        Verb::Lab(args) => lab::run(args).map_err(Into::into),
        Verb::Manifest(args) => list(args),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bramble-image: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The path of a program that was built from this tree for a board.
fn built(given: Option<PathBuf>, name: &str, board: Board) -> Result<PathBuf> {
    if let Some(path) = given {
        return Ok(path);
    }
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or("target".into(), PathBuf::from);
    let paths = board.targets().map(|triple| target.join(triple).join("release").join(name));
    let made = |path: &&PathBuf| path.metadata().and_then(|about| about.modified()).ok();
    let newest = paths.iter().filter(|path| made(path).is_some()).max_by_key(made);
    let Some(path) = newest else {
        let (flag, cpu) = (name.trim_start_matches("bramble-"), board.cpu());
        bail!(
            "there is no {}; build it with `make cross TARGET={cpu}`, or give --{flag}",
            paths[0].display()
        );
    };
    Ok(path.clone())
}

fn build(args: BuildArgs) -> Result<()> {
    let order = Order {
        board: args.board,
        bramble: built(args.bramble, "bramble", args.board)?,
        init: built(args.init, "bramble-init", args.board)?,
        output: args.output,
        format: args.format,
        cache: args.cache,
        pi_files: args.pi_files,
        firmware: args.firmware,
        preload: args.preload,
        size: args.size,
        release: args.release,
        refresh: args.refresh,
    };
    let built = build::build(&order, &Progress::steps(build::STEPS))?;
    let bytes = |path: &Path| path.metadata().map(|found| found.len()).context("reading its size");
    if args.json {
        let packages: serde_json::Map<_, _> = built
            .packages
            .iter()
            .map(|(name, version)| (name.clone(), version.clone().into()))
            .collect();
        let told = serde_json::json!({
            "image": built.image, "update": built.update, "version": built.version,
            "board": order.board.name(), "diskBytes": built.bytes,
            "slotBytes": built.slot_bytes, "updateBytes": bytes(&built.update)?, "packages": packages, "notes": built.notes,
        });
        println!("{told}");
    } else {
        println!("{}: bramble {} for {}", built.image.display(), built.version, order.board.name());
        println!("{}: the same for `bramble os update`", built.update.display());
        tell(&built.notes);
    }
    Ok(())
}

impl SettingsArgs {
    fn order(self, cluster: Option<String>, keys: PathBuf) -> Result<card::Order> {
        let bramble = self.bramble.clone().map(PathBuf::from);
        Ok(card::Order { settings: self.read()?, cluster, keys, bramble })
    }

    fn read(self) -> Result<Settings> {
        let mut ssh_keys = Vec::new();
        for path in &self.ssh_key {
            let text = std::fs::read_to_string(path)
                .with_context(|| format!("reading {}", path.display()))?;
            let keys = text.lines().map(str::trim).filter(|line| !line.is_empty());
            let known = ssh_keys.len();
            ssh_keys.extend(keys.map(String::from));
            if ssh_keys.len() == known {
                bail!(
                    "{} holds no key; give a public one, such as ~/.ssh/id_ed25519.pub",
                    path.display()
                );
            }
        }
        let ca_certificates = self.ca_cert.iter().map(|path| read_ca_certificates(path));
        let ca_certificates = ca_certificates.collect::<Result<_, _>>()?;
        let mut bramble = self.set;
        if self.open_api {
            bramble.push(("open-api".into(), "true".into()));
        }
        Ok(Settings {
            hostname: self.hostname,
            cluster: None,
            token: self.token,
            role: self.role,
            attributes: self.attribute,
            wifi_ssid: self.wifi_ssid,
            wifi_password: self.wifi_password,
            wifi_country: self.wifi_country,
            address: self.address,
            gateway: self.gateway,
            dns: self.dns,
            ssh_keys,
            ca_certificates,
            bramble,
            unset: Vec::new(),
        })
    }
}

fn configure(args: ConfigureArgs) -> Result<()> {
    let mut order = args.settings.order(args.cluster, args.keys)?;
    order.settings.unset = args.unset;
    tell(&card::configure(&args.image, order)?);
    Ok(())
}

fn flash(args: FlashArgs) -> Result<()> {
    let order = args.settings.order(args.cluster, args.keys)?;
    tell(&card::flash(&args.image, &args.device, order)?);
    Ok(())
}

fn tell(lines: &[String]) {
    for line in lines {
        println!("{line}");
    }
}

fn make_box(args: BoxArgs) -> Result<()> {
    vagrant::make(&args.image, args.provider, args.size, &args.output)?;
    println!("{}: vagrant box add --name bramble {}", args.output.display(), args.output.display());
    Ok(())
}

fn list(args: ManifestArgs) -> Result<()> {
    // In UTC, from the machine's clock.
    let form = time::macros::format_description!("[year]-[month]-[day]");
    let date = match args.date {
        None => time::OffsetDateTime::now_utc().date(),
        Some(text) => time::Date::parse(&text, &form)
            .ok()
            .with_context(|| format!("--date is {text:?}; write a day, for example 2026-11-28"))?,
    };
    let date = date.format(&form)?;
    if !args.url.contains("://") {
        bail!(
            "--url is {:?}; write where they will be, for example https://example.org/images",
            args.url
        );
    }
    let (url, version) = (args.url.as_str(), args.release.as_str());
    let about = manifest::About { url, version, date: &date, pi_5: args.pi_5 };
    let list = manifest::make(&args.images, &about)?;
    println!("{}", serde_json::to_string_pretty(&list)?);
    Ok(())
}
