//! The session of an agent from a restored backup, which may have been removed since. Until an administrator confirms
//! the restore, it gets leases and nothing else, and nothing that it reports is believed.

use super::updates::Outbound;
use super::{DispatchError, Dispatcher, lease};
use bramble_core::model::AgentId;
use bramble_net::{read_frame, write_chunked};
use bramble_protocol::message::{ToAgent, ToMaster};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;

/// Returns when the agent leaves or is confirmed. It then begins an ordinary session.
pub(super) async fn run(
    dispatcher: &Dispatcher,
    agent_id: &AgentId,
    mut send: impl AsyncWrite + Unpin,
    mut receive: impl AsyncRead + Unpin,
) -> Result<(), DispatchError> {
    tracing::warn!(%agent_id, "agent waits for the confirmation of the restore");
    write_chunked(&mut send, &ToAgent::Welcome).await?;
    let ((requests, requested), (outbox, mut leases)) = (mpsc::channel(1), mpsc::channel(1));
    let reading = async {
        while let Some(frame) = read_frame::<Box<ToMaster>>(&mut receive).await? {
            if let ToMaster::Renew { requested_ms } = *frame {
                let _one_is_pending = requests.try_send(requested_ms);
            }
        }
        Ok(())
    };
    let writing = async {
        while let Some(Outbound::Frame(lease)) = leases.recv().await {
            write_chunked(&mut send, &lease).await?;
        }
        Ok(())
    };
    let confirmed = dispatcher
        .store
        .wait_for(Duration::MAX, |state| (!state.is_unconfirmed(agent_id)).then_some(()));
    tokio::select! {
        () = lease::grant(dispatcher, agent_id, requested, outbox) => Ok(()),
        result = reading => result,
        result = writing => result,
        _ = confirmed => Ok(()),
    }
}
