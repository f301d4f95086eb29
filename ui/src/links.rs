//! URLs of pages, and links to them.

use bramble_core::model::{AgentId, AppId, JobName, State};
use maud::{Markup, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All characters except `/` and the unreserved ones (RFC 3986).
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Percent-encodes a URL component, except for `/`.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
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
    match AppId::new(id).framework() {
        Some(id) => html! { a href=(framework_url(id.as_str())) { (id.as_str()) } },
        None => html! { a href=(app_url(id)) { (id) } },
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
    if let Some((id, framework)) = id.framework().and_then(|id| state.frameworks.get_key_value(&id))
    {
        return (framework.info.name.clone(), framework_url(id.as_str()));
    }
    let is_owner = |name: &&JobName| name.path() == *id;
    match id.is_job().then(|| state.jobs.keys().find(is_owner)).flatten() {
        Some(name) => (name.to_string(), job_url(name.as_str())),
        None => (id.to_string(), app_url(id.as_str())),
    }
}

/// Joins links with commas.
pub fn list(links: impl IntoIterator<Item = Markup>) -> Markup {
    html! { @for (index, link) in links.into_iter().enumerate() { @if index > 0 { ", " } (link) } }
}
