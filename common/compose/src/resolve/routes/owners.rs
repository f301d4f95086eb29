//! Gives each router to the container that defines its Traefik service, which may be another than the one with its labels.

use crate::cluster::Cluster;
use crate::draft::app::AppDraft;
use crate::error::TranslateError;
use crate::resolve::traefik::Labels;

/// Returns the labels from which the routes of each draft are made.
pub(super) fn assign(drafts: &mut [AppDraft], cluster: &Cluster) -> Vec<Labels> {
    let mut all = Vec::from_iter(drafts.iter().map(|draft| Labels::of(&draft.labels)));
    let others = cluster.apps.iter().filter(|app| drafts.iter().all(|draft| app.id != draft.id()));
    let deployed = Vec::from_iter(others.map(|app| (&app.id, Labels::of(&app.labels))));
    for at in 0..all.len() {
        for (router, service) in all[at].foreign_services() {
            let location = format!("{}: traefik.http.routers.{router}.service", drafts[at].name);
            if let Some(owner) = all.iter().position(|labels| labels.defines_service(&service)) {
                let labels = all[at].take_router(&router);
                if !all[owner].adopt(labels) {
                    let problem = format!(
                        "{} has a router or a middleware of the same name. Rename one",
                        drafts[owner].name
                    );
                    drafts[at].route_error = Some(TranslateError::at(&location, problem));
                }
            } else if let Some((id, _)) =
                deployed.iter().find(|(_, labels)| labels.defines_service(&service))
            {
                let problem = format!(
                    "the service {service} belongs to {id}. Move the router's labels there"
                );
                drafts[at].route_error = Some(TranslateError::at(&location, problem));
            }
        }
    }
    all
}
