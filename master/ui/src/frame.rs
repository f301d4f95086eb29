//! The layout around each view: navigation, banners and shared dialogs.

use crate::components::{document_head, icon, languages, logo, sprite};
use crate::context::{Context, View};
use crate::{assets, format};
use bramble_core::model::Role;
use maud::{DOCTYPE, Markup, html};

/// The number of other nodes that the connection banner links to.
const ALTERNATIVES_MAX: usize = 4;

pub fn page(context: &Context<'_>, view: View) -> String {
    let t = context.t;
    format::document(html! {
        (DOCTYPE)
        html lang=(t.code()) data-version=(*assets::VERSION) {
            (document_head(&view.title, view.script))
            body {
                a.sr.skip href="#main" { (t.skip()) }
                div.shell {
                    header.sidebar {
                        a.brand.row href="/ui/" { (logo()) }
                        button.button type="button" popovertarget="nav" { (icon("menu")) (t.menu()) }
                        nav #nav popover aria-label=(t.menu()) { (navigation(context)) }
                    }
                    div {
                        (banners(context))
                        main #main data-static[view.script.is_some()] { (view.content) }
                    }
                }
                div #notice .card.pad role="alert" hidden data-expired=(t.session_expired())
                    data-offline=(t.no_response()) data-done=(t.done()) data-pending=(t.in_progress())
                    data-interrupted=(t.interrupted()) data-missing=(t.control_missing()) data-invalid-name=(t.invalid_name())
                    data-invalid-job-name=(t.invalid_job_name()) data-has-slash=(t.has_slash()) {}
                dialog #confirm .card aria-labelledby="confirm-title" data-locked=(t.confirm_force())
                    data-override=(t.override_deployment()) data-test-failed=(t.test_failed())
                    data-save-anyway=(t.save_anyway()) data-changed=(t.changed_meanwhile()) data-overwrite=(t.overwrite()) {
                    form.stack method="dialog" {
                        h2 #confirm-title {}
                        p {}
                        div.row.end {
                            button.button value="" autofocus { (t.cancel()) }
                            button.button.primary value="yes" {}
                        }
                    }
                }
                (sprite())
            }
        }
    })
}

fn navigation(context: &Context<'_>) -> Markup {
    let (t, request, state) = (context.t, context.request, context.state);
    let section = match request.segments().0 {
        "alerts" => "",
        "compose" | "create" | "terminal" => "apps",
        section => section,
    };
    let item = |path: &str, symbol: &str, label: &str, (tone, count): (&str, usize)| {
        html! {
            li { a href={ "/ui/" (path) } aria-current=[(section == path).then_some("page")] {
                (icon(symbol)) (label)
                @if count > 0 { span.badge.(tone) { (count) } }
            } }
        }
    };
    let none = ("", 0);
    let failing = context.apps.iter().filter(|health| health.problem.is_some()).count();
    let offline = state.agents.values().filter(|agent| !agent.reachable).count();
    html! {
        ul {
            (item("", "overview", t.overview(), none))
            (item("apps", "apps", t.apps(), ("bad", failing)))
            (item("jobs", "jobs", t.jobs(), none))
            @if request.may(Role::View, "/") {
                (item("frameworks", "frameworks", t.frameworks(), none))
            }
            (item("deployments", "deployments", t.deployments(), ("busy", state.deployments.len())))
        }
        ul {
            (item("machines", "nodes", t.nodes(), ("bad", offline)))
            (item("networks", "networks", t.networks(), none))
            (item("volumes", "volumes", t.volumes(), none))
            @if request.may(Role::View, "/") { (item("images", "images", t.images(), none)) }
            (item("secrets", "secrets", t.secrets(), none))
        }
        ul {
            (item("events", "events", t.events(), none))
            (item("settings", "settings", t.settings(), none))
        }
        div.account {
            (languages(t))
            @if request.needs_setup {
                a href="/ui/login?setup=true" { (icon("user")) span.clip { (t.first_user()) } }
            }
            @if let Some((user, _)) = request.user {
                a href="/ui/settings" { (icon("user")) span.clip { (user) } }
                form method="post" action="/ui/logout" { button { (icon("power")) (t.log_out()) } }
            }
        }
    }
}

/// The script shows these banners. It completes the links with the page's scheme, port and path.
fn banners(context: &Context<'_>) -> Markup {
    let (t, host) = (context.t, context.request.host.trim_matches(['[', ']']));
    let (own, others): (Vec<_>, Vec<_>) = context.nodes().into_iter().partition(|agent| {
        let name = host.strip_suffix(".local").unwrap_or(host);
        agent.name == name || [&agent.reach.host, &agent.reach.ip].iter().any(|name| *name == host)
    });
    let others = others.into_iter().filter(|agent| agent.reachable && !agent.reach.host.is_empty());
    let others: Vec<_> = others.take(ALTERNATIVES_MAX).collect();
    html! {
        div.banners role="status" {
            p #offline .banner.warn hidden {
                b { (t.connection_lost(own.first().map_or(host, |agent| &agent.name))) } " "
                (t.reconnecting())
                @if !others.is_empty() {
                    " " (t.other_nodes())
                    @for agent in others {
                        " " a href="/ui/" data-host=(agent.reach.host) { (agent.name) }
                    }
                }
            }
            p #stale .banner.warn hidden[context.has_leader()] { b { (t.no_leader()) } " " (t.no_leader_detail())
                @if context.request.may(Role::Admin, "/") { " " a href="/ui/recover" { (t.recover()) } } }
        }
    }
}
