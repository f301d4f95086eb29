//! The images on the nodes, and the upload of image archives.

use crate::components::{Action, Header, Table, empty, icon, menu, part, section};
use crate::context::{Context, Request, View};
use crate::format;
use crate::texts::Language;
use bramble_core::model::App;
use bramble_core::model::Role;
use bramble_protocol::native::{ImageView, PullPolicy};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The length of `sha256:` and twelve digits.
const DIGEST_CHARS: usize = 19;
/// The number of nodes that are named for an image.
const NODES_MAX: usize = 4;

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, may_change) = (context.t, context.request.may(Role::Operate, "/"));
    let prune = Action::delete(t.prune_images(), op::PruneImages::new(), "", t.confirm_prune());
    View::new(
        t.images(),
        html! {
            (Header {
                title: t.images(),
                subtitle: html! { (t.images_hint()) },
                actions: html! { @if may_change { (prune.button()) } },
                ..Header::default()
            })
            @if may_change { div #upload .empty data-keep {
                b { (t.drop_image()) }
                p.muted { (t.drop_image_hint()) }
                label.button.primary {
                    (icon("plus"))
                    (t.load_image()) input.sr type="file" accept=".tar,.gz,.tgz,.zst,.xz,.bz2" multiple;
                }
                progress hidden aria-label=(t.progress()) {}
                output {}
            } }
            (updates(context))
            (part("/ui/part/images", 0, empty(t.loading(), "", html! {})))
        },
    )
}

/// Lists the apps for which a newer image is known, and offers to query the registries.
fn updates(context: &Context<'_>) -> Markup {
    let (t, state) = (context.t, context.state);
    let apps = || {
        state
            .apps
            .values()
            .map(|record| &*record.app)
            .filter(|app| context.request.may(Role::Deploy, app.id.as_str()))
    };
    let tags: BTreeSet<String> = apps()
        .flat_map(|app| app.tagged_images())
        .filter(|name| !state.image_names.contains_key(name))
        .collect();
    let check = Action::new(t.check_updates(), op::ResolveImages::new())
        .body(&json!({"images": tags, "policy": PullPolicy::Check}));
    let mut table = Table::new(&[t.app(), t.image(), ""]);
    for app in apps().filter(|app| state.has_newer_image(app)) {
        let update = update(t, app);
        table.row(
            app.id.as_str(),
            [
                html! { (app.id) },
                html! { (app.tagged_images().collect::<Vec<_>>().join(", ")) },
                update.button(),
            ],
        );
    }
    html! { @if !tags.is_empty()  {
        (section(t.image_updates(), check.button(), html! {
            @if table.is_empty() { p.muted { (t.no_image_updates()) } } @else { (table.finish(t)) }
        }))
    } }
}

pub(crate) fn list(
    request: Request<'_>,
    images: &[ImageView],
    names: &BTreeMap<String, String>,
) -> Markup {
    let t = request.language;
    let mut table = Table::new(&[t.image(), t.size(), t.platform(), t.digest(), t.nodes(), ""]);
    for image in images {
        let mut nodes: Vec<String> =
            image.agents.iter().map(|id| names.get(id).unwrap_or(id).clone()).collect();
        nodes.sort();
        let others = nodes.split_off(nodes.len().min(NODES_MAX)).len();
        nodes.extend((others > 0).then(|| t.more(others)));
        let items = html! {
            @if request.may(Role::Operate, "/") {
                (Action::delete(t.remove(), op::RemoveImage::new(&image.reference), &image.reference, t.confirm_remove_image()).item())
            }
        };
        table.row(
            &format!("{} {}", image.reference, image.digest),
            [
                html! { (image.reference) },
                html! { (format::size(image.size_bytes)) },
                html! { (image.platform) },
                html! {
                    code title=(image.digest) {
                        (image.digest.chars().take(DIGEST_CHARS).collect::<String>())
                    }
                },
                html! { (nodes.join(", ")) },
                menu(&t.actions_for(&image.reference), items),
            ],
        );
    }
    if table.is_empty() { empty(t.no_images(), "", html! {}) } else { table.finish(t) }
}

pub(super) fn update(t: Language, app: &App) -> Action<'static> {
    let consequence = if app.may_migrate_data() {
        t.confirm_update_with_data()
    } else {
        t.confirm_update_image()
    };
    Action::new(t.update_image(), op::UpdateAppImages::new(app.id.as_str()).pull(true))
        .confirm(app.id.as_str(), consequence)
}
