//! Cluster tests: real nodes on a virtual switch form a cluster and then suffer injected faults.
//!
//! Each test has its own hosts in network namespaces, and the harness limits how many run at once.
//! Durations are measured and printed; the asserted limits are generous.

mod absence;
mod blackout;
mod clocks;
mod cluster;
mod corruption;
mod cut_off;
mod dropouts;
mod format;
mod forming;
mod founding;
mod jobs;
mod leaders;
mod logins;
mod membership;
mod names;
mod page;
mod reach;
mod scaling;
mod services;
mod setup;
mod stateful;
mod traffic;
mod upgrade;
mod verdict;
