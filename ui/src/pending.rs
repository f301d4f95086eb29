//! Explains, per node, why an app's instances are pending.

use crate::apps::cores;
use crate::html::{Text, add, size};
use crate::texts::Texts;
use crate::{ClusterSnapshot, Request};
use bramble_core::model::{AgentId, AppRecord};
use bramble_core::scheduler::{Reason, forecast_pending};

pub fn list(snapshot: ClusterSnapshot<'_>, request: Request<'_>, record: &AppRecord) -> String {
    let texts = request.texts;
    if !snapshot.state.instances_of(&record.app.id).any(|instance| instance.is_waiting()) {
        return String::new();
    }
    let forecast = forecast_pending(snapshot.state, snapshot.offers.to_vec(), &record.app);
    if forecast.unplaced == 0 {
        return String::new();
    }
    let mut html = format!(
        "<section class=\"trouble\"><h2>{}</h2><ul>",
        Text(texts.pending_count.replace("{n}", &forecast.unplaced.to_string()))
    );
    let name = |id: &AgentId| {
        snapshot.state.agents.get(id).map_or_else(|| id.to_string(), |agent| agent.name.clone())
    };
    for (agent, reasons) in &forecast.blockers {
        let reasons: Vec<String> =
            reasons.iter().map(|reason| describe_reason(texts, reason)).collect();
        add!(html, "<li>{}: {}</li>", Text(name(agent)), Text(reasons.join("; ")));
    }
    for agent in &forecast.without_offer {
        add!(html, "<li>{}: {}</li>", Text(name(agent)), Text(texts.node_unreachable));
    }
    html + "</ul></section>"
}

fn describe_reason(texts: &Texts, reason: &Reason) -> String {
    let shortage = |resource: &str, need: String, free: String| {
        format!(
            "{resource}: {}",
            texts.insufficient.replace("{need}", &need).replace("{free}", &free)
        )
    };
    let with_name = |text: &str, name: &str| text.replace("{name}", name);
    match reason {
        Reason::InsufficientCpus { need_milli, free_milli } => {
            shortage(texts.cpus, cores(*need_milli), cores(*free_milli))
        }
        Reason::InsufficientMemory { need_bytes, free_bytes } => {
            shortage(texts.memory, size(*need_bytes), size(*free_bytes))
        }
        Reason::InsufficientDisk { need_bytes, free_bytes } => {
            shortage(texts.disk, size(*need_bytes), size(*free_bytes))
        }
        Reason::InsufficientGpus { need, free } => {
            shortage("GPU", need.to_string(), free.to_string())
        }
        Reason::InsufficientPorts { missing, .. } => {
            let ports: Vec<String> = missing.iter().map(u16::to_string).collect();
            with_name(texts.port_taken, &ports.join(", "))
        }
        Reason::UnfulfilledConstraint { rule } => with_name(texts.constraint_fails, rule),
        Reason::SecretMissing { name } => with_name(texts.secret_missing, name),
        Reason::NoCorrespondingReservationFound { host } => with_name(texts.volume_on_node, host),
        Reason::AgentMaintenance { .. } => texts.draining.into(),
        Reason::DeviceMissing { id, .. } => with_name(texts.device_missing, id),
        // Rare reasons use the CLI's untranslated text.
        Reason::UnfulfilledRole { .. }
        | Reason::Forbidden { .. }
        | Reason::TaskMigrating
        | Reason::JobsUnsupported { .. }
        | Reason::NetworksUnsupported { .. }
        | Reason::AddressesExhausted { .. }
        | Reason::DeclinedScarceResources => reason.describe(),
    }
}
