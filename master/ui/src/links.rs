//! URLs of pages, and links to them.

use bramble_core::model::{AgentId, AppId, FrameworkId, JobName, OwnerId, State, TaskId};
use bramble_protocol::operations::Route;
pub use bramble_protocol::operations::path::encode;
use maud::{Markup, html};

/// Returns the URL at which a browser with the UI's cookie reaches an operation.
pub fn api(route: impl Into<Route>) -> String {
    format!("/ui/api{}", route.into().uri)
}

/// Appends the parameters that have a value.
pub fn with_query<'a>(
    mut url: String,
    parameters: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> String {
    let mut separator = if url.contains('?') { '&' } else { '?' };
    for (key, value) in parameters.into_iter().filter(|(_, value)| !value.is_empty()) {
        url = format!("{url}{separator}{}={}", encode(key), encode(value));
        separator = '&';
    }
    url
}

pub fn app_url(id: &str) -> String {
    format!("/ui/apps{}", encode(id))
}

pub fn logs_url(id: &str, instance: &str) -> String {
    with_query(app_url(id), [("tab", "logs"), ("instance", instance)])
}

/// The log viewer of an app, with the output of one task.
pub fn output_url(app: &AppId, task: &TaskId) -> String {
    with_query(app_url(app.as_str()), [("tab", "logs"), ("task", task.as_str())])
}

pub fn edit_url(id: &str) -> String {
    with_query("/ui/create".into(), [("of", id)])
}

pub fn job_url(name: &str) -> String {
    format!("/ui/jobs/{}", encode(name))
}

pub fn node_url(id: &str) -> String {
    format!("/ui/machines/{}", encode(id))
}

pub fn volume_url(id: &str) -> String {
    format!("/ui/volumes/{}", encode(id))
}

pub fn app(id: &str) -> Markup {
    match AppId::new(id).owner() {
        OwnerId::Framework(id) => html! { a href=(framework_url(id)) { (id) } },
        _ => html! { a href=(app_url(id)) { (id) } },
    }
}

pub fn job(name: &str) -> Markup {
    html! { a href=(job_url(name)) { (name) } }
}

pub fn node(id: &AgentId, name: &str) -> Markup {
    html! { a href=(node_url(id.as_str())) { (name) } }
}

pub fn framework_url(id: &str) -> String {
    format!("/ui/frameworks/{}", encode(id))
}

/// Returns the name and the URL of the app, job or framework that owns an instance.
pub fn workload(state: &State, id: &AppId) -> (String, String) {
    match id.owner() {
        OwnerId::App(path) => (path.into(), app_url(path)),
        OwnerId::Job(escaped) => {
            let name =
                state.jobs.keys().find(|name| name.path() == *id).map_or(escaped, JobName::as_str);
            (name.into(), job_url(name))
        }
        OwnerId::Framework(id) => {
            let framework = state.frameworks.get(&FrameworkId::new(id));
            (framework.map_or(id, |framework| &framework.info.name).into(), framework_url(id))
        }
    }
}

/// Joins links with commas.
pub fn list(links: impl IntoIterator<Item = Markup>) -> Markup {
    html! { @for (index, link) in links.into_iter().enumerate() { @if index > 0 { ", " } (link) } }
}
