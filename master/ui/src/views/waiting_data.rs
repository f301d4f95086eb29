//! The volumes and host paths whose apps wait for their data.

use crate::components::{Action, Table, Tone, section, state};
use crate::context::Context;
use crate::reasons::untranslated;
use bramble_core::remedy::Operation;
use bramble_protocol::native::{DataItemList, ItemRestore, RestoreProgress};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::json;
use std::collections::BTreeSet;

pub(super) fn view(context: &Context<'_>) -> Markup {
    let (t, list) = (context.t, DataItemList::of(context.state));
    let advised = context.snapshot.alerts.iter().flat_map(|alert| alert.remedy.operations());
    let mut items = BTreeSet::from_iter(advised.filter_map(|operation| match operation {
        Operation::RestoreItem { item, .. } | Operation::SkipData { item } => Some(item),
        _ => None,
    }));
    items.extend(list.items.iter().filter(|view| view.awaits_restore).map(|view| &view.item));
    let unfinished = || list.restores.iter().filter(|it| it.state != RestoreProgress::Restored);
    items.extend(unfinished().map(|restore| &restore.item));
    let mut table = Table::new(&[t.name(), t.status(), ""]);
    for item in items {
        let name = item.to_string();
        let restore = Action::new(t.restore_item(), op::RestoreItem::new())
            .body(&json!(ItemRestore { item: item.clone(), backup: None }))
            .confirm(&name, t.confirm_restore_item());
        let give_up = Action::delete(
            t.give_up(),
            op::SkipRestore::new().item(&name),
            &name,
            t.confirm_give_up(),
        );
        let status = match unfinished().find(|restore| restore.item == *item).map(|it| &it.error) {
            Some(Some(error)) => {
                html! { (state(Tone::Bad, t.failed())) small.line { (untranslated(error)) } }
            }
            Some(None) => state(Tone::Busy, t.in_progress()),
            None if list.get(item).is_some_and(|view| view.has_backup) => {
                state(Tone::Warn, t.has_copy())
            }
            None => state(Tone::Bad, t.has_no_copy()),
        };
        let actions = html! { div.row { @if context.state.backups.is_some() { (restore.button()) } (give_up.button()) } };
        table.row(&name, [html! { (name) }, status, actions]);
    }
    html! { @if !table.is_empty() { (section(t.waiting_data(), html! {}, table.finish(t))) } }
}
