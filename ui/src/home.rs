//! Home page: a grid of which apps run on which nodes.

use crate::html::{Text, UrlPart, add};
use crate::nodes::{by_name, meters};
use crate::{ClusterSnapshot, Request, View, alerts, apps, pager};
use bramble_core::model::{Agent, AppRecord};

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> View {
    let texts = request.texts;
    let mut html = alerts::list(snapshot, request);
    if snapshot.state.apps.is_empty() {
        add!(
            html,
            "<p>{} <a href=\"/ui/create\">{}</a></p>",
            Text(texts.no_apps),
            Text(texts.create)
        );
    } else {
        html += &pager::search(request, request.texts.search_hint);
    }
    let agents = by_name(snapshot);
    add!(
        html,
        "<div class=\"wide\" tabindex=\"0\"><table class=\"grid\"><thead><tr><th scope=\"col\">{}</th>",
        Text(texts.apps)
    );
    for agent in &agents {
        let leader_badge = snapshot.leader.is_some_and(|leader| leader.agent() == agent.id);
        let leader_badge = match leader_badge {
            true => format!(" <b class=\"leads\">{}</b>", Text(texts.leader)),
            false => String::new(),
        };
        let leader_badge = match snapshot.state.draining.contains_key(&agent.id) {
            true => format!("{leader_badge} <small>{}</small>", Text(texts.draining)),
            false => leader_badge,
        };
        let unreachable_class = if agent.reachable { "" } else { " class=\"away\"" };
        add!(
            html,
            "<th scope=\"col\"{unreachable_class}><a href=\"/ui/machines/{}\">{}</a>{leader_badge}{}</th>",
            UrlPart(agent.id.as_str()),
            Text(&agent.name),
            meters(snapshot, request, agent)
        );
    }
    html += "</tr></thead><tbody>";
    let matching: Vec<&AppRecord> = snapshot
        .state
        .apps
        .values()
        .filter(|record| pager::matches_search(record, request.search))
        .collect();
    let (rows, pages) = pager::page(request, &matching);
    rows.iter().for_each(|record| html += &row(snapshot, request, record, &agents));
    html += "</tbody></table></div>";
    View::new(texts.home, html + &pages)
}

fn row(
    snapshot: ClusterSnapshot<'_>,
    request: Request<'_>,
    record: &AppRecord,
    agents: &[&Agent],
) -> String {
    let id = record.app.id.as_str();
    let mut html =
        format!("<tr><th scope=\"row\"><a href=\"/ui/apps{}\">{}</a></th>", UrlPart(id), Text(id));
    let tasks: Vec<_> = snapshot
        .state
        .instances_of(&record.app.id)
        .filter_map(|instance| Some((instance, instance.task.as_ref()?)))
        .collect();
    for agent in agents {
        html += "<td>";
        for (instance, task) in tasks.iter().filter(|(_, task)| task.agent_id == agent.id) {
            let indicator = apps::status_indicator(request.texts, snapshot.state, instance, task);
            add!(
                html,
                "<i class=\"{}\" title=\"{}\" role=\"img\" aria-label=\"{}\">{}</i>",
                indicator.class,
                Text(indicator.label),
                Text(indicator.label),
                indicator.symbol
            );
        }
        html += "</td>";
    }
    html + "</tr>"
}
