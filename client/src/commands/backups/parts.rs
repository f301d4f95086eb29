//! `restore --volume`, `--path`, `--project` and `--node`: restores a part of a backup into a running cluster.

use super::copies::{self, Copy, Found};
use super::source::Backups;
use crate::api::Client;
use crate::commands::args::{GlobalArgs, name};
use crate::commands::terminal::confirm;
use crate::output::{escape_line, note, print, print_json};
use anyhow::{Result, ensure};
use bramble_core::model::DataItem;
use bramble_protocol::backup::{BackupItem, ItemKind};
use bramble_protocol::native::{DataItemList, DataItemView};
use bramble_protocol::operations as op;
use clap::Args;
use serde_json::json;
use std::io::{IsTerminal, stdin};

#[derive(Args, Debug)]
pub struct PartArgs {
    /// Replace the data of one volume with that in a full backup. The previous data is kept as a snapshot
    #[arg(long, value_name = "NAME", value_parser = name, group = "part")]
    volume: Option<String>,
    /// Replace a bound path or a host directory. The previous files are kept beside it
    #[arg(long = "path", value_name = "[NODE:]PATH", value_parser = name, group = "part")]
    host_path: Option<String>,
    /// Restore the volumes and bound paths of a project: those that wait for a restore, or else all
    #[arg(long, value_name = "NAME", value_parser = name, group = "part")]
    project: Option<String>,
    /// Restore the data of a node: what waits for a restore, or else all of it
    #[arg(long, value_name = "NAME", value_parser = name, group = "part")]
    node: Option<String>,
    /// Restore nothing, and let the apps that wait for that data start without it
    #[arg(long, requires = "part", conflicts_with_all = ["path", "backup"])]
    pub skip_data: bool,
}

/// The risks that the user has accepted in advance.
#[derive(Clone, Copy)]
pub(super) struct Consent {
    pub yes: bool,
    pub ignore_space: bool,
}

impl PartArgs {
    pub fn is_set(&self) -> bool {
        [&self.volume, &self.host_path, &self.project, &self.node].into_iter().any(Option::is_some)
    }

    /// Returns the name of a single item.
    async fn single(&self, client: &Client) -> Result<Option<String>> {
        let Some(text) = &self.volume else { return Ok(self.host_path.clone()) };
        copies::volume_name(client, text).await.map(Some)
    }

    fn is_project(&self, group: Option<&String>) -> bool {
        // A group's name has hyphens where the project's has underscores.
        let normal = |name: &str| name.trim_matches('/').to_lowercase().replace('_', "-");
        self.project
            .as_ref()
            .zip(group)
            .is_some_and(|(project, group)| normal(project) == normal(group))
    }

    fn includes(&self, view: &DataItemView) -> bool {
        let is_of_node =
            view.node == self.node || (view.awaits_restore && view.former_node == self.node);
        (self.node.is_some() && is_of_node) || self.is_project(view.project.as_ref())
    }
}

pub(super) async fn skip(client: &Client, args: &PartArgs) -> Result<u8> {
    let (single, mut items) = (args.single(client).await?, client.data_items().await?.items);
    let is_named = |item: &DataItem| {
        single.as_ref().is_some_and(|text| {
            item.to_string().trim_end_matches('/') == text.trim_end_matches('/')
                || item.path().is_some_and(|host| host.path == *text)
        })
    };
    // Only its node knows that a host path is missing.
    items.retain(|view| {
        let may_wait = view.awaits_restore || view.item.path().is_some();
        (view.awaits_restore && args.includes(view)) || (may_wait && is_named(&view.item))
    });
    ensure!(
        !items.is_empty(),
        "no such data waits for a restore. `bramble doctor` lists what does"
    );
    for view in items {
        client.call(op::SkipRestore::new().item(&view.item.to_string())).await?;
        note!("the apps of {} no longer wait for its data", view.item);
        if let Some(host) = view.item.path().filter(|_| view.project.is_some()) {
            note!(
                "note: if {} is a new node and the Compose file has a relative path to it, bind the path with `bramble compose up -d`",
                host.node
            );
        }
    }
    Ok(0)
}

