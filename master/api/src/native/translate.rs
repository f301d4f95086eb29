//! Translates a `docker run` command or a Compose file into an app or group definition.

use super::planning;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::transport::body;
use axum::body::Body;
use bramble_compose::{
    Cluster, Identity, Input, Options, Plan, Project, Request, Sources, looks_like_run, plan,
};
use bramble_core::remedy::Operation;
use bramble_protocol::native::TranslatedDefinition;
use bramble_protocol::operations as op;
use std::sync::Arc;

pub(crate) async fn translate(
    call: &RequestContext,
    body: Body,
    op: op::Translate,
) -> Result<TranslatedDefinition, ApiError> {
    let bytes = body::read(&call.headers, body).await?;
    let text = String::from_utf8(bytes).map_err(|_| {
        ApiError::Argument("the text is not valid UTF-8. Save the file as UTF-8".into())
    })?;
    let mut cluster = planning::cluster(call);
    cluster.storage.keeps_persistent_volumes = true;
    let options = Options { tolerates_unknown_images: !op.require_images, ..Options::default() };
    let name = op.project.filter(|name| !name.is_empty());
    let planner = move |cluster: &Cluster| {
        if looks_like_run(&text) {
            return plan(
                Request { input: Input::RunLines(&text), identity: None, options: &options },
                cluster,
            );
        }
        // The project must not read this node's files or environment variables.
        let project = &Project::load(Sources::of(&[("", &text)]))?;
        let identity =
            Identity::named(name.as_deref().or(project.name()).unwrap_or("compose"), cluster);
        plan(
            Request {
                input: Input::Compose { project, name: &identity.name },
                identity: Some(&identity),
                options: &options,
            },
            cluster,
        )
    };
    let Plan { apps, jobs, warnings, mut notes, resources, .. } =
        planning::complete(call, &mut Arc::new(cluster), op.dry_run, planner, ApiError::from)
            .await?;
    notes.extend(warnings);
    notes.extend(
        jobs.keys()
            .map(|id| format!("{id} is left out, because only a project can have a schedule")),
    );
    for (name, volume) in resources.volumes.iter().filter(|(_, volume)| !volume.settings.is_empty())
    {
        let options = volume.settings.clone();
        let operation = if volume.exists {
            Operation::UpdateVolume { volume: name.clone(), options }
        } else {
            Operation::CreateVolume { volume: name.clone(), options }
        };
        notes.push(format!("volume {name}: only `bramble deploy` applies x-bramble. Use it, or first run `{operation}`"));
    }
    Ok(TranslatedDefinition { definition: Plan::definition_of(&apps), notes })
}
