//! Several machines with real nodes on a switch: they form a cluster, and then all kinds of faults
//! happen.
//!
//! Each test has hosts of its own, in network namespaces; the harness limits how many run at once.
//! Durations are measured and printed; the limits that tests check are generous.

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
