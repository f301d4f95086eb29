//! Tests of the API over real sockets: endpoints, golden responses, access control, limits and
//! streams.

mod alerts;
mod apps;
mod drain;
mod edges;
mod events;
mod forecast;
mod groups;
mod labels;
mod limits;
mod network_permissions;
mod network_settings;
mod networks;
mod pods;
mod proxies;
mod relay;
mod resident;
mod revocation;
mod secrets;
mod strategies;
mod streams;
mod surface;
mod system;
mod tasks;
mod tunnels;
mod users;
