//! Commands for jobs and their runs.

pub(super) mod job_files;
pub(super) mod jobs;
pub(super) mod runs;
