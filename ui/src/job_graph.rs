//! SVG graph of job dependencies, with parents on the left.

use crate::ClusterSnapshot;
use crate::html::{Text, UrlPart, add};
use crate::texts::Texts;
use bramble_core::model::{JobName, JobRecord, Trigger};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The graph is omitted above this many jobs, because it would be unreadable.
const JOBS_MAX: usize = 150;
const WIDTH: usize = 190;
const HEIGHT: usize = 34;
const GAP: usize = 60;
/// Top margin for edges that are routed above other jobs.
const TOP_MARGIN: usize = 26;
/// Maximum number of characters of a job name that fit in a box.
const NAME_CHARS: usize = 22;

/// Renders the matching jobs that have parents or children. Returns an empty string if there are
/// none or too many.
pub fn render(snapshot: ClusterSnapshot<'_>, texts: &Texts, records: &[&Arc<JobRecord>]) -> String {
    let links: Vec<(&JobName, &JobName)> =
        records.iter().flat_map(|record| links(record)).collect();
    let names: BTreeSet<&JobName> =
        links.iter().flat_map(|(source, target)| [*source, *target]).collect();
    if names.is_empty() || names.len() > JOBS_MAX {
        return String::new();
    }
    let columns = columns(&names, &links);
    let mut rows: BTreeMap<usize, usize> = BTreeMap::new();
    let positions: BTreeMap<&JobName, (usize, usize)> = columns
        .iter()
        .map(|(name, column)| {
            let row = rows.entry(*column).or_default();
            *row += 1;
            (*name, (column * (WIDTH + GAP), (*row - 1) * (HEIGHT + 14) + TOP_MARGIN))
        })
        .collect();
    let width = (rows.keys().max().unwrap_or(&0) + 1) * (WIDTH + GAP) - GAP;
    let height = rows.values().max().unwrap_or(&1) * (HEIGHT + 14) + TOP_MARGIN;
    let mut svg = format!(
        "<details open><summary>{}</summary><div class=\"wide\"><svg class=\"jobs\" width=\"{width}\" \
         height=\"{height}\" viewBox=\"0 0 {width} {height}\" role=\"group\" aria-label=\"{}\">",
        Text(texts.job_dependencies),
        Text(texts.job_dependencies)
    );
    for (parent, child) in &links {
        let (Some((x, y)), Some((to_x, to_y))) = (positions.get(parent), positions.get(child))
        else {
            continue;
        };
        let (x, y, to_y) = (x + WIDTH, y + HEIGHT / 2, to_y + HEIGHT / 2);
        let bend = GAP / 2;
        let (from, to) = (x + bend, to_x - bend.min(*to_x));
        // An edge that skips columns is routed above the jobs in between.
        let detour_y = match to_x - x.min(*to_x) > GAP {
            true => y.min(to_y).saturating_sub(HEIGHT / 2 + TOP_MARGIN / 2),
            false => y,
        };
        match detour_y == y {
            true => add!(svg, "<path d=\"M{x} {y}C{from} {y} {to} {to_y} {to_x} {to_y}\"/>"),
            false => add!(
                svg,
                "<path d=\"M{x} {y}C{from} {y} {from} {detour_y} {} {detour_y}L{to} {detour_y}C{to_x} {detour_y} {to} {to_y} {to_x} {to_y}\"/>",
                from + bend
            ),
        }
    }
    for (name, (x, y)) in &positions {
        let last = snapshot.state.jobs.get(*name).and_then(|record| record.counts.last_succeeded());
        let class = match last {
            None => "stops",
            Some(true) => "good",
            Some(false) => "bad",
        };
        let short_name: String = name.as_str().chars().take(NAME_CHARS).collect();
        add!(
            svg,
            "<a href=\"/ui/jobs/{}\"><rect class=\"{class}\" x=\"{}\" y=\"{y}\" width=\"{}\" height=\"{HEIGHT}\" rx=\"6\"/>\
             <text x=\"{}\" y=\"{}\">{}</text></a>",
            UrlPart(name.as_str()),
            x + 1,
            WIDTH - 2,
            x + 10,
            y + HEIGHT / 2 + 5,
            Text(short_name)
        );
    }
    svg + "</svg></div></details>"
}

/// Returns the job's (parent, job) edges.
fn links(record: &JobRecord) -> Vec<(&JobName, &JobName)> {
    match &record.job.trigger {
        Trigger::Parents(parents) => {
            parents.iter().map(|parent| (parent, &record.job.name)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns each job's column: the length of the longest path to it.
fn columns<'a>(
    names: &BTreeSet<&'a JobName>,
    links: &[(&'a JobName, &'a JobName)],
) -> BTreeMap<&'a JobName, usize> {
    let mut columns: BTreeMap<&JobName, usize> = names.iter().map(|name| (*name, 0)).collect();
    // The graph is acyclic, so this converges. The bound guards against invalid state.
    for _ in 0..names.len() {
        let mut changed = false;
        for (parent, child) in links {
            let min_column = columns[parent] + 1;
            if columns[child] < min_column {
                columns.insert(child, min_column);
                changed = true;
            }
        }
        if !changed {
            break;
        }
    }
    columns
}
