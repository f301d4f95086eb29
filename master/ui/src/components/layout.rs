//! Page headers, sections, tabs and empty states.

use crate::context::Request;
use crate::links;
use maud::{Markup, Render, html};

/// How often the script reloads a fragment.
const PART_SECONDS: u32 = 30;

#[derive(Default)]
pub struct Header<'a> {
    pub title: &'a str,
    /// The label and the URL of each parent page.
    pub parents: Vec<(&'a str, String)>,
    pub badges: Markup,
    pub subtitle: Markup,
    pub actions: Markup,
}

impl Render for Header<'_> {
    fn render(&self) -> Markup {
        html! { header.row.spread {
            div.title {
                @if !self.parents.is_empty() {
                    div.muted { @for (label, url) in &self.parents { a href=(url) { (label) } " / " } }
                }
                div.row { h1 { (self.title) } (self.badges) }
                @if !self.subtitle.0.is_empty() { p.muted { (self.subtitle) } }
            }
            div.row.toolbar { (self.actions) }
        } }
    }
}

pub fn section(title: &str, controls: Markup, content: Markup) -> Markup {
    html! {
        section.stack data-key=(title) { header.row.spread { h2 { (title) } (controls) } (content) }
    }
}

pub fn empty(title: &str, hint: &str, action: Markup) -> Markup {
    html! { div.empty { b { (title) } @if !hint.is_empty() { p.muted { (hint) } } (action) } }
}

/// Renders labelled values, without those that are empty.
pub fn facts<const N: usize>(facts: [(&str, Markup); N]) -> Markup {
    html! { dl.row.facts {
        @for (label, value) in facts.iter().filter(|(_, value)| !value.0.is_empty()) {
            div { dt { (label) } dd { (value) } }
        }
    } }
}

/// Renders links to the tabs of a page, which the `tab` parameter selects.
pub fn tabs(request: Request<'_>, title: &str, tabs: &[(&str, &str)]) -> Markup {
    let is_known = tabs.iter().any(|(name, _)| *name == request.get("tab"));
    let current = if is_known { request.get("tab") } else { "" };
    html! { nav.tabs aria-label=(title) { @for (name, label) in tabs {
        a href=(links::with_query(format!("/ui/{}", links::encode(request.path)), [("tab", *name)]))
            aria-current=[(*name == current).then_some("page")] { (label) }
    } } }
}

/// A placeholder that the script replaces with a fragment. It is loaded again at intervals, after
/// each action, and when `revision` changes.
pub fn part(url: &str, revision: u64, placeholder: Markup) -> Markup {
    html! { div data-part=(url) data-every=(PART_SECONDS) data-revision=(revision) { (placeholder) } }
}

/// Renders usage charts with a choice of the time range.
pub fn usage_section(request: Request<'_>, title: &str, url: String) -> Markup {
    let (t, span) = (request.language, request.get("span"));
    let choice = html! { form data-filter {
        select name="span" aria-label=(t.time_range()) {
            option value="" { (t.last_hour()) }
            option value="day" selected[span == "day"] { (t.last_day()) }
        }
    } };
    section(
        title,
        choice,
        part(&links::with_query(url, [("span", span)]), 0, empty(t.loading(), "", html! {})),
    )
}

/// Like [`part`], for content that is expensive. In a dialog, it loads only when that opens and after an action.
pub fn part_on_request(url: &str, loading: &str) -> Markup {
    html! { div data-part=(url) data-every=(u32::MAX) data-revision="0" { p.muted { (loading) } } }
}
