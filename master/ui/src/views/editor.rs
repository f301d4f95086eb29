//! The form that creates or edits an app. `create.js` keeps it and the JSON editor in sync.
//!
//! A field's name is its path in the definition, or in the item of its list.

use super::nodes;
use crate::components::{Header, Input, Select, Tone, badge, checkbox, dialog, icon};
use crate::context::{Context, View};
use crate::links;
use crate::texts::Language;
use bramble_core::model::{App, AppId, Role};
use maud::{Markup, html};
use serde_json::json;

/// Returns `None` unless the user may create an app, or edit the one that `of` names.
pub(crate) fn view(context: &Context<'_>) -> Option<View> {
    let (t, request) = (context.t, context.request);
    let edited = match request.get("of") {
        "" if request.is_operator() => None,
        id => Some(
            &context.state.apps.get(&AppId::new(id)).filter(|_| request.may(Role::Deploy, id))?.app,
        ),
    };
    let id = edited.map(|app| app.id.as_str());
    let title = if id.is_some() { t.edit_app() } else { t.create_app() };
    let back = id.map_or("/ui/apps".into(), links::app_url);
    let mut parents = vec![(t.apps(), "/ui/apps".to_string())];
    parents.extend(id.map(|id| (id, back.clone())));
    let modes = [("form", t.form()), ("compose", t.compose_or_run()), ("json", "JSON")];
    let texts = json!({
        "invalidId": t.invalid_id("{id}"), "missingId": t.missing_id(),
            "missingImage": t.missing_image(),
        "overwrite": t.confirm_overwrite(), "save": t.save(), "fix": t.fix_errors(),
            "unchanged": t.no_difference(), "duplicate": t.duplicate_name(),
    });
    let is_service = |app: &&std::sync::Arc<App>| context.state.project_of(&app.id).is_some();
    let project_hint = html! { @if let Some(project) = edited.filter(is_service).and_then(|app| app.id.segments().next()) {
        p.banner.warn { (t.edit_is_temporary()) " " a href={ "/ui/compose/" (project) } { (t.edit_project()) } }
    } };
    let content = html! {
        div.stack {
            (Header { title, parents, ..Header::default() })
            (project_hint)
            div.segments role="radiogroup" aria-label=(t.input_method()) {
                @for (mode, label) in modes.into_iter()
                    .filter(|(mode, _)| id.is_none() || *mode != "compose") {
                    label { input type="radio" name="mode" id=(mode) checked[mode == "form"]; (label) }
                }
            }
        }
        // The script shows the form, because it would miss earlier input.
        form #editor .split hidden autocomplete="off" novalidate data-edited=[id] data-private[!request.may(Role::Deploy, "/")] data-pod[edited.is_some_and(|app| app.is_pod())] data-texts=(texts) {
            div.stack {
                div #notes .banner.warn hidden { b { (t.import_notes()) } ul lang="en" {} }
                div.card.list.as-form {
                    (container(t)) (networking(context)) (volumes(context)) (environment(context))
                    (resources(t)) (health_checks(t)) (advanced(t))
                }
                section.card.stack.as-compose.code {
                    (Input {
                        kind: "textarea",
                        hint: t.paste_hint(),
                        ..Input::new(t.paste(), "@compose").example("docker run -d -p 8000:80 nginx")
                    })
                    div.row.fields {
                        (Input::new(t.project_name(), "@project")
                            .example("shop")) button #import .button type="button" { (t.import()) }
                    }
                }
                section.card.as-json.code {
                    (Input { kind: "textarea", ..Input::new(t.definition(), "@json") })
                }
            }
            aside.card.list {
                (placement(context))
                div.stack {
                    p #summary .error.bad.tone role="alert" hidden { (icon("bad")) span {} }
                    button.button.primary {
                        @if id.is_some() { (t.review_changes()) } @else { (title) }
                    }
                    a.button.quiet href=(back) { (t.cancel()) }
                }
            }
        }
        (dialog("review", t.review_changes(), html! {
            p.muted { (t.review_hint()) }
            (project_hint)
            ul.diff {}
            form.row.end method="dialog" {
                button.button value="" { (t.cancel()) } button.button.primary value="yes" { (t.save()) }
            }
        }))
    };
    Some(View { title: title.into(), content, script: Some("create.js") })
}

pub(super) fn heading(title: &str, hint: &str) -> Markup {
    html! { div.title { h2 { (title) } @if !hint.is_empty() { small { (hint) } } } }
}

/// Renders a list of rows that the user adds and removes. The script maps `name` to the definition.
pub(super) fn rows(
    t: Language,
    name: &str,
    heading: Markup,
    add_label: &str,
    fields: Markup,
) -> Markup {
    html! { div.stack data-list=(name) {
        header.row.spread {
            (heading) button.button type="button" data-add { (icon("plus")) (add_label) }
        }
        template {
            div.row.fields.item {
                (fields) button.button.quiet type="button" data-remove aria-label=(t.remove()) { (icon("close")) }
            }
        }
    } }
}

