//! Translates mounts into named volumes, network shares and uploaded files, and lists what the
//! client must create before it deploys the apps.

use crate::cluster::{Cluster, ExistingVolume, PathUse, Storage, source_path};
use crate::definition::Definition;
use crate::draft::app::{AppDraft, Volume};
use crate::draft::declaration::{PendingMount, SecretUpload, Source};
use crate::draft::volumes::{WRITABLE_EXTENSIONS, known_extension};
use crate::error::TranslateError;
use crate::notes::Topic;
use crate::resolve::local_paths::{
    local_mounts, local_name, mount_stored_files, note_nested_paths, pending,
};
use crate::syntax::mount::SourceKind;
use bramble_core::model::{
    FILE_VOLUME_SUFFIX, LABEL_NETWORK_OF, NetworkShare, OPTION_NO_COPY, OPTION_PASSWORD_SECRET,
    PROVIDER_BIND, PROVIDER_FILES, PROVIDER_NAMED, is_time_zone_path, password_option,
    split_mount_options, volume_name_error,
};
use bramble_core::remedy::Operation;
use bramble_protocol::native::PathKind;
use percent_encoding::percent_decode_str;
use std::collections::{BTreeMap, BTreeSet};

/// Host paths that every node has, and that therefore do not tie an app to one node.
const SYSTEM_PATHS: [&str; 9] =
    ["/boot", "/dev", "/etc", "/lib", "/proc", "/run", "/sys", "/var/log", "/var/run"];

/// The volumes, files and secrets that translated apps require.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Resources {
    pub volumes: BTreeMap<String, PlannedVolume>,
    pub files: Vec<Files>,
    pub secrets: Vec<SecretUpload>,
    /// The apps that keep data in host directories and have no constraints of their own.
    pub apps_with_host_data: Vec<String>,
    /// The absolute paths that the apps bind, and whether any app writes to each.
    pub binds: BTreeMap<String, bool>,
    /// The absolute paths that must not be created, each with the key that says so.
    pub required_paths: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlannedVolume {
    pub exists: bool,
    pub is_external: bool,
    /// The keys of `x-bramble`.
    pub settings: BTreeMap<String, String>,
    /// The id of the persistent volume whose data the new volume takes over.
    pub from: Option<String>,
    /// The local path whose files the volume gets.
    pub seed: Option<String>,
    /// The local path that the volume stands for, whether or not it exists.
    pub local_path: Option<String>,
    /// Whether a job mounts it, which would create it outside the project's group.
    pub is_of_job: bool,
}

/// Local files that an app mounts. The mount has no `name` until their image is known.
#[derive(Clone, Debug, PartialEq)]
pub struct Files {
    pub app: String,
    pub container_path: String,
    pub source: Source,
    pub read_only: bool,
}

/// Returns the paths that a draft may read from the client.
pub(crate) fn paths(draft: &AppDraft) -> impl Iterator<Item = (String, PathUse)> {
    let configs = pending(draft)
        .filter_map(|entry| Some((entry.declaration.config.as_ref()?, PathUse::Config)));
    let secrets = draft.secret_uploads.iter().map(|(upload, _)| (&upload.source, PathUse::Secret));
    let files = configs.chain(secrets).filter_map(|(source, usage)| match source {
        Source::Path(path) => Some((path.clone(), usage)),
        Source::Text(_) => None,
    });
    let mounts = pending(draft).filter(|entry| entry.mount.source_kind() != SourceKind::Named);
    files.chain(mounts.map(|entry| (entry.mount.source.clone(), PathUse::Mount)))
}

/// Returns a draft's mounts of named volumes, except for external ones and local paths.
pub(crate) fn own_volumes(draft: &AppDraft) -> impl Iterator<Item = &PendingMount> {
    let is_own = |entry: &&PendingMount| {
        entry.mount.source_kind() == SourceKind::Named
            && !entry.mount.source.is_empty()
            && !entry.declaration.external
            && entry.declaration.config.is_none()
    };
    pending(draft).filter(is_own)
}

