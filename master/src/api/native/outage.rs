//! Explains to users why the cluster has no leader, what that stops, and the ways out.

use crate::api::call::Call;
use bramble_protocol::native::AttentionView;

/// The alert for a request that is served without a leader; `None` on the leader.
pub(super) async fn outage(call: &Call) -> Option<AttentionView> {
    if call.shared.leads() {
        return None;
    }
    Some(match call.api().dismissal() {
        Some(dismissal) => AttentionView {
            kind: "node-refused".into(),
            subject: call.shared.hostname.clone(),
            what: dismissal.reason().into(),
            remedy: dismissal.told(),
        },
        None => AttentionView::no_quorum(&call.api().absence().await),
    })
}