fn suggestions<'a>(id: &str, values: impl Iterator<Item = &'a String>) -> Markup {
    html! { datalist id=(id) { @for value in values { option value=(value) {} } } }
}

fn container(t: Language) -> Markup {
    html! { section.stack {
        (heading(t.container(), t.container_hint()))
        (Input::new(t.image(), "container.docker.image").example("nginx:alpine"))
        (Input::required(t.app_id(), "id").example("/shop/web"))
        (Input::new(t.command(), "cmd").example(t.command_hint()))
    } }
}

fn networking(context: &Context<'_>) -> Markup {
    let t = context.t;
    let protocols = [("tcp", "TCP"), ("udp", "UDP"), ("udp,tcp", "TCP + UDP")];
    let modes = [
        ("container/bridge", t.bridge_network()),
        ("container", t.network()),
        ("host", t.host_network()),
    ];
    let names = context.snapshot.networks.iter().map(|network| &network.name);
    html! { section.stack {
        (rows(t, "ports", heading(t.networking(), t.networking_hint()), t.add_port(), html! {
            (Input::number(t.container_port(), "containerPort").example("80").when("@network!=host"))
            (Input::number(t.service_port(), "servicePort").example(t.automatic()))
            (Input::number(t.host_port(), "hostPort").when("@network!=host"))
            (Select { label: t.protocol(), name: "protocol", options: &protocols })
            (Input::new(t.port_name(), "name").example("http"))
        }))
        div.row.fields {
            (Input {
                wide: true,
                ..Input::new(t.host_name(), "labels.HAPROXY_0_VHOST").example("shop.example.com")
            })
            (Select { label: t.network_mode(), name: "@network", options: &modes })
            (Input {
                list: "networks",
                ..Input::new(t.network_name(), "@networkName").when("@network=container")
            })
            (suggestions("networks", names))
        }
    } }
}

fn volumes(context: &Context<'_>) -> Markup {
    let t = context.t;
    let kinds = [
        ("external", t.named_volume()),
        ("persistent", t.persistent_volume()),
        ("hostPath", t.host_path()),
    ];
    let named = context.state.volumes.values().filter(|volume| volume.instance_of.is_none());
    html! { section {
        (rows(t, "volumes", heading(t.volumes(), t.volumes_keep_data()), t.add_volume(), html! {
            (Select { label: t.kind(), name: "kind", options: &kinds })
            (Input {
                list: "volumes",
                ..Input::new(t.volume_name(), "external.name").when("kind=external")
            })
            (Input::number(t.size_mib(), "persistent.size").when("kind=persistent"))
            (Input::new(t.host_path(), "hostPath").example("/srv/data").when("kind=hostPath"))
            (Input::new(t.container_path(), "containerPath").example("/data"))
            (Select {
                label: t.mode(),
                name: "mode",
                options: &[("RW", t.read_write()), ("RO", t.read_only())]
            })
        }))
        (suggestions("volumes", named.map(|volume| &volume.name)))
    } }
}

fn environment(context: &Context<'_>) -> Markup {
    let t = context.t;
    html! { section {
        (rows(t, "env", heading(t.environment_and_secrets(), t.use_secrets()), t.add_variable(), html! {
            (Input::new(t.name(), "name"))
            (Select {
                label: t.source(),
                name: "kind",
                options: &[("text", t.plain_text()), ("secret", t.secret())]
            })
            (Input::new(t.value(), "value").when("kind=text"))
            (Input { list: "secrets", ..Input::new(t.secret_name(), "secret").when("kind=secret") })
        }))
        (suggestions("secrets", context.state.listed_secrets().map(|(name, _)| name)))
    } }
}

fn resources(t: Language) -> Markup {
    let label = |label, name, format| Input {
        format,
        ..Input::number(label, name).when("@autoscale=true")
    };
    html! { section.stack {
        (heading(t.resources(), t.resources_hint()))
        div.row.fields {
            (Input::number(t.cpu_cores(), "cpus")) (Input::number(t.memory_mib(), "mem"))
            (Input::number(t.instances(), "instances"))
        }
        (checkbox(t.enable_autoscaling(), "@autoscale"))
        div.row.fields data-when="@autoscale=true" {
            (label(t.minimum_instances(), "labels.BRAMBLE_AUTOSCALE_MIN", "text"))
            (label(t.maximum_instances(), "labels.BRAMBLE_AUTOSCALE_MAX", "text"))
            (label(t.target_cpu(), "labels.BRAMBLE_AUTOSCALE_CPU", "percent"))
        }
    } }
}

