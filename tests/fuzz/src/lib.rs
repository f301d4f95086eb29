//! The fuzz targets as plain functions of bytes. They panic when an invariant is violated.

#[path = "../../../common/core/tests/cluster/harness.rs"]
#[allow(dead_code)]
mod harness;

mod any_command;
mod app_json;
mod apply;
mod choices;
mod labels;

pub use app_json::app_json;
pub use apply::apply;
pub use bramble_gateway::handle_fuzz_query as dns;
pub use labels::labels;
