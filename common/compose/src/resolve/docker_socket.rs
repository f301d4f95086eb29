//! Gives the cluster's read-only Docker socket to the services that mount Docker's.

use crate::cluster::Cluster;
use crate::definition::Definition;
use crate::draft::app::{AppDraft, Volume};
use bramble_core::model::{LABEL_DOCKER_SOCKET, PROVIDER_DOCKER_SOCKET};

const WEB_PORTS: [u16; 2] = [80, 443];

fn has_socket(app: &Definition) -> bool {
    app.mounts().any(|mount| mount.name_at(PROVIDER_DOCKER_SOCKET).is_some())
}

pub(crate) fn apply(draft: &mut AppDraft, cluster: &Cluster) {
    let (deployed, name) = (cluster.app(&draft.id()), draft.name.clone());
    // The socket shows every app's logs, so an app of an earlier release does not gain it unasked. The label
    // remembers that after the app has been deployed again.
    let stays_without = cluster.inherited(&draft.id()).without_docker_socket
        || deployed.is_some_and(|app| app.label(LABEL_DOCKER_SOCKET) == Some("false"));
    let choice = draft.labels.get(LABEL_DOCKER_SOCKET).map(|value| value == "true");
    for (target, location) in std::mem::take(&mut draft.docker_sockets) {
        if choice.is_none() && stays_without {
            draft.labels.insert(LABEL_DOCKER_SOCKET.into(), "false".into());
            draft.notes.add(format!(
                "{location}: ignored, because {name} was deployed without it. To let {name} read all apps and their \
                 logs, add the label {LABEL_DOCKER_SOCKET}=true"
            ));
        } else if choice != Some(false) {
            if crate::syntax::ids::of_image(&draft.image) == "nginx-proxy" {
                draft.notes.add(format!("{name} finds no containers, because the Docker socket hides their environment. Remove it: \
                     bramble then routes VIRTUAL_HOST itself"));
            }
            let (provider, volume) = (PROVIDER_DOCKER_SOCKET.into(), "cluster".into());
            draft.volumes.insert(
                target,
                Volume::External {
                    provider,
                    name: volume,
                    read_only: true,
                    options: <_>::default(),
                },
            );
            if !deployed.is_some_and(has_socket) {
                draft.notes.add(format!(
                    "{name} gets a read-only Docker socket: it can read all apps and their logs, but cannot start, \
                     stop or update containers"
                ));
            }
        }
    }
}

/// Returns whether a proxy such as Traefik serves port 80 or 443 and reads the labels of other apps itself.
pub(crate) fn has_own_proxy(drafts: &[AppDraft], cluster: &Cluster) -> bool {
    let is_socket = |volume: &Volume| matches!(volume, Volume::External { provider, .. } if provider == PROVIDER_DOCKER_SOCKET);
    let is_proxy =
        |image: &str| ["traefik", "nginx-proxy"].contains(&crate::syntax::ids::of_image(image));
    let mut others =
        cluster.deployed().filter(|app| drafts.iter().all(|draft| draft.id() != app.id()));
    drafts.iter().any(|draft| {
        let mut ports = draft.port_mappings.iter().filter_map(|mapping| draft.fixed_port(mapping));
        is_proxy(&draft.image)
            && draft.volumes.values().any(is_socket)
            && ports.any(|port| WEB_PORTS.contains(&port))
    }) || others.any(|app| {
        is_proxy(app.image())
            && has_socket(app)
            && WEB_PORTS.iter().any(|port| app.serves(*port, "tcp"))
    })
}
