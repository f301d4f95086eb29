//! Buttons that send a request to the API, and menus.

use super::document::icon;
use crate::format;
use bramble_protocol::operations::Route;
use maud::{Markup, html};
use serde_json::Value;

pub struct Action<'a> {
    label: &'a str,
    route: Route,
    body: Option<String>,
    /// The subject and the text of the confirmation.
    confirmation: Option<(String, String)>,
    is_destructive: bool,
    is_disabled: bool,
    next_page: Option<&'static str>,
}

impl<'a> Action<'a> {
    pub fn new(label: &'a str, route: impl Into<Route>) -> Self {
        Self {
            label,
            route: route.into(),
            body: None,
            confirmation: None,
            is_destructive: false,
            is_disabled: false,
            next_page: None,
        }
    }

    /// A `DELETE` request that needs a confirmation, which says what happens to data.
    pub fn delete(
        label: &'a str,
        route: impl Into<Route>,
        subject: &str,
        consequence: &str,
    ) -> Self {
        Self::new(label, route).confirm(subject, consequence).destructive()
    }

    pub fn body(self, body: &Value) -> Self {
        Self { body: Some(format::json(&body.to_string())), ..self }
    }

    pub fn confirm(self, subject: &str, consequence: &str) -> Self {
        Self { confirmation: Some((subject.into(), consequence.into())), ..self }
    }

    pub fn destructive(self) -> Self {
        Self { is_destructive: true, ..self }
    }

    pub fn enabled_if(self, is_enabled: bool) -> Self {
        Self { is_disabled: !is_enabled, ..self }
    }

    /// Opens another page after the request has succeeded.
    pub fn then(self, next_page: &'static str) -> Self {
        Self { next_page: Some(next_page), ..self }
    }

    pub fn button(&self) -> Markup {
        self.render("button")
    }

    pub fn primary(&self) -> Markup {
        self.render("button primary")
    }

    /// Renders the action as an entry of a [`menu`].
    pub fn item(&self) -> Markup {
        self.render(if self.is_destructive { "bad tone" } else { "" })
    }

    fn render(&self, class: &str) -> Markup {
        let confirmation = self.confirmation.as_ref();
        html! {
            button type="button" class=(class) data-method=(self.route.method()) data-path=(self.route.uri) data-body=[&self.body]
                data-subject=[confirmation.map(|texts| &texts.0)] data-confirm=[confirmation.map(|texts| &texts.1)]
                data-destructive[self.is_destructive] data-then=[self.next_page] disabled[self.is_disabled] {
                (self.label) @if confirmation.is_some() { "…" }
            }
        }
    }
}

/// Renders a menu, or nothing if it has no entries.
pub fn menu(label: &str, items: Markup) -> Markup {
    html! { @if !items.0.is_empty() {
        details.menu name="menu" {
            summary.button aria-label=(label) { (icon("more")) } div.card { (items) }
        }
    } }
}
