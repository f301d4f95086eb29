//! The container runtime and the executor, without the rest of the agent.

mod crowd;
mod fixture;
mod isolation;
mod lifecycle;
mod limits;
mod pods;
