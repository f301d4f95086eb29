//! Cluster tests: real nodes on a virtual switch form a cluster and then suffer injected faults.
//!
//! Each test has its own hosts in network namespaces.
//! Durations are measured and printed; the asserted limits are generous.

mod backups;
mod blackout;
mod bootstrap;
mod clocks;
mod closed;
mod cluster;
mod cluster_address;
mod consistency;
mod corruption;
mod database;
mod disconnected;
mod dns;
mod dropouts;
mod format;
mod formation;
mod framework_results;
mod frameworks;
mod getting_started;
mod host_data;
mod jobs;
mod journal;
mod key_rotation;
mod kv;
mod leaders;
mod logins;
mod lost_nodes;
mod membership;
mod networks;
mod outages;
pub(crate) mod overlay_ports;
mod patroni;
mod power_cuts;
mod reachability;
mod rejoin;
mod remedies;
mod restricted;
mod routes;
mod scaling;
mod seaweedfs;
mod service_faults;
mod services;
mod setup;
mod slow_hardware;
mod soak;
mod stateful;
mod streams;
mod traffic;
mod upgrade;
mod version_window;
mod vips;
mod volume_failover;
mod volumes;
mod web_ui;
