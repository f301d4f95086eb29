//! The live event stream.

use crate::html::Text;
use crate::{Request, View};

pub fn view(request: Request<'_>) -> View {
    let texts = request.texts;
    let html = format!("<p>{}</p><ol id=\"events\" class=\"plain\"></ol>", Text(texts.events_hint));
    View::new(texts.events, html)
}
