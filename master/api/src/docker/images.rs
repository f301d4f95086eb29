//! The images of the containers. Their configuration is omitted, because it can hold credentials.

use super::container::Container;
use super::parameters::Filters;
use crate::call::RequestContext;
use crate::error::ApiError;
use crate::native::all_images;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{Time, qualified_name};
use bramble_protocol::native::ImageView;
use bramble_protocol::operations as op;
use http::StatusCode;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct Image {
    tags: BTreeSet<String>,
    /// References with the digest at the registry.
    digests: BTreeSet<String>,
    containers: usize,
    stored: Option<ImageView>,
}

/// Omits what Docker omits from the names on its own registry.
fn familiar(name: &str) -> String {
    name.strip_prefix("docker.io/").map_or(name, |path| path.trim_start_matches("library/")).into()
}

/// Returns the images by their IDs.
async fn images(call: &RequestContext) -> BTreeMap<String, Image> {
    let stored = all_images(call).await;
    let mut images: BTreeMap<String, Image> = BTreeMap::new();
    call.api().store.read(|state| {
        for container in Container::all(state).filter(|container| !container.image().is_empty()) {
            let name = qualified_name(container.image());
            let pinned = qualified_name(&state.reference_to_run(container.app, &name));
            let image = images.entry(container.image_id()).or_default();
            image.containers += 1;
            image.tags.extend((!name.contains('@')).then(|| familiar(&name)));
            image.digests.extend(pinned.contains('@').then(|| familiar(&pinned)));
            image.stored = [pinned, name]
                .iter()
                .find_map(|name| stored.iter().find(|view| view.reference == *name))
                .cloned();
        }
    });
    images
}

impl Image {
    fn has_name(&self, name: &str) -> bool {
        let name = familiar(&qualified_name(name));
        self.tags.contains(&name) || self.digests.contains(&name)
    }

    fn created_s(&self) -> u64 {
        self.stored.as_ref().map_or(0, |view| view.created_unix_s)
    }

    fn size_bytes(&self) -> u64 {
        self.stored.as_ref().map_or(0, |view| view.size_bytes)
    }
}

pub(crate) async fn list(call: &RequestContext, op: &op::DockerImages) -> Result<Reply, ApiError> {
    let filters = Filters::of(op.filters.as_deref(), &["dangling", "reference"])?;
    let mut images = images(call).await;
    images.retain(|_, image| {
        let matches = |name: &str| {
            image.has_name(name)
                || image.tags.iter().any(|tag| tag.starts_with(&format!("{name}:")))
        };
        filters.any("dangling", |value| value == "false") && filters.any("reference", matches)
    });
    let summary = |(id, image): (String, Image)| {
        json!({
            "Id": id, "ParentId": "", "RepoTags": image.tags, "RepoDigests": image.digests, "Labels": {},
            "Created": image.created_s(), "Size": image.size_bytes(), "SharedSize": -1, "Containers": image.containers,
        })
    };
    Ok(reply::json(StatusCode::OK, &Value::from_iter(images.into_iter().map(summary))))
}

pub(crate) async fn inspect(call: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    let images = images(call).await;
    let prefix = format!("sha256:{}", name.trim_start_matches("sha256:"));
    let found = images
        .iter()
        .find(|(_, image)| image.has_name(name))
        .or_else(|| images.iter().find(|(id, _)| id.starts_with(&prefix)));
    let (id, image) = found
        .ok_or_else(|| ApiError::Docker(StatusCode::NOT_FOUND, format!("No such image: {name}")))?;
    let architecture = image.stored.as_ref().and_then(|view| view.platform.split('/').nth(1));
    let details = json!({
        "Id": id, "RepoTags": image.tags, "RepoDigests": image.digests, "Size": image.size_bytes(),
        "Created": Time(image.created_s().saturating_mul(1000)).to_timestamp(), "Os": "linux",
        "Architecture": architecture.unwrap_or_default(), "Config": {"Labels": {}},
    });
    Ok(reply::json(StatusCode::OK, &details))
}
