//! Checks that nodes have room for the data of a restore, before anything is changed.

use super::{FullBackupError, restore_target};
use crate::leader::Leader;
use bramble_core::level::Gate;
use bramble_core::model::{AgentId, DataItem, State};
use bramble_protocol::backup::FreeSpace;
use bramble_protocol::message::StreamRequest;
use std::collections::BTreeMap;

/// Returns the agent to ask about an item. A replicated volume has reserved its space already.
fn receiver(state: &State, item: &DataItem, successor: Option<&str>) -> Option<AgentId> {
    if let DataItem::Volume(name) = item
        && state.volume_named(name).is_some_and(|(_, volume)| volume.needs_btrfs())
    {
        return None;
    }
    let agent_id = match successor {
        Some(name) => &state.agent_named(name)?.id,
        None => restore_target(state, item)?,
    };
    state.agent_supports(agent_id, Gate::KnownData).then(|| agent_id.clone())
}

impl Leader {
    /// Checks items of the given sizes on their nodes, or on the `successor` of those.
    ///
    /// # Errors
    /// A file system lacks the space. A node that does not respond fails the restore itself.
    pub async fn check_space(
        &self,
        sizes: impl Iterator<Item = (&DataItem, u64)>,
        successor: Option<&str>,
    ) -> Result<(), FullBackupError> {
        let mut needs = BTreeMap::<(AgentId, u64), u64>::new();
        for (item, bytes) in sizes {
            let Some(agent_id) = self.store.read(|state| receiver(state, item, successor)) else {
                continue;
            };
            let request = StreamRequest::FreeSpace { path: item.path().map(|it| it.path.clone()) };
            let Ok(stream) = self.open(&agent_id, request).await else { continue };
            let Ok(FreeSpace { device, free_bytes }) = stream.read_response().await else {
                continue;
            };
            let node = self.agent_name(&agent_id);
            let need_bytes = needs.entry((agent_id, device)).or_default();
            *need_bytes = need_bytes.saturating_add(bytes);
            if *need_bytes > free_bytes {
                let (item, need_bytes) = (item.clone(), *need_bytes);
                return Err(FullBackupError::NoSpace { node, item, need_bytes, free_bytes });
            }
        }
        Ok(())
    }
}
