//! `bramble-image`: builds, configures and flashes node images.

use anyhow::{Context, Result, bail};
use bramble_disk::board::Board;
use bramble_disk::build::{self, BuildOptions};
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

/// Build, configure and flash bramble node images
#[derive(Parser)]
#[command(version = option_env!("BRAMBLE_BUILD_VERSION").unwrap_or(env!("CARGO_PKG_VERSION")))]
struct Arguments {
    #[command(subcommand)]
    verb: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Build a node image and the matching update file for running nodes
    Build(BuildArgs),
    /// Change the settings in an image or on an SD card
    Configure(ConfigureArgs),
    /// Write an image to an SD card, verify it and apply settings
    Flash(FlashArgs),
    /// Create a Vagrant box from an x86 image
    Box(BoxArgs),
    /// Run the VMs in a VagrantConfig.yaml with QEMU, without Vagrant
    Lab(LabArgs),
    /// Print an image manifest for Raspberry Pi Imager
    Manifest(ManifestArgs),
}

/// Node settings. Omitted settings keep their value in the image.
#[derive(Args)]
struct SettingsArgs {
    /// Set the hostname [default: bramble- and the last four digits of the MAC address]
    #[arg(long)]
    hostname: Option<String>,
    /// Join the cluster with this token, as printed by `bramble token`
    #[arg(long)]
    token: Option<String>,
    /// Set the node's role: auto, master or agent
    #[arg(long)]
    role: Option<String>,
    /// Set an attribute for placement constraints (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    attribute: Vec<(String, String)>,
    /// Connect to this Wi-Fi network
    #[arg(long, value_name = "NAME")]
    wifi_ssid: Option<String>,
    /// Set the Wi-Fi password
    #[arg(long, value_name = "PASSWORD")]
    wifi_password: Option<String>,
    /// Set the two-letter Wi-Fi country code, for example DE
    #[arg(long, value_name = "COUNTRY")]
    wifi_country: Option<String>,
    /// Use a static address instead of DHCP, for example 192.168.1.5/24
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    address: Option<String>,
    /// Set the default gateway for `--address`
    #[arg(long, value_name = "ADDRESS")]
    gateway: Option<String>,
    /// Use this DNS server (repeatable)
    #[arg(long, value_name = "ADDRESS")]
    dns: Vec<String>,
    /// Use this NTP server (repeatable)
    #[arg(long, value_name = "HOST")]
    ntp: Vec<String>,
    /// Allow root login with the SSH public keys in this file (repeatable)
    #[arg(long, value_name = "FILE")]
    ssh_key: Vec<PathBuf>,
    /// Trust the CA in this PEM file, for example a private registry's (repeatable; replaces
    /// previously configured CAs)
    #[arg(long, value_name = "FILE")]
    ca_cert: Vec<PathBuf>,
    /// Allow remote API access without authentication
    #[arg(long)]
    open_api: bool,
    /// Set any `bramble up` setting (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Validate the settings with this bramble binary. Without one, the node reports invalid
    /// settings at boot [default: next to bramble-image, the local build, or in PATH]
    #[arg(long, value_name = "FILE", env = "BRAMBLE", hide_env_values = true)]
    bramble: Option<OsString>,
}

#[derive(Args)]
struct ConfigureArgs {
    /// Image file or SD card device
    image: PathBuf,
    /// Join the cluster whose keys `bramble cluster new NAME` created, unless --token is given. To
    /// bootstrap the cluster, use `flash --cluster`
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    cluster: Option<String>,
    /// Read the cluster keys from this directory
    #[arg(long, value_name = "DIR", default_value = ".", requires = "cluster")]
    keys: PathBuf,
    /// Remove a setting by its bramble.toml name, such as hostname, network or network.dns
    /// (repeatable)
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Args)]
struct FlashArgs {
    /// Image file, raw or compressed with xz or gzip
    image: PathBuf,
    /// SD card device (the whole disk), for example /dev/sdb
    device: PathBuf,
    /// Use the keys that `bramble cluster new NAME` created; the first card bootstraps the cluster
    #[arg(
        long,
        value_name = "NAME",
        value_parser = NonEmptyStringValueParser::new(),
        conflicts_with = "token"
    )]
    cluster: Option<String>,
    /// Read the cluster keys from this directory
    #[arg(long, value_name = "DIR", default_value = ".", requires = "cluster")]
    keys: PathBuf,
    #[command(flatten)]
    settings: SettingsArgs,
}

