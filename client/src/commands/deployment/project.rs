//! Sends a Compose project to the leader, and then the files and builds that its plan asks for.

use super::build::Builder;
use super::compose_files::locate;
use super::definition::{self, Definition};
use super::local_files::LocalSources;
use super::project_args::{ProjectArgs, Pull, Verb};
use super::project_source::Loaded;
use super::{binds, dry_run, facts};
use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::commands::data::project_files::ProjectImages;
use crate::commands::data::volumes;
use anyhow::{Context, Result, bail, ensure};
use bramble_protocol::native::{
    self, Checkout, Needs, ProjectSelector, Supplied, Until, UpOptions, UpRequest, UpResponse,
};
use bramble_protocol::operations as op;
use bramble_protocol::secret::SECRET_BYTES_MAX;
use serde_json::json;

/// A deployment takes at most five requests, unless the cluster changes meanwhile.
const REQUESTS_MAX: usize = 12;

/// Starts a deployment, or plans it with `--dry-run`, and prints the notes. Without `loaded`, the cluster deploys the
/// source that it stores.
pub(super) async fn deploy(
    client: &Client,
    loaded: Option<&Loaded>,
    args: &ProjectArgs,
    until: Until,
) -> Result<UpResponse> {
    let ProjectArgs { source, selection, options, .. } = args;
    let project = match loaded {
        Some(loaded) => {
            loaded.selector(client, source, &selection.services).context(loaded.title.clone())?
        }
        None => ProjectSelector {
            name: source.project_name.clone(),
            profiles: source.files.profiles.clone(),
            services: selection.services.clone(),
            checkout: None,
        },
    };
    let options = UpOptions {
        local_paths: options.local_paths,
        prefers_binds: selection.command != Verb::Deploy,
        without_dependencies: selection.without_dependencies,
        scale: selection.scale.clone(),
        recreate: selection.recreate,
        remove_orphans: options.remove_orphans,
        pull: match options.pull {
            Some(Pull::Always) => native::Pull::Always,
            Some(Pull::Never) => native::Pull::Never,
            Some(Pull::Missing) | None => native::Pull::Missing,
        },
        build: options.build.build,
        overwrite_files: options.overwrite_files,
        no_start: selection.command == Verb::Create,
        run: selection.command == Verb::Run,
        protect: selection.command == Verb::Protect,
        until,
    };
    let title =
        loaded.map(|loaded| loaded.title.clone()).or(project.name.clone()).unwrap_or_default();
    let request = UpRequest { project, options, supplied: Supplied::default() };
    let response =
        Box::pin(exchange(client, loaded, args, request)).await.context(title.clone())?;
    facts::print_notes(&response.plan.notes, &response.plan.warnings);
    if let Ok(mut definition) = definition::classify(response.definition.clone()) {
        definition.warn(&title);
    }
    for name in &response.conversions {
        volumes::wait_for_replication(client, name)
            .await
            .with_context(|| format!("volume {name}"))?;
    }
    Ok(response)
}

async fn exchange(
    client: &Client,
    loaded: Option<&Loaded>,
    args: &ProjectArgs,
    mut request: UpRequest,
) -> Result<UpResponse> {
    let mut sources = LocalSources::default();
    for _ in 0..REQUESTS_MAX {
        let operation = op::DeployProject::new().force(args.force).dry_run(args.options.dry_run);
        let mut response = client.send(operation, &request).await?.parse()?;
        let Some(needs) = response.needs.take() else { return Ok(response) };
        let (Some(loaded), Some(checkout)) = (loaded, &request.project.checkout) else {
            bail!("the deployment needs the project's directory");
        };
        let supplier = Supplier { client, loaded, checkout, args, response: &response };
        Box::pin(supplier.supply(needs, &mut sources, &mut request.supplied)).await?;
    }
    bail!("the project's files or volumes keep changing. Nothing was deployed. Try again")
}

struct Supplier<'a> {
    client: &'a Client,
    loaded: &'a Loaded,
    checkout: &'a Checkout,
    args: &'a ProjectArgs,
    response: &'a UpResponse,
}

impl Supplier<'_> {
    async fn supply(
        &self,
        needs: Needs,
        sources: &mut LocalSources,
        supplied: &mut Supplied,
    ) -> Result<()> {
        let Self { client, loaded, checkout, args, response } = *self;
        let directory =
            loaded.directory().context("the deployment needs the project's directory")?;
        let (dry_run, store) = (args.options.dry_run, &ProjectImages::new(client, &response.group));
        // The cluster gets only what the project's own files name.
        let find = |path: &str| {
            let is_named = checkout.source.local.paths.iter().any(|paths| paths.contains_key(path));
            ensure!(is_named, "the cluster has asked for {path}, which the project does not use");
            Ok(locate(directory, path))
        };
        if needs.confirmation {
            loaded.confirm_discard(client, &response.name, args.options.yes || dry_run).await?;
            supplied.discards_edit = true;
        }
        for path in needs.secrets {
            let value =
                std::fs::read(find(&path)?).with_context(|| format!("failed to read {path}"))?;
            ensure!(
                value.len() <= SECRET_BYTES_MAX,
                "{path} has {} bytes, but a secret must have 1 to {SECRET_BYTES_MAX}",
                value.len()
            );
            supplied.secrets.insert(path, value);
        }
        needs.hashes.into_iter().try_for_each(|source| sources.read(source, find))?;
        for (source, list) in needs.differences {
            sources.compare(source, &list, find)?;
        }
        if !needs.builds.is_empty() {
            let mut builds = bramble_compose::builds(&loaded.project, &response.name)?;
            builds.retain(|build| needs.builds.iter().any(|id| id.as_str() == build.app));
            let apps = response.definition.as_array().map_or(&[][..], Vec::as_slice);
            let builder = Builder { args: &args.options.build, directory, store, dry_run };
            supplied.built = Some(builder.run(client, &builds, apps).await?);
        }
        binds::check_required(&response.required_paths)?;
        supplied.is_bound |= !response.required_paths.is_empty() || needs.binds.is_some();
        if let Some(request) = &needs.binds {
            let is_named = |path: &String| checkout.absolute_paths.values().any(|own| own == path);
            ensure!(
                request.paths.iter().all(|bound| is_named(&bound.path)),
                "the cluster has asked for a path that the project does not use"
            );
            binds::bind(client, &response.group, request).await?;
        }
        for upload in &needs.uploads {
            sources.upload(store, upload).await.context("failed to send local files")?;
        }
        supplied.files = sources.hashed();
        Ok(())
    }
}

/// Prints the plan of a dry run.
pub(super) async fn show(client: &Client, global: &GlobalArgs, response: UpResponse) -> Result<u8> {
    let mut json = json!(response.plan);
    if global.json
        && let Ok(mut definition) = definition::classify(response.definition)
    {
        definition.preserve_instance_counts(client).await?;
        if let Definition::One { body, .. } | Definition::Apps(body) = definition {
            json["definition"] = body;
        }
    }
    dry_run::print_changes(client, global, &response.plan.changes, &json).await
}
