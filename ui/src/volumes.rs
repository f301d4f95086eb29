//! Persistent volumes.

use crate::html::{Action, TABLE_END, TableHead, Text, UrlPart, add, size};
use crate::texts::Texts;
use crate::{Request, View};
use bramble_protocol::native::{VolumeState, VolumeView};

pub fn view(request: Request<'_>) -> View {
    let html = "<div data-part=\"/ui/part/volumes\" data-every=\"30\"></div>";
    View::new(request.texts.volumes, html.into())
}

/// Renders the volume list. `can_remove` is whether the user may remove volumes.
pub fn list(texts: &Texts, volumes: &[VolumeView], can_remove: bool) -> String {
    if volumes.is_empty() {
        return format!("<p>{}</p>", Text(texts.no_volumes));
    }
    let head = [texts.name, texts.apps, texts.node, texts.status, texts.size, ""];
    let mut html = TableHead(&head).to_string();
    for volume in volumes {
        let app = volume.app.as_deref().unwrap_or_default();
        let state = match volume.state {
            VolumeState::Used => texts.used,
            VolumeState::Kept => texts.retained,
            VolumeState::GivenUp => texts.being_removed,
            VolumeState::LeftOver => texts.orphaned,
        };
        let used = volume.used_bytes.map_or_else(|| "?".into(), size);
        add!(
            html,
            "<tr><th scope=\"row\">{}</th><td><a href=\"/ui/apps{}\">{}</a></td><td>{}</td><td>{}</td>\
             <td>{used} {} {}</td><td>",
            Text(&volume.id),
            UrlPart(app),
            Text(app),
            Text(&volume.host),
            Text(state),
            Text(texts.of),
            size(volume.reserved_bytes)
        );
        if can_remove && matches!(volume.state, VolumeState::Kept | VolumeState::LeftOver) {
            let remove = Action {
                label: texts.remove,
                method: "DELETE",
                path: format!("/v1/bramble/volumes/{}", UrlPart(&volume.id)),
                body: String::new(),
                confirm: Some(format!("{}: {}", volume.id, texts.confirm_remove_volume)),
            };
            add!(html, "{remove}");
        }
        html += "</td></tr>";
    }
    html + TABLE_END
}
