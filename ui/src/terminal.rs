//! A browser terminal for running commands in a task.

use crate::html::{Text, UrlPart, add};
use crate::{Request, View};

pub fn view(request: Request<'_>, task: &str) -> View {
    let texts = request.texts;
    let app = task.split_once(".instance-").map(|(app, _)| app.replace('_', "/"));
    let mut html = String::new();
    if let Some(app) = app {
        add!(html, "<p><a href=\"/ui/apps/{}\">/{}</a></p>", UrlPart(&app), Text(&app));
    }
    add!(
        html,
        "<div id=\"terminal\" data-terminal=\"/ui/api/v1/bramble/tasks/{}/terminal?arg=sh\" tabindex=\"0\" \
         role=\"application\" aria-label=\"{}\" aria-description=\"{}\"></div>\
         <p id=\"terminal-keys\" hidden>{}</p><p id=\"terminal-state\" role=\"status\" data-ended=\"{}\" data-lost=\"{}\"></p>\
         <p><button type=\"button\" id=\"terminal-again\" hidden>{}</button> <small>{}</small></p>",
        UrlPart(task),
        Text(texts.terminal),
        Text(texts.terminal_hint),
        keys(),
        Text(texts.terminal_ended),
        Text(texts.terminal_lost),
        Text(texts.reconnect),
        Text(texts.terminal_hint)
    );
    View { title: texts.terminal.into(), html, assets: &["terminal.css", "terminal.js"] }
}

/// Renders buttons for keys that mobile keyboards lack.
fn keys() -> String {
    let keys = [
        ("Esc", "Escape"),
        ("Tab", "Tab"),
        ("Ctrl+C", "c"),
        ("Ctrl+D", "d"),
        ("Ctrl+Z", "z"),
        ("&larr;", "ArrowLeft"),
        ("&uarr;", "ArrowUp"),
        ("&darr;", "ArrowDown"),
        ("&rarr;", "ArrowRight"),
    ];
    let button =
        |(label, key)| format!("<button type=\"button\" data-key=\"{key}\">{label}</button> ");
    keys.map(button).concat()
}
