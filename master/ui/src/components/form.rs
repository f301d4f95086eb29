//! Form fields, and forms in dialogs.

use super::document::icon;
use crate::texts::Language;
use bramble_protocol::operations::Route;
use maud::{Markup, Render, html};
use serde_json::Value;

/// A labelled input. Empty strings stand for absent attributes.
#[derive(Clone, Copy, Default)]
pub struct Input<'a> {
    pub label: &'a str,
    pub name: &'a str,
    /// The `type` attribute, or `textarea`.
    pub kind: &'a str,
    pub value: &'a str,
    pub placeholder: &'a str,
    pub hint: &'a str,
    pub autocomplete: &'a str,
    /// The ID of a `datalist`.
    pub list: &'a str,
    /// How the app editor converts the text to JSON.
    pub format: &'a str,
    /// A condition such as `kind=named` on another field, which the app editor checks before it
    /// shows this one.
    pub when: &'a str,
    pub required: bool,
    pub autofocus: bool,
    pub wide: bool,
    pub whole: bool,
    pub readonly: bool,
}

impl<'a> Input<'a> {
    pub fn new(label: &'a str, name: &'a str) -> Self {
        Self { label, name, ..Self::default() }
    }

    pub fn required(label: &'a str, name: &'a str) -> Self {
        Self { required: true, ..Self::new(label, name) }
    }

    /// A field for a number that is not negative.
    pub fn number(label: &'a str, name: &'a str) -> Self {
        Self { kind: "number", ..Self::new(label, name) }
    }

    pub fn count(label: &'a str, name: &'a str) -> Self {
        Self { whole: true, ..Self::number(label, name) }
    }

    pub fn new_password(label: &'a str, name: &'a str) -> Self {
        Self { kind: "password", autocomplete: "new-password", ..Self::required(label, name) }
    }

    pub fn example(self, placeholder: &'a str) -> Self {
        Self { placeholder, ..self }
    }

    pub fn when(self, when: &'a str) -> Self {
        Self { when, ..self }
    }
}

fn present(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

impl Render for Input<'_> {
    fn render(&self) -> Markup {
        let is_number = self.kind == "number";
        html! { div.field.wide[self.wide] data-when=[present(self.when)] {
            label {
                (self.label)
                @if self.kind == "textarea" {
                    textarea name=(self.name) placeholder=[present(self.placeholder)] required[self.required] spellcheck="false" {
                        (self.value)
                    }
                } @else {
                    input name=(self.name) type=[present(self.kind)] value=[present(self.value)]
                        placeholder=[present(self.placeholder)] autocomplete=[present(self.autocomplete)]
                        list=[present(self.list)] data-format=[present(self.format)] min=[is_number.then_some(0)]
                        step=[(is_number && !self.whole).then_some("any")] readonly[self.readonly] required[self.required] autofocus[self.autofocus]
                        autocapitalize="off" spellcheck="false";
                }
            }
            @if !self.hint.is_empty() { small { (self.hint) } }
        } }
    }
}

pub struct Select<'a> {
    pub label: &'a str,
    pub name: &'a str,
    /// The value and the label of each option.
    pub options: &'a [(&'a str, &'a str)],
}

impl Render for Select<'_> {
    fn render(&self) -> Markup {
        html! { div.field { label {
            (self.label)
            select name=(self.name) {
                @for (value, label) in self.options { option value=(value) { (label) } }
            }
        } } }
    }
}

pub fn checkbox(label: &str, name: &str) -> Markup {
    html! { label.check { input type="checkbox" name=(name) value="true"; (label) } }
}

pub fn field_error(message: Option<&str>) -> Markup {
    html! {
        @if let Some(message) = message {
            p.error.bad.tone role="alert" { (icon("bad")) span { (message) } }
        }
    }
}

/// A form that sends a request to the API.
///
/// In the body and in a [`template`], `{name}` stands for the value of a field. In the body, `{+name}` is
/// its value as a number and `{?name}` as a boolean; empty fields are omitted. The body `"{=name}"`
/// sends a field's text as it is. `{*name}` is a list of its lines, and `{@name}` one of `NODE:PATH`. With
/// `merge=true` in the route, an empty field is `null`.
pub struct Form<'a> {
    pub title: &'a str,
    pub submit: &'a str,
    pub route: Route,
    pub body: Value,
    /// A field of the response to show, in which case the dialog stays open.
    pub result: Option<&'static str>,
    /// The page to open after a success, because the current one may be gone.
    pub then: Option<&'static str>,
}

impl<'a> Form<'a> {
    pub fn new(title: &'a str, route: impl Into<Route>, body: Value) -> Self {
        Self { title, submit: title, route: route.into(), body, result: None, then: None }
    }

    /// Renders the form in a dialog that an [`opener`] with the same ID shows.
    pub fn dialog(&self, t: Language, id: &str, fields: Markup) -> Markup {
        dialog(
            id,
            self.title,
            html! {
                form.stack data-method=(self.route.method()) data-path=(self.route.uri) data-body=(self.body) data-then=[self.then] autocomplete="off" {
                    (fields)
                    @if let Some(field) = self.result { output data-result=(field) {} }
                    div.row.end {
                        button.button type="button" data-close {
                            @if self.result.is_some() { (t.close()) } @else { (t.cancel()) }
                        }
                        button.button.primary { (self.submit) }
                    }
                }
            },
        )
    }
}

/// Keeps the `{name}` placeholders in an operation's parameters, which must not contain a user's text.
pub fn template(route: impl Into<Route>) -> Route {
    let route = route.into();
    Route { uri: route.uri.replace("%7B", "{").replace("%7D", "}"), ..route }
}

pub fn dialog(id: &str, title: &str, content: Markup) -> Markup {
    html! { dialog.card id=(id) aria-label=(title) { div.stack { h2 { (title) } (content) } } }
}

/// A button that opens a dialog. `values` maps the names of fields to their initial values.
pub fn opener(id: &str, class: &str, label: &str, values: &Value) -> Markup {
    html! {
        button type="button" class=(class) data-open=(id) data-values=[values.is_object()
            .then_some(values)] {
            (label) @if !class.contains("button") { "…" }
        }
    }
}
