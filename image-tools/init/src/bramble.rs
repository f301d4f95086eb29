//! Prepares bramble's config file and command line, and loads preloaded container images.

use super::console::log;
use super::service::ServiceSpec;
use super::settings::Settings;
use super::tree::{BRAMBLE_CONFIG, write_file};
use super::{fat, liveness, process};
use crate::disk_error::{DiskError, failed_to};
use bramble_image_format::config::{Role, Token};
use bramble_image_format::layout::{
    BOOTSTRAP_FILE, BRAMBLE, CONFIG_FILE, DATA_DIR, PRELOAD_DIR, RESET_FILES,
};
use bramble_image_format::{NodeConfig, commands, text};
use nix::sys::signal::SigSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

/// Name prefix of the services that load images.
pub const LOAD: &str = "load ";
/// Subdirectory of the data directory that exists once the node belongs to a cluster.
pub const IDENTITY: &str = "identity";
/// The file in that directory that exists once the cluster has admitted the node.
const CERTIFICATE: &str = "node.crt";
/// bramble's service name.
pub const NAME: &str = "bramble";
/// The copy of the bootstrap file that bramble reads and then deletes. Using a copy ensures that
/// only PID 1 writes to the card.
pub const BOOTSTRAP_FILE_COPY: &str = "/run/founding.bramble";

/// Reads the bramble binary into the page cache while drivers load, so that it starts faster.
/// Skipped on a single CPU, where reading unneeded pages would only delay the drivers.
pub fn read_ahead() {
    if thread::available_parallelism().is_ok_and(|processors| processors.get() == 1) {
        return;
    }
    let read = || {
        // Signals must go to PID 1's main loop.
        let _ = SigSet::all().thread_block();
        let _ = File::open(BRAMBLE).and_then(|mut file| io::copy(&mut file, &mut io::sink()));
    };
    // A failed spawn is harmless: bramble just starts more slowly.
    let _ = thread::Builder::new().stack_size(64 << 10).spawn(read);
}

/// Validates the settings with bramble, drops the rejected ones and returns the error messages.
pub fn check(config: &mut NodeConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    if validation_error(&config.for_bramble()).is_none() {
        return warnings;
    }
    let defaults = NodeConfig::default();
    // Validate each setting separately, so that one error does not hide another.
    let token = NodeConfig { token: config.token.clone(), ..defaults.clone() };
    if let Some(reason) = validation_error(&token.for_bramble()) {
        warnings.push(reason);
        config.token = Token::Invalid;
    }
    let attributes = NodeConfig { attributes: config.attributes.clone(), ..defaults.clone() };
    if let Some(reason) = validation_error(&attributes.for_bramble()) {
        warnings.push(format!("{reason}; attributes ignored"));
        config.attributes.clear();
    }
    config.bramble.retain(|key, setting| {
        let isolated = [(key.clone(), setting.clone())].into();
        let isolated = NodeConfig { bramble: isolated, ..defaults.clone() };
        let reason = validation_error(&isolated.for_bramble());
        if let Some(reason) = &reason {
            warnings.push(format!("[bramble] {key} ignored: {reason}"));
        }
        reason.is_none()
    });
    warnings
}

/// Returns bramble's error message if it rejects a settings file.
fn validation_error(text: &str) -> Option<String> {
    if text.is_empty() {
        return None;
    }
    write_file(BRAMBLE_CONFIG, text, 0o600);
    let output = Command::new(BRAMBLE).args(["up", "--print-config"]).output();
    match output {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            let text = String::from_utf8_lossy(&output.stderr);
            let text = text.trim().trim_start_matches("bramble: ");
            Some(
                text.replace(&format!("{BRAMBLE_CONFIG}: "), "")
                    .replace(BRAMBLE_CONFIG, "bramble.toml"),
            )
        }
        Err(error) => Some(format!("{BRAMBLE}: {error}")),
    }
}

