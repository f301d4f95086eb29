//! Pagination and search. Browsers render a thousand rows slowly, and every change would resend
//! them all.

use crate::context::Request;
use maud::{Markup, html};

const ROWS_PER_PAGE: usize = 50;

/// Returns the rows of the requested page, and the links to other pages.
pub fn paginate<'a, T>(request: Request<'_>, all: &'a [T]) -> (&'a [T], Markup) {
    let (t, pages) = (request.language, all.len().div_ceil(ROWS_PER_PAGE).max(1));
    let page = request.get("page").parse().unwrap_or(1).clamp(1, pages);
    let link = |page: usize, label| {
        html! {
            a.button href=(request.url_with("page", &page.to_string())) { (label) }
        }
    };
    let links = html! { @if pages > 1 { nav.row.end aria-label=(t.pages()) {
        small { (t.page_of(page, pages)) }
        @if page > 1 { (link(page - 1, t.previous())) }
        @if page < pages { (link(page + 1, t.next())) }
    } } };
    (all.chunks(ROWS_PER_PAGE).nth(page - 1).unwrap_or_default(), links)
}

/// Renders a search box that filters the page as the user types, and further filters.
pub fn search(request: Request<'_>, label: &str, filters: Markup) -> Markup {
    html! { form.row.toolbar role="search" data-filter {
        input type="search" name="q" value=(request.get("q")) placeholder=(label) aria-label=(label);
        (filters)
    } }
}
