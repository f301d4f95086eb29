//! Cluster tests: real nodes on a virtual switch form a cluster and then suffer injected faults.
//!
//! Each test has its own hosts in network namespaces, and the harness limits how many run at once.
//! Durations are measured and printed; the asserted limits are generous.

mod blackout;
mod bootstrap;
mod clocks;
mod cluster;
mod consistency;
mod corruption;
mod disconnected;
mod dns;
mod dropouts;
mod format;
mod formation;
mod jobs;
mod leaders;
mod logins;
mod membership;
mod outages;
mod reachability;
mod scaling;
mod services;
mod setup;
mod stateful;
mod traffic;
mod upgrade;
mod web_ui;
