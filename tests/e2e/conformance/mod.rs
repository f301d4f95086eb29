//! Conformance tests: unmodified third-party software against the real binary.
//!
//! They use clients from package registries, HAProxy and Prometheus from Debian, and app
//! definitions and plain curl commands from 2015. Each test has its own node, and everything is
//! installed below the target directory.

mod clients;
mod compose;
mod docker;
mod etcd;
mod frameworks;
mod haproxy;
mod marathon_lb;
mod monitor;
mod pod_samples;
mod receivers;
mod samples;
mod shpkpr;
