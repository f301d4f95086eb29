//! Validates persistent and external volumes. Unsupported settings are rejected instead of ignored.

use super::{Violations, constraints};
use crate::model::{
    App, ExternalSource, LABEL_REPLICATION, OPTION_PASSWORD_SECRET, Operator, Volume, VolumeMode,
    driver_option,
};

/// A volume's id is the name of its directory, and file systems allow this many bytes.
const VOLUME_ID_BYTES_MAX: usize = 255;
/// The length of the UUID and the two `#` separators in a volume id.
const VOLUME_ID_SUFFIX_BYTES: usize = 38;
/// The additional bytes that a slash takes in the directory's name.
const VOLUME_SLASH_BYTES: usize = 2;

pub(super) fn persistent(app: &App, volume: &Volume, path: &str, violations: &mut Violations) {
    let Volume::Persistent {
        container_path,
        mode,
        kind,
        size_mib,
        max_size_mib,
        profile_name,
        constraints,
    } = volume
    else {
        return;
    };
    let field_path = format!("{path}/containerPath");
    let has_image = app.container.as_ref().is_some_and(|container| container.docker.is_some());
    let relative_path = match container_path.strip_prefix('/') {
        // With an image, any path is allowed. A command without an image sees the host's file
        // system, where no directory can be added.
        Some(rest) if has_image => rest,
        _ => {
            let message =
                "value must not contain \"/\", except at the beginning of a path in an image";
            violations.require(!container_path.contains('/'), &field_path, message);
            container_path
        }
    };
    violations.require(
        !relative_path.split('/').any(|part| matches!(part, "" | "." | "..")),
        &field_path,
        "must not be empty or contain empty, '.' or '..' segments",
    );
    violations.require(
        !container_path.contains(char::is_control),
        &field_path,
        "must not contain control characters",
    );
    let slashes = container_path.matches('/').count() * VOLUME_SLASH_BYTES;
    let overhead = app.id.safe().len() + VOLUME_ID_SUFFIX_BYTES + slashes;
    let max_bytes = VOLUME_ID_BYTES_MAX.saturating_sub(overhead);
    violations.require(
        container_path.len() <= max_bytes,
        &field_path,
        format!("must be at most {max_bytes} bytes long for this app id"),
    );
    violations.require(
        *mode == VolumeMode::ReadWrite,
        format!("{path}/mode"),
        "must be equal to RW",
    );
    let at = format!("{path}/persistent");
    violations.require(
        kind == "root",
        format!("{at}/type"),
        "must be root: path and mount disks are not supported",
    );
    violations.require(
        profile_name.is_none(),
        format!("{at}/profileName"),
        "disk profiles are not supported",
    );
    violations.require(*size_mib > 0, format!("{at}/size"), "must be greater than 0");
    violations.require(
        max_size_mib.is_none() || kind == "mount",
        format!("{at}/maxSize"),
        "Only mount volumes can have maxSize",
    );
    violations.require(
        max_size_mib.is_none_or(|max| max > *size_mib),
        format!("{at}/maxSize"),
        "Max size must be larger than size",
    );
    violations.require(
        constraints.is_empty() || kind != "root",
        format!("{at}/constraints"),
        "Constraints on root volumes are not supported",
    );
    for (i, constraint) in constraints.iter().enumerate() {
        let path = format!("{at}/constraints({i})");
        violations.require(
            constraint.field == "path",
            &path,
            "Unsupported constraint: must be on path",
        );
        let is_like = matches!(constraint.operator, Operator::Like | Operator::Unlike);
        violations.require(is_like, &path, "Operator must be one of LIKE, UNLIKE");
        constraints::one(constraint, &path, violations);
    }
}

pub(super) fn external(app: &App, volume: &Volume, path: &str, violations: &mut Violations) {
    let Volume::External { container_path, options, size_mib, .. } = volume else { return };
    if let Some(Err((field, message))) = volume.external_source() {
        violations.add(format!("{path}/external/{field}"), message);
    }
    let is_bind = matches!(volume.external_source(), Some(Ok(ExternalSource::Bind(_))));
    violations.require(
        !is_bind || app.pinned_node().is_some(),
        format!("{path}/external/provider"),
        "bind requires the constraint hostname IS NODE",
    );
    let is_loan = matches!(volume.external_source(), Some(Ok(ExternalSource::Loan(_))));
    violations.require(!is_loan, format!("{path}/external/provider"), "is reserved for backups");
    violations.require(
        container_path.split('/').any(|part| !matches!(part, "" | "."))
            && !container_path.split('/').any(|part| part == "..")
            && !container_path.contains(char::is_control),
        format!("{path}/containerPath"),
        "must be a path below the root, without '..' segments or control characters",
    );
    violations.require(*size_mib != Some(0), format!("{path}/external/size"), "must be above 0");
    violations.require(
        driver_option(options, OPTION_PASSWORD_SECRET)
            .is_none_or(|secret| app.secrets.contains_key(secret)),
        format!("{path}/external/options/{OPTION_PASSWORD_SECRET}"),
        "must refer to an existing secret",
    );
}

/// Checks the mount options of the shares that the app did not have before.
pub(super) fn new_shares(old: Option<&App>, new: &App, violations: &mut Violations) {
    let previous =
        old.and_then(|old| old.container.as_ref()).map_or(&[][..], |container| &container.volumes);
    let volumes = new.container.iter().flat_map(|container| &container.volumes).enumerate();
    for (index, volume) in volumes.filter(|(_, volume)| !previous.contains(volume)) {
        if let Some(Ok(ExternalSource::Share(share))) = volume.external_source()
            && let Some(problem) = share.unsupported_option()
        {
            violations.add(format!("/container/volumes({index})/external/options"), problem);
        }
    }
}

/// Checks that there are volumes to replicate, unless the app already had the label.
pub(super) fn new_replication(old: Option<&App>, new: &App, violations: &mut Violations) {
    let label = new.labels.get(LABEL_REPLICATION);
    if label.is_none() || old.and_then(|old| old.labels.get(LABEL_REPLICATION)) == label {
        return;
    }
    let path = format!("/labels/{LABEL_REPLICATION}");
    violations.require(new.has_local_data(), &path, "requires a persistent or named volume");
    violations.require(
        new.named_mounts().all(|mount| mount.size_bytes > 0),
        path,
        "requires a size for each named volume",
    );
}
