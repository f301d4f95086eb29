//! Tables, whose rows become cards on narrow screens.

use super::document::icon;
use crate::context::Request;
use crate::texts::Language;
use maud::{Markup, html};

pub struct Table<'a> {
    /// An empty label marks the column of row menus.
    labels: Vec<&'a str>,
    /// The request, and for each column its value of the `sort` parameter.
    sorting: Option<(Request<'a>, &'a [&'a str])>,
    rows: Vec<Markup>,
}

impl<'a> Table<'a> {
    pub fn new(labels: &[&'a str]) -> Self {
        Self { labels: labels.to_vec(), sorting: None, rows: Vec::new() }
    }

    /// Makes the first columns sortable. The first is the default, and a leading `-` in the `sort`
    /// parameter reverses the order.
    pub fn sortable(self, request: Request<'a>, keys: &'a [&'a str]) -> Self {
        Self { sorting: Some((request, keys)), ..self }
    }

    /// Adds a row. `key` identifies it across updates, and its first cell is its header.
    pub fn row(&mut self, key: &str, cells: impl AsRef<[Markup]>) {
        self.row_with_class(key, None, cells);
    }

    pub fn row_with_class(&mut self, key: &str, class: Option<&str>, cells: impl AsRef<[Markup]>) {
        self.rows.push(html! { tr data-key=(key) class=[class] {
            @for (index, (cell, label)) in cells.as_ref().iter().zip(&self.labels).enumerate() {
                @match (index, *label) {
                    (0, _) => th scope="row" { (cell) },
                    (_, "") => td.actions { (cell) },
                    _ => td data-label=(label) { (cell) },
                }
            }
        } });
    }

    /// Adds a row that spans all columns except that of the menus.
    pub fn group(&mut self, key: &str, title: Markup, menu: Markup) {
        let span = self.labels.len() - 1;
        self.rows.push(html! {
            tr.group data-key=(key) { th scope="row" colspan=(span) { (title) } td.actions { (menu) } }
        });
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn finish(self, t: Language) -> Markup {
        html! { div.card { table {
            thead {
                tr {
                    @for (index, label) in self.labels.iter().enumerate() {
                        (self.heading(t, index, label))
                    }
                }
            }
            tbody { @for row in &self.rows { (row) } }
        } } }
    }

    fn heading(&self, t: Language, index: usize, label: &str) -> Markup {
        let Some((request, key)) =
            self.sorting.and_then(|(request, keys)| Some((request, *keys.get(index)?)))
        else {
            return html! {
                th scope="col" { @if label.is_empty() { span.sr { (t.actions()) } } @else { (label) } }
            };
        };
        let (order, next) = match request.get("sort") {
            sort if sort == key || (sort.is_empty() && index == 0) => {
                (Some("ascending"), format!("-{key}"))
            }
            sort if sort.strip_prefix('-') == Some(key) => (Some("descending"), key.into()),
            _ => (None, key.into()),
        };
        html! { th scope="col" aria-sort=[order] {
            a.state href=(request.url_with("sort", &next)) data-replace {
                (label) @if order.is_some() { (icon("sort")) }
            }
        } }
    }
}
