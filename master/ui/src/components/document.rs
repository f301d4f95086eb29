//! The elements that every HTML document has.

use crate::assets;
use crate::texts::Language;
use maud::{Markup, PreEscaped, html};

pub fn document_head(title: &str, script: Option<&str>) -> Markup {
    html! { head {
        meta charset="utf-8";
        meta name="viewport" content="width=device-width, initial-scale=1";
        title { (title) " · bramble" }
        link rel="icon" href=(assets::url("icon.svg"));
        link rel="stylesheet" href=(assets::url("style.css"));
        @for name in ["script.js"].into_iter().chain(script) {
            script type="module" src=(assets::url(name)) {}
        }
    } }
}

/// The definitions of all icons. They are inline, because Firefox blocks `<use>` of another file
/// under the content security policy.
pub fn sprite() -> Markup {
    PreEscaped(include_str!("../../assets/icons.svg").into())
}

pub fn icon(name: &str) -> Markup {
    html! { svg.icon aria-hidden="true" { use href={ "#i-" (name) } {} } }
}

pub fn logo() -> Markup {
    html! { svg aria-hidden="true" { use href="#i-logo" {} } "bramble" }
}

pub fn languages(t: Language) -> Markup {
    html! { div.language {
        (icon("lang"))
        select #language aria-label=(t.language_label()) {
            @for language in Language::ALL {
                option value=(language.code()) lang=(language.code()) selected[language == t] {
                    (language.native_name())
                }
            }
        }
    } }
}
