//! Tests of the whole crate through its public interface: table tests of the state machine, and
//! properties of random histories.

mod agents;
mod apps;
mod backups;
mod devices;
mod disks;
mod docker_lifecycle;
mod drain;
mod edge_cases;
mod frameworks;
mod groups;
mod harness;
mod history;
mod instances;
mod jobs;
mod labels;
mod lookahead;
mod networks;
mod node_loss;
mod overlap;
mod pods;
mod prefetch;
mod rebalance;
mod resident;
mod resizing;
mod rolling;
mod scaling;
mod scheduling;
mod secrets;
mod services;
mod strategies;
mod unreachable;
mod volumes;
