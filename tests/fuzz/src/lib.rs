//! The fuzz targets as plain functions of bytes. They panic when an invariant is violated.

// Includes only this pure module. Depending on the master crate would rebuild its Raft log, HTTP
// and QUIC with coverage instrumentation.
#[path = "../../../master/control/src/normalize/mod.rs"]
#[allow(dead_code)]
mod normalize;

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
