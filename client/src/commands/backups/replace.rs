//! `node replace`: gives a lost node's place to another, and restores its data there.

use super::args::PlaceArgs;
use super::copies::{self, Found};
use super::source::{Backups, has_schedule};
use super::{leader_restores, parts};
use crate::api::Client;
use crate::commands::args::{GlobalArgs, name};
use crate::output::note;
use anyhow::{Context, Result, ensure};
use bramble_core::model::{DataItem, HostDirectory};
use bramble_protocol::native::{
    CopyKind, DataItemList, DataItemView, NodeReplacement, ReplaceRequest,
};
use bramble_protocol::operations as op;
use clap::Args;

const RESUME: &str = "apps still wait for data; run the same command to resume";

#[derive(Args, Debug)]
pub struct ReplaceArgs {
    /// Name or ID of the lost node
    #[arg(value_parser = name)]
    old: String,
    /// Node that takes its place [default: the reachable node with the same name]
    #[arg(value_parser = name)]
    new: Option<String>,
    #[command(flatten)]
    place: PlaceArgs,
    /// Replace the node even if its data seems too large for the new one, as with sparse files
    #[arg(long)]
    ignore_space: bool,
    /// Do not prompt for confirmation
    #[arg(long)]
    yes: bool,
}

async fn find(
    backups: Option<&Backups<'_>>,
    list: &DataItemList,
    is_wanted: impl Fn(&DataItemView) -> bool,
) -> Result<Found> {
    let wanted = list.items.iter().filter(|view| is_wanted(view)).cloned().collect();
    match backups {
        Some(backups) => copies::find(backups, list, wanted).await,
        None => Ok(Found { copies: Vec::new(), lacking: wanted }),
    }
}

pub async fn run(client: &Client, global: &GlobalArgs, mut args: ReplaceArgs) -> Result<u8> {
    let mut request =
        ReplaceRequest { node: args.new, restore: false, ignore_space: args.ignore_space };
    let plan =
        client.send(op::ReplaceNode::new(&args.old).dry_run(true), &request).await?.parse()?;
    let (list, saved) = (
        client.data_items().await?,
        Vec::from_iter(plan.data.iter().filter(|data| data.copy != CopyKind::Replica)),
    );
    let known =
        saved.iter().find_map(|data| data.directory.as_ref()).filter(|_| args.place.from.is_none());
    let is_scheduled = has_schedule(client).await?;
    if let Some(directory) = known.filter(|_| !is_scheduled) {
        args.place.from = Some(directory.into());
    } else if let Some(directory) = known {
        note!("note: {directory} has a newer backup than the repository. To use it, add --from");
    }
    let needs_backups = !saved.is_empty() && (is_scheduled || args.place.from.is_some());
    // A repository on the lost node can be opened only on its successor, to which its disk has moved.
    let opens_later = is_scheduled
        && args.place.from.is_none()
        && client.call(op::GetBackupSchedule::new()).await?.parse()?.node.as_ref()
            == Some(&plan.old);
    let mut backups = None;
    if needs_backups && !opens_later {
        let opened = Backups::at(client, &args.place).await;
        let opened = opened.context("cannot read the backups; --from names another directory")?;
        backups = Some(opened.select(None, &list.cluster)?);
    }
    let found =
        find(backups.as_ref(), &list, |view| saved.iter().any(|data| data.item == view.item))
            .await?;
    note!("{} takes the place of the lost {}", plan.new, plan.old);
    for data in &plan.data {
        match found.copies.iter().find(|copy| copy.target.item == data.item) {
            Some(copy) => note!(
                "  {} returns to its backup of {}, which is {} old",
                data.item,
                copy.source.made_at(),
                age_of(copy)
            ),
            None if data.copy == CopyKind::Replica || opens_later => {
                note!("  {} {}", data.item, data.message)
            }
            None => note!("  {} has no copy here, so its apps will wait", data.item),
        }
    }
    if !args.ignore_space {
        copies::check_space(client, &found.copies, Some(&plan.new)).await?;
    }
    let risk = if plan.data.is_empty() { "" } else { " Writes since these copies are lost." };
    parts::ask(&format!("Replace the node?{risk}"), args.yes)?;
    request.restore = needs_backups && args.place.from.is_none();
    let replacement = client.send(op::ReplaceNode::new(&args.old), &request);
    let note_replaced = || {
        note!(
            "replaced {}. The join token changes when a node is removed; get it with `bramble token`",
            plan.old
        );
    };
    if request.restore {
        let followed = leader_restores::follow(client, replacement).await;
        let followed = followed.inspect_err(|_| {
            if opens_later {
                return;
            }
            for view in &found.lacking {
                note!("bramble: {}", copies::lacks(&on_successor(&view.item, &plan)));
            }
        })?;
        note_replaced();
        let failures = followed.err().into_iter().flatten().filter_map(|status| {
            Some(format!("failed to restore {}: {}", status.item, status.error?))
        });
        let failures = Vec::from_iter(failures);
        ensure!(failures.is_empty(), "{RESUME}: {}", failures.join("; "));
        let mut restored = Found { lacking: Vec::new(), ..found };
        for copy in &mut restored.copies {
            copy.target.item = on_successor(&copy.target.item, &plan);
            parts::report_copy(global, copy)?;
        }
        return parts::conclude(global, &restored);
    }
    replacement.await?;
    note_replaced();
    let restore = async {
        let is_awaited = |view: &DataItemView| {
            view.awaits_restore && view.former_node.as_ref() == Some(&plan.old)
        };
        parts::execute(
            client,
            global,
            find(backups.as_ref(), &client.data_items().await?, is_awaited).await?,
        )
        .await
    };
    restore.await.context(RESUME)
}

fn on_successor(item: &DataItem, plan: &NodeReplacement) -> DataItem {
    match item {
        DataItem::Path(old) => {
            DataItem::Path(HostDirectory { node: plan.new.clone(), ..old.clone() })
        }
        DataItem::Volume(_) => item.clone(),
    }
}

fn age_of(copy: &copies::Copy) -> String {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    crate::table::age(now.saturating_sub(copy.source.contents.started_at.0 / 1000))
}
