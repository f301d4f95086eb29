//! The user's account, other users, the settings of nodes, the masters, certificates and backups.

use super::setting_tables;
use crate::components::{
    Action, Form, Header, Input, Select, Table, checkbox, empty, menu, opener, part, section,
    template, time,
};
use crate::context::{Context, View};
use crate::links;
use bramble_core::model::{GroupId, Role, User};
use bramble_protocol::operations as op;
use maud::{Markup, html};
use serde_json::{Value, json};

pub(crate) fn view(context: &Context<'_>) -> View {
    let (t, request) = (context.t, context.request);
    let is_admin = request.may(Role::Admin, "/");
    let offline = context.state.unreachable_since.len() as u64;
    View::new(
        t.settings(),
        html! {
            (Header {
                title: t.settings(),
                actions: html! { @if is_admin { a.button href="/ui/support-bundle" download { (t.support_bundle()) } } },
                ..Header::default()
            })
            @if is_admin { (super::grants::restored(context)) }
            @if let Some((name, _)) = request.user { (account(context, name)) }
            @if is_admin { (users(context)) (super::grants::view(context)) }
            @if is_admin { (super::registries::view(context)) }
            @if is_admin { (setting_tables::cluster(context)) (setting_tables::nodes(context)) }
            (section(t.masters(), html! {},
                part("/ui/part/masters", offline, empty(t.loading(), "", html! {}))))
            @if request.may(Role::View, "/") {
                (section(t.certificates(), html! {},
                    part("/ui/part/certificates", context.state.secrets.len() as u64, empty(t.loading(), "", html! {}))))
            }
            @if is_admin { (super::backups::view(context)) }
            @if is_admin { (section(t.backup(), html! {}, html! {
                form.card.pad.stack method="post" action="/ui/backup" data-download="bramble.backup" {
                    p.muted { (t.backup_hint()) }
                    div.row.fields {
                        (Input::new_password(t.passphrase(),
                            "passphrase")) button.button { (t.download_backup()) }
                    }
                }
            })) }
        },
    )
}

fn account(context: &Context<'_>, name: &str) -> Markup {
    let t = context.t;
    let current = Input {
        kind: "password",
        autocomplete: "current-password",
        ..Input::new(t.current_password(), "current")
    };
    let password = Form::new(
        t.change_password(),
        op::ChangeOwnPassword::new(),
        json!({"password": "{password}", "currentPassword": "{current}"}),
    );
    let body =
        json!({"days": "{+days}", "permanent": "{?permanent}", "currentPassword": "{current}"});
    let token = Form {
        result: Some("token"),
        ..Form::new(t.create_token(), template(op::CreateOwnToken::new("{token}")), body)
    };
    let controls = html! { div.row {
        (opener("password", "button", t.change_password(), &Value::Null))
        (opener("token", "button", t.create_token(), &Value::Null))
        (password.dialog(t, "password", html! {
            (Input { required: true, ..current }) (Input::new_password(t.new_password(), "password"))
        }))
        (token.dialog(t, "token", html! {
            (Input::required(t.name(), "token").example("ci")) (Input::count(t.days(), "days").example("90"))
            (checkbox(t.never_expires(), "permanent"))
            (Input { hint: t.token_hint(), ..current })
        }))
    } };
    let mut table = Table::new(&[t.token(), t.created(), t.expires(), ""]);
    let owner = name;
    for (name, token) in context.state.users.get(owner).iter().flat_map(|user| &user.tokens) {
        table.row(name, [
            html! {
                (name) @if context.request.session == Some(name) { " " span.badge.ok { (t.this_session()) } }
                @else if name.starts_with("page-") { " " span.badge.off { (t.browser_session()) } }
            },
            time::ago(token.created_at),
            token.expires_at.map_or_else(|| html! { (t.never()) }, time::until),
            menu(&t.actions_for(name), revoke(context, (owner, name), t.revoke(), |derived| op::RevokeOwnToken::new(name).derived(derived).into())),
        ]);
    }
    section(&t.account_of(name), controls, html! { @if !table.is_empty() { (table.finish(t)) } })
}

