//! Explains to users why a job run is pending.

use super::{Offer, forecast_pending};
use crate::model::{Instance, State, Time};

/// Returns why a run is pending; empty if the run has a task or can be scheduled now.
pub fn run_pending_reason(
    state: &State,
    offers: Vec<Offer>,
    instance: &Instance,
    now: Time,
) -> String {
    let Some(run) = instance.owner.run().filter(|_| instance.task.is_none()) else {
        return String::new();
    };
    if let Some(failed) = &run.failed {
        let number = instance.incarnation.saturating_sub(1);
        let message = format!("attempt {number} failed: {}", failed.message);
        return match run.delay.until.since_ms(now).div_ceil(1000) {
            0 => message,
            seconds => format!("{message}; retrying in {seconds} s"),
        };
    }
    if state.waits_for_run(instance) {
        return "waiting for another run of this job".into();
    }
    if let Some(secret) = state.missing_secrets(&run.app).first() {
        return format!("waiting for the missing secret {secret}");
    }
    let forecast = forecast_pending(state, offers, &run.app);
    if forecast.unplaced == 0 {
        return String::new();
    }
    let name = |id| state.agents.get(id).map_or("", |agent| agent.name.as_str());
    let reasons = forecast.blockers.iter().map(|(id, reasons)| {
        let reasons: Vec<String> = reasons.iter().map(super::Reason::describe).collect();
        format!("{}: {}", name(id), reasons.join(", "))
    });
    let reasons: Vec<String> = reasons.collect();
    if reasons.is_empty() {
        "no nodes available".into()
    } else {
        format!("no node can run it ({})", reasons.join("; "))
    }
}