/// Translates all pending mounts.
pub(crate) fn resolve(
    drafts: &mut [AppDraft],
    cluster: &Cluster,
) -> Result<Resources, TranslateError> {
    let storage = &cluster.storage;
    for volume in drafts.iter_mut().flat_map(|draft| draft.volumes.values_mut()) {
        if let Volume::Pending(pending) = volume
            && let Some(relative) = storage.local.relative_sources.get(&pending.mount.source)
        {
            pending.mount.source.clone_from(relative);
        }
    }
    if storage.local.paths.is_some() && storage.local.binding.is_none() {
        note_nested_paths(drafts);
    }
    let writable = drafts.iter().flat_map(local_mounts).filter(|mount| !mount.read_only);
    let written = writable.map(|mount| local_name(&mount.source)).collect();
    let mut resolver =
        Resolver { cluster, storage, written, resources: <_>::default(), previous: <_>::default() };
    for draft in drafts.iter_mut() {
        for mount in pending(draft).cloned().collect::<Vec<_>>() {
            draft.volumes.remove(&mount.mount.target);
            resolver.mount(draft, &mount)?;
        }
        for (mut upload, hint) in std::mem::take(&mut draft.secret_uploads) {
            if let Source::Path(path) = &upload.source
                && let Some(text) =
                    storage.stored.as_ref().and_then(|stored| stored.get(source_path(path)))
            {
                upload.source = Source::Text(text.clone());
            }
            if resolver.can_upload(&upload.source) {
                resolver.add_secret(upload)
            } else {
                draft.notes.list(Topic::RequiredSecrets, hint)
            }
        }
        let holds_data = |volume: &Volume| match volume {
            Volume::Host { path, .. } => {
                let is_below = |system: &&str| std::path::Path::new(path).starts_with(system);
                path != "/" && !is_time_zone_path(path) && !SYSTEM_PATHS.iter().any(is_below)
            }
            _ => false,
        };
        let is_bound = |volume: &Volume| matches!(volume, Volume::External { provider, .. } if provider == PROVIDER_BIND);
        if let Some(binding) = &storage.local.binding
            && draft.volumes.values().any(is_bound)
        {
            draft.constraints.insert(0, vec!["hostname".into(), "IS".into(), binding.node.clone()]);
        }
        let is_placed =
            !draft.constraints.is_empty() || draft.overrides.contains_key("constraints");
        if draft.volumes.values().any(holds_data) && !is_placed {
            resolver.resources.apps_with_host_data.push(draft.id());
        }
    }
    pin_owners(drafts, &mut resolver.resources.apps_with_host_data);
    resolver.adopt_previous_volumes()
}

/// The error for a mount with `create_host_path: false`.
pub fn missing_source(location: &str, source: &str) -> TranslateError {
    let problem = format!(
        "{source} does not exist, and create_host_path is false. Mount its disk, or create it"
    );
    TranslateError::at(location, problem)
}

/// The owner of a network namespace must run on the node to which one of its members is pinned.
fn pin_owners(drafts: &mut [AppDraft], with_host_data: &mut Vec<String>) {
    let members = drafts.iter().filter_map(|draft| {
        Some((draft.labels.get(LABEL_NETWORK_OF)?.clone(), draft.id(), draft.constraints.clone()))
    });
    for (id, member, constraints) in members.collect::<Vec<_>>() {
        let Some(owner) =
            drafts.iter_mut().find(|draft| draft.id() == id && draft.constraints.is_empty())
        else {
            continue;
        };
        with_host_data.retain(|other| *other != id || constraints.is_empty());
        if with_host_data.contains(&member) && !with_host_data.contains(&id) {
            with_host_data.push(id);
        }
        owner.constraints = constraints;
    }
}

struct Resolver<'a> {
    cluster: &'a Cluster,
    storage: &'a Storage,
    /// The local names of the paths that any app mounts writable.
    written: BTreeSet<String>,
    resources: Resources,
    /// For each new named volume: whether it must exist, and the persistent volumes that earlier
    /// deployments created in its place.
    previous: BTreeMap<String, (Option<String>, BTreeSet<String>)>,
}

