//! Creates what translated apps need before they are deployed: files, secrets and volumes.

use super::compose_files::locate;
use super::file_updates::{FileUpdate, initial_content};
use super::files_image::Content;
use crate::api::Client;
use crate::api::full_body;
use crate::commands::data::project_files::SEEDS;
use crate::commands::data::{images, volumes};
use crate::output::note;
use crate::table::size;
use anyhow::{Context, Result, bail, ensure};
use bramble_compose::{PlannedVolume, Resources, SecretUpload, Source};
use bramble_core::model::{LABEL_PROJECT, PROVIDER_NAMED, VOLUME_LABEL_LOCAL_PATH};
use bramble_protocol::native::{AgentView, PlanRequest, PlannedAction, VolumeSettings};
use bramble_protocol::operations as op;
use bramble_protocol::secret::SECRET_BYTES_MAX;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// How many files images a project keeps besides those that the deployment uses, for rollbacks.
const SPARE_IMAGES_PER_MOUNT: usize = 2;

pub struct Provisioner<'a> {
    pub client: &'a Client,
    /// The project's group without its leading slash, and its name. `None` for `docker run`.
    pub project: Option<(&'a str, &'a str)>,
    pub directory: &'a Path,
    pub dry_run: bool,
    /// Set if the cluster can update the files in volumes. It is true if local files win a conflict.
    pub files: Option<bool>,
}

/// Changes that have been validated but not applied.
pub struct Prepared<'a> {
    images: BTreeMap<Source, (String, Content)>,
    /// The images with which new volumes start.
    seeds: BTreeMap<Source, (String, Content)>,
    updates: Vec<FileUpdate>,
    /// Each volume's name, plan and seed image.
    volumes: Vec<(&'a String, &'a PlannedVolume, Option<String>)>,
    secrets: Vec<(&'a String, Vec<u8>)>,
}

