//! Secrets page. Shows the names of secrets but never their values.

use crate::html::{Action, Field, Form, Since, TABLE_END, TableHead, Text, UrlPart, add};
use crate::{ClusterSnapshot, Request, View};
use bramble_core::model::Role;
use bramble_protocol::is_cluster_secret;

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> View {
    let texts = request.texts;
    let mut html = TableHead(&[texts.name, texts.changed, texts.apps, ""]).to_string();
    for (name, record) in &snapshot.state.secrets {
        add!(
            html,
            "<tr><th scope=\"row\">{}</th><td>{}</td><td>",
            Text(name),
            Since(record.changed_at)
        );
        let (apps, jobs) = snapshot.state.secret_users(name);
        for id in apps.iter().map(|id| id.as_str()) {
            add!(html, "<a href=\"/ui/apps{}\">{}</a> ", UrlPart(id), Text(id));
        }
        for job in jobs.iter().map(|job| job.as_str()) {
            add!(html, "<a href=\"/ui/jobs/{}\">{}</a> ", UrlPart(job), Text(job));
        }
        if is_cluster_secret(name) {
            add!(html, "{}", Text(texts.cluster_secret));
        }
        html += "</td><td>";
        if request.may(Role::Operate, name) && !is_cluster_secret(name) {
            let remove = Action {
                label: texts.remove,
                method: "DELETE",
                path: format!("/v1/bramble/secrets/{}", UrlPart(name)),
                body: String::new(),
                confirm: Some(format!("{name}: {}", texts.confirm_remove_secret)),
            };
            add!(html, "{remove}");
        }
        html += "</td></tr>";
    }
    html += TABLE_END;
    if !request.is_allowed_in_any_group(Role::Operate) {
        return View::new(texts.secrets, html);
    }
    let name = Field {
        label: texts.name,
        name: "name",
        attributes: "required placeholder=\"shop/password\"",
    };
    let value = Field {
        label: texts.value,
        name: "value",
        attributes: "required type=\"password\" autocomplete=\"new-password\"",
    };
    let set_form = Form {
        label: texts.put,
        method: "PUT",
        path: "/v1/bramble/secrets/{name}".into(),
        body: r#"{"value":"{value}"}"#,
        fields: format!("{name}{value}"),
        result_field: "",
    };
    add!(html, "{set_form}");
    View::new(texts.secrets, html)
}
