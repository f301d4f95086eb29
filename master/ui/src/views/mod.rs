//! One module for each page.

pub mod alerts;
pub mod app;
pub mod apps;
mod backups;
pub mod certificates;
pub mod deployments;
pub mod editor;
pub mod events;
pub mod frameworks;
mod grants;
pub mod images;
pub mod job;
mod job_graph;
pub mod jobs;
pub mod networks;
pub mod node;
pub mod node_loss;
pub mod nodes;
pub mod overview;
pub mod project;
pub mod project_editor;
pub mod protection;
mod registries;
pub mod secrets;
mod setting_tables;
pub mod settings;
pub mod stored_backups;
pub mod system;
pub mod terminal;
pub mod volume;
pub mod volumes;
mod waiting_data;

use crate::components::{Header, empty};
use crate::context::{Context, View};
use maud::html;

pub(crate) fn not_found(context: &Context<'_>) -> View {
    let t = context.t;
    View::new(
        t.not_found(),
        html! {
            (Header { title: t.not_found(), ..Header::default() })
            (empty(t.not_found_hint(), "", html! { a.button href="/ui/" { (t.overview()) } }))
        },
    )
}
