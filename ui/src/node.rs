//! Node detail page: hardware, attributes, tasks and actions.

use crate::html::{Action, Field, Form, Since, TABLE_END, TableHead, Text, UrlPart, add};
use crate::nodes::{meters, status};
use crate::{ClusterSnapshot, Request, View, apps};
use bramble_core::model::{Agent, AgentId, Role, Vitals};

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>, id: &AgentId) -> Option<View> {
    let (agent, texts) = (snapshot.state.agents.get(id)?, request.texts);
    let mut html = format!(
        "<p>{} {}</p><p>{}</p>",
        Text(status(snapshot, request, agent)),
        Text(&agent.reach.host),
        meters(snapshot, request, agent)
    );
    if request.may(Role::Admin, "/") {
        html += &actions(snapshot, request, agent);
    }
    html += &tasks(snapshot, request, id);
    add!(
        html,
        "<section><h2>{}</h2><div data-part=\"/ui/part/usage/machines/{}\" data-every=\"30\"></div></section>",
        Text(texts.usage),
        UrlPart(id.as_str())
    );
    if let Some(vitals) = snapshot.vitals.get(id) {
        html += &hardware(request, vitals);
    }
    html += &devices(snapshot, request, id);
    html += &attributes(snapshot, request, id);
    Some(View::new(&*agent.name, html))
}

fn actions(snapshot: ClusterSnapshot<'_>, request: Request<'_>, agent: &Agent) -> String {
    let (texts, path) =
        (request.texts, format!("/v1/bramble/agents/{}/drain", UrlPart(agent.id.as_str())));
    let drain = match snapshot.state.draining.contains_key(&agent.id) {
        true => Action {
            label: texts.undrain,
            method: "DELETE",
            path,
            body: String::new(),
            confirm: None,
        },
        false => Action {
            label: texts.drain,
            method: "POST",
            path,
            body: String::new(),
            confirm: Some(format!("{}: {}", agent.name, texts.confirm_drain)),
        },
    };
    let remove = Action {
        label: texts.remove_node,
        method: "DELETE",
        path: format!("/v1/bramble/nodes/{}", UrlPart(agent.id.as_str())),
        body: String::new(),
        confirm: Some(format!("{}: {}", agent.name, texts.confirm_remove_node)),
    };
    format!("<div class=\"actions\">{drain}{remove}</div>")
}

fn tasks(snapshot: ClusterSnapshot<'_>, request: Request<'_>, id: &AgentId) -> String {
    let texts = request.texts;
    let mut html = TableHead(&[texts.apps, texts.status, texts.age]).to_string();
    for (instance, task) in snapshot.state.tasks_on(id) {
        let indicator = apps::status_indicator(texts, snapshot.state, instance, task);
        add!(
            html,
            "<tr><th scope=\"row\"><a href=\"/ui/apps{}\">{}</a></th><td><i class=\"{}\" aria-hidden=\"true\">{}</i> {}</td>\
             <td>{}</td></tr>",
            UrlPart(instance.app_id.as_str()),
            Text(instance.app_id.as_str()),
            indicator.class,
            indicator.symbol,
            Text(indicator.label),
            Since(task.started_at.unwrap_or(task.staged_at))
        );
    }
    html + TABLE_END
}

fn hardware(request: Request<'_>, vitals: &Vitals) -> String {
    let texts = request.texts;
    let mut html = format!("<section><h2>{}</h2><dl>", Text(texts.hardware));
    let mut row = |name: &str, value: Option<String>| {
        if let Some(value) = value {
            add!(html, "<dt>{}</dt><dd>{}</dd>", Text(name), Text(value));
        }
    };
    row(texts.temperature, vitals.temperature_c.map(|degrees| format!("{degrees} °C")));
    row(texts.undervoltage, vitals.undervoltage.map(|occurrence| texts.trouble(occurrence).into()));
    row(texts.throttled, vitals.throttled.map(|occurrence| texts.trouble(occurrence).into()));
    row(texts.wear, vitals.wear_percent.map(|percent| format!("{percent} %")));
    row(texts.written, vitals.written_gib.map(|gib| format!("{gib} GiB")));
    row(texts.disk_left, vitals.disk_left_mib.map(|mib| format!("{mib} MiB")));
    html + "</dl></section>"
}

fn devices(snapshot: ClusterSnapshot<'_>, request: Request<'_>, id: &AgentId) -> String {
    let offer = snapshot.offers.iter().find(|offer| offer.agent_id == *id);
    let Some(offer) = offer.filter(|offer| !offer.devices.is_empty()) else { return String::new() };
    let mut html = format!("<details><summary>{}</summary><ul>", Text(request.texts.devices));
    for device in &offer.devices {
        add!(html, "<li>{}</li>", Text(device.ids.join(" ")));
    }
    html + "</ul></details>"
}

fn attributes(snapshot: ClusterSnapshot<'_>, request: Request<'_>, id: &AgentId) -> String {
    let (texts, path) = (request.texts, format!("/v1/bramble/agents/{}", UrlPart(id.as_str())));
    let is_admin = request.may(Role::Admin, "/");
    let mut html = format!("<section><h2>{}</h2><ul class=\"plain\">", Text(texts.attributes));
    for (name, value) in snapshot.state.attributes_of(id) {
        add!(html, "<li><span class=\"label\">{}</span>", Text(format_args!("{name}:{value}")));
        if is_admin {
            let body = serde_json::json!({"attributes": {name: null}}).to_string();
            let remove = Action {
                label: texts.remove,
                method: "PATCH",
                path: path.clone(),
                body,
                confirm: None,
            };
            add!(html, " {remove}");
        }
        html += "</li>";
    }
    html += "</ul>";
    if is_admin {
        let name = Field { label: texts.name, name: "name", attributes: "required" };
        let value = Field { label: texts.value, name: "value", attributes: "required" };
        let set_form = Form {
            label: texts.put,
            method: "PATCH",
            path,
            body: r#"{"attributes":{"{name}":"{value}"}}"#,
            fields: format!("{name}{value}"),
            result_field: "",
        };
        add!(html, "{set_form}");
    }
    html + "</section>"
}