impl Provisioner<'_> {
    /// Completes the mounts of `apps`, and checks that the cluster accepts the apps. With `force`,
    /// a deployment in progress is not an error.
    ///
    /// # Errors
    /// A file cannot be read, a secret is invalid, or the deployment would be rejected.
    pub async fn prepare<'a>(
        &self,
        resources: &'a Resources,
        apps: &mut [Value],
        force: bool,
    ) -> Result<Prepared<'a>> {
        let mut images: BTreeMap<Source, (String, Content)> = BTreeMap::new();
        for files in &resources.files {
            let reference = self.pack(&files.source, &mut images)?;
            let app = apps.iter_mut().find(|app| app["id"] == *files.app);
            let mounts = app.and_then(|app| app["container"]["volumes"].as_array_mut());
            for mount in mounts
                .into_iter()
                .flatten()
                .filter(|mount| mount["containerPath"] == *files.container_path)
            {
                mount["external"]["name"] = json!(reference);
            }
        }
        let (mut volumes, mut seeds, mut updates) = (Vec::new(), BTreeMap::new(), Vec::new());
        let has_copies = self.files.is_some()
            && resources.volumes.values().any(|volume| volume.exists && volume.seed.is_some());
        let existing = if has_copies {
            self.client.call(op::ListVolumes::new().usage(Some(false))).await?.parse()?
        } else {
            Vec::new()
        };
        for (name, volume) in &resources.volumes {
            let mut seed = None;
            if let Some(source) = volume.seed.as_ref().filter(|_| volume.from.is_none()) {
                let path = locate(self.directory, source);
                if let Some(found) = existing.iter().find(|found| found.display_name() == name) {
                    updates.extend(
                        Box::pin(FileUpdate::check(
                            self.client,
                            found,
                            (source, &path),
                            self.files == Some(true),
                        ))
                        .await?,
                    );
                } else if !volume.exists {
                    let content = if self.files.is_some() {
                        initial_content(&path)?
                    } else {
                        Content::of_path(&path)?
                    };
                    let reference =
                        seed.insert(content.reference(&format!("{}{SEEDS}", self.group()))?);
                    seeds.insert(Source::Path(source.clone()), (reference.clone(), content));
                }
            }
            volumes.push((name, volume, seed));
        }
        let secrets =
            resources.secrets.iter().map(|secret| Ok((&secret.name, self.secret_value(secret)?)));
        let secrets = secrets.collect::<Result<Vec<_>>>()?;
        let needs_request = |(_, volume, seed): &(_, &PlannedVolume, Option<String>)| {
            !volume.settings.is_empty()
                || volume.from.is_some()
                || seed.is_some()
                || (volume.local_path.is_some() && !volume.exists)
        };
        volumes.retain(needs_request);
        if !(images.is_empty() && secrets.is_empty() && volumes.is_empty() && updates.is_empty()) {
            self.check(apps, force).await?;
        }
        Ok(Prepared { images, seeds, updates, volumes, secrets })
    }

    async fn check(&self, apps: &[Value], force: bool) -> Result<()> {
        let mut changes = self
            .client
            .send(op::PlanDeployment::new(), &PlanRequest::Apps(json!(apps)))
            .await?
            .parse()?
            .changes;
        changes.retain(|change| change.action != PlannedAction::Unchanged);
        if force || self.dry_run || changes.is_empty() {
            return Ok(());
        }
        let active = self.client.deployments().await?.parse()?;
        let mut locked = active.iter().flat_map(|deployment| &deployment.affected_apps);
        if let Some(id) = locked.find(|id| changes.iter().any(|change| change.id == **id)) {
            bail!(
                "{id} is locked by a deployment in progress. Nothing was changed. Wait for it to finish, or add --force"
            );
        }
        Ok(())
    }

    /// Uploads the files, and creates or updates the volumes and secrets.
    ///
    /// # Errors
    /// A request fails.
    pub async fn apply(
        &self,
        Prepared { images, seeds, updates, volumes, secrets }: Prepared<'_>,
    ) -> Result<()> {
        for images in [&images, &seeds] {
            self.upload(images).await.context("failed to send local files")?;
        }
        for update in updates {
            update.apply(self.client, self.dry_run).await.context("failed to send local files")?;
        }
        for (name, volume, seed) in volumes {
            self.apply_volume(name, volume, seed)
                .await
                .with_context(|| format!("volume {name}"))?;
        }
        for (name, value) in secrets {
            if self.dry_run {
                note!("note: the deployment stores the secret {name}")
            } else {
                drop(
                    self.client
                        .upload(op::PutSecret::new(name).if_changed(true), full_body(&value))
                        .await
                        .with_context(|| format!("secret {name}"))?,
                )
            }
        }
        Ok(())
    }

    fn group(&self) -> &str {
        self.project.map_or("run", |(group, _)| group)
    }

    fn pack(
        &self,
        source: &Source,
        images: &mut BTreeMap<Source, (String, Content)>,
    ) -> Result<String> {
        if let Some((reference, _)) = images.get(source) {
            return Ok(reference.clone());
        }
        let content = match source {
            Source::Path(path) => Content::of_path(&locate(self.directory, path))?,
            Source::Text(text) => Content::of_text(text),
        };
        let reference = content.reference(self.group())?;
        images.insert(source.clone(), (reference.clone(), content));
        Ok(reference)
    }

    fn secret_value(&self, upload: &SecretUpload) -> Result<Vec<u8>> {
        let mut value = match &upload.source {
            Source::Text(text) => text.clone().into_bytes(),
            Source::Path(path) => std::fs::read(locate(self.directory, path))
                .with_context(|| format!("failed to read {path}"))?,
        };
        while upload.is_variable && matches!(value.last(), Some(b'\n' | b'\r')) {
            value.pop();
        }
        ensure!(
            (1..=SECRET_BYTES_MAX).contains(&value.len()),
            "secret {}: the value has {} bytes, but must have 1 to {SECRET_BYTES_MAX}",
            upload.name,
            value.len()
        );
        Ok(value)
    }

    /// Uploads the images that the cluster lacks, and removes the project's oldest unused ones.
    async fn upload(&self, images: &BTreeMap<Source, (String, Content)>) -> Result<()> {
        if images.is_empty() {
            return Ok(());
        }
        let mut loaded = self.client.call(op::ListImages::new()).await?.parse()?;
        let mut present: BTreeSet<&str> =
            loaded.iter().map(|image| image.reference.as_str()).collect();
        for (source, (reference, content)) in images {
            let what = if let Source::Path(path) = source { path } else { "a config" };
            match (present.insert(reference), self.dry_run) {
                (false, _) => {}
                (true, true) => {
                    note!("note: the deployment sends {what} ({})", size(content.bytes))
                }
                (true, false) => {
                    note!("sending {what} ({})", size(content.bytes));
                    // The files can be larger than a /tmp in memory.
                    let directory =
                        tempfile::tempdir_in("/var/tmp").or_else(|_| tempfile::tempdir())?;
                    images::load_archive(self.client, content.save(directory.path())?, reference)
                        .await?;
                }
            }
        }
        let repository = images.values().find_map(|(reference, _)| reference.rsplit_once(':'));
        let prefix = format!("{}:", repository.unwrap_or_default().0);
        let is_current = |name: &str| images.values().any(|(reference, _)| reference == name);
        loaded
            .retain(|image| image.reference.starts_with(&prefix) && !is_current(&image.reference));
        loaded.sort_by_key(|image| std::cmp::Reverse(image.created_unix_s));
        for image in
            loaded.iter().skip(images.len() * SPARE_IMAGES_PER_MOUNT).filter(|_| !self.dry_run)
        {
            // The cluster refuses to remove an image that an app uses.
            let _in_use = self.client.call(op::RemoveImage::new(&image.reference)).await;
        }
        Ok(())
    }

    async fn apply_volume(
        &self,
        name: &str,
        volume: &PlannedVolume,
        seed: Option<String>,
    ) -> Result<()> {
        if let Some(id) = &volume.from {
            note!("note: the volume {name} takes over the data of {id}");
        }
        let get = |key: &str| volume.settings.get(key).cloned();
        let settings = VolumeSettings {
            size: get("size"),
            copies: get("copies").and_then(|copies| copies.parse().ok()),
            interval: get("interval"),
            failover: get("failover"),
            failover_after: get("failover_after"),
            ..VolumeSettings::default()
        };
        if self.dry_run {
            let all = volume.settings.iter().map(|(key, value)| format!("{key}={value}"));
            let all = all.collect::<Vec<_>>().join(", ");
            if !all.is_empty() {
                note!("note: the deployment applies {all} to the volume {name}");
            }
            return Ok(());
        }
        if volume.exists {
            self.client.send(op::ChangeVolume::new(name), &settings).await?;
        } else {
            let labels = self.project.map(|(_, project)| (LABEL_PROJECT.into(), project.into()));
            // The label says that a missing list of sent files is empty, which is not so for adopted data.
            let local_path =
                volume.local_path.clone().filter(|_| volume.from.is_none() && self.files.is_some());
            let local_path = local_path.map(|path| (VOLUME_LABEL_LOCAL_PATH.into(), path));
            let settings = VolumeSettings {
                name: Some(name.into()),
                group: self.project.map(|(group, _)| group.into()),
                labels: labels.into_iter().chain(local_path).collect(),
                from: volume.from.clone(),
                seed,
                ..settings
            };
            self.client.send(op::CreateVolume::new(), &settings).await?;
        }
        volumes::wait_for_replication(self.client, name).await.map(drop)
    }

    /// Keeps apps that store data in host directories on one node: the one that they are pinned to or
    /// run on, the owner of their named volumes, the same node as the others, or else the client's node.
    ///
    /// # Errors
    /// A request fails.
    pub async fn pin_to_host_data(
        &self,
        ids: &[String],
        deployed: &[Value],
        apps: &mut [Value],
    ) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let agents = self.client.call(op::ListAgents::new()).await?.parse()?;
        let mut nodes = BTreeMap::new();
        for app in deployed.iter().filter(|app| ids.iter().any(|id| app["id"] == **id)) {
            let id = app["id"].as_str().unwrap_or_default();
            let tasks = self.client.app(id).await?.parse()?.app.unwrap_or_default().tasks;
            let hosts =
                agents.iter().filter(|agent| tasks.iter().any(|task| task.slave_id == agent.id));
            let hosts: Vec<&str> = hosts.map(|agent| agent.name.as_str()).collect();
            match (&app["constraints"][0], &hosts[..]) {
                (pin, _) if pin[0] == "hostname" && pin[1] == "IS" => {
                    nodes.insert(id, pin[2].as_str())
                }
                (_, [host]) => nodes.insert(id, Some(host)),
                // Its replicas already have data on several nodes.
                (_, [_, ..]) => nodes.insert(id, None),
                (_, []) => None,
            };
        }
        // The client's own node is the one that is most likely to have the paths.
        let own = if self.client.is_local() {
            self.client.call(op::GetLocalNode::new()).await?.parse()?.name
        } else {
            String::new()
        };
        let rank = |agent: &&AgentView| {
            (!agent.host_volumes, agent.drain.is_some(), agent.name != own, agent.name.clone())
        };
        let best = agents.iter().min_by_key(rank).map(|agent| agent.name.as_str());
        let common = nodes.values().flatten().next().copied().or(best);
        // A node of an earlier version cannot list volume records.
        let volumes = self
            .client
            .call(op::ListVolumes::new().usage(Some(false)))
            .await
            .ok()
            .and_then(|response| response.parse().ok())
            .unwrap_or_default();
        let mut pinned: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for id in ids {
            let app = apps.iter().find(|app| app["id"] == **id);
            let mounts = app.and_then(|app| app["container"]["volumes"].as_array());
            let owner = mounts.into_iter().flatten().find_map(|mount| {
                let volume = volumes.iter().find(|volume| {
                    volume.named && mount["external"]["name"] == *volume.display_name()
                })?;
                Some(volume.host.as_str()).filter(|host| !host.is_empty())
            });
            let Some(node) = nodes.get(id.as_str()).copied().unwrap_or(owner.or(common)) else {
                continue;
            };
            if !nodes.contains_key(id.as_str()) {
                pinned.entry(node).or_default().push(id);
            }
            for app in apps.iter_mut().filter(|app| app["id"] == **id) {
                app["constraints"] = json!([["hostname", "IS", node]]);
            }
        }
        for (node, ids) in pinned.into_iter().filter(|_| agents.len() > 1) {
            note!("note: {} pinned to {node}. The host paths must be on that node", ids.join(", "));
        }
        Ok(())
    }
}

/// Returns the named volumes that an app's JSON mounts writable.
pub(super) fn written_volumes(app: &Value) -> Vec<&str> {
    let mounts = app["container"]["volumes"].as_array().into_iter().flatten();
    let is_named = |mount: &&Value| {
        mount["external"]["provider"].as_str().is_none_or(|provider| provider == PROVIDER_NAMED)
    };
    let written = mounts.filter(is_named).filter(|mount| mount["mode"] != "RO");
    written.filter_map(|mount| mount["external"]["name"].as_str()).collect()
}
