//! The dialogs that show what the loss of a node would cost, and that replace a lost one.

use crate::components::{Form, Select, Tone, badge, dialog, opener, part_on_request};
use crate::context::{Context, Request};
use crate::remedies;
use crate::texts::Language;
use bramble_core::model::{Agent, AgentId, State};
use bramble_core::remedy::Remedy;
use bramble_protocol::native::{AppFate, CopyKind, DrainView, NodeLossView};
use bramble_protocol::operations::{self as op, Operation};
use maud::{Markup, html};
use serde_json::{Value, json};

pub(super) fn what_if_button(t: Language) -> Markup {
    let content = html! {
        (part_on_request(&op::UiWhatIf::new().route().uri, t.loading()))
        div.row.end { button.button type="button" data-close { (t.close()) } }
    };
    html! { (opener("what-if", "button", t.what_if(), &Value::Null)) (dialog("what-if", t.what_if_title(), content)) }
}

pub(super) fn replace_button(context: &Context<'_>, lost: &Agent) -> Markup {
    let (t, id, mut candidates) = (context.t, format!("replace-{}", lost.id), context.nodes());
    candidates.retain(|agent| agent.reachable && !context.state.is_draining(&agent.id));
    let lost_at = context.state.unreachable_since.get(&lost.id);
    let is_successor = |agent: &Agent| {
        let node = context.state.nodes.get(&bramble_core::model::NodeId::new(agent.id.as_str()));
        agent.name == lost.name || node.map(|node| &node.admitted_at) >= lost_at
    };
    candidates.sort_by_key(|agent| (agent.name != lost.name, !is_successor(agent)));
    let mut options: Vec<_> =
        candidates.iter().map(|agent| (agent.id.as_str(), agent.name.as_str())).collect();
    // A node that was there before is not proposed.
    if candidates.first().is_none_or(|agent| !is_successor(agent)) {
        options.insert(0, ("", ""));
    }
    let (title, body) = (
        format!("{}: {}", t.replace_node(), lost.name),
        json!({"node": "{node}", "restore": true}),
    );
    let form = Form {
        submit: t.replace_node(),
        then: Some("/ui/machines"),
        ..Form::new(&title, op::ReplaceNode::new(lost.id.as_str()), body)
    };
    let fields = html! {
        p { (t.replace_node_hint()) }
        p.muted { (t.without_replacement()) }
        (part_on_request(&op::UiWhatIf::new().node(Some(lost.id.as_str())).route().uri, t.loading()))
        (Select { label: t.successor_node(), name: "node", options: &options })
    };
    html! { (opener(&id, "button", t.replace_node(), &Value::Null)) (form.dialog(t, &id, fields)) }
}

pub fn what_if(request: Request<'_>, state: &State, losses: &[NodeLossView]) -> String {
    let t = request.language;
    let line = |badge: Markup, text: &str, remedy: &Remedy| {
        html! { p { (badge) " " span lang="en" { (text) } small.line { (remedies::steps(request, state, remedy)) } } }
    };
    // It is too late to protect the data of a node that is lost already.
    let is_up = |loss: &NodeLossView| state.is_reachable(&AgentId::new(&loss.id));
    let nothing = &Remedy::default();
    let markup = html! {
        div.stack { @for loss in losses {
            h3 { (loss.node) }
            @let quorum = if loss.quorum_holds { badge(Tone::Ok, t.quorum_holds()) } else { badge(Tone::Bad, t.quorum_is_lost()) };
            (line(quorum, loss.quorum_remedy.as_deref().unwrap_or_default(), nothing))
            @for app in &loss.apps {
                @let fate = if app.outcome == AppFate::Down { badge(Tone::Bad, t.stays_down()) } else { badge(Tone::Ok, t.survives()) };
                (line(fate, &format!("{} {}", app.app, app.message), if is_up(loss) { &app.steps } else { nothing }))
            }
            @for data in &loss.data {
                @let copy = if data.copy == CopyKind::None { badge(Tone::Bad, t.has_no_copy()) } else { badge(Tone::Ok, t.has_copy()) };
                (line(copy, &format!("{} {}", data.item, data.message), if is_up(loss) { &data.steps } else { nothing }))
            }
        } }
    };
    markup.into_string()
}

/// Says what keeps a node from being drained.
pub fn drain(t: Language, drain: &DrainView) -> String {
    let markup = html! { ul.card.list {
        @for task in &drain.tasks { li { b { (task.app) } " " span lang="en" { (task.message) } } }
        @for volume in &drain.blocked_volumes { li { b { (volume.name) } " " span lang="en" { (volume.message) } } }
        @for name in drain.volumes.iter().chain(&drain.images) { li { b { (name) } " " (t.moving()) } }
    } };
    if drain.state == "draining" { markup.into_string() } else { String::new() }
}