/// Makes the node leave its cluster if the user has asked for that on the card. Images and volumes stay.
///
/// # Errors
/// The node was not reset.
pub fn reset_if_requested() -> Result<(), DiskError> {
    for name in RESET_FILES.into_iter().filter(|name| fat::path(name).exists()) {
        // If the file stayed, every boot would reset the node.
        fat::remove(name).map_err(failed_to("remove", name))?;
        process::run(r#""$1" reset-identity --yes --data-dir "$2""#, &[&BRAMBLE, &DATA_DIR])
            .check()?;
        log("the node has left its cluster");
    }
    Ok(())
}

/// Writes bramble's settings file and returns its command.
pub fn prepare(settings: &Settings, log_to_console: bool) -> ServiceSpec {
    let config = &settings.config;
    write_file(BRAMBLE_CONFIG, config.for_bramble(), 0o600);
    let mut command: Vec<String> =
        [BRAMBLE, config.role.subcommand(), "--data-dir", DATA_DIR].map(String::from).to_vec();
    // An agent cannot bootstrap a cluster.
    if config.role != Role::Agent && provide_bootstrap_file(settings) {
        command.extend(["--founding".to_string(), BOOTSTRAP_FILE_COPY.to_string()]);
    }
    let environment = liveness::environment();
    ServiceSpec {
        environment,
        logged: true,
        log_to_console,
        ..ServiceSpec::background(NAME, command)
    }
}

/// Copies the bootstrap file for bramble. A file on the card is offered until bramble has used it.
/// A file on a read-only CD is offered only while the node has no cluster.
fn provide_bootstrap_file(settings: &Settings) -> bool {
    let read_from_disk = || fs::read(fat::path(BOOTSTRAP_FILE)).ok();
    let has_cluster = Path::new(DATA_DIR).join(IDENTITY).exists();
    let cd = settings.bootstrap_file.as_ref().filter(|_| !has_cluster);
    let Some(bootstrap_file) = cd.cloned().or_else(read_from_disk) else { return false };
    write_file(BOOTSTRAP_FILE_COPY, bootstrap_file, 0o600);
    Path::new(BOOTSTRAP_FILE_COPY).exists()
}

/// Removes the bootstrap file from the card after bramble has used it and removed its copy.
pub fn remove_used_bootstrap_file() {
    if fat::path(BOOTSTRAP_FILE).exists() && !Path::new(BOOTSTRAP_FILE_COPY).exists() {
        match fat::remove(BOOTSTRAP_FILE) {
            Ok(()) => log("removed the used bootstrap file from the card"),
            Err(error) => log(&format!(
                "failed to remove the used {BOOTSTRAP_FILE}: {error}. Remove it manually"
            )),
        }
    }
}

/// Erases the join token on the card after bramble has erased it in its own settings file.
pub fn erase_used_token(config: &mut NodeConfig) {
    let Token::Given(token) = &config.token else { return };
    let current = NodeConfig::read(&fs::read(BRAMBLE_CONFIG).unwrap_or_default()).0.token;
    let (Token::Given(marker), true) = (&current, current.is_erased() && current != config.token)
    else {
        return;
    };
    // The settings may be on a CD instead, so the card's file may be missing or have no token.
    let mut bytes = fs::read(fat::path(CONFIG_FILE)).unwrap_or_default();
    let before = bytes.clone();
    text::overwrite(&mut bytes, token, marker);
    if bytes != before {
        match fat::write_and_wipe(CONFIG_FILE, &bytes) {
            Ok(()) => log("erased the used join token on the card"),
            Err(error) => log(&format!("failed to erase the used join token on the card: {error}")),
        }
    }
    config.token = current;
}

/// Returns whether the node has left its cluster, and has neither a usable token nor a bootstrap file.
pub fn needs_new_token(settings: &Settings) -> bool {
    settings.config.token.is_erased()
        && !Path::new(DATA_DIR).join(IDENTITY).join(CERTIFICATE).exists()
        && settings.bootstrap_file.is_none()
        && !fat::path(BOOTSTRAP_FILE).exists()
}

/// Returns the next preloaded image archive, if any. It is loaded only into this node's agent, from
/// which other nodes fetch the image.
pub fn preload(agent: Option<&str>) -> Option<(PathBuf, ServiceSpec)> {
    let entries = fs::read_dir(Path::new(DATA_DIR).join(PRELOAD_DIR)).ok()?;
    let path = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file()).min()?;
    let name = path.file_name()?.to_string_lossy().into_owned();
    let command = commands::load(&path.to_string_lossy(), agent);
    let spec = ServiceSpec::background(&format!("{LOAD}{name}"), command);
    let spec = ServiceSpec { logged: true, once: true, ..spec };
    Some((path, spec))
}
