//! Pagination and search. Browsers render a thousand apps slowly, and every change would resend
//! them all.

use crate::Request;
use crate::html::{Text, UrlPart, add};
use bramble_core::model::AppRecord;

const ROWS_PER_PAGE: usize = 100;

/// Returns the rows of the requested page and the navigation links.
pub fn page<'a, T>(request: Request<'_>, all: &'a [T]) -> (&'a [T], String) {
    let pages = all.len().div_ceil(ROWS_PER_PAGE).max(1);
    let current_page = request.page.clamp(1, pages);
    let visible =
        &all[(current_page - 1) * ROWS_PER_PAGE..(current_page * ROWS_PER_PAGE).min(all.len())];
    if pages == 1 {
        return (visible, String::new());
    }
    let link = |page: usize, name: &str| {
        let (path, search) = (UrlPart(request.path), UrlPart(request.search));
        format!("<a href=\"/ui/{path}?page={page}&amp;q={search}\">{}</a>", Text(name))
    };
    let texts = request.texts;
    let mut html = format!("<nav class=\"pages\" aria-label=\"{}\">", Text(texts.pages));
    if current_page > 1 {
        html += &link(current_page - 1, texts.previous);
    }
    add!(html, "<span>{current_page} {} {pages}</span>", Text(texts.of));
    if current_page < pages {
        html += &link(current_page + 1, texts.next);
    }
    (visible, html + "</nav>")
}

/// Renders the search box, with `hint` as its placeholder.
pub fn search(request: Request<'_>, hint: &str) -> String {
    let texts = request.texts;
    format!(
        "<form class=\"search\" role=\"search\"><input type=\"search\" name=\"q\" value=\"{}\" placeholder=\"{}\" \
         aria-label=\"{}\"></form>",
        Text(request.search),
        Text(hint),
        Text(texts.search)
    )
}

/// Whether every search term occurs in the app's ID, image or labels. A term that starts with `/`
/// matches an ID prefix.
pub fn matches_search(record: &AppRecord, search: &str) -> bool {
    let app = &record.app;
    let id = app.id.as_str().to_lowercase();
    let image =
        app.container.as_ref().and_then(|c| c.docker.as_ref()).map(|d| d.image.to_lowercase());
    let matches_term = |term: &str| {
        let label_matches = |(name, value): (&String, &String)| {
            format!("{name}={value}").to_lowercase().contains(term)
        };
        match term.starts_with('/') {
            true => id.starts_with(term),
            false => {
                id.contains(term)
                    || image.as_ref().is_some_and(|image| image.contains(term))
                    || app.labels.iter().any(label_matches)
            }
        }
    };
    search.to_lowercase().split_whitespace().all(matches_term)
}
