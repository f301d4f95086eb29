//! The `configure` and `flash` commands. Both return the messages to print.

use super::bramble;
use super::cluster::{
    BootDiskRole, BootstrapWrite, ClusterKeys, OverwrittenBootstrap, cluster_name_of, token_of,
};
use super::configure::Changes;
use super::error::DiskError;
use super::flash::{self, Image, Target};
use super::settings::Settings;
use bramble_image_format::NodeConfig;
use bramble_image_format::config::{Role, Token};
use bramble_image_format::layout;
use std::path::{Path, PathBuf};

/// The settings, and the cluster to join.
pub struct BootDiskOptions {
    pub settings: Settings,
    /// The cluster whose keys are written to the card.
    pub cluster: Option<String>,
    /// The directory that contains the cluster keys.
    pub keys: PathBuf,
    /// The bramble binary that validates the settings; `None` searches for one.
    pub bramble: Option<PathBuf>,
}

/// Changes the settings in an image or on a card. Returns messages for the user.
///
/// # Errors
/// No settings were given, the keys or the card are missing, or the settings are invalid. Nothing
/// is modified in these cases.
pub fn configure(path: &Path, options: BootDiskOptions) -> Result<Vec<String>, DiskError> {
    let BootDiskOptions { mut settings, cluster, keys, bramble } = options;
    match &cluster {
        Some(name) if settings.token.is_none() => {
            ClusterKeys::new(name, &keys).apply_token(&mut settings)?
        }
        _ => settings.cluster = cluster,
    }
    if settings.is_empty() {
        let text = "no settings given. See `bramble-image configure --help`";
        return Err(DiskError::Refused(text.into()));
    }
    bramble::check(bramble.as_deref(), &settings)?;
    let target = Target::existing(path)?;
    if let (Some(token), Some(existing)) = (&settings.token, target.bootstrap_file())
        && token_of(&existing) != *token
    {
        return Err(DiskError::Refused(format!(
            "{} is set up to bootstrap cluster {} and would not start with another \
             cluster's token. Reflash it with `bramble-image flash`",
            path.display(),
            cluster_name_of(&existing)
        )));
    }
    target.change(&Changes { settings, bootstrap_file: None })?;
    let messages = [format!("{}: settings written", path.display())];
    Ok(messages.into_iter().chain(missing_token_warning(&target)).collect())
}

/// Writes an image to an SD card that joins or bootstraps the requested cluster. Returns messages
/// for the user.
///
/// # Errors
/// If the image, keys or card are missing or invalid, nothing is written. If a write fails, the
/// card is left unbootable.
pub fn flash(
    image: &Path,
    device: &Path,
    options: BootDiskOptions,
) -> Result<Vec<String>, DiskError> {
    let mut changes = Changes { settings: options.settings, bootstrap_file: None };
    let image = Image::open(image)?;
    let mut target = Target::open(device)?;
    let display_path = device.display().to_string();
    let existing = target.bootstrap_file();
    let cluster = options.cluster.unwrap_or_default();
    let role = if cluster.is_empty() {
        None
    } else {
        Some(ClusterKeys::new(&cluster, &options.keys).assign(
            &display_path,
            existing.as_deref(),
            &mut changes,
        )?)
    };
    let bootstrap = match &role {
        Some(BootDiskRole::Bootstraps(bootstrap)) => Some(bootstrap),
        _ => None,
    };
    let overwritten = existing.filter(|_| bootstrap.is_none_or(|bootstrap| !bootstrap.is_reflash));
    let overwritten = overwritten
        .and_then(|existing| OverwrittenBootstrap::new(&existing, &options.keys, &display_path));
    // The new bootstrap file replaces an earlier one for a cluster of the same name.
    let overwritten =
        overwritten.filter(|overwritten| bootstrap.is_none() || overwritten.cluster != cluster);
    bramble::check(options.bramble.as_deref(), &changes.settings)?;
    let checked_image = flash::check(&image, &target, &changes)?;
    bootstrap.map_or(Ok(()), BootstrapWrite::begin)?;
    overwritten.as_ref().map_or(Ok(()), OverwrittenBootstrap::begin)?;
    let written = flash::write(&checked_image, &mut target, &changes, false)?;
    overwritten.as_ref().map_or(Ok(()), OverwrittenBootstrap::done)?;
    bootstrap.map_or(Ok(()), BootstrapWrite::placed)?;
    let mut messages =
        vec![format!("{display_path}: {} bytes written and verified", written.finish()?.bytes)];
    match role {
        Some(BootDiskRole::Bootstraps(bootstrap)) => {
            bootstrap.done()?;
            messages.push(format!("This card bootstraps cluster {cluster}."));
        }
        Some(BootDiskRole::Joins(reason)) => {
            messages.push(format!("This card joins cluster {cluster}: {reason}."))
        }
        None => {}
    }
    messages.extend(overwritten.map(|overwritten| overwritten.to_string()));
    messages.extend(missing_token_warning(&target));
    messages.push(next_steps(&target.settings().unwrap_or_default()));
    Ok(messages)
}

