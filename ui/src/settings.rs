//! Settings page: users, tokens, masters and backups.

use crate::html::{Action, Field, Form, Since, TABLE_END, TableHead, Text, UrlPart, add};
use crate::{ClusterSnapshot, Request, View};
use bramble_core::model::{Role, User};

const NEW_PASSWORD: &str =
    "type=\"password\" minlength=\"8\" autocomplete=\"new-password\" required";
const CURRENT_PASSWORD: &str = "type=\"password\" autocomplete=\"current-password\" required";

pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> View {
    let texts = request.texts;
    let mut html = String::new();
    if let Some((name, _)) = request.user {
        html += &account_section(snapshot, request, name);
    }
    if request.may(Role::Admin, "/") {
        html += &users(snapshot, request);
    }
    add!(
        html,
        "<section><h2>{}</h2><div data-part=\"/ui/part/masters\" data-every=\"5\"></div></section>",
        Text(texts.masters)
    );
    if request.may(Role::Admin, "/") {
        add!(
            html,
            "<section><h2>{}</h2><p>{}</p><form class=\"inline\" method=\"post\" action=\"/ui/backup\">\
             {}<button>{}</button></form></section>",
            Text(texts.backup),
            Text(texts.backup_hint),
            Field { label: texts.passphrase, name: "passphrase", attributes: NEW_PASSWORD },
            Text(texts.download)
        );
    }
    View::new(texts.settings, html)
}

fn account_section(snapshot: ClusterSnapshot<'_>, request: Request<'_>, name: &str) -> String {
    let texts = request.texts;
    let current = |attributes| Field { label: texts.current_password, name: "current", attributes };
    let password = Form {
        label: texts.change_password,
        method: "PUT",
        path: "/v1/bramble/whoami".into(),
        body: r#"{"password":"{password}","currentPassword":"{current}"}"#,
        fields: format!("{}{}", current(CURRENT_PASSWORD), new_password(request)),
        result_field: "",
    };
    let name_field =
        Field { label: texts.name, name: "token", attributes: "required placeholder=\"ci\"" };
    let days = Field {
        label: texts.days,
        name: "days",
        attributes: "type=\"number\" min=\"1\" max=\"3650\"",
    };
    let token = Form {
        label: texts.create_token,
        method: "PUT",
        path: "/v1/bramble/whoami/tokens/{token}".into(),
        body: r#"{"days":"{+days}","currentPassword":"{current}"}"#,
        fields: format!(
            "{name_field}{days}{}",
            current(CURRENT_PASSWORD.trim_end_matches(" required"))
        ),
        result_field: "token",
    };
    let user = snapshot.state.users.get(name);
    let tokens = user.map(|user| tokens(request, "/v1/bramble/whoami", user)).unwrap_or_default();
    format!(
        "<section><h2>{}</h2>{password}<h3>{}</h3><p>{tokens}</p>{token}<p>{}</p></section>",
        Text(name),
        Text(texts.tokens),
        Text(texts.token_hint)
    )
}

fn new_password(request: Request<'_>) -> Field<'_> {
    Field { label: request.texts.new_password, name: "password", attributes: NEW_PASSWORD }
}

/// Renders a user's tokens, each with a delete button. `owner` is the user's API path.
fn tokens(request: Request<'_>, owner: &str, user: &User) -> String {
    let mut html = String::new();
    for (token, record) in &user.tokens {
        let remove = remove(request, format!("{owner}/tokens/{}", UrlPart(token)), token);
        add!(html, "{} ({}) {remove}<br>", Text(token), Since(record.created_at));
    }
    html
}

fn remove(request: Request<'_>, path: String, name: &str) -> String {
    let label = request.texts.remove;
    let confirm = Some(format!("{name}: {label}?"));
    Action { label, method: "DELETE", path, body: String::new(), confirm }.to_string()
}

fn users(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> String {
    let texts = request.texts;
    let mut html = format!("<section><h2>{}</h2>", Text(texts.users));
    if !snapshot.state.users.is_empty() {
        add!(html, "{}", TableHead(&[texts.name, texts.permissions, texts.tokens, ""]));
        snapshot.state.users.iter().for_each(|(name, user)| html += &row(request, name, user));
        html += TABLE_END;
    }
    let role_options: String =
        [("view", texts.view), ("operate", texts.operate), ("admin", texts.admin)]
            .iter()
            .map(|(role_name, role_label)| {
                format!("<option value=\"{role_name}\">{}</option>", Text(role_label))
            })
            .collect();
    let name = Field { label: texts.name, name: "name", attributes: "required" };
    let role = format!(
        "{}<label>{} <select name=\"grade\">{role_options}</select></label>",
        Field { label: texts.group, name: "group", attributes: "required value=\"/\"" },
        Text(texts.permissions)
    );
    let password = new_password(request);
    // Separate forms, so that a new password never changes a role.
    for (label, body, fields) in [
        (
            texts.add_user,
            r#"{"create":true,"password":"{password}","grant":{"{group}":"{grade}"}}"#,
            format!("{name}{password}{role}"),
        ),
        (texts.set_role, r#"{"grant":{"{group}":"{grade}"}}"#, format!("{name}{role}")),
        (texts.change_password, r#"{"password":"{password}"}"#, format!("{name}{password}")),
    ] {
        let path = "/v1/bramble/users/{name}".into();
        add!(html, "{}", Form { label, method: "PUT", path, body, fields, result_field: "" });
    }
    html += "</section>";
    html
}

fn row(request: Request<'_>, name: &str, user: &User) -> String {
    let texts = request.texts;
    let mut html = format!("<tr><th scope=\"row\">{}</th><td>", Text(name));
    for (group, role) in &user.permissions {
        let role = match role {
            Role::View => texts.view,
            Role::Operate => texts.operate,
            Role::Admin => texts.admin,
        };
        add!(html, "{}: {}<br>", Text(group.as_str()), Text(role));
    }
    let path = format!("/v1/bramble/users/{}", UrlPart(name));
    let tokens = tokens(request, &path, user);
    add!(html, "</td><td>{tokens}</td><td>{}</td></tr>", remove(request, path, name));
    html
}
