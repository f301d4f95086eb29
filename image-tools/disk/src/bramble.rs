//! Runs the host's bramble binary to create keys and validate settings.

use super::error::{DiskError, ErrorContext};
use super::settings::Settings;
use super::tool::tool;
use bramble_image_format::NodeConfig;
use std::env;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

const PROGRAM: &str = "bramble";
/// File that holds the path of the last `make build` output, relative to the repository root.
const BUILD_PATH_FILE: &str = "target/bramble-path";
/// Prefix of the environment variables that bramble reads settings from.
const ENVIRONMENT: &str = "BRAMBLE_";
/// The config path passed to bramble, which also appears in its error messages.
const INPUT: &str = "/dev/stdin";
/// bramble responds immediately, but an unrelated binary with the same name may hang.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of stderr bytes to include in an error message.
const STDERR_BYTES_MAX: u64 = 2000;

/// Finds the bramble binary: the given path, then next to this executable, then the local build,
/// then `PATH`. Returns `None` if there is none.
///
/// # Errors
/// The given path is not an executable.
pub fn find_binary(explicit: Option<&Path>) -> Result<Option<PathBuf>, DiskError> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|found| found.is_file() && found.permissions().mode() & 1 != 0)
    };
    // Scripts pass an empty path to mean that no binary was given.
    if let Some(path) = explicit.filter(|path| !path.as_os_str().is_empty()) {
        if is_executable(&path.to_path_buf()) {
            // Use an absolute path, because a bare file name would be looked up in PATH.
            let path = fs::canonicalize(path)
                .with_context(|| format!("failed to resolve {}", path.display()))?;
            return Ok(Some(path));
        }
        let text = format!(
            "{} is not an executable. Pass the bramble binary with --bramble",
            path.display()
        );
        return Err(DiskError::Refused(text));
    }
    let sibling = env::current_exe().ok().and_then(|exe| Some(exe.parent()?.join(PROGRAM)));
    let cwd = env::current_dir().unwrap_or_default();
    let built = cwd.ancestors().find_map(|ancestor| {
        fs::read_to_string(ancestor.join(BUILD_PATH_FILE))
            .ok()
            .map(|path| ancestor.join(path.trim()))
    });
    let paths = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&paths).map(|directory| directory.join(PROGRAM));
    Ok(sibling.into_iter().chain(built).chain(found).find(is_executable))
}

/// Validates the settings with bramble now, because the node would reject them at boot, when nobody
/// is there to fix them. Skips validation if no binary is found.
///
/// # Errors
/// bramble rejects a setting or cannot be started.
pub fn check(explicit: Option<&Path>, settings: &Settings) -> Result<(), DiskError> {
    // Validate only these settings, because the others may depend on values already on the card.
    let config = Settings {
        token: settings.token.clone(),
        attributes: settings.attributes.clone(),
        bramble: settings.bramble.clone(),
        ..Settings::default()
    };
    // Malformed settings are rejected later, with their line number in the image's config file.
    let Ok(config) = config.apply("") else { return Ok(()) };
    let text = NodeConfig::parse(&config).0.for_bramble();
    if text.is_empty() {
        return Ok(());
    }
    let Some(binary) = find_binary(explicit)? else { return Ok(()) };
    let mut command = tool(&binary.to_string_lossy());
    command.args(["up", "--print-config", "--config", INPUT]);
    // Do not let the user's environment variables affect the node's settings.
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with(ENVIRONMENT) {
            command.env_remove(name);
        }
    }
    let binary_name = binary.display();
    let (status, stderr) = run_with_input(&mut command, &text)
        .with_context(|| format!("failed to validate the settings with {binary_name}"))?;
    if status.is_some_and(|status| status.success()) {
        return Ok(());
    }
    let stderr = stderr.trim().trim_start_matches("bramble: ");
    let stderr = stderr.replace(&format!("{INPUT}: "), "").replace(&format!(" ({INPUT})"), "");
    Err(DiskError::Refused(match status {
        None => {
            format!(
                "{binary_name} did not validate the settings within {} s",
                RESPONSE_TIMEOUT.as_secs()
            )
        }
        Some(status) if stderr.is_empty() => {
            format!("{binary_name} failed ({status}) while validating the settings")
        }
        Some(_) => {
            format!(
                "invalid settings: {stderr} (validated by {binary_name}; use --bramble to choose \
                 another binary)"
            )
        }
    }))
}

/// Pipes `text` to a command and returns its exit status and stderr. The status is `None` on
/// timeout.
fn run_with_input(command: &mut Command, text: &str) -> io::Result<(Option<ExitStatus>, String)> {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let (input, errors, text) = (child.stdin.take(), child.stderr.take(), text.to_string());
    let reader = thread::spawn(move || {
        let mut stderr = Vec::new();
        // The child may exit before reading all input, so rely on its exit status instead.
        let _ = input.map(|mut input| input.write_all(text.as_bytes()));
        if let Some(mut errors) = errors {
            let _ = (&mut errors).take(STDERR_BYTES_MAX).read_to_end(&mut stderr);
            let _ = io::copy(&mut errors, &mut io::sink());
        }
        stderr
    });
    let started = Instant::now();
    let status = loop {
        match child.try_wait()? {
            Some(status) => break Some(status),
            None if started.elapsed() < RESPONSE_TIMEOUT => thread::sleep(POLL_INTERVAL),
            None => {
                child.kill()?;
                child.wait()?;
                return Ok((None, String::new()));
            }
        }
    };
    let stderr = reader.join().unwrap_or_default();
    Ok((status, String::from_utf8_lossy(&stderr).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected_before_flashing() {
        let dir = tempfile::tempdir().unwrap();
        let binary = dir.path().join("bramble");
        fs::write(
            &binary,
            "#!/bin/sh\n[ \"$*\" = 'up --print-config --config /dev/stdin' ] || exit 3\n\
             text=$(cat)\ncase $text in *lots*) echo 'bramble: a is \"lots\" (/dev/stdin): write a \
             time' >&2; exit 1;; esac\n",
        )
        .unwrap();
        let error = super::find_binary(Some(&binary)).unwrap_err().to_string();
        assert!(error.contains("is not an executable"), "{error}");
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        let found = super::find_binary(Some(&binary)).unwrap();
        assert_eq!(found, Some(binary.canonicalize().unwrap()));
        let settings_with = |value: &str| Settings {
            bramble: vec![("agent-timeout".into(), value.into())],
            ..Settings::default()
        };
        let check = |settings: &Settings| check(Some(&binary), settings);
        assert!(check(&settings_with("90s")).is_ok());
        let error = check(&settings_with("lots")).unwrap_err().to_string();
        assert!(error.starts_with("invalid settings: a is \"lots\": write a time"), "{error}");
        // `gateway` depends on settings on the card and is not passed to bramble.
        let gateway = Some("192.168.1.1".to_string());
        assert!(check(&Settings { gateway, ..settings_with("90s") }).is_ok());
        fs::write(&binary, "#!/bin/sh\nkill -9 $$\n").unwrap();
        let error = check(&settings_with("90s")).unwrap_err().to_string();
        assert!(error.contains("failed (signal: 9"), "{error}");
        // bramble is not run if there are no settings for it to validate.
        let missing = Path::new("/nothing");
        assert!(super::check(Some(missing), &Settings::default()).is_ok());
        assert!(super::check(Some(missing), &settings_with("90s")).is_err());
    }
}
