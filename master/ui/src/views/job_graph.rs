//! A graph of job dependencies, with parents on the left.

use crate::components::{Tone, section};
use crate::context::Context;
use crate::{format, links};
use bramble_core::model::{JobName, JobRecord, Trigger};
use maud::{Markup, html};
use std::collections::{BTreeMap, BTreeSet};

/// The graph is omitted above this many jobs, because it would be unreadable.
const JOBS_MAX: usize = 150;
const WIDTH: usize = 190;
const HEIGHT: usize = 50;
const GAP: usize = 60;
const ROW_GAP: usize = 20;
/// The number of characters of a name that fit in a box.
const NAME_CHARS: usize = 20;

/// Renders the jobs that have parents or children, if there are any and not too many.
pub fn render(
    context: &Context<'_>,
    records: &[&JobRecord],
    status: impl Fn(&JobRecord) -> (Tone, &'static str),
) -> Markup {
    let links: Vec<(&JobName, &JobName)> =
        records.iter().flat_map(|record| links(record)).collect();
    let names: BTreeSet<&JobName> =
        links.iter().flat_map(|(source, target)| [*source, *target]).collect();
    if names.is_empty() || names.len() > JOBS_MAX {
        return html! {};
    }
    let mut rows: BTreeMap<usize, usize> = BTreeMap::new();
    let mut positions = BTreeMap::new();
    for (name, column) in columns(&names, &links) {
        let row = rows.entry(column).or_default();
        positions.insert(name, (column * (WIDTH + GAP) + 1, *row * (HEIGHT + ROW_GAP) + ROW_GAP));
        *row += 1;
    }
    let width = rows.len() * (WIDTH + GAP) - GAP + 2;
    let height = rows.values().max().unwrap_or(&1) * (HEIGHT + ROW_GAP) + ROW_GAP;
    let title = context.t.job_dependencies();
    section(
        title,
        html! {},
        html! { div.card.graph { svg width=(width) height=(height) role="group" aria-label=(title) {
            @for (parent, child) in &links {
                path.edge d=(edge(positions[parent], positions[child])) {}
            }
            @for (name, (x, y)) in &positions {
                @let (tone, label) = context.state.jobs.get(*name).map_or((Tone::Off, ""),
                    |record| status(record));
                a.(tone.class()) href=(links::job_url(name.as_str())) {
                    rect x=(x) y=(y) width=(WIDTH) height=(HEIGHT) rx="8" {}
                    use.icon.tone href={ "#i-" (tone.class()) }
                    x=(x + 10) y=(y + 9) width="16" height="16" {}
                    text x=(x + 32) y=(y + 22) { (format::truncate(name.as_str(), NAME_CHARS)) }
                    text.detail x=(x + 32) y=(y + 39) { (label) }
                }
            }
        } } },
    )
}

/// Returns the path of an arrow between two boxes. If it skips columns, it runs between their rows.
fn edge((x, top): (usize, usize), (to_x, to_top): (usize, usize)) -> String {
    let (x, y, to_y, bend) = (x + WIDTH, top + HEIGHT / 2, to_top + HEIGHT / 2, GAP / 2);
    let curve = |x: usize, y: usize, to_y: usize| {
        format!("C{0} {y} {0} {to_y} {1} {to_y}", x + bend, x + GAP)
    };
    let line = if to_x.saturating_sub(x) > GAP {
        let lane = top - ROW_GAP / 2;
        format!("{}H{}{}", curve(x, y, lane), to_x - GAP, curve(to_x - GAP, lane, to_y))
    } else {
        curve(x, y, to_y)
    };
    format!("M{x} {y}{line}m-6 -4l6 4l-6 4")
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
