//! `compose pull` and `compose build`.

use super::build::{BuildArgs, Builder};

use super::project_args::SourceArgs;
use super::project_source::Loaded;
use crate::api::Client;
use crate::commands::data::project_files::ProjectImages;
use crate::output::note;
use anyhow::{Context, Result, bail};
use bramble_core::model::AppId;
use bramble_protocol::native::{ProjectPatch, PullPolicy, PullRequest};
use bramble_protocol::operations as op;
use clap::Args;

#[derive(Args, Debug)]
pub(super) struct ComposeBuildArgs {
    /// Pull newer base images
    #[arg(long)]
    pull: bool,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Hide the build's output
    #[arg(short, long)]
    quiet: bool,
    /// Set a build argument (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    build_arg: Vec<String>,
    /// [default: all services]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn build(
    client: &Client,
    source: &SourceArgs,
    args: ComposeBuildArgs,
) -> Result<u8> {
    let loaded = Loaded::open(client, source, &args.services).await?;
    let directory = loaded.directory().context("building needs the project's directory")?;
    if let Some(unknown) = args
        .services
        .iter()
        .find(|service| loaded.project.service_names().all(|name| name != *service))
    {
        bail!("no such service: {unknown}");
    }
    let identity = client
        .send(op::FindProject::new(), &loaded.selector(client, source, &[])?)
        .await?
        .parse()?;
    let mut builds = bramble_compose::builds(&loaded.project, &identity.name)?;
    builds.retain(|build| {
        args.services.is_empty()
            || args.services.iter().any(|name| app_id(&identity.group, name).as_str() == build.app)
    });
    let flags = [("--pull", args.pull), ("--no-cache", args.no_cache), ("--quiet", args.quiet)];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_string());
    let flags = Vec::from_iter(
        flags.chain(args.build_arg.iter().map(|argument| format!("--build-arg={argument}"))),
    );
    for build in &mut builds {
        let context = build.arguments.pop();
        build.arguments.extend(flags.iter().cloned().chain(context));
    }
    if builds.is_empty() {
        note!("no services to build");
    }
    let store = &ProjectImages::new(client, &identity.group);
    Builder { args: &BuildArgs { build: true, no_build: false }, directory, store, dry_run: false }
        .run(client, &builds, &[])
        .await
        .map(|_| 0)
}

/// Returns whether all images were found.
pub(super) async fn pull(
    client: &Client,
    source: &SourceArgs,
    services: &[String],
    quiet: bool,
) -> Result<bool> {
    let loaded = Loaded::open(client, source, services).await?;
    let model = loaded.project.model();
    if let Some(unknown) = services.iter().find(|service| model["services"][service].is_null()) {
        bail!("no such service: {unknown}");
    }
    let all = model["services"].as_object().into_iter().flatten();
    let pulled = all.filter(|(name, service)| {
        (services.is_empty() || services.contains(name)) && service["build"].is_null()
    });
    let images: std::collections::BTreeSet<String> =
        pulled.filter_map(|(_, service)| Some(service["image"].as_str()?.into())).collect();
    let resolved = client
        .send(
            op::ResolveImages::new(),
            &PullRequest {
                images: images.into_iter().collect(),
                policy: PullPolicy::Always,
                dry_run: false,
            },
        )
        .await?
        .parse()?;
    for found in &resolved {
        match &found.error {
            Some(error) => note!("bramble: failed to pull {}: {error}", found.image),
            None if quiet => {}
            None => note!("{}: {}", found.image, found.digest.as_deref().unwrap_or("loaded")),
        }
    }
    let found = client.send(op::FindProject::new(), &loaded.selector(client, source, &[])?).await;
    if let Some(identity) =
        found.ok().and_then(|found| found.parse().ok()).filter(|found| found.record.is_some())
    {
        let is_pulled = |name: &&str| {
            (services.is_empty() || services.iter().any(|service| service == name))
                && resolved.iter().any(|found| {
                    found.error.is_none() && model["services"][*name]["image"] == *found.image
                })
        };
        let ids = loaded
            .project
            .service_names()
            .filter(is_pulled)
            .map(|name| app_id(&identity.group, name));
        client
            .send(
                op::ChangeProject::new(&identity.group),
                &ProjectPatch::ReleaseImages(ids.collect()),
            )
            .await?;
    }
    Ok(resolved.iter().all(|found| found.error.is_none()))
}

fn app_id(group: &str, service: &str) -> AppId {
    AppId::new(format!("/{group}/{}", bramble_compose::project_id(service)))
}
