//! Volumes: the records in the state, the ways in which apps refer to them, and what the leader and
//! the agents exchange about them.

pub mod exchange;
pub mod external;
pub mod lifetime;
pub mod record;
pub mod snapshot;
pub mod table;
pub mod users;
