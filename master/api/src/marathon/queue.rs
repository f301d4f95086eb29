//! `/v2/queue` (Marathon's contract, section 2.5): apps with pending instances, and the reasons.

use crate::call::RequestContext;
use crate::change;
use crate::error::ApiError;
use crate::transport::reply::{self, Reply};
use bramble_core::command::Command;
use bramble_core::model::{
    ADVERTISED_HOST_ATTRIBUTE, AppId, AppRecord, BYTES_PER_MIB, Offer, ROLE_ANY, State, Time,
};
use bramble_core::scheduler::Reason;
use bramble_master::leader::diagnostics::LoopDiagnostics;
use bramble_master::leader::queue::QueueEntry;
use bramble_protocol::rest::queue::{self as rest, QueuedApp};
use bramble_protocol::timestamp;
use http::StatusCode;
use serde_json::{Value, json};

pub(crate) fn list(call: &RequestContext, embed: &[String]) -> Result<Reply, ApiError> {
    let include_offers = embed.iter().any(|value| value == "lastUnusedOffers");
    let now = call.api().store.now();
    let diagnostics = &call.api().leader_state().diagnostics;
    let body = call.api().store.read(|state| {
        let records = state.apps.values();
        rest::queue(records.filter_map(|r| waiting(state, r, diagnostics, now, include_offers)))
    });
    Ok(reply::json(StatusCode::OK, &body))
}

fn waiting<'a>(
    state: &State,
    record: &'a AppRecord,
    diagnostics: &LoopDiagnostics,
    now: Time,
    include_offers: bool,
) -> Option<QueuedApp<'a>> {
    let instances = || state.instances_of(&record.app.id);
    let since = instances().filter(|i| i.is_waiting()).map(|i| i.since).min()?;
    let entry = diagnostics.refusals(&record.app.id).unwrap_or_default();
    Some(QueuedApp {
        app: &record.app,
        count: instances().filter(|i| i.is_waiting()).count() as u32,
        since,
        delay_left_ms: record.delay.until.since_ms(now),
        processed_offers: entry.processed_offers,
        unused_offers: entry.unused_offers,
        last_unused_at: entry.last_unused_at,
        last_used_at: instances().filter_map(|i| i.task.as_ref()).map(|t| t.staged_at).max(),
        last_offers: entry.last_offers.len() as u64,
        last_declined: entry.last_declined().into_iter().collect(),
        declined: entry.declined.iter().map(|(reason, count)| (*reason, *count)).collect(),
        unused: include_offers.then(|| unused(&entry)),
    })
}

fn unused(entry: &QueueEntry) -> Vec<Value> {
    let at = timestamp::format(entry.last_unused_at.unwrap_or_default());
    entry.last_offers.iter().map(|offer| unused_offer(entry, offer, &at)).collect()
}

/// Formats an unused offer. `reason` uses Marathon's names; `/v1/bramble/why` also reports amounts.
fn unused_offer(entry: &QueueEntry, offer: &Offer, at: &str) -> Value {
    let reasons = entry.last.iter().find(|(agent, _)| *agent == offer.agent_id);
    let reason: Vec<&str> =
        reasons.iter().flat_map(|(_, reasons)| reasons).map(Reason::as_str).collect();
    json!({ "offer": offer_json(offer), "reason": reason, "timestamp": at })
}

fn offer_json(offer: &Offer) -> Value {
    let free = &offer.free;
    let mib = |bytes: u64| bytes as f64 / BYTES_PER_MIB as f64;
    let any_role = offer.roles.is_empty() || offer.roles.contains(ROLE_ANY);
    let role =
        if any_role { ROLE_ANY } else { offer.roles.first().map_or(ROLE_ANY, String::as_str) };
    let scalar = |name: &str, value: f64| json!({ "name": name, "role": role, "scalar": value });
    let ranges: Vec<Value> =
        offer.ports.iter().map(|r| json!({ "begin": r.begin, "end": r.end })).collect();
    let attributes: Vec<Value> = offer
        .attributes
        .iter()
        .filter(|(name, _)| *name != ADVERTISED_HOST_ATTRIBUTE)
        .map(|(k, v)| json!({ "name": k, "text": v }))
        .collect();
    json!({
        "id": offer.id,
        "hostname": offer.hostname,
        "agentId": offer.agent_id.as_str(),
        "resources": [
            scalar("cpus", free.cpus_milli as f64 / 1000.0),
            scalar("mem", mib(free.mem_bytes)),
            scalar("disk", mib(free.disk_bytes)),
            scalar("gpus", f64::from(free.gpus)),
            { "name": "ports", "role": role, "ranges": ranges },
        ],
        "attributes": attributes,
    })
}

/// `DELETE /v2/queue/{id}/delay`: resets the backoff delay so that the app launches immediately.
pub(crate) async fn reset_delay(call: &RequestContext, id: AppId) -> Result<Reply, ApiError> {
    let queued = call.api().store.read(|state| state.instances_of(&id).any(|i| i.is_waiting()));
    if !queued {
        return Err(ApiError::NotQueued(id));
    }
    change::commit(call, Command::ResetDelay { app_id: id }).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