fn health_checks(t: Language) -> Markup {
    let protocols = [
        ("MESOS_HTTP", "HTTP"),
        ("MESOS_HTTPS", "HTTPS"),
        ("MESOS_TCP", "TCP"),
        ("COMMAND", t.command()),
    ];
    html! { section { (rows(t, "healthChecks", heading(t.health_checks(), t.health_checks_hint()),
        t.add_health_check(), html! {
        (Select { label: t.protocol(), name: "protocol", options: &protocols })
        (Input::new(t.path(), "path").example("/").when("protocol=MESOS_HTTP|MESOS_HTTPS|HTTP|HTTPS"))
        (Input::new(t.command(), "command.value").when("protocol=COMMAND"))
        (Input::number(t.port_index(), "portIndex").example("0").when("protocol!=COMMAND"))
        (Input::number(t.grace_seconds(), "gracePeriodSeconds").example("300"))
        (Input::number(t.interval_seconds(), "intervalSeconds").example("60"))
        (Input::number(t.timeout_seconds(), "timeoutSeconds").example("20"))
        (Input::number(t.failures_allowed(), "maxConsecutiveFailures").example("3"))
    })) } }
}

fn advanced(t: Language) -> Markup {
    let list = |label, name, format, example| Input {
        format,
        wide: true,
        ..Input::new(label, name).example(example)
    };
    let subheading = |title| html! { h3 { (title) } };
    html! { details {
        summary { b { (t.advanced()) } " " small { (t.advanced_hint()) } }
        div.stack {
            div.row.fields {
                (list(t.constraints(), "constraints", "words", "hostname UNIQUE, rack LIKE r1"))
                (list(t.files(), "fetch", "uris", "https://example.org/site.tar.gz"))
            }
            div.row.fields {
                (Input::new(t.user(), "user").example("nobody")) (Input::number(t.disk_mib(), "disk"))
                (Input { wide: false, ..list(t.roles(), "acceptedResourceRoles", "commas", "*") })
            }
            div.row.fields {
                (Input::number(t.minimum_health(), "upgradeStrategy.minimumHealthCapacity")
                    .example("1"))
                (Input::number(t.maximum_surge(), "upgradeStrategy.maximumOverCapacity").example("1"))
            }
            (checkbox(t.privileged(), "container.docker.privileged"))
            (checkbox(t.force_pull(), "container.docker.forcePullImage"))
            (rows(t, "labels", subheading(t.labels()), t.add_label(), html! {
                (Input::new(t.name(), "name")) (Input::new(t.value(), "value"))
            }))
            (rows(t, "container.docker.parameters", subheading(t.parameters()), t.add_parameter(),
                html! {
                (Input::new(t.name(), "key").example("hostname")) (Input::new(t.value(), "value"))
            }))
        }
    } }
}

/// Renders every node. The script fills in the result of a dry run.
fn placement(context: &Context<'_>) -> Markup {
    let (t, loads) = (context.t, nodes::loads(context));
    let edited = AppId::new(context.request.get("of"));
    let own: Vec<_> =
        context.state.instances_of(&edited).filter_map(|instance| instance.task.as_ref()).collect();
    let texts = json!({
        "placed": t.instance_count("{count}"), "reserved": t.reserved_with_app("{reserved}", "{total}"),
            "other": t.not_eligible(),
        "unplaced": t.count_unplaced("{count}"), "InsufficientMemory": t.insufficient_memory(),
            "InsufficientCpus": t.insufficient_cpu(),
        "InsufficientDisk": t.insufficient_disk(), "InsufficientPorts": t.port_in_use(),
            "AgentMaintenance": t.draining(),
    });
    html! {
        header { h2 { (t.placement_preview()) } small #unplaced { (t.placement_hint()) } }
        div #placement .stack.placement data-texts=(texts) tabindex="0" role="group" aria-label=(t.placement_preview()) {
            @for agent in context.nodes() {
                @let memory = loads[&agent.id].memory;
                @let own = own.iter().filter(|task| task.agent_id == agent.id);
                @let others = memory.reserved.saturating_sub(own.clone()
                    .map(|task| task.resources.mem_bytes).sum());
                div data-node=[agent.reachable.then_some(&agent.id)] data-tasks=(own.count()) data-reserved=(others) data-total=(memory.total) {
                    p.row.spread {
                        b { (agent.name) }
                        @if agent.reachable {
                            span.badge hidden { (icon("ok")) span {} }
                        } @else { (badge(Tone::Bad, t.offline())) }
                    }
                    @if agent.reachable {
                        svg.meter aria-hidden="true" {
                            rect.used height="6" width="0" {} rect.reserved height="6" width="0" {}
                        }
                        small {}
                    }
                }
            }
            p.row.legend {
                span.state { span.swatch.reserved {} (t.already_reserved()) }
                span.state { span.swatch.used {} (t.this_app()) }
            }
        }
    }
}
