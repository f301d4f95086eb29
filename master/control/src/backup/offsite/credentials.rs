//! Tests new credentials of a repository before they replace the ones that work.

use super::read::check_access;
use super::session::{Session, Setup};
use crate::backup::FullBackupError;
use crate::leader::Leader;
use bramble_core::command::Command;
use bramble_core::model::Repository;
use bramble_protocol::backup::SECRETS_PREFIX;
use bramble_protocol::secret::Secret;
use std::collections::BTreeMap;
use uuid::Uuid;

/// Opens the repository with `changes` in place of the stored secrets. An empty value omits a secret.
///
/// A task can only get stored secrets, so the new values are stored under other names meanwhile.
///
/// # Errors
/// The repository cannot be opened.
pub async fn test_credentials(
    leader: Leader,
    repository: Repository,
    changes: BTreeMap<String, String>,
) -> Result<(), FullBackupError> {
    let prefix = format!("{SECRETS_PREFIX}untested/");
    let mut setup = Setup::default();
    let opened = async {
        for (name, value) in changes {
            let source = (!value.is_empty()).then(|| format!("{prefix}{}", Uuid::new_v4()));
            if let Some(source) = &source {
                leader.vault.put(source, &Secret::new(value.into_bytes())).await?;
            }
            setup.replaced.insert(name, source);
        }
        let session = Session::start_with(&leader, &repository, &setup).await?;
        let opened = check_access(&session).await;
        session.stop().await;
        opened
    };
    let opened = opened.await;
    for name in setup.replaced.into_values().flatten() {
        leader.commit(Command::RemoveSecret { name }).await?;
    }
    opened
}