fn revoke(
    context: &Context<'_>,
    (owner, token): (&str, &str),
    label: &str,
    route: impl Fn(bool) -> op::Route,
) -> Markup {
    let (t, id) = (context.t, bramble_core::model::token_id(owner, token));
    let mut all = context.state.users.values().flat_map(|user| user.tokens.values());
    html! {
        (Action::delete(label, route(false), token, t.confirm_revoke()).item())
        @if all.any(|other| other.ancestors.contains(&id)) {
            (Action::delete(&t.revoke_derived(token), route(true), token, t.confirm_revoke()).item())
        }
    }
}

fn users(context: &Context<'_>) -> Markup {
    let t = context.t;
    let mut table = Table::new(&[t.username(), t.permissions(), t.tokens(), ""]);
    for (name, user) in &context.state.users {
        table.row(name, user_row(context, name, user));
    }
    let roles = [
        ("view", t.role_view()),
        ("deploy", t.role_deploy()),
        ("operate", t.role_operate()),
        ("admin", t.role_admin()),
    ];
    let name = Input::required(t.username(), "name");
    let password = Input::new_password(t.new_password(), "password");
    let role = html! { div.row.fields {
        (Select { label: t.role(), name: "role", options: &roles })
        (Input { value: "/", ..Input::required(t.group(), "group") })
    } };
    let form = |title, body| Form::new(title, template(op::PutUser::new("{name}")), body);
    let grant = json!({"{group}": "{role}"});
    // Separate forms, so that a new password never changes a role.
    let controls = html! { div {
        (opener("user", "button primary", t.add_user(), &Value::Null))
        (form(t.add_user(), json!({"create": true, "password": "{password}", "grant": grant})).dialog(t,
            "user", html! {
            (name) (password) (role)
        }))
        (form(t.set_role(), json!({"grant": grant})).dialog(t, "role", html! { (name) (role) }))
        (form(t.reset_password(), json!({"password": "{password}"})).dialog(t, "reset",
            html! { (name) (password) }))
    } };
    section(
        t.users(),
        controls,
        html! {
            @if table.is_empty() {
                (empty(t.no_users(), t.no_users_hint(), html! {}))
            } @else { (table.finish(t)) }
        },
    )
}

fn user_row(context: &Context<'_>, name: &str, user: &User) -> [Markup; 4] {
    let t = context.t;
    let values = json!({"name": name});
    let role = |role| match role {
        Role::View => t.role_view(),
        Role::Deploy => t.role_deploy(),
        Role::Operate => t.role_operate(),
        Role::Admin => t.role_admin(),
    };
    // The dialog starts with a role that the user has, so that submitting it unchanged grants nothing.
    let (group, current) = user.permissions.iter().next().unzip();
    let role_values = json!({"name": name, "group": group.map_or("", GroupId::as_str), "role": current.unwrap_or(&Role::View)});
    let items = html! {
        (opener("role", "", t.set_role(), &role_values))
        @for group in user.permissions.keys() {
            (Action::new(&t.remove_role(group), op::PutUser::new(name)).body(&json!({"revoke": [group]}))
                .confirm(name, t.confirm_remove_role()).destructive().item())
        }
        (opener("reset", "", t.reset_password(), &values))
        @for token in user.tokens.keys() {
            (revoke(context, (name, token), &t.revoke_token(token), |derived| op::RevokeToken::new(name, token).derived(derived).into()))
        }
        (Action::delete(t.delete(), op::RemoveUser::new(name), name, t.confirm_delete_user()).item())
    };
    [
        html! { (name) },
        links::list(
            user.permissions
                .iter()
                .map(|(group, granted)| html! { (role(*granted)) " " code { (group) } }),
        ),
        html! { (user.tokens.len()) },
        menu(&t.actions_for(name), items),
    ]
}
