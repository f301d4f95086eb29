//! Commands for jobs, their runs, and Mesos frameworks.

pub(super) mod frameworks;
pub(super) mod job_files;
pub(super) mod jobs;
pub(super) mod runs;
