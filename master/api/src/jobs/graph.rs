//! Renders the job dependency graph as text.

use super::{activity, is_listed};
use crate::call::RequestContext;
use crate::transport::accept::TEXT;
use crate::transport::reply::{self, Reply};
use bramble_core::model::{JobName, State, Trigger};
use bramble_protocol::chronos::status;
use http::StatusCode;
use std::collections::BTreeMap;
use std::fmt::Write;

/// Returns the edges of the graph as (parent, child) pairs.
fn links(state: &State) -> Vec<(&JobName, &JobName)> {
    let mut links = Vec::new();
    for (name, record) in &state.jobs {
        if let Trigger::Parents(parents) = &record.job.trigger {
            links.extend(parents.iter().map(|parent| (parent, name)));
        }
    }
    links.sort();
    links
}

/// `GET graph/dot`, for Graphviz.
pub(crate) fn dot(call: &RequestContext) -> Reply {
    let text = call.api().store.read(|state| {
        let listed = state.jobs.iter().filter(|(_, record)| is_listed(record));
        let numbers: BTreeMap<&JobName, usize> = listed.map(|(name, _)| name).zip(1..).collect();
        let mut text = String::from("digraph G {\n");
        for (name, number) in &numbers {
            let _ = writeln!(text, "  {number} [ label=\"{name}\" ];");
        }
        for (parent, child) in links(state) {
            if let (Some(parent), Some(child)) = (numbers.get(parent), numbers.get(child)) {
                let _ = writeln!(text, "  {parent} -> {child};");
            }
        }
        text + "}\n"
    });
    reply::typed(StatusCode::OK, TEXT, text)
}

/// `GET graph/csv`.
pub(crate) fn csv(call: &RequestContext) -> Reply {
    let text = call.api().store.read(|state| {
        let mut text = String::new();
        for (name, record) in state.jobs.iter().filter(|(_, record)| is_listed(record)) {
            let _ = writeln!(text, "node,{name},{},{}", status(record), activity(state, name));
        }
        for (parent, child) in links(state) {
            let _ = writeln!(text, "link,{parent},{child}");
        }
        text
    });
    reply::typed(StatusCode::OK, TEXT, text)
}
