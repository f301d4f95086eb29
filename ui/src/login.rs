//! The login page, and the form for the first user of a cluster.

use crate::components::{Input, document_head, field_error, languages, logo, sprite};
use crate::format;
use crate::texts::Language;
use maud::{DOCTYPE, html};

#[derive(Clone, Copy)]
pub struct LoginForm<'a> {
    /// The redirect target after the login.
    pub next: &'a str,
    /// The error of the previous attempt, and the username that was entered.
    pub error: Option<(LoginError<'a>, &'a str)>,
    /// Whether the cluster has no users yet, so the form creates the first one.
    pub first: bool,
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
}

pub fn login(t: Language, LoginForm { next, error, first }: LoginForm<'_>) -> String {
    let username = error.map_or("", |(_, username)| username);
    let is_about_code = first && !matches!(error, Some((LoginError::Invalid(_), _)));
    let message = error.map(|(error, _)| match error {
        LoginError::Credentials if first => t.wrong_code().into(),
        LoginError::Credentials => t.wrong_login().into(),
        LoginError::RateLimited { seconds } => t.too_many_attempts(t.duration(seconds * 1000)),
        LoginError::Invalid(message) => message.to_string(),
    });
    let title = if first { t.first_user() } else { t.log_in() };
    let required =
        |label, name, autocomplete| Input { autocomplete, ..Input::required(label, name) };
    let password =
        required(t.password(), "password", if first { "new-password" } else { "current-password" });
    format::document(html! {
        (DOCTYPE)
        html lang=(t.code()) {
            (document_head(title, None))
            body {
                main.login {
                    p.brand.row { (logo()) }
                    form.card.stack method="post" action=(if first { "/ui/first-user" } else { "/ui/login" }) {
                        h1 { (title) }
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
                    @if !first {
                        small { (t.no_user_yet()) br; code { "bramble user add NAME admin" } }
                    }
                    (languages(t))
                }
                (sprite())
            }
        }
    })
}
