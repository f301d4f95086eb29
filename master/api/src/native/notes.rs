//! Notes for administrators: conditions that may be intended, so that they are no alerts.

use crate::authorization::is_below_admin;
use crate::call::RequestContext;
use crate::transition;
use bramble_core::model::{App, LABEL_SERVICE, NodeRole, State, TokenRole};
use bramble_core::remedy::{Operation, Remedy};
use bramble_core::services::{has_open_private_port, unenforced_restriction};
use bramble_protocol::native::AlertView;

pub(super) fn all(call: &RequestContext) -> Vec<AlertView> {
    if is_below_admin(call) {
        return Vec::new();
    }
    let is_closed = transition::is_closed(&call.shared);
    let mut notes = call.api().store.read(|state| {
        let apps = || state.apps.values().map(|record| &*record.app);
        let routes = apps().filter_map(|app| closed_route(app, is_closed));
        let ports = apps().filter_map(|app| open_port(state, app));
        Vec::from_iter(
            two_masters(state).into_iter().chain(lasting_tokens(state)).chain(routes).chain(ports),
        )
    });
    if !is_closed {
        let clients = call.api().leader_state().closing_clients.lock().clone();
        notes.extend(clients.into_iter().map(|(client, refusal)| {
            let what = format!("once all masters are upgraded, the API will refuse {client}");
            AlertView::new("closing-client", "cluster".into(), what, Remedy::outside(refusal))
        }));
    }
    notes
}

/// A second master looks like redundancy, but only an odd number of masters vote.
fn two_masters(state: &State) -> Option<AlertView> {
    let masters = state.nodes.values().filter(|node| node.role != NodeRole::Agent);
    (masters.count() == 2).then(|| {
        let what = "only one of the two masters votes, so its loss stops all changes".into();
        AlertView::new("two-masters", "cluster".into(), what, Remedy::outside("add a third master"))
    })
}

fn lasting_tokens(state: &State) -> Option<AlertView> {
    let issued = [(TokenRole::Master, "masters"), (TokenRole::Agent, "agents")];
    let issued = issued.map(|(role, nodes)| (state.lasting_tokens(role), nodes));
    let issued = issued.into_iter().filter(|(count, _)| *count > 0);
    let own = state.has_bootstrap_token().then(|| "the cluster's first token".to_string());
    let all = Vec::from_iter(
        own.into_iter().chain(issued.map(|(count, nodes)| format!("{count} for {nodes}"))),
    );
    (!all.is_empty()).then(|| {
        let what = format!("these join tokens never expire: {}", all.join(", "));
        let remedy = Remedy::run(
            "once every flashed node has joined, revoke all tokens",
            Operation::RotateJoinToken,
        );
        AlertView::new("lasting-token", "cluster".into(), what, remedy)
    })
}

fn closed_route(app: &App, is_closed: bool) -> Option<AlertView> {
    let label = unenforced_restriction(app)?;
    let when = if is_closed {
        "its route and service port are"
    } else {
        "after the upgrade, its route and service port will be"
    };
    let what =
        format!("{when} served only inside the cluster, because bramble does not apply {label}");
    let remedy = Remedy::edit(format!("to serve everyone, set the label {LABEL_SERVICE}=network"));
    Some(AlertView::new("closed-route", app.id.to_string(), what, remedy))
}

fn open_port(state: &State, app: &App) -> Option<AlertView> {
    (app.policy().has_docker_lifecycle() && has_open_private_port(state, app)).then(|| {
        let what = "other hosts can reach a port that it has not published, because it is on its node's bridge";
        let others = state.apps.values().map(|record| &*record.app).filter(|other| {
            other.id != app.id && other.policy().has_docker_lifecycle() && other.attachments().is_empty() && !other.is_host_network()
        });
        let others = Vec::from_iter(others.map(|other| other.id.as_str())).join(", ");
        let mut advice = "then repeat its `bramble run` command, which puts it on a private network".to_string();
        if !others.is_empty() {
            advice += &format!(". Its clients lose their connection until you do the same for them; these are on a bridge too: {others}");
        }
        let remove = Operation::Remove { app: app.id.to_string(), group: false };
        let remedy = Remedy::run("save any files outside its volumes, and remove it", remove).and(Remedy::outside(advice));
        AlertView::new("open-port", app.id.to_string(), what.into(), remedy)
    })
}
