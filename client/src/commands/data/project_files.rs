//! The names and the cleanup of the images that hold a project's local files.

use crate::api::Client;
use bramble_protocol::operations as op;
use std::collections::BTreeSet;

/// The name of all files images of a project, without the project. The registry does not exist.
pub const REPOSITORY: &str = bramble_core::model::FILES_REPOSITORY;

/// The end of the name of the images with which a project's volumes start.
pub const SEEDS: &str = "/initial";

/// Removes a project's files images that nothing uses. `suffix` is [`SEEDS`], or empty for all of them.
pub(crate) async fn remove_unused_files(client: &Client, group: &str, suffix: &str) {
    let loaded = client
        .call(op::ListImages::new())
        .await
        .ok()
        .and_then(|response| response.parse().ok())
        .unwrap_or_default();
    let prefixes = [suffix, SEEDS].map(|suffix| format!("{REPOSITORY}/{group}{suffix}:"));
    let names: BTreeSet<&String> = loaded.iter().map(|image| &image.reference).collect();
    for name in
        names.into_iter().filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
    {
        let _in_use = client.call(op::RemoveImage::new(name)).await;
    }
}
