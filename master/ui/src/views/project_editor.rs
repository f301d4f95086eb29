//! The editor of a Compose project's files and variables. `project.js` loads and submits them.

use super::editor::{heading, rows};
use crate::components::{Header, Input, checkbox, dialog, icon};
use crate::context::{Context, View};
use crate::links;
use bramble_core::model::Role;
use maud::html;
use serde_json::json;

/// With an empty name, creates a project.
pub(crate) fn view(context: &Context<'_>, name: &str) -> Option<View> {
    let Context { t, request, .. } = *context;
    let edited = Some(name).filter(|name| !name.is_empty());
    if !edited.map_or(request.is_operator(), |name| request.may(Role::Deploy, name)) {
        return None;
    }
    let title = if edited.is_some() { t.edit_project() } else { t.create_project() };
    let back = links::app_url(&format!("/{name}"));
    let mut parents = vec![(t.apps(), "/ui/apps".to_string())];
    parents.extend(edited.map(|name| (name, back.clone())));
    let texts = json!({
        "create": t.plan_create(), "restart": t.plan_restart(), "update": t.plan_update(), "scale": t.plan_scale(),
        "remove": t.plan_remove(), "unchanged": t.plan_unchanged(), "node": t.node(), "fix": t.fix_errors(),
        "retained": t.persistent_volumes_retained(), "kept": t.named_volumes_kept(), "review": t.review_changes(),
        "scheduled": t.scheduled(), "overwrite": t.edited_meanwhile(), "duplicate": t.duplicate_name(),
    });
    let content = html! {
        (Header { title, parents, ..Header::default() })
        form #project .split hidden autocomplete="off" data-edited=[edited] data-texts=(texts) {
            div.stack {
                p #no-source .banner.warn hidden { (t.no_source()) }
                div.card.list {
                    section #compose-files .stack {
                        @if edited.is_none() { (Input::required(t.project_name(), "project").example("shop")) }
                        template { div.field.code {
                            label {}
                            div.numbered { pre aria-hidden="true" {} textarea wrap="off" spellcheck="false" {} }
                        } }
                    }
                    section { (rows(t, "variables", heading(t.variables(), t.variables_hint()), t.add_variable(), html! {
                        (Input::required(t.name(), "name").example("DB_PASSWORD"))
                        (Input { kind: "password", autocomplete: "off", ..Input::new(t.value(), "value") })
                    })) (checkbox(t.show_values(), "show-values")) }
                    section { (rows(t, "files", heading(t.project_files(), t.project_files_hint()), t.add_file(), html! {
                        (Input::required(t.file_name(), "name").example("nginx.conf"))
                        (Input { kind: "textarea", wide: true, ..Input::new(t.file_content(), "value") })
                    })) }
                }
            }
            aside.card.list { div.stack {
                p #summary .error.bad.tone role="alert" hidden { (icon("bad")) span {} }
                button.button.primary { (t.review_changes()) }
                a.button.quiet href=(back) { (t.cancel()) }
            } }
        }
        (dialog("review", t.review_changes(), html! {
            ul #plan .stack {}
            div #notes .banner.warn hidden { ul lang="en" {} }
            form.row.end method="dialog" {
                button.button value="" { (t.cancel()) }
                button.button.primary value="yes" { (t.deploy()) }
            }
        }))
    };
    Some(View { title: title.into(), content, script: Some("project.js") })
}
