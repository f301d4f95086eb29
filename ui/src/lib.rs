//! The web UI: renders cluster state as HTML. Performs no I/O.
//!
//! The server renders each view in full. The browser script updates the view when it changes and
//! sends user actions to the API. Data that must be requested from agents is loaded separately, as
//! [`parts`].

mod alerts;
mod app;
mod apps;
mod chart;
mod create;
mod deployments;
mod events;
mod exit_reason;
mod frame;
mod home;
mod html;
mod images;
mod instances;
mod job;
mod job_graph;
mod jobs;
mod node;
mod nodes;
mod pager;
pub mod parts;
mod pending;
mod secrets;
mod settings;
mod terminal;
mod texts;
mod versions;
mod volumes;

pub use frame::{LoginForm, frame, login};
pub use texts::{Language, Texts};

use bramble_core::model::{
    AgentId, AppId, JobName, NodeId, Offer, Permissions, Role, State, Time, Vitals, role_at,
};
use std::collections::BTreeMap;

/// Static assets: name, content type and content.
pub const FILES: [(&str, &str, &str); 6] = [
    ("style.css", "text/css; charset=utf-8", include_str!("style.css")),
    ("script.js", SCRIPT_CONTENT_TYPE, include_str!("script.js")),
    ("create.js", SCRIPT_CONTENT_TYPE, include_str!("create.js")),
    ("terminal.js", SCRIPT_CONTENT_TYPE, include_str!("terminal.js")),
    ("terminal.css", "text/css; charset=utf-8", include_str!("terminal.css")),
    ("icon.svg", "image/svg+xml", include_str!("icon.svg")),
];
const SCRIPT_CONTENT_TYPE: &str = "text/javascript; charset=utf-8";

/// The cluster data that a view is rendered from.
#[derive(Clone, Copy)]
pub struct ClusterSnapshot<'a> {
    pub state: &'a State,
    /// The unfiltered state, for node utilisation. `state` has only the apps that the user may see.
    pub unfiltered: &'a State,
    /// The master that serves the request.
    pub leader: Option<&'a NodeId>,
    /// Offers of the nodes connected to that master.
    pub offers: &'a [Offer],
    /// Hardware readings of those nodes.
    pub vitals: &'a BTreeMap<AgentId, Vitals>,
    pub now: Time,
}

/// A request for a view, and the user who made it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The path after `/ui/`.
    pub path: &'a str,
    /// The search query.
    pub search: &'a str,
    /// Page number in a long list, starting at 1.
    pub page: usize,
    /// The host name that the browser used to reach the cluster, without the port.
    pub host: &'a str,
    pub texts: &'static Texts,
    /// `None` for a local user on the node, who has all permissions.
    pub user: Option<(&'a str, &'a Permissions)>,
}

impl Request<'_> {
    /// Whether the user has at least this role at `path`.
    pub fn may(&self, role: Role, path: &str) -> bool {
        self.user.is_none_or(|(_, permissions)| role_at(permissions, path) >= Some(role))
    }

    /// Whether the user has at least this role in any group.
    pub fn is_allowed_in_any_group(&self, role: Role) -> bool {
        self.user
            .is_none_or(|(_, permissions)| permissions.values().any(|granted| *granted >= role))
    }
}

/// The dynamic content of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub title: String,
    pub html: String,
    /// Additional scripts and stylesheets that the view needs.
    pub assets: &'static [&'static str],
}

impl View {
    fn new(title: impl Into<String>, html: String) -> View {
        View { title: title.into(), html, assets: &[] }
    }
}

/// Returns the placeholder for a view that does not exist.
pub fn not_found(texts: &Texts) -> View {
    let link = format!("<p><a href=\"/ui/\">{}</a></p>", html::Text(texts.home));
    View::new(texts.none_found, link)
}

/// Renders the view at the request's path, or returns `None` if there is none.
pub fn view(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> Option<View> {
    let path = request.path.trim_matches('/');
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    match (first, rest) {
        ("", "") => Some(home::view(snapshot, request)),
        ("apps", "") => Some(apps::view(snapshot, request)),
        ("apps", id) => app::view(snapshot, request, &AppId::new(format!("/{id}"))),
        ("create", "") => Some(create::view(request)),
        ("deployments", "") => Some(deployments::view(snapshot, request)),
        ("jobs", "") => Some(jobs::view(snapshot, request)),
        ("jobs", name) => job::view(snapshot, request, &JobName::new(name)),
        ("machines", "") => Some(nodes::view(snapshot, request)),
        ("machines", id) => node::view(snapshot, request, &AgentId::new(id)),
        ("images", "") => Some(images::view(request)),
        ("volumes", "") => Some(volumes::view(request)),
        ("secrets", "") => Some(secrets::view(snapshot, request)),
        ("events", "") => Some(events::view(request)),
        ("settings", "") => Some(settings::view(snapshot, request)),
        ("terminal", task) if !task.is_empty() => Some(terminal::view(request, task)),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
