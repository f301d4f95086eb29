//! The node list, with resource allocation.

use crate::apps::cores;
use crate::html::{TABLE_END, TableHead, Text, UrlPart, add, size};
use crate::{ClusterSnapshot, Request, View};
use bramble_core::model::{Agent, Role};

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> View {
    let texts = request.texts;
    let head = [
        texts.node,
        texts.status,
        texts.address,
        texts.temperature,
        texts.cpus,
        texts.memory,
        texts.disk,
    ];
    let mut html = TableHead(&head).to_string();
    for agent in by_name(snapshot) {
        let temperature = snapshot.vitals.get(&agent.id).and_then(|vitals| vitals.temperature_c);
        add!(
            html,
            "<tr><th scope=\"row\"><a href=\"/ui/machines/{}\">{}</a>",
            UrlPart(agent.id.as_str()),
            Text(&agent.name)
        );
        for (name, value) in snapshot.state.attributes_of(&agent.id) {
            add!(html, " <small class=\"label\">{}</small>", Text(format_args!("{name}:{value}")));
        }
        add!(
            html,
            "</th><td>{}</td><td>{}</td><td>{}</td>",
            Text(status(snapshot, request, agent)),
            Text(&agent.reach.host),
            temperature.map_or(String::new(), |degrees| format!("{degrees} &deg;C"))
        );
        for amount in allocations(snapshot, request, agent) {
            add!(html, "<td>{}</td>", Text(amount.summary));
        }
        html += "</tr>";
    }
    html += TABLE_END;
    if request.may(Role::Admin, "/") {
        add!(
            html,
            "<section><h2>{}</h2><div data-part=\"/ui/part/join\"></div></section>",
            Text(texts.add_node)
        );
    }
    View::new(texts.nodes, html)
}

/// Returns all nodes, sorted by name.
pub fn by_name(snapshot: ClusterSnapshot<'_>) -> Vec<&Agent> {
    let mut agents: Vec<&Agent> = snapshot.state.agents.values().collect();
    agents.sort_by_key(|agent| (&agent.name, &agent.id));
    agents
}

pub fn status(snapshot: ClusterSnapshot<'_>, request: Request<'_>, agent: &Agent) -> &'static str {
    let texts = request.texts;
    match () {
        () if !agent.reachable => texts.node_unreachable,
        () if snapshot.state.draining.contains_key(&agent.id) => texts.draining,
        () if snapshot.leader.is_some_and(|leader| leader.agent() == agent.id) => texts.leader,
        () => texts.running,
    }
}

/// Allocated and total amounts of one resource on a node.
struct ResourceAllocation {
    name: &'static str,
    used: u64,
    total: u64,
    summary: String,
}

fn allocations(
    snapshot: ClusterSnapshot<'_>,
    request: Request<'_>,
    agent: &Agent,
) -> [ResourceAllocation; 3] {
    let (used, total) = (snapshot.unfiltered.used_on(&agent.id).resources, &agent.total);
    let texts = request.texts;
    let amount = |name, used: u64, total: u64, format_value: fn(u64) -> String| {
        let summary = format!("{} {} {}", format_value(used), texts.of, format_value(total));
        ResourceAllocation { name, used, total, summary }
    };
    [
        amount(texts.cpus, used.cpus_milli, total.cpus_milli, cores),
        amount(texts.memory, used.mem_bytes, total.mem_bytes, size),
        amount(texts.disk, used.disk_bytes, total.disk_bytes, size),
    ]
}

/// Renders a node's resource allocation as meters.
pub fn meters(snapshot: ClusterSnapshot<'_>, request: Request<'_>, agent: &Agent) -> String {
    let mut html = String::from("<span class=\"meters\">");
    for ResourceAllocation { name, used, total, summary } in allocations(snapshot, request, agent) {
        let label = format!("{name}: {summary}");
        add!(
            html,
            "<span title=\"{}\"><small>{}</small><meter min=\"0\" max=\"{}\" value=\"{used}\" aria-label=\"{}\"></meter></span>",
            Text(&label),
            Text(name),
            total.max(1),
            Text(&label)
        );
    }
    html + "</span>"
}
