//! A terminal for running commands in a task.

use crate::components::Header;
use crate::context::{Context, View};
use crate::{assets, links};
use bramble_core::model::TaskId;
use bramble_protocol::operations as op;
use maud::html;

pub(crate) const SCRIPT: &str = "terminal.js";

/// Keys that touch keyboards lack, and the text that each sends.
const KEYS: [(&str, &str); 9] = [
    ("Esc", "\x1b"),
    ("Tab", "\t"),
    ("Ctrl+C", "\x03"),
    ("Ctrl+D", "\x04"),
    ("Ctrl+Z", "\x1a"),
    ("←", "\x1b[D"),
    ("↑", "\x1b[A"),
    ("↓", "\x1b[B"),
    ("→", "\x1b[C"),
];

pub(crate) fn view(context: &Context<'_>, task: &str) -> View {
    let t = context.t;
    let instance = TaskId::new(task).instance().and_then(|id| context.state.instances.get(&id));
    let owner = instance.map(|instance| links::workload(context.state, &instance.app_id));
    let mut parents = vec![(t.apps(), "/ui/apps".to_string())];
    parents.extend(owner.as_ref().map(|(name, url)| (name.as_str(), url.clone())));
    let actions =
        html! { button #reconnect .button.primary type="button" hidden { (t.reconnect()) } };
    let content = html! {
        link rel="stylesheet" href=(assets::url("vendor/xterm.css"));
        (Header {
            title: t.terminal(),
            parents,
            subtitle: html! { (t.terminal_hint()) },
            actions,
            ..Header::default()
        })
        div.terminal-frame {
            div #terminal data-url=(links::api(op::OpenTerminal::new(task).arg(&["sh".into()]))) {}
        }
        p #terminal-keys .row {
            @for (label, text) in KEYS {
                button.button type="button" data-text=(links::encode(text)) { (label) }
            }
        }
        p #terminal-state role="status" data-ended=(t.terminal_ended()) data-lost=(t.terminal_lost()) {
            @match instance.and_then(|it| it.task.as_ref()).filter(|own| own.id.as_str() == task) {
                None => (t.task_is_gone()),
                Some(own) if !context.state.is_reachable(&own.agent_id) => (t.is_offline(context.state.agent_name(&own.agent_id))),
                Some(_) => {},
            }
        }
    };
    View { title: t.terminal().into(), content, script: Some(SCRIPT) }
}
