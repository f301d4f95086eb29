//! Deploys the jobs in a file, parents first. Deploys nothing if any job is invalid.

use crate::api::Client;
use crate::commands::args::GlobalArgs;
use crate::output::{note, print, print_json};
use anyhow::{Context, Result, bail};
use bramble_protocol::chronos::string_list;
use bramble_protocol::native::JobSummary;
use bramble_protocol::operations as op;
use serde_json::Value;
use std::collections::BTreeMap;

/// Creates or replaces jobs. Each job starts when it is due.
pub async fn deploy(client: &Client, global: &GlobalArgs, jobs: &[Value]) -> Result<u8> {
    let context = |job: &Value| format!("job {}", name_of(job));
    let mut ordered: Vec<&Value> = jobs.iter().collect();
    if jobs.len() > 1 {
        for job in jobs {
            client
                .send_definition(op::PutJob::new(name_of(job)).dry_run(true), job)
                .await
                .with_context(|| context(job))?;
        }
        let existing = client.call(op::ListJobs::new()).await?.with_subject("job list").parse()?;
        ordered = sort_by_dependencies(jobs, &existing)?;
    }
    for job in ordered {
        let response = client
            .send_definition(op::PutJob::new(name_of(job)), job)
            .await
            .with_context(|| context(job))?;
        let saved = response.parse().unwrap_or_default();
        if !saved.job.schedule.is_empty() && saved.job.next.is_none() && !saved.job.disabled {
            note!(
                "warning: job {} has no scheduled runs left and only runs on demand",
                name_of(job)
            );
        }
        if global.json {
            print_json(&response.json)?
        } else {
            print(&format!("job {}\n", name_of(job)))?
        }
    }
    Ok(0)
}

/// Validates jobs, and prints whether each would be created or replaced.
pub async fn dry_run(client: &Client, global: &GlobalArgs, jobs: &[Value]) -> Result<u8> {
    let existing = client.call(op::ListJobs::new()).await?.with_subject("job list").parse()?;
    let mut changes = Vec::new();
    for job in sort_by_dependencies(jobs, &existing)? {
        let name = name_of(job);
        client
            .send_definition(op::PutJob::new(name).dry_run(true), job)
            .await
            .with_context(|| format!("job {name}"))?;
        let exists = existing.iter().any(|other| other.name == name);
        changes.push((name, if exists { "replace" } else { "create" }));
    }
    if global.json {
        let change = |(name, action)| serde_json::json!({ "id": name, "action": action });
        let changes: Vec<Value> = changes.into_iter().map(change).collect();
        return print_json(&serde_json::json!({ "changes": changes })).map(|()| 0);
    }
    let lines = changes.iter().map(|(name, action)| format!("job {name}: {action}\n"));
    print(&format!("{}Dry run: nothing was changed.\n", lines.collect::<String>())).map(|()| 0)
}

fn name_of(job: &Value) -> &str {
    job["name"].as_str().unwrap_or_default()
}

/// Sorts jobs after their dependencies, including indirect ones through the cluster's `existing`
/// jobs.
fn sort_by_dependencies<'a>(jobs: &'a [Value], existing: &[JobSummary]) -> Result<Vec<&'a Value>> {
    let parents = |job: &Value| job.get("parents").and_then(string_list).unwrap_or_default();
    let existing = existing.iter().map(|job| (job.name.as_str(), job.parents.clone()));
    let mut pending: BTreeMap<&str, Vec<String>> =
        existing.chain(jobs.iter().map(|job| (name_of(job), parents(job)))).collect();
    for (name, parents) in &pending {
        if let Some(parent) = parents.iter().find(|parent| !pending.contains_key(parent.as_str())) {
            bail!("job {name}: /parents: unknown job {parent}");
        }
    }
    let mut depths = BTreeMap::new();
    for depth in 0_usize.. {
        let is_unblocked =
            |parents: &[String]| parents.iter().all(|p| !pending.contains_key(p.as_str()));
        let ready = pending.iter().filter(|(_, parents)| is_unblocked(parents));
        let before = depths.len();
        depths.extend(ready.map(|(name, _)| (*name, depth)));
        if depths.len() == before {
            break;
        }
        pending.retain(|name, _| !depths.contains_key(name));
    }
    if !pending.is_empty() {
        let names = pending.into_keys().collect::<Vec<_>>().join(", ");
        bail!("/parents: a dependency cycle blocks these jobs: {names}; remove a parent");
    }
    let mut ordered: Vec<&Value> = jobs.iter().collect();
    ordered.sort_by_key(|job| depths.get(name_of(job)));
    Ok(ordered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn existing_jobs_affect_ordering_and_cycle_detection() {
        let job = |name: &str, parents: &[&str]| json!({"name": name, "parents": parents});
        let summary = |name: &str, parents: &[&str]| JobSummary {
            name: name.into(),
            parents: parents.iter().map(ToString::to_string).collect(),
            ..JobSummary::default()
        };
        let existing = [summary("a", &[]), summary("b", &["a"]), summary("c", &["b"])];
        let reordered = [job("a", &["c"]), job("b", &[])];
        assert_eq!(
            sort_by_dependencies(&reordered, &existing).unwrap(),
            [&reordered[1], &reordered[0]]
        );
        let error_for = |job| sort_by_dependencies(&[job], &existing).unwrap_err().to_string();
        assert!(error_for(job("a", &["c"])).contains("blocks these jobs: a, b, c;"));
        assert!(error_for(job("d", &["x"])).ends_with("unknown job x"));
    }
}
