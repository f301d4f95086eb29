//! The building blocks of all views.

mod action;
mod chart;
mod document;
mod form;
mod layout;
mod logs;
mod meter;
mod pager;
mod status;
mod table;
pub mod time;

pub use action::{Action, menu};
pub use chart::Chart;
pub use document::{document_head, icon, languages, logo, sprite};
pub use form::{Form, Input, Select, checkbox, dialog, field_error, opener, template};
pub use layout::{Header, empty, facts, part, part_on_request, section, tabs, usage_section};
pub use logs::{COLOURS, log_viewer};
pub use meter::{Amount, meter, segments};
pub use pager::{paginate, search};
pub use status::{Tone, badge, condition, phase, state};
pub use table::Table;