impl Resolver<'_> {
    fn kind_of(&self, path: &str) -> Option<PathKind> {
        self.storage.local.paths.as_ref()?.get(path).copied()
    }

    fn has_files(&self) -> bool {
        self.storage.local.paths.is_some()
    }

    fn volumes(&self) -> impl Iterator<Item = &ExistingVolume> {
        self.storage.volumes.iter()
    }

    fn exists(&self, name: &str) -> bool {
        self.volumes().any(|volume| volume.name.as_deref() == Some(name))
    }

    /// Returns the IDs of the persistent volumes that an app has at a container path.
    fn persistent_volumes(&self, draft: &AppDraft, target: &str) -> Vec<String> {
        let (id, marker) = (draft.id(), format!("#{target}#"));
        let own = self
            .volumes()
            .filter(|volume| volume.name.is_none() && volume.app.as_ref() == Some(&id));
        own.filter(|volume| volume.id.contains(&marker)).map(|volume| volume.id.clone()).collect()
    }

    /// A deployment without access to the files has mounted a secret in the file's place.
    fn has_secret_at(&self, draft: &AppDraft, target: &str) -> bool {
        let mut mounts = self.cluster.app(&draft.id()).into_iter().flat_map(Definition::mounts);
        mounts.any(|mount| mount.container_path == target && mount.secret.is_some())
    }

    fn has_sent_files_at(&self, draft: &AppDraft, target: &str) -> bool {
        let mut mounts = self.cluster.app(&draft.id()).into_iter().flat_map(Definition::mounts);
        mounts
            .any(|mount| mount.container_path == target && mount.name_at(PROVIDER_FILES).is_some())
    }

    fn can_upload(&self, source: &Source) -> bool {
        match source {
            Source::Path(path) => self.kind_of(path) == Some(PathKind::File),
            Source::Text(_) => self.has_files(),
        }
    }

    fn add_secret(&mut self, upload: SecretUpload) {
        if self.resources.secrets.iter().all(|other| other.name != upload.name) {
            self.resources.secrets.push(upload);
        }
    }

    fn mount(
        &mut self,
        draft: &mut AppDraft,
        pending: &PendingMount,
    ) -> Result<(), TranslateError> {
        let PendingMount { mount, declaration, location } = pending;
        let source = mount.source.as_str();
        if mount_stored_files(draft, pending, self.storage) {
            return Ok(());
        }
        if let Some(config) = &declaration.config {
            if self.can_upload(config) {
                self.upload(draft, &mount.target, config.clone(), true)
            } else {
                draft.mount_secret(source, mount.target.clone(), Some(config.clone()))
            }
            return Ok(());
        }
        if is_time_zone_path(source) {
            draft.volumes.insert(
                mount.target.clone(),
                Volume::Host { path: source.into(), read_only: true },
            );
            return Ok(());
        }
        if let Some(path) =
            self.storage.local.binding.as_ref().and_then(|binding| binding.paths.get(source))
        {
            *self.resources.binds.entry(path.clone()).or_default() |= !mount.read_only;
            self.resources
                .required_paths
                .extend(mount.must_exist.then(|| (path.clone(), location.clone())));
            let (provider, name) = (PROVIDER_BIND.into(), path.clone());
            let volume = Volume::External {
                provider,
                name,
                read_only: mount.read_only,
                options: BTreeMap::new(),
            };
            draft.volumes.insert(mount.target.clone(), volume);
            return Ok(());
        }
        let extension = known_extension(&mount.target).or_else(|| known_extension(source));
        let local_volume = format!("{}{}", declaration.prefix, local_name(source));
        let is_written = self.written.contains(&local_name(source));
        let file_volume = format!("{local_volume}{FILE_VOLUME_SUFFIX}");
        // A volume would keep all replicas on one node.
        let is_spread = draft.instances > Some(1) || draft.lifecycle.global.is_some();
        if mount.must_exist && mount.source_kind() == SourceKind::Host {
            self.resources.required_paths.insert(source.into(), location.clone());
        }
        match (mount.source_kind(), self.kind_of(source)) {
            (SourceKind::Named, _) if source.is_empty() => {
                draft.mount_per_instance(mount, location)
            }
            (SourceKind::Named, _) => match declaration.protocol() {
                Some(protocol) => self.share(draft, pending, protocol)?,
                None => {
                    let name = pending.volume_name();
                    let stays_persistent = self.storage.keeps_persistent_volumes
                        && !self.exists(&name)
                        && !self.persistent_volumes(draft, &mount.target).is_empty();
                    if stays_persistent {
                        draft.mount_per_instance(mount, location);
                    } else {
                        self.named(draft, pending, name)?;
                    }
                }
            },
            (_, Some(PathKind::Directory)) if is_written => {
                self.named(draft, pending, local_volume)?.seed = Some(source.into());
            }
            (_, Some(PathKind::File)) if is_written && !is_spread => {
                self.named(draft, pending, file_volume)?.seed = Some(source.into());
            }
            (SourceKind::Local, None)
                if self.has_files() && self.has_sent_files_at(draft, &mount.target) =>
            {
                return Err(TranslateError::at(
                    location,
                    format!(
                        "{source} does not exist, so {} would lose the files that were sent for it. Create it, or remove the mount",
                        draft.name
                    ),
                ));
            }
            (SourceKind::Local, None) if self.exists(&file_volume) => {
                self.named(draft, pending, file_volume)?;
            }
            (_, Some(PathKind::File))
                if !mount.read_only
                    && extension
                        .as_deref()
                        .is_some_and(|extension| WRITABLE_EXTENSIONS.contains(&extension)) =>
            {
                draft.mount_per_instance(mount, location);
            }
            (_, Some(_)) => {
                if !mount.read_only {
                    draft.notes.list(Topic::WritableFiles, source);
                }
                self.upload(draft, &mount.target, Source::Path(source.into()), mount.read_only);
            }
            // An earlier deployment has copied the directory into this volume.
            (SourceKind::Local, None) if self.exists(&local_volume) => {
                self.named(draft, pending, local_volume)?;
            }
            (SourceKind::Local, None) if self.has_files() && mount.must_exist => {
                return Err(missing_source(location, source));
            }
            // Docker creates a missing directory.
            (SourceKind::Local, None) if self.has_files() && extension.is_none() => {
                self.named(draft, pending, local_volume)?;
            }
            (SourceKind::Local, None)
                if self.has_files() && !self.has_secret_at(draft, &mount.target) =>
            {
                draft.notes.list(Topic::MissingFiles, source);
                self.named(draft, pending, local_volume)?;
            }
            _ => draft.mount_per_instance(mount, location),
        }
        Ok(())
    }

    fn upload(&mut self, draft: &mut AppDraft, target: &str, source: Source, read_only: bool) {
        let provider = PROVIDER_FILES.into();
        let name = self.storage.local.sent.get(&source.key()).cloned().unwrap_or_default();
        let volume = Volume::External { provider, name, read_only, options: BTreeMap::new() };
        draft.volumes.insert(target.into(), volume);
        self.resources.files.push(Files {
            app: draft.id(),
            container_path: target.into(),
            source,
            read_only,
        });
    }

    fn named(
        &mut self,
        draft: &mut AppDraft,
        PendingMount { mount, declaration, location }: &PendingMount,
        name: String,
    ) -> Result<&mut PlannedVolume, TranslateError> {
        if let Some(problem) = volume_name_error(&name) {
            return Err(TranslateError::at(
                location,
                format!("invalid volume name {name:?}: {problem}"),
            ));
        }
        if !declaration.driver_options.is_empty() && mount.source_kind() == SourceKind::Named {
            let location = format!("volumes.{}.driver_opts", mount.source);
            draft
                .notes
                .ignore(location, "Only the options for NFS, SMB, tmpfs and bind mounts apply.");
        }
        let (id, exists) = (draft.id(), self.exists(&name));
        let own = self.persistent_volumes(draft, &mount.target);
        if !exists {
            let (required_by, candidates) = self.previous.entry(name.clone()).or_default();
            *required_by = declaration.external.then(|| format!("volumes.{}", mount.source));
            candidates.extend(own);
        } else if let [first, ..] = &own[..] {
            draft.notes.add(format!(
                "{id} uses the volume {name} at {}. Its earlier data there stays in {first}; see \
                 `bramble volume ls`",
                mount.target
            ));
        }
        // As in Docker, a bind mount hides the image's files.
        let no_copy = mount.no_copy || mount.source_kind() != SourceKind::Named;
        let options = no_copy.then(|| (OPTION_NO_COPY.to_string(), "true".to_string()));
        let (provider, options) = (PROVIDER_NAMED.into(), options.into_iter().collect());
        let volume =
            Volume::External { provider, name: name.clone(), read_only: mount.read_only, options };
        draft.volumes.insert(mount.target.clone(), volume);
        let planned = self.resources.volumes.entry(name).or_default();
        planned.exists = exists;
        planned.is_external = declaration.external;
        planned.settings.clone_from(&declaration.settings);
        planned.local_path =
            (mount.source_kind() != SourceKind::Named).then(|| mount.source.clone());
        Ok(planned)
    }

    fn share(
        &mut self,
        draft: &mut AppDraft,
        PendingMount { mount, declaration, .. }: &PendingMount,
        protocol: &str,
    ) -> Result<(), TranslateError> {
        let location = format!("volumes.{}", mount.source);
        let mut options = declaration.driver_options.clone();
        options.retain(|key, _| key == "device" || key == "o");
        // Docker parses the device of an SMB share as a URL, unless `addr` names the server.
        let has_address = options.get("o").is_some_and(|all| {
            split_mount_options(all).iter().any(|option| option.starts_with("addr="))
        });
        if let Some(device) =
            options.get_mut("device").filter(|_| protocol == "cifs" && !has_address)
        {
            *device = percent_decode_str(device).decode_utf8_lossy().into();
        }
        let name = declaration.driver_options.get("share").unwrap_or(&mount.source);
        let share = NetworkShare::parse(protocol, name, &options).map_err(|(field, problem)| match field {
            "provider" => TranslateError::at(
                &location,
                format!("{protocol} is not supported. Remove the driver and its options, or use the type nfs or cifs"),
            ),
            _ => TranslateError::at(&format!("{location}.driver_opts"), problem),
        })?;
        if let Some(problem) = share.unsupported_option() {
            return Err(TranslateError::at(&format!("{location}.driver_opts.o"), problem));
        }
        for option in
            share.options.iter().filter(|option| ["suid", "dev"].contains(&option.as_str()))
        {
            draft.notes.add(format!(
                "the mount option {option} is ignored: shares are mounted with nosuid and nodev"
            ));
        }
        if !declaration.settings.is_empty() {
            return Err(TranslateError::at(
                &location,
                "a network share cannot have x-bramble settings",
            ));
        }
        // Keep the password out of the app's definition.
        if let Some(password) = share.password().filter(|_| self.has_files()) {
            let (key, name) = draft.secret(&format!("{}-password", mount.source));
            self.add_secret(SecretUpload { name, source: Source::Text(password) });
            options.entry("o".into()).and_modify(|all| {
                let others = split_mount_options(all)
                    .into_iter()
                    .filter(|option| password_option(option).is_none());
                *all = others.collect::<Vec<_>>().join(",");
            });
            options.insert(OPTION_PASSWORD_SECRET.into(), key);
        }
        let (provider, name) = (protocol.into(), name.clone());
        let volume = Volume::External { provider, name, read_only: mount.read_only, options };
        draft.volumes.insert(mount.target.clone(), volume);
        Ok(())
    }

    /// Lets each new volume take over the persistent volume that held its data so far.
    fn adopt_previous_volumes(mut self) -> Result<Resources, TranslateError> {
        for (name, (required_by, mut candidates)) in self.previous {
            let Some(planned) = self.resources.volumes.get_mut(&name) else { continue };
            if candidates.len() > 1 {
                let existing = self.storage.volumes.iter();
                let choices =
                    existing.filter(|volume| candidates.contains(&volume.id)).map(|volume| {
                        format!(
                            "\n  bramble volume create {name} --from '{}'   # {}",
                            volume.id, volume.description
                        )
                    });
                let problem = format!(
                    "{} existing volumes hold its data, one per instance. Nothing was changed. Choose \
                     the one to keep, then deploy again; the others stay until you remove them:{}",
                    candidates.len(),
                    choices.collect::<String>()
                );
                return Err(TranslateError::at(&format!("volume {name}"), problem));
            }
            planned.from = candidates.pop_first();
            if let (Some(location), None) = (required_by, &planned.from) {
                let problem = format!(
                    "the external volume {name} does not exist. Create it with `{}`. \
                 If another group has it, the role deploy needs the grant volume:{name}",
                    Operation::CreateVolume { volume: name.to_string(), options: <_>::default() }
                );
                return Err(TranslateError::at(&location, problem));
            }
        }
        Ok(self.resources)
    }
}