#[derive(Args)]
struct BoxArgs {
    /// Image built with `build --board x86`
    image: PathBuf,
    /// Write the box to this file
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[arg(long, value_enum, default_value = "libvirt")]
    provider: Provider,
    /// Set the VM's disk size
    #[arg(long, value_parser = disk_size, default_value = "8G")]
    size: u64,
}

#[derive(Args)]
struct ManifestArgs {
    /// Raspberry Pi images, raw or compressed with xz or gzip
    #[arg(required = true)]
    images: Vec<PathBuf>,
    /// Set the base URL from which the images are downloaded
    #[arg(long)]
    url: String,
    /// Set the release name
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    release: String,
    /// Set the release date [default: today]
    #[arg(long, value_name = "YYYY-MM-DD")]
    date: Option<String>,
    /// Mark the images as built with --pi-files for a Pi 5
    #[arg(long)]
    pi_5: bool,
}

#[derive(Args)]
struct BuildArgs {
    /// Build for this board
    #[arg(long, value_enum)]
    board: Board,
    /// Write the image to this file
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[arg(long, value_enum, default_value = "raw")]
    format: Format,
    /// Include this statically linked bramble binary [default: the output of cross/build.sh]
    #[arg(long, value_name = "FILE")]
    bramble: Option<PathBuf>,
    /// Include this bramble-init binary [default: the output of cross/build.sh]
    #[arg(long, value_name = "FILE")]
    init: Option<PathBuf>,
    /// Use the official Raspberry Pi kernel, modules and firmware in this directory (--board pi
    /// only)
    #[arg(long, value_name = "DIR")]
    pi_files: Option<PathBuf>,
    /// Add Wi-Fi firmware that the packages lack, from a Raspberry Pi OS /lib/firmware directory
    #[arg(long, value_name = "DIR")]
    firmware: Option<PathBuf>,
    /// Preload this container image archive on each node (repeatable)
    #[arg(long, value_name = "TAR")]
    preload: Vec<PathBuf>,
    /// Set the disk size, for example 4G; nodes grow to fill their disk at boot
    #[arg(long, value_parser = disk_size)]
    size: Option<u64>,
    /// Set the version name [default: bramble's version and a content digest]
    #[arg(long, value_name = "VERSION")]
    release: Option<String>,
    /// Cache downloaded packages in this directory
    #[arg(long, value_name = "DIR", default_value = "target/images")]
    cache: PathBuf,
    /// Write the licenses and the list of source packages to this file; the image also has them
    #[arg(long, value_name = "FILE")]
    notices: Option<PathBuf>,
    /// Write the supported devices and their drivers to this file, as Markdown
    #[arg(long, value_name = "FILE")]
    hardware: Option<PathBuf>,
    /// Update the package lists first
    #[arg(long)]
    refresh: bool,
    /// Print a JSON object instead of text
    #[arg(long)]
    json: bool,
}

/// Parses a disk size such as `512M` or `4G`, and rounds it down to whole MiB.
fn disk_size(text: &str) -> Result<u64, &'static str> {
    const MIB: u64 = 1 << 20;
    let bytes = bramble_image_format::units::parse_size(text).filter(|bytes| *bytes >= MIB);
    bytes.map(|bytes| bytes / MIB * MIB).ok_or("expected a size of at least 1M, for example 4G")
}

/// Parses `name=value`.
fn pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.trim().into(), value.trim().into()))
}

