//! Decides whether a node's runtime can run an app's tasks at all.

use super::reason::{ContainerFeature, Reason};
use crate::model::{App, BlockedTasks, HostAlert, Vitals};

/// Returns a part of an app's definition that a plain process cannot have.
fn container_feature(app: &App) -> Option<ContainerFeature> {
    let members = || app.pod.iter().flat_map(|pod| &pod.containers);
    if app.images().next().is_some() {
        Some(ContainerFeature::Image)
    } else if !app.is_host_network() {
        Some(ContainerFeature::Network)
    } else if app.container.iter().any(|container| !container.volumes.is_empty())
        || app.pod.iter().any(|pod| !pod.volumes.is_empty())
    {
        Some(ContainerFeature::Volume)
    } else if app.user.is_some() || members().any(|member| member.user.is_some()) {
        Some(ContainerFeature::User)
    } else if app.tty == Some(true) || members().any(|member| member.tty == Some(true)) {
        Some(ContainerFeature::Terminal)
    } else {
        None
    }
}

/// Returns why a node with these readings cannot run the app.
pub fn runtime_obstacle(app: &App, vitals: &Vitals) -> Option<Reason> {
    if vitals.trial {
        return container_feature(app).map(|feature| Reason::NeedsContainer { feature });
    }
    let blocks_app = |alert: &&HostAlert| match alert.kind.blocks() {
        Some(BlockedTasks::All) => true,
        Some(BlockedTasks::WithImage) => app.images().next().is_some(),
        Some(BlockedTasks::WithOwnNetwork) => !app.is_host_network(),
        None => false,
    };
    vitals.alerts.iter().find(blocks_app).map(|alert| Reason::NodeNotReady { alert: alert.clone() })
}
