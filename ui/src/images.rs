//! Images page: the nodes that have each image, and an upload area for archives.

use crate::html::{Action, TABLE_END, TableHead, Text, UrlPart, add, size};
use crate::texts::Texts;
use crate::{Request, View};
use bramble_core::model::Role;
use bramble_protocol::native::ImageView;
use std::collections::BTreeMap;

/// Number of characters shown from a digest.
const DIGEST_CHARS: usize = 19;

pub fn view(request: Request<'_>) -> View {
    let texts = request.texts;
    let mut html = String::new();
    if request.may(Role::Operate, "/") {
        add!(
            html,
            "<form id=\"load\"><label>{} <input type=\"file\" accept=\".tar,.gz,.tgz,.zst,.xz,.bz2\" multiple></label>\
             <progress hidden aria-label=\"{}\"></progress><output></output></form>",
            Text(texts.drop_image),
            Text(texts.drop_image)
        );
    }
    html += "<div data-part=\"/ui/part/images\" data-every=\"30\"></div>";
    View::new(texts.images, html)
}

/// Renders the image list. `names` maps node IDs to names; `can_remove` is whether the user may
/// remove images.
pub fn list(
    texts: &Texts,
    images: &[ImageView],
    names: &BTreeMap<String, String>,
    can_remove: bool,
) -> String {
    let head = [texts.image, texts.size, texts.digest, texts.nodes, ""];
    let mut html = TableHead(&head).to_string();
    for image in images {
        let name = |id: &String| names.get(id).cloned().unwrap_or_else(|| id.clone());
        let nodes: Vec<String> = image.agents.iter().map(name).collect();
        let digest: String = image.digest.chars().take(DIGEST_CHARS).collect();
        let remove = Action {
            label: texts.remove,
            method: "DELETE",
            path: format!("/v1/bramble/images/{}", UrlPart(&image.reference)),
            body: String::new(),
            confirm: Some(format!("{}: {}", image.reference, texts.confirm_remove_image)),
        };
        let remove = if can_remove { remove.to_string() } else { String::new() };
        add!(
            html,
            "<tr><th scope=\"row\">{}</th><td>{}</td><td><code title=\"{}\">{}</code></td><td>{}</td><td>{remove}</td></tr>",
            Text(&image.reference),
            size(image.size_bytes),
            Text(&image.digest),
            Text(digest),
            Text(nodes.join(", "))
        );
    }
    html + TABLE_END
}