/// Returns instructions for the user's next steps.
fn next_steps(node: &NodeConfig) -> String {
    let port = node.api_port();
    let with_name = node
        .hostname
        .as_ref()
        .map(|name| format!(", and it will be reachable at http://{name}.local:{port}"));
    let mut text = format!(
        "Insert the card and power on the node. The node writes its address to {} on the \
         card's first partition{}.",
        layout::STATUS_FILE,
        with_name.unwrap_or_default()
    );
    if !node.has_open_api() {
        text += " The API requires authentication: the console and that file show a setup code \
             for creating the first user in the web UI. To disable authentication, run \
             `bramble-image configure CARD --open-api`.";
    }
    text
}

/// Warns about an agent without a token. This is not an error, because the node may have joined a
/// cluster already or may get its token later.
fn missing_token_warning(target: &Target) -> Option<String> {
    let node = target.settings()?;
    let text = "This node is an agent without a token, so it has no cluster unless it joined one \
         before. Pass --token or --cluster.";
    (node.role == Role::Agent && node.token == Token::None).then(|| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flash::tests::image;
    use std::fs;

    #[test]
    fn overwritten_bootstrap_card_can_be_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        image(&path("x.img"));
        for (name, token) in [("home", "BRAMBLE-1-ab-cd"), ("other", "BRAMBLE-1-ef-gh")] {
            fs::write(path(&format!("{name}.token")), token).unwrap();
            let bootstrap_file = format!("name: {name}\ntoken: {token}\n");
            fs::write(path(&format!("{name}.founding")), bootstrap_file).unwrap();
        }
        let options = |cluster: &str, role: &str| BootDiskOptions {
            settings: Settings { role: Some(role.into()), ..Settings::default() },
            cluster: Some(cluster.to_string()).filter(|name| !name.is_empty()),
            keys: dir.path().into(),
            // A validator that accepts all settings.
            bramble: Some("/bin/true".into()),
        };
        let flash = |card: &str, cluster: &str, role: &str| {
            let messages = flash(&path("x.img"), &path(card), options(cluster, role)).unwrap();
            let (next, messages) = messages.split_last().unwrap();
            assert!(next.contains("power on") && next.contains("--open-api"), "{next}");
            messages[1..].join(" ")
        };
        let bootstraps = "This card bootstraps cluster home.";
        let warning = "Cluster home no longer has a bootstrap card: flash another card with --cluster \
             home.";
        assert_eq!(flash("a", "home", "auto"), bootstraps);
        assert!(flash("b", "home", "auto").contains("/a bootstraps it"));
        assert_eq!(flash("a", "", "auto"), warning);
        assert_eq!(flash("b", "home", "auto"), bootstraps);
        let configure = |card: &str, cluster| configure(&path(card), options(cluster, "agent"));
        let error = configure("b", "other").unwrap_err().to_string();
        assert!(error.contains("is set up to bootstrap cluster home"), "{error}");
        assert!(flash("b", "home", "agent").ends_with(warning));
        assert!(configure("a", "").unwrap()[1].contains("an agent without a token"));
        assert_eq!(configure("a", "other").unwrap().len(), 1);
    }
}