fn main() -> ExitCode {
    // Release builds have no unwind tables, so capturing a backtrace for an error would abort the
    // process when RUST_BACKTRACE is set.
    // SAFETY: there is no other thread yet.
    #[allow(unsafe_code)]
    unsafe {
        std::env::set_var("RUST_LIB_BACKTRACE", "0");
    }
    let Arguments { verb: subcommand } = Arguments::parse();
    let result = match subcommand {
        Command::Build(args) => build(args),
        Command::Configure(args) => configure(args),
        Command::Flash(args) => flash(args),
        Command::Box(args) => make_box(args),
        Command::Lab(args) => lab::run(args).map_err(Into::into),
        Command::Manifest(args) => print_manifest(args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bramble-image: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the path of a binary built from this source tree for a board.
fn find_binary(explicit: Option<PathBuf>, name: &str, board: Board) -> Result<PathBuf> {
    if let Some(path) = explicit {
        return Ok(path);
    }
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or("target".into(), PathBuf::from);
    let paths = board.targets().map(|triple| target.join(triple).join("release").join(name));
    let modified = |path: &&PathBuf| path.metadata().and_then(|metadata| metadata.modified()).ok();
    let newest = paths.iter().filter(|path| modified(path).is_some()).max_by_key(modified);
    let Some(path) = newest else {
        let (flag, cpu) = (name.trim_start_matches("bramble-"), board.cpu());
        bail!(
            "{} not found. Build it with `make cross TARGET={cpu}` or pass --{flag}",
            paths[0].display()
        );
    };
    Ok(path.clone())
}

fn build(args: BuildArgs) -> Result<()> {
    let options = BuildOptions {
        board: args.board,
        bramble: find_binary(args.bramble, "bramble", args.board)?,
        init: find_binary(args.init, "bramble-init", args.board)?,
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
    let built = build::build(&options, &Progress::steps(build::STEPS))?;
    for (path, text) in [(args.notices, &built.notices), (args.hardware, &built.hardware)] {
        if let Some(path) = path {
            std::fs::write(&path, text)
                .with_context(|| format!("failed to write {}", path.display()))?;
        }
    }
    let bytes = |path: &Path| {
        path.metadata()
            .map(|metadata| metadata.len())
            .context("failed to read the update file's size")
    };
    if args.json {
        let packages: serde_json::Map<_, _> = built
            .packages
            .iter()
            .map(|(name, version)| (name.clone(), version.clone().into()))
            .collect();
        let summary = serde_json::json!({
            "image": built.image, "update": built.update, "version": built.version,
            "board": options.board.name(), "diskBytes": built.bytes,
            "slotBytes": built.slot_bytes, "updateBytes": bytes(&built.update)?, "packages": packages, "notes": built.notes,
        });
        println!("{summary}");
    } else {
        println!(
            "{}: bramble {} for {}",
            built.image.display(),
            built.version,
            options.board.name()
        );
        println!("{}: update file for `bramble os update`", built.update.display());
        print_lines(&built.notes);
    }
    Ok(())
}

impl SettingsArgs {
    fn boot_disk_options(
        self,
        cluster: Option<String>,
        keys: PathBuf,
    ) -> Result<card::BootDiskOptions> {
        let bramble = self.bramble.clone().map(PathBuf::from);
        Ok(card::BootDiskOptions { settings: self.read()?, cluster, keys, bramble })
    }

    fn read(self) -> Result<Settings> {
        let mut ssh_keys = Vec::new();
        for path in &self.ssh_key {
            let text = std::fs::read_to_string(path)
                .with_context(|| format!("failed to read {}", path.display()))?;
            let keys = text.lines().map(str::trim).filter(|line| !line.is_empty());
            let previous_len = ssh_keys.len();
            ssh_keys.extend(keys.map(String::from));
            if ssh_keys.len() == previous_len {
                bail!(
                    "{} contains no key. Pass a public key file such as ~/.ssh/id_ed25519.pub",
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
            ntp: self.ntp,
            ssh_keys,
            ca_certificates,
            bramble,
            unset: Vec::new(),
        })
    }
}

fn configure(args: ConfigureArgs) -> Result<()> {
    let mut options = args.settings.boot_disk_options(args.cluster, args.keys)?;
    options.settings.unset = args.unset;
    print_lines(&card::configure(&args.image, options)?);
    Ok(())
}

fn flash(args: FlashArgs) -> Result<()> {
    let options = args.settings.boot_disk_options(args.cluster, args.keys)?;
    print_lines(&card::flash(&args.image, &args.device, options)?);
    Ok(())
}

fn print_lines(lines: &[String]) {
    for line in lines {
        println!("{line}");
    }
}

fn make_box(args: BoxArgs) -> Result<()> {
    vagrant::make(&args.image, args.provider, args.size, &args.output)?;
    println!("{}: vagrant box add --name bramble {}", args.output.display(), args.output.display());
    Ok(())
}

fn print_manifest(args: ManifestArgs) -> Result<()> {
    // The default is today's date in UTC, according to the host clock.
    let date = match args.date {
        None => jiff::civil::date(1970, 1, 1).saturating_add(std::time::UNIX_EPOCH.elapsed()?),
        Some(text) => jiff::civil::Date::strptime("%Y-%m-%d", &text).ok().with_context(|| {
            format!("invalid --date {text:?}: expected a date such as 2026-11-28")
        })?,
    };
    let date = date.to_string();
    if !args.url.contains("://") {
        bail!("invalid --url {:?}: expected a URL such as https://example.org/images", args.url);
    }
    let (url, version) = (args.url.as_str(), args.release.as_str());
    let release = manifest::ReleaseInfo { url, version, date: &date, pi_5: args.pi_5 };
    let list = manifest::make(&args.images, &release)?;
    println!("{}", serde_json::to_string_pretty(&list)?);
    Ok(())
}
