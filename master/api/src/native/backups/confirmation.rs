//! Lists and grants the access that has waited since a restore.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use bramble_core::command::Command;
use bramble_protocol::native::RestoredAccess;

pub(crate) fn unconfirmed_access(call: &RequestContext) -> Result<RestoredAccess, ApiError> {
    Ok(call.api().store.read(RestoredAccess::waiting_in))
}

pub(crate) async fn confirm_restore(call: &RequestContext) -> Result<RestoredAccess, ApiError> {
    let access = unconfirmed_access(call)?;
    if call.api().store.read(|state| !state.unconfirmed.is_empty()) {
        change::commit(call, Command::ConfirmRestore).await?;
    }
    Ok(access)
}
