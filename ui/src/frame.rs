//! The page layout around each view, and the login page.

use crate::html::{Text, add};
use crate::texts::{Language, Texts};
use crate::{Request, View};
use bramble_core::model::Role;

/// Renders a full page. `hash` identifies the view's content; the script sends it to long-poll for
/// changes.
pub fn frame(view: &View, request: Request<'_>, hash: &str) -> String {
    let texts = request.texts;
    let mut html = head(&view.title, texts, view.assets);
    add!(
        html,
        "<a class=\"skip\" href=\"#main\">{}</a><header><a class=\"brand\" href=\"/ui/\">bramble</a><nav aria-label=\"{}\">",
        Text(texts.skip),
        Text(texts.home)
    );
    let section = request.path.split('/').next().unwrap_or_default();
    for (path, name) in [
        ("apps", texts.apps),
        ("jobs", texts.jobs),
        ("machines", texts.nodes),
        ("deployments", texts.deployments),
        ("images", texts.images),
        ("volumes", texts.volumes),
        ("secrets", texts.secrets),
        ("events", texts.events),
        ("settings", texts.settings),
        ("create", texts.create),
    ] {
        let is_visible = match path {
            "images" | "volumes" | "events" => request.may(Role::View, "/"),
            "create" => request.is_allowed_in_any_group(Role::Operate),
            _ => true,
        };
        if !is_visible {
            continue;
        }
        let current = if section == path { " aria-current=\"page\"" } else { "" };
        add!(html, "<a href=\"/ui/{path}\"{current}>{}</a>", Text(name));
    }
    add!(html, "</nav>{}", languages(texts));
    if let Some((user, _)) = request.user {
        add!(
            html,
            "<form method=\"post\" action=\"/ui/logout\"><span>{}</span> <button>{}</button></form>",
            Text(user),
            Text(texts.log_out)
        );
    }
    // Views with their own script are static, so they are not polled.
    let hash = if view.assets.is_empty() { hash } else { "" };
    add!(
        html,
        "</header><p id=\"offline\" role=\"status\" hidden>{}</p>\
        <p id=\"said\" role=\"alert\" hidden data-login=\"{}\" data-force=\"{}\"></p>\
        <main id=\"main\" data-hash=\"{}\"><h1>{}</h1>{}</main></body></html>\n",
        Text(texts.offline),
        Text(texts.session_expired),
        Text(texts.confirm_force),
        Text(hash),
        Text(&view.title),
        view.html
    );
    html
}

/// State of the login page.
#[derive(Clone, Copy)]
pub struct LoginForm<'a> {
    /// Redirect target after login.
    pub next: &'a str,
    /// The error from the previous attempt, and the username that was entered.
    pub error: Option<(&'a str, &'a str)>,
    /// Whether the cluster has no users yet, so the form creates the first one.
    pub first: bool,
}

/// Renders the login page.
pub fn login(texts: &'static Texts, form: LoginForm<'_>) -> String {
    let LoginForm { next, error, first } = form;
    let username = error.map_or("", |(_, username)| username);
    let mut html = head(texts.log_in, texts, &[]);
    add!(
        html,
        "<header><span class=\"brand\">bramble</span>{}</header><main class=\"login\"><h1>{}</h1>",
        languages(texts),
        Text(if first { texts.first_user } else { texts.log_in })
    );
    if let Some((error, _)) = error {
        add!(html, "<p role=\"alert\" class=\"wrong\">{}</p>", Text(error));
    }
    let (action, password, button) = match first {
        true => ("first-user", "new-password", texts.create_now),
        false => ("login", "current-password", texts.log_in),
    };
    add!(
        html,
        "<form method=\"post\" action=\"/ui/{action}\"><input type=\"hidden\" name=\"next\" value=\"{}\">",
        Text(next)
    );
    if first {
        add!(
            html,
            "<label>{} <input name=\"code\" autocomplete=\"one-time-code\" required autofocus></label><p>{}</p>",
            Text(texts.code),
            Text(texts.code_hint)
        );
    }
    add!(
        html,
        "<label>{} <input name=\"user\" autocomplete=\"username\" required value=\"{}\"{}></label>\
        <label>{} <input name=\"password\" type=\"password\" autocomplete=\"{password}\" required{}></label>\
        <button>{}</button></form>",
        Text(texts.user),
        Text(username),
        if first || !username.is_empty() { "" } else { " autofocus" },
        Text(texts.password),
        if first || username.is_empty() { "" } else { " autofocus" },
        Text(button)
    );
    if !first {
        add!(html, "<p><small>{}</small></p>", Text(texts.no_user_yet));
    }
    html + "</main></body></html>\n"
}

fn head(title: &str, texts: &Texts, assets: &[&str]) -> String {
    let mut html = format!(
        "<!doctype html><html lang=\"{}\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width, initial-scale=1\"><title>{} - bramble</title><link rel=\"icon\" \
         href=\"/ui/icon.svg\">",
        texts.language.code(),
        Text(title)
    );
    for file in ["style.css", "script.js"].iter().chain(assets) {
        match file.ends_with(".css") {
            true => add!(html, "<link rel=\"stylesheet\" href=\"/ui/{file}\">"),
            false => add!(html, "<script src=\"/ui/{file}\" defer></script>"),
        }
    }
    html + "</head><body>"
}

fn languages(texts: &Texts) -> String {
    let mut html =
        format!("<select id=\"language\" aria-label=\"{}\">", Text(texts.language_label));
    for language in Language::ALL {
        let selected = if language == texts.language { " selected" } else { "" };
        add!(html, "<option value=\"{}\"{selected}>{}</option>", language.code(), language.name());
    }
    html + "</select>"
}
