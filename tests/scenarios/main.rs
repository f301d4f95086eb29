//! The real binary, used from outside: HTTP, verbs, signals, and what is left on the machine.
//!
//! Every test starts a node of its own; no test depends on the timing or the ports of another.

mod access;
mod acme;
mod agents;
mod alone;
mod away;
mod backup;
mod bad_input;
mod checks;
mod clock;
mod containers;
mod devices;
mod docker;
mod drain;
mod events;
mod fetch;
mod founding;
mod full_disk;
mod golden;
mod groups;
mod hello;
mod hosts;
mod images;
mod images_between;
mod jobs;
mod joining;
mod monitoring;
mod names;
mod pod_survival;
mod pods;
mod readiness;
mod registry;
mod relay;
mod resident;
mod resize;
mod rolling;
mod routes;
mod secrets;
mod strategies;
mod surface;
mod survival;
mod uninstall;
mod users;
mod verbs;
mod why;
