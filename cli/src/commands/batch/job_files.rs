//! Deploys the jobs in a file, parents first. Deploys nothing if any job is invalid.

use super::runs;
use crate::client::Client;
use crate::commands::{GlobalArgs, text};
use crate::output::{note, print, print_json};
use anyhow::{Context, Result, bail};
use bramble_protocol::chronos::string_list;
use http::Method;
use serde_json::Value;
use std::collections::BTreeMap;

/// Creates or replaces jobs. Each job starts when it is due.
pub async fn deploy(client: &Client, global: &GlobalArgs, jobs: &[Value]) -> Result<u8> {
    let put = async |job: &Value, query: &str| {
        let name = text(job, "name");
        let (path, body) = (runs::path(name) + query, job.to_string());
        let response = client.call(Method::PUT, &path, Some(body.as_bytes())).await;
        response.with_context(|| format!("job {name}"))
    };
    let mut ordered: Vec<&Value> = jobs.iter().collect();
    if jobs.len() > 1 {
        for job in jobs {
            put(job, "?dryRun=true").await?;
        }
        let known = client.get("/v1/bramble/jobs").await?;
        ordered = in_order(jobs, known.as_array().context("failed to parse the job list")?)?;
    }
    for job in ordered {
        let response = put(job, "").await?;
        if !text(&response, "schedule").is_empty()
            && response["next"].is_null()
            && response["disabled"] != true
        {
            note!(
                "warning: job {} has no scheduled runs left and only runs on demand",
                text(job, "name")
            );
        }
        match global.json {
            true => print_json(&response)?,
            false => print(&format!("job {}\n", text(job, "name")))?,
        }
    }
    Ok(0)
}

/// Sorts jobs after their dependencies, including indirect ones through the cluster's `known` jobs.
fn in_order<'a>(jobs: &'a [Value], known: &[Value]) -> Result<Vec<&'a Value>> {
    let parents = |job: &Value| job.get("parents").and_then(string_list).unwrap_or_default();
    let mut pending: BTreeMap<&str, Vec<String>> =
        known.iter().chain(jobs).map(|job| (text(job, "name"), parents(job))).collect();
    for (name, parents) in &pending {
        if let Some(parent) = parents.iter().find(|parent| !pending.contains_key(parent.as_str())) {
            bail!("job {name}: /parents: unknown job {parent}");
        }
    }
    let mut depths = BTreeMap::new();
    for depth in 0_usize.. {
        let is_free =
            |parents: &[String]| parents.iter().all(|p| !pending.contains_key(p.as_str()));
        let free = pending.iter().filter(|(_, parents)| is_free(parents));
        let before = depths.len();
        depths.extend(free.map(|(name, _)| (*name, depth)));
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
    ordered.sort_by_key(|job| depths.get(text(job, "name")));
    Ok(ordered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_jobs_of_the_cluster_count_for_order_and_cycles() {
        let job = |name: &str, parents: &[&str]| json!({"name": name, "parents": parents});
        let known = [job("a", &[]), job("b", &["a"]), job("c", &["b"])];
        let reordered = [job("a", &["c"]), job("b", &[])];
        assert_eq!(in_order(&reordered, &known).unwrap(), [&reordered[1], &reordered[0]]);
        let refused = |job| in_order(&[job], &known).unwrap_err().to_string();
        assert!(refused(job("a", &["c"])).contains("blocks these jobs: a, b, c;"));
        assert!(refused(job("d", &["x"])).ends_with("unknown job x"));
    }
}
