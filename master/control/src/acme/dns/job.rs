//! Runs the user's job, which adds or removes the record at any provider.

use super::{DnsError, Proof, Solver};
use bramble_core::command::Command;
use bramble_core::event::Event;
use bramble_core::model::{EnvValue, JobName, Outcome, State};
use std::time::Duration;

/// Includes pulling the job's image.
const RUN_TIMEOUT: Duration = Duration::from_secs(10 * 60);

pub(super) async fn run(
    solver: &Solver<'_>,
    job: &str,
    action: &str,
    proof: &Proof,
) -> Result<(), DnsError> {
    let (Solver { store, propose, .. }, name) = (solver, JobName::new(job));
    let app = store.read(|state| Some(Box::new((*state.jobs.get(&name)?.job.app).clone())));
    let mut app = app.ok_or(DnsError::NoJob(job.into()))?;
    let variables = [
        ("ACME_ACTION", action.into()),
        ("ACME_HOST", proof.host.clone()),
        ("ACME_RECORD", proof.record_name()),
        ("ACME_VALUE", proof.value.clone()),
    ];
    app.env.extend(variables.map(|(name, value)| (name.into(), EnvValue::Plain(value))));
    let started = propose.propose(Command::RunJob { name: name.clone(), app: Some(app) }).await;
    let events = started.map_err(|cause| DnsError::JobRejected { job: job.into(), cause })?.events;
    let run = events.into_iter().find_map(|event| match event {
        Event::RunAdded { instance_id, .. } => Some(instance_id),
        _ => None,
    });
    let run = run.ok_or(DnsError::JobNotStarted(job.into()))?;
    let ended = |state: &State| {
        let past =
            || state.jobs.get(&name)?.runs.iter().find(|past| past.instance_id == run).cloned();
        state.instances.get(&run).is_none().then(past)
    };
    let reason = match store.wait_for(RUN_TIMEOUT, ended).await {
        Some(Some(past)) if past.outcome == Outcome::Succeeded => return Ok(()),
        Some(past) => past.map_or("it was removed".into(), |past| past.message),
        None => {
            let _stopped_by_the_user_otherwise =
                propose.propose(Command::StopRuns { ids: vec![run], overdue: true }).await;
            format!("it did not finish within {} minutes", RUN_TIMEOUT.as_secs() / 60)
        }
    };
    Err(DnsError::JobFailed { job: job.into(), reason })
}
