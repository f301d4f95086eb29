//! Builds the images of a Compose project with a tool on this host, and loads them into the cluster.

use super::compose_files::{locate, native_path};
use crate::api::Client;
use crate::commands::data::project_files::{ProjectImages, REPOSITORY};
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_compose::Build;
use bramble_core::model::qualified_name;
use bramble_protocol::native::{BuiltImage, ImageView, PlanRequest};
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

/// The supported tools, in order of preference.
const TOOLS: [&str; 3] = ["docker", "podman", "buildah"];

#[derive(Args, Debug, Default)]
pub struct BuildArgs {
    /// Build the images of a Compose project even if the cluster has them
    #[arg(long)]
    pub build: bool,
    /// Never build images
    #[arg(long, conflicts_with = "build")]
    pub no_build: bool,
}

/// The images that a project builds, and the options for building them.
pub struct Builder<'a> {
    pub args: &'a BuildArgs,
    pub directory: &'a Path,
    pub store: &'a ProjectImages<'a>,
    pub dry_run: bool,
}

impl Builder<'_> {
    /// Builds the images that the cluster lacks, and returns those that it has then. `apps` are validated first.
    ///
    /// # Errors
    /// A build or an upload fails, or an image is needed but no tool is installed.
    pub async fn run(
        &self,
        client: &Client,
        builds: &[Build],
        apps: &[Value],
    ) -> Result<BTreeMap<String, BuiltImage>> {
        let is_limited = self.store.is_limited().await?;
        let name_of = |build: &Build| {
            if is_limited {
                format!("{REPOSITORY}/{}/build/{}", self.store.group, private_name(&build.image))
            } else {
                build.image.clone()
            }
        };
        let mut loaded = self.store.list().await?;
        let is_due = |build: &&Build| {
            let is_missing =
                digests(&loaded, &name_of(build), build.platform.as_deref()).is_empty();
            !self.args.no_build && (self.args.build || build.is_forced || is_missing)
        };
        let due: Vec<&Build> = builds.iter().filter(is_due).collect();
        let tool = TOOLS.into_iter().find(|tool| !due.is_empty() && is_usable(tool));
        if tool.is_some() {
            self.validate(client, &due, apps).await?;
        }
        // A laptop often has another architecture than the nodes.
        let platforms: BTreeSet<&str> =
            loaded.iter().map(|image| image.platform.as_str()).collect();
        let platform =
            platforms.first().filter(|_| platforms.len() == 1).map(|text| text.to_string());
        let mut done = BTreeSet::new();
        for build in due.into_iter().filter(|build| done.insert(&build.image)) {
            let platform = build.platform.clone().or(platform.clone());
            let build = Build { platform, ..build.clone() };
            match tool {
                Some(tool) if self.dry_run => {
                    note!("note: {} would be built with {tool}", build.image);
                }
                Some(tool) => self.build_and_load(tool, &build, &name_of(&build)).await?,
                None => self.report_missing_tool(&build)?,
            }
        }
        if tool.is_some() {
            loaded = self.store.list().await?;
        }
        let mut built = BTreeMap::new();
        for build in builds {
            let version = if self.dry_run && tool.is_some() && done.contains(&build.image) {
                "not built yet".into()
            } else {
                digests(&loaded, &name_of(build), None).join(",")
            };
            if !version.is_empty() {
                built.insert(build.image.clone(), BuiltImage { name: name_of(build), version });
            }
        }
        Ok(built)
    }

    /// Fails if the deployment would. Loading an image replaces the one that running apps use.
    async fn validate(&self, client: &Client, builds: &[&Build], apps: &[Value]) -> Result<()> {
        for build in builds {
            let is_missing = |path: &&str| !locate(self.directory, path).is_dir();
            if let Some(path) = build.local_context().filter(is_missing) {
                bail!("the build context of {} is not a directory: {path}", build.app);
            }
        }
        if apps.is_empty() {
            return Ok(());
        }
        client.send(op::PlanDeployment::new(), &PlanRequest::Apps(apps.into())).await?;
        Ok(())
    }

    fn report_missing_tool(&self, build: &Build) -> Result<()> {
        let advice = format!(
            "neither docker, podman nor buildah works on this host. Install one of them, or run \
             this in the project's directory on another host:\n  {}",
            build.commands()
        );
        if build.is_named && !build.is_forced && !self.args.build {
            note!("note: {} is pulled instead of built, because {advice}", build.image);
            return Ok(());
        }
        bail!("cannot build {}: {advice}", build.image)
    }

    async fn build_and_load(&self, tool: &str, build: &Build, name: &str) -> Result<()> {
        note!("building {} with {tool}", build.image);
        let mut command = Command::new(tool);
        command.arg("build").current_dir(self.directory);
        command.args(build.platform.iter().map(|platform| format!("--platform={platform}")));
        if tool != "docker" {
            // The OCI format drops HEALTHCHECK.
            command.args(["--format=docker", "--layers"]);
        }
        for argument in &build.arguments {
            match argument.strip_prefix("--file=") {
                Some(path) => command.arg("--file").arg(native_path(self.directory, path)),
                None if build.local_context() == Some(argument) => {
                    command.arg(native_path(self.directory, argument))
                }
                None => command.arg(argument),
            };
        }
        let failed = || format!("failed to build {} with {tool}", build.image);
        run(command, build.dockerfile.as_deref()).with_context(failed)?;

        // Images can be larger than a /tmp in memory.
        let directory = tempfile::tempdir_in("/var/tmp").or_else(|_| tempfile::tempdir())?;
        let archive = directory.path().join("image.tar");
        let mut command = Command::new(tool);
        match tool {
            "buildah" => command
                .args(["push", "--quiet", &build.image])
                .arg(format!("docker-archive:{}", archive.display())),
            _ => command.args(["save", "--output"]).arg(&archive).arg(&build.image),
        };
        run(command, None).with_context(|| format!("failed to save {}", build.image))?;
        self.store.load(archive, name).await
    }
}

/// Returns a repository and a tag that differ for different images.
fn private_name(image: &str) -> String {
    format!("{}:{}", bramble_compose::project_id(image), &hex::encode(Sha256::digest(image))[..12])
}

/// Returns whether a tool is installed and, for Docker, can reach its daemon.
fn is_usable(tool: &str) -> bool {
    let mut command = Command::new(tool);
    command.arg("version").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Runs a tool. Its output goes to standard error, which keeps `--json` usable.
fn run(mut command: Command, input: Option<&str>) -> Result<()> {
    let mut child = command.stdin(Stdio::piped()).stdout(io::stderr()).spawn()?;
    if let (Some(mut stdin), Some(input)) = (child.stdin.take(), input) {
        // A tool that exits early reports why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let status = child.wait()?;
    if !status.success() {
        bail!("{status}");
    }
    Ok(())
}

/// Returns the digests that the cluster has for an image, for one platform or for all.
fn digests<'a>(loaded: &'a [ImageView], name: &str, platform: Option<&str>) -> Vec<&'a str> {
    // Either name may end with a variant, such as `/v8`.
    let is_for = |image: &&ImageView| {
        platform.is_none_or(|text| text.split('/').take(2).eq(image.platform.split('/').take(2)))
    };
    let name = qualified_name(name);
    let found =
        loaded.iter().filter(is_for).filter(|image| qualified_name(&image.reference) == name);
    found.map(|image| image.digest.as_str()).collect::<BTreeSet<_>>().into_iter().collect()
}
