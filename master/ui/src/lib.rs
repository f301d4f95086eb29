//! The web UI: renders cluster state as HTML. Performs no I/O.
//!
//! The server renders each page in full. The browser script patches the page when the server sends
//! a new version, and sends user actions to the API. Data that must be requested from agents is
//! loaded separately, as [`parts`].

mod activity;
mod alerts;
pub mod assets;
mod components;
mod context;
mod format;
mod frame;
mod links;
mod login;
pub mod parts;
mod reasons;
mod recovery;
mod remedies;
mod texts;
mod views;

pub use activity::{event_text, events_query};
pub use context::{ClusterSnapshot, DiskUsage, Query, Request, Usage, Used};
pub use format::instance as instance_name;
pub use login::{LoginError, LoginForm, LoginStage, continue_to_https, login};
pub use recovery::{RecoveryStage, recovery};
pub use texts::Language;

use bramble_core::model::{AgentId, AppId, JobName, Role};
use context::{Context, View};

/// A complete HTML document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub html: String,
    /// False if the page only says that the requested object does not exist.
    pub is_found: bool,
    /// Whether the page's scripts create style elements.
    pub needs_inline_styles: bool,
}

/// Renders the page at the request's path.
pub fn render(snapshot: ClusterSnapshot<'_>, request: Request<'_>) -> Page {
    let context = Context::new(snapshot, request);
    let view = route(&context);
    let is_found = view.is_some();
    let view = view.unwrap_or_else(|| views::not_found(&context));
    let needs_inline_styles = view.script == Some(views::terminal::SCRIPT);
    Page { html: frame::page(&context, view), is_found, needs_inline_styles }
}

fn route(context: &Context<'_>) -> Option<View> {
    let request = context.request;
    match request.segments() {
        ("", "") => Some(views::overview::view(context)),
        ("alerts", "") => Some(views::alerts::view(context)),
        ("apps", "") => Some(views::apps::view(context)),
        ("apps", id) => views::app::view(context, &AppId::new(format!("/{id}")))
            .or_else(|| views::project::view(context, id)),
        ("compose", name) => views::project_editor::view(context, name),
        ("create", "") => views::editor::view(context),
        ("deployments", "") => Some(views::deployments::view(context)),
        ("jobs", "") => Some(views::jobs::view(context)),
        ("jobs", name) => views::job::view(context, &JobName::new(name)),
        ("frameworks", "") if request.may(Role::View, "/") => {
            Some(views::frameworks::list(context))
        }
        ("frameworks", id) => views::frameworks::one(context, id),
        ("machines", "") => Some(views::nodes::view(context)),
        ("machines", id) => views::node::view(context, &AgentId::new(id)),
        ("networks", "") => Some(views::networks::view(context)),
        ("images", "") if request.may(Role::View, "/") => Some(views::images::view(context)),
        ("volumes", "") => Some(views::volumes::view(context)),
        ("volumes", id) => views::volume::view(context, id),
        ("secrets", "") => Some(views::secrets::view(context)),
        ("events", "") => Some(views::events::view(context)),
        ("settings", "") => Some(views::settings::view(context)),
        ("terminal", task) if !task.is_empty() => Some(views::terminal::view(context, task)),
        _ => None,
    }
}
