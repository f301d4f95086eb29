//! Prints what a full backup contains.

use crate::output::print;
use crate::table::Table;
use anyhow::Result;
use bramble_core::units::format_size;
use bramble_protocol::backup::{BackupItem, ItemKind};

pub(super) fn print_items(items: &[BackupItem]) -> Result<()> {
    let mut table = Table::new(&["KIND", "NAME", "NODE", "COPY", "SIZE"]);
    for item in items {
        let kind = match item.kind {
            ItemKind::Image => "image",
            ItemKind::Volume => "volume",
            ItemKind::HostDirectory => "directory",
        };
        let method = item.method.map_or("-", |method| method.as_str());
        table.row(vec![
            kind.into(),
            item.name.clone(),
            item.node.clone(),
            method.into(),
            format_size(item.bytes),
        ]);
    }
    if items.is_empty() { Ok(()) } else { table.print() }
}

pub(super) fn print_omitted(omitted: &[String]) -> Result<()> {
    let lines: String =
        omitted.iter().map(|what| format!("  {}\n", crate::output::escape_line(what))).collect();
    print(&format!(
        "not included:\n{lines}  images from registries, earlier snapshots of volumes, and task logs\n"
    ))
}