pub(super) async fn restore(
    client: &Client,
    global: &GlobalArgs,
    (backups, list): (&Backups<'_>, &DataItemList),
    args: &PartArgs,
    Consent { yes, ignore_space }: Consent,
) -> Result<u8> {
    let check_space = async |copies: &[Copy]| {
        if ignore_space { Ok(()) } else { copies::check_space(client, copies, None).await }
    };
    if let Some(text) = args.single(client).await? {
        let mut copy = copies::find_one(backups, list, &text).await?;
        // An anonymous volume gets a new name when it is created again.
        let successors: Vec<_> =
            list.items.iter().filter(|view| view.has_mount_of(&text)).collect();
        if let (None, [successor]) = (list.get(&copy.target.item), &successors[..]) {
            copy.target = (*successor).clone();
        }
        check_space(std::slice::from_ref(&copy)).await?;
        if let DataItem::Volume(name) = copy.target.item.clone()
            && global.json
        {
            copies::restore_all(client, &[copy], |_| Ok(())).await?;
            return print_json(
                &client.call(op::GetVolume::new(&name).usage(Some(false))).await?.json,
            )
            .map(|()| 0);
        }
        return execute(client, global, Found { copies: vec![copy], lacking: Vec::new() }).await;
    }
    let mut wanted: Vec<_> =
        list.items.iter().filter(|view| args.includes(view)).cloned().collect();
    ensure!(
        !wanted.is_empty(),
        "no node or project with that name has volumes or bound paths. If a project was removed, deploy it again first"
    );
    let resumes = wanted.iter().any(|view| view.awaits_restore);
    wanted.retain(|view| view.awaits_restore || !resumes);
    let found = copies::find(backups, list, wanted).await?;
    if let Some(copy) = found.copies.first().filter(|_| !resumes) {
        note_removed_volumes(&copy.source.contents.items, &found, args);
    }
    check_space(&found.copies).await?;
    if !resumes && !found.copies.is_empty() {
        found.copies.iter().try_for_each(|copy| copy.source.file(&copy.saved).map(drop))?;
        for copy in &found.copies {
            note!("{} returns to {}", copy.target.item, copy.source.made_at());
        }
        note!("Each app stops until all of its data is back");
        ask("Replace this data? The current data is kept.", yes)?;
    }
    execute(client, global, found).await
}

fn note_removed_volumes(saved: &[BackupItem], found: &Found, args: &PartArgs) {
    let volumes = saved
        .iter()
        .filter(|item| item.kind == ItemKind::Volume && args.is_project(item.project.as_ref()));
    for item in volumes.filter(|item| found.copies.iter().all(|copy| copy.saved.name != item.name))
    {
        note!(
            "warning: {item} is not restored, because the project no longer has it. Deploy the project again first"
        );
    }
}

pub(super) fn ask(question: &str, yes: bool) -> Result<()> {
    ensure!(yes || stdin().is_terminal(), "nothing was changed. Add --yes to confirm");
    ensure!(yes || confirm(question)?, "canceled; nothing was changed");
    Ok(())
}

pub(super) fn note_lacking(found: &Found) {
    for DataItemView { item, awaits_restore, .. } in &found.lacking {
        if *awaits_restore {
            note!("bramble: {}", copies::lacks(item));
        } else {
            note!("bramble: {item} is not in the backup, and stays as it is");
        }
    }
}

pub(super) fn report_copy(global: &GlobalArgs, copy: &Copy) -> Result<()> {
    if global.json {
        return Ok(());
    }
    let item = copy.target.item.to_string();
    print(&format!("restored {} as of {}\n", escape_line(&item), copy.source.made_at()))
}

pub(super) async fn execute(client: &Client, global: &GlobalArgs, found: Found) -> Result<u8> {
    note_lacking(&found);
    copies::restore_all(client, &found.copies, |copy| report_copy(global, copy)).await?;
    conclude(global, &found)
}

/// Returns the exit code of a restore that has brought back all copies.
pub(super) fn conclude(global: &GlobalArgs, Found { copies, lacking }: &Found) -> Result<u8> {
    if global.json {
        let restored = copies
            .iter()
            .map(|copy| json!({"item": copy.target.item, "madeAt": copy.source.made_at()}));
        let missing = lacking.iter().map(|view| &view.item);
        print_json(
            &json!({"restored": Vec::from_iter(restored), "missing": Vec::from_iter(missing)}),
        )?;
    }
    Ok(u8::from(!lacking.is_empty()))
}
