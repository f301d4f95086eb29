//! The login page, the form for the first user of a cluster, and the page that leads to HTTPS.

use crate::components::{Input, document_head, field_error, icon, languages, logo, sprite};
use crate::format;
use crate::texts::Language;
use maud::{DOCTYPE, Markup, html};

#[derive(Clone, Copy)]
pub struct LoginForm<'a> {
    /// The redirect target after the login.
    pub next: &'a str,
    /// The error of the previous attempt, and the username that was entered.
    pub error: Option<(LoginError<'a>, &'a str)>,
    pub stage: LoginStage,
}

/// How far the cluster is with setting up its users.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LoginStage {
    /// The cluster has neither users nor a setup code.
    NoUsers,
    /// The cluster has a setup code, so the form creates the first user.
    FirstUser,
    /// The visitor has just created the first user.
    UserCreated,
    HasUsers,
    /// No session can begin.
    NoLeader,
    /// The cluster has rejected this node.
    Rejected,
}

#[derive(Clone, Copy)]
pub enum LoginError<'a> {
    /// The password or the setup code is wrong.
    Credentials,
    RateLimited {
        seconds: u64,
    },
    /// The first user's name or password is invalid.
    Invalid(&'a str),
    /// The form for the first user was submitted after that user had been created.
    HasUsers,
}

pub fn login(t: Language, LoginForm { next, error, stage }: LoginForm<'_>) -> String {
    let first = stage == LoginStage::FirstUser;
    let username = error.map_or("", |(_, username)| username);
    let is_about_code = first && !matches!(error, Some((LoginError::Invalid(_), _)));
    let message = error.map(|(error, _)| match error {
        LoginError::Credentials if first => t.wrong_code().into(),
        LoginError::Credentials => t.wrong_login().into(),
        LoginError::RateLimited { seconds } => t.too_many_attempts(t.duration(seconds * 1000)),
        LoginError::Invalid(message) => message.to_string(),
        LoginError::HasUsers => t.first_user_exists().into(),
    });
    let title = if first { t.first_user() } else { t.log_in() };
    let required =
        |label, name, autocomplete| Input { autocomplete, ..Input::required(label, name) };
    let password =
        required(t.password(), "password", if first { "new-password" } else { "current-password" });
    let content = html! {
        form.card.stack method="post" action=(if first { "/ui/first-user" } else { "/ui/login" }) {
            h1 { (title) }
            @if stage == LoginStage::UserCreated { (user_created(t)) }
            input type="hidden" name="next" value=(next);
            @if first {
                (Input {
                    autofocus: true,
                    hint: t.code_hint(),
                    ..required(t.code_label(), "code", "one-time-code")
                })
                @if is_about_code { (field_error(message.as_deref())) }
            }
            (Input {
                value: username,
                autofocus: !first && username.is_empty(),
                ..required(t.username(), "user", "username")
            })
            (Input {
                kind: "password",
                autofocus: !first && !username.is_empty(),
                ..password
            })
            @if !is_about_code { (field_error(message.as_deref())) }
            button.button.primary { @if first { (t.create_user()) } @else { (t.log_in()) } }
        }
        @if stage == LoginStage::NoLeader {
            p.banner.warn { b { (t.no_leader()) } " " a href="/ui/recover" { (t.recover()) } }
        }
        @if stage == LoginStage::Rejected { p.banner.warn { (t.node_rejected_login()) } }
        @if stage == LoginStage::NoUsers {
            small { (t.no_user_yet()) br; code { "bramble user create NAME admin" } }
        }
    };
    page(t, title, &content)
}

/// Renders a page that links to `url`, and explains the certificate warning that follows.
pub fn continue_to_https(t: Language, url: &str) -> String {
    let content = html! {
        section.card.stack {
            h1 { (t.https_title()) }
            p { (t.https_certificate_hint()) }
            small { (t.https_trust_hint()) " " code { "bramble ca" } }
            a.button.primary href=(url) { (t.https_continue()) }
        }
    };
    page(t, t.https_title(), &content)
}

fn user_created(t: Language) -> Markup {
    html! { p.row.ok.tone role="status" { (icon("ok")) span { (t.user_created()) } } }
}

pub(crate) fn page(t: Language, title: &str, content: &Markup) -> String {
    format::document(html! {
        (DOCTYPE)
        html lang=(t.code()) {
            (document_head(title, None))
            body {
                main.login {
                    p.brand.row { (logo()) }
                    (content)
                    (languages(t))
                }
                (sprite())
            }
        }
    })
}
