//! App detail page: instances, actions, logs and versions.

use crate::apps::status;
use crate::html::{Action, Field, Form, Text, UrlPart, add};
use crate::{ClusterSnapshot, Request, View, instances, pending, versions};
use bramble_core::model::{AppId, AppRecord, Role};
use bramble_core::services::{self, PortExposure, name_of};

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>, id: &AppId) -> Option<View> {
    let (record, texts) = (snapshot.state.apps.get(id)?, request.texts);
    let mut html = format!("<p>{}</p>", Text(status(snapshot, texts, record)));
    if request.may(Role::Operate, id.as_str()) {
        html += &actions(snapshot, request, record);
    }
    html += &pending::list(snapshot, request, record);
    html += &instances::table(snapshot, request, record);
    html += &addresses(snapshot, request, id);
    let part = UrlPart(id.as_str());
    add!(
        html,
        "<section><h2>{}</h2><div data-part=\"/ui/part/usage/apps{part}\" data-every=\"30\"></div></section>\
         <section><h2>{}</h2><pre class=\"log\" data-log=\"/v1/bramble/logs{part}?follow=true&amp;tail=200\" \
         tabindex=\"0\"></pre></section>",
        Text(texts.usage),
        Text(texts.logs)
    );
    let all_running = snapshot.state.counts(id).running >= record.app.instances;
    html += &instances::exited_tasks(request, record, all_running);
    html += &versions::list(request, record);
    Some(View::new(id.as_str(), html))
}

fn actions(snapshot: ClusterSnapshot<'_>, request: Request<'_>, record: &AppRecord) -> String {
    let (texts, id) = (request.texts, &record.app.id);
    if record.app.pod.is_some() {
        let remove = Action {
            label: texts.destroy,
            method: "DELETE",
            path: format!("/v2/pods{}", UrlPart(id.as_str())),
            body: String::new(),
            confirm: Some(format!("{id}: {}", texts.confirm_destroy)),
        };
        return format!("<div class=\"actions\">{remove}</div>");
    }
    let path = format!("/v2/apps{}", UrlPart(id.as_str()));
    let action = |label, method, suffix: &str, body: &str, confirm: Option<&str>| {
        let (path, body) = (format!("{path}{suffix}"), body.to_string());
        Action {
            label,
            method,
            path,
            body,
            confirm: confirm.map(|prompt| format!("{id}: {prompt}")),
        }
        .to_string()
    };
    let count = format!(
        "type=\"number\" min=\"0\" max=\"10000\" value=\"{}\" required",
        record.app.instances
    );
    let scale = Form {
        label: texts.scale,
        method: "PUT",
        path: path.clone(),
        body: r#"{"instances":"{+instances}"}"#,
        fields: Field { label: texts.instances, name: "instances", attributes: &count }.to_string(),
        result_field: "",
    };
    let mut html = format!("<div class=\"actions\">{scale}");
    html += &action(texts.restart, "POST", "/restart", "", None);
    html += &action(texts.suspend, "PUT", "", "{\"instances\":0}", None);
    add!(
        html,
        "<a class=\"button\" href=\"/ui/create?of={}\">{}</a>",
        UrlPart(id.as_str()),
        Text(texts.edit)
    );
    html += &action(texts.destroy, "DELETE", "", "", Some(texts.confirm_destroy));
    for deployment in snapshot
        .state
        .deployments_touching(id)
        .filter(|_| snapshot.state.staged_rollout(id).is_some())
    {
        for (label, operation) in [(texts.promote, "promote"), (texts.withdraw, "withdraw")] {
            let path =
                format!("/v1/bramble/deployments/{}/{operation}", UrlPart(deployment.id.as_str()));
            let action = Action { label, method: "POST", path, body: String::new(), confirm: None };
            add!(html, "{action}");
        }
    }
    html + "</div>"
}

/// Renders the app's addresses: its cluster DNS name, service ports and virtual hosts.
fn addresses(snapshot: ClusterSnapshot<'_>, request: Request<'_>, id: &AppId) -> String {
    let mut html =
        format!("<p>{}: <code>{}</code>", Text(request.texts.address), Text(name_of(id)));
    let mut link = |url: String| {
        add!(html, " <a href=\"{}\" rel=\"noreferrer\">{}</a>", Text(&url), Text(&url));
    };
    for port in services::ports_of(snapshot.state, id) {
        let is_served = |number: &u16| !port.conflicts.contains_key(number);
        if port.options.open_to == PortExposure::Network {
            port.numbers()
                .filter(is_served)
                .for_each(|number| link(format!("http://{}:{number}/", request.host)));
        }
        let hosts = port.http.iter().flat_map(|route| &route.hosts);
        hosts.for_each(|host| link(format!("http://{host}/")));
    }
    html + "</p>"
}
