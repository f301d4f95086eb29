//! The dialog that lists the backups in the repository, and restores their items.

use crate::components::{Action, Table, Tone, badge, dialog, opener, part_on_request, time};
use crate::texts::Language;
use bramble_core::units::format_size;
use bramble_protocol::backup::{StoredBackup, backup_time};
use bramble_protocol::native::{DataItemList, ItemRestore};
use bramble_protocol::operations::{self as op, Operation};
use maud::{Markup, html};
use serde_json::{Value, json};

pub(super) fn button(t: Language) -> Markup {
    let content = html! {
        (part_on_request(&op::UiBackups::new().route().uri, t.loading()))
        div.row.end { button.button type="button" data-close { (t.close()) } }
    };
    html! { (opener("stored", "button", t.show_backups(), &Value::Null)) (dialog("stored", t.scheduled_backups(), content)) }
}

/// Lists a backup's copies of the items that the cluster has, and those that it has failed to save.
fn items(t: Language, backup: &StoredBackup, list: &DataItemList) -> Markup {
    let mut table = Table::new(&[t.name(), t.size(), ""]);
    for view in &list.items {
        let (name, copy) = (view.item.to_string(), list.copy_of(view, &backup.items));
        let body = json!(ItemRestore { item: view.item.clone(), backup: Some(backup.id.clone()) });
        let restore = Action::new(t.restore_item(), op::RestoreItem::new())
            .body(&body)
            .confirm(&name, t.confirm_restore_item());
        let size = match copy {
            Some(copy) => html! { (format_size(copy.bytes)) },
            None if list.copy_of(view, &backup.missing).is_some() => badge(Tone::Bad, t.failed()),
            None => badge(Tone::Off, t.not_in_backup()),
        };
        table.row(
            &name,
            [html! { (name) }, size, html! { @if copy.is_some() { (restore.button()) } }],
        );
    }
    table.finish(t)
}

pub fn stored_backups(
    t: Language,
    backups: &[StoredBackup],
    list: &DataItemList,
    omitted: &[String],
) -> String {
    let markup = html! {
        div.stack {
            @if backups.is_empty() { p.muted { (t.no_backups()) } }
            @for (at, backup) in backups.iter().enumerate() {
                details open[at == 0] {
                    summary {
                        (time::ago(backup_time(&backup.id).unwrap_or_default())) " " code { (backup.id) } " "
                        @if backup.damaged { (badge(Tone::Bad, t.damaged_backup())) " " }
                        @if backup.partial { (badge(Tone::Bad, t.partial_backup())) }
                    }
                    (items(t, backup, list))
                }
            }
            @if !omitted.is_empty() {
                h3 { (t.not_in_backup()) }
                ul lang="en" { @for what in omitted { li { (what) } } }
            }
        }
    };
    markup.into_string()
}
