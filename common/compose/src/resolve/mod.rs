//! The third stage: resolves what needs all drafts and the cluster, such as volumes, networks, ports and routes.

pub(crate) mod docker_lifecycle;
pub(crate) mod docker_socket;
pub(crate) mod entry_points;
pub(crate) mod image_volumes;
pub(crate) mod lifecycle;
pub(crate) mod local_paths;
pub(crate) mod mentions;
pub(crate) mod networks;
pub(crate) mod obstacles;
pub(crate) mod port_checks;
pub(crate) mod published;
pub(crate) mod routes;
pub(crate) mod shared_network;
pub(crate) mod storage;
pub(crate) mod traefik;
