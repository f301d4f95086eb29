//! Gives all node images the cluster's date, so that a site needs no time server.

use super::os::{all_nodes, ask};
use super::parse;
use crate::Api;
use crate::call::RequestContext;
use crate::error::ApiError;
use axum::body::Body;
use bramble_core::date::{ClockReading, Confidence, DateEstimate, EARLIEST_DATE};
use bramble_core::model::{AgentId, Time};
use bramble_protocol::journal::{Object, Verb};
use bramble_protocol::message::{OsReply, OsRequest};
use bramble_protocol::native::{NewDate, OsView};
use bramble_protocol::timestamp;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
/// How long a node that runs no image is left alone. A flashed one has another ID.
const OTHER_NODE_PAUSE: Duration = Duration::from_secs(3600);
/// A reading that takes longer says too little about the clock.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const OFFSET_MAX_MS: u64 = 1000;

fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

impl Api {
    /// Runs on every master, and acts on the leader.
    pub async fn distribute_date(&self) {
        let mut others: BTreeMap<AgentId, Instant> = BTreeMap::new();
        loop {
            sleep(INTERVAL).await;
            if !self.store.clock().is_leader() {
                continue;
            }
            others.retain(|_, asked_at| asked_at.elapsed() < OTHER_NODE_PAUSE);
            let (began, estimate) = (Instant::now(), self.store.clock().estimate());
            let ids = all_nodes(self).into_iter().map(|node| AgentId::new(node.agent_id));
            let ids = ids.filter(|id| {
                !others.contains_key(id) && !self.store.read(|state| state.is_restricted(id))
            });
            let replies = join_all(Vec::from_iter(ids).into_iter().map(async |id| {
                let reply = timeout(READ_TIMEOUT, ask(self, &id, OsRequest::ReadClock)).await;
                (id, reply, elapsed_ms(began))
            }));
            // Each clock is as it was when the round began.
            let mut clocks = Vec::new();
            for (id, reply, took_ms) in replies.await {
                match reply {
                    Ok(Ok(OsReply::Clock(clock))) => {
                        let time = Time(clock.time.0.saturating_sub(took_ms / 2));
                        clocks.push((id, ClockReading { time, ..clock }));
                    }
                    Ok(Err(ApiError::Node(_))) => drop(others.insert(id, began)),
                    _ => {}
                }
            }
            let (date, wrong) = corrections(estimate, &clocks);
            let follow = |id| ask(self, id, OsRequest::FollowDate(date.plus_ms(elapsed_ms(began))));
            join_all(wrong.into_iter().map(follow)).await;
        }
    }
}

/// Returns the date, and the nodes that must take it.
fn corrections<Id>(estimate: DateEstimate, clocks: &[(Id, ClockReading)]) -> (Time, Vec<&Id>) {
    let date = match estimate.confidence {
        // An agent may have a battery clock. Saved times are behind, so the latest is the best.
        Confidence::Unset | Confidence::Restored => {
            let set = clocks.iter().map(|(_, clock)| clock).filter(|clock| clock.is_set());
            let best = set.max_by_key(|clock| (clock.rank(), clock.time));
            best.map_or(Time(0), |clock| clock.time)
        }
        Confidence::Disputed | Confidence::Unchecked | Confidence::Confirmed => estimate.date,
    };
    let must_follow = |clock: &ClockReading| {
        let is_outranked = clock.is_restored || estimate.confidence == Confidence::Confirmed;
        date >= EARLIEST_DATE
            && is_outranked
            && !clock.is_synchronized
            && clock.time.0.abs_diff(date.0) > OFFSET_MAX_MS
    };
    (date, clocks.iter().filter(|(_, clock)| must_follow(clock)).map(|(id, _)| id).collect())
}

/// `PUT os/time`: a node that keeps its time has the reason in its `message`.
pub(crate) async fn set(call: &RequestContext, body: Body) -> Result<Vec<OsView>, ApiError> {
    let NewDate { date: text } = parse(call, body).await?;
    let began = Instant::now();
    let date = timestamp::parse(&text).filter(|date| *date >= EARLIEST_DATE).ok_or_else(|| {
        ApiError::Argument(format!(
            "date: '{text}' must be a time since 2026 with its zone, such as 2027-03-01T14:30:00Z. Check the clock of your device"
        ))
    })?;
    let nodes = join_all(all_nodes(call.api()).into_iter().map(async |node| {
        let request = OsRequest::SetDate(date.plus_ms(elapsed_ms(began)));
        let result = ask(call.api(), &AgentId::new(node.agent_id.as_str()), request).await;
        OsView { message: result.err().map(|error| error.to_string()), ..node }
    }))
    .await;
    if let Some(reasons) = Option::<Vec<String>>::from_iter(
        nodes.iter().map(|node| Some(format!("{}: {}", node.host, node.message.as_ref()?))),
    ) {
        return Err(ApiError::Node(format!("no clock was set. {}", reasons.join("; "))));
    }
    crate::audit::record_change(call, Verb::Changed, Object::Setting, "date".into());
    Ok(nodes)
}

#[test]
fn a_battery_clock_outranks_saved_times_and_yields_only_to_a_confirmed_date() {
    use Confidence::{Confirmed, Disputed, Restored, Unchecked, Unset};
    let hour = |hours: u64| EARLIEST_DATE.plus_ms(hours * 3_600_000);
    let battery =
        |hours| ClockReading { time: hour(hours), is_synchronized: false, is_restored: false };
    let saved = |hours| ClockReading { is_restored: true, ..battery(hours) };
    let ntp = |hours| ClockReading { is_synchronized: true, ..battery(hours) };
    let unset = ClockReading { time: Time(9), ..saved(0) };
    for (confidence, clocks, date, wrong) in [
        (Unchecked, [battery(5), saved(9), unset], hour(5), vec![1, 2]),
        (Restored, [saved(5), saved(9), battery(7)], hour(7), vec![0, 1]),
        (Restored, [saved(5), saved(9), saved(5)], hour(9), vec![0, 2]),
        (Unset, [unset, unset, battery(7)], hour(7), vec![0, 1]),
        (Unset, [unset, unset, unset], Time(0), vec![]),
        (Disputed, [battery(5), battery(9), saved(1)], hour(5), vec![2]),
        (Confirmed, [battery(5), battery(9), ntp(6)], hour(5), vec![1]),
    ] {
        let clocks = Vec::from_iter(clocks.into_iter().enumerate());
        let (chosen, nodes) = corrections(DateEstimate { date: hour(5), confidence }, &clocks);
        assert_eq!(
            (chosen, Vec::from_iter(nodes.into_iter().copied())),
            (date, wrong),
            "{clocks:?}"
        );
    }
}
