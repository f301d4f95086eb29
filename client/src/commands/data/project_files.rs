//! The names and the cleanup of the images that hold a project's local files.

use crate::api::Client;
use anyhow::Result;
use bramble_core::model::{Role, role_at};
use bramble_protocol::native::{ImageView, WhoAmI};
use bramble_protocol::operations as op;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tokio::sync::OnceCell;

/// The name of all files images of a project, without the project. The registry does not exist.
pub const REPOSITORY: &str = bramble_core::model::FILES_REPOSITORY;

/// The images as a project's user reaches them: all of them, or only those that are private to the project.
pub struct ProjectImages<'a> {
    client: &'a Client,
    pub group: String,
    is_limited: OnceCell<bool>,
}

impl<'a> ProjectImages<'a> {
    pub fn new(client: &'a Client, group: &str) -> Self {
        Self { client, group: group.into(), is_limited: OnceCell::new() }
    }

    pub async fn is_limited(&self) -> Result<bool> {
        let ask = async || {
            let WhoAmI { user, rights } =
                self.client.call(op::GetCurrentUser::new()).await?.parse()?;
            anyhow::Ok(user.is_some() && role_at(&rights, "/") < Some(Role::Operate))
        };
        self.is_limited.get_or_try_init(ask).await.copied()
    }

    pub async fn list(&self) -> Result<Vec<ImageView>> {
        if self.is_limited().await? {
            self.client.call(op::ListProjectImages::new(&self.group)).await?.parse()
        } else {
            self.client.call(op::ListImages::new()).await?.parse()
        }
    }

    pub async fn load(&self, archive: PathBuf, name: &str) -> Result<()> {
        let project = self.is_limited().await?.then(|| self.group.clone());
        super::images::load_archive(self.client, archive, name, project).await.map(drop)
    }

    /// The cluster refuses to remove an image that an app uses.
    pub async fn remove_if_unused(&self, name: &str) {
        let _in_use = match self.is_limited().await {
            Ok(true) => self.client.call(op::RemoveProjectImage::new(&self.group).name(name)).await,
            _ => self.client.call(op::RemoveImage::new(name)).await,
        };
    }
}

/// Removes a project's private images that nothing uses.
pub(crate) async fn remove_unused_files(client: &Client, group: &str) {
    let store = ProjectImages::new(client, group);
    let prefix = format!("{REPOSITORY}/{group}");
    let names =
        BTreeSet::from_iter(store.list().await.into_iter().flatten().map(|image| image.reference));
    for name in names.iter().filter(|name| {
        name.strip_prefix(&prefix)
            .is_some_and(|rest| rest.starts_with([':', '/']) && !group.contains('/'))
    }) {
        store.remove_if_unused(name).await;
    }
}
