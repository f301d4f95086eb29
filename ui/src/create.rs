//! The form for creating or editing an app, with the fields of Marathon's UI. `create.js` keeps the
//! form and the JSON editor in sync.
//!
//! `data-at` is a field's JSON path. `data-list` and `data-map` are the paths of repeated rows.

use crate::html::{Text, add};
use crate::texts::Texts;
use crate::{Request, View};

pub fn view(request: Request<'_>) -> View {
    let texts = request.texts;
    let mut html = paste(texts);
    add!(
        html,
        "<form id=\"create\" autocomplete=\"off\" data-changed=\"{}\" data-edit=\"{}\" data-save=\"{}\"><div>",
        Text(texts.confirm_overwrite),
        Text(texts.edit),
        Text(texts.put)
    );
    html += &general(texts);
    html += &container(texts);
    html += &rows(
        texts,
        texts.ports,
        "ports",
        "",
        &[
            (texts.port, "containerPort", "type=\"number\" min=\"0\" max=\"65535\""),
            (
                texts.host_port,
                "hostPort",
                "type=\"number\" min=\"0\" max=\"65535\" placeholder=\"0\"",
            ),
            (texts.name, "name", ""),
        ],
    );
    html += &rows(
        texts,
        texts.volumes,
        "container.volumes",
        "",
        &[
            (texts.container_path, "containerPath", "placeholder=\"/data\""),
            (texts.host_path, "hostPath", "placeholder=\"/srv/data\""),
            (texts.volume_size, "persistent.size", "type=\"number\" min=\"1\""),
        ],
    );
    html += &rows(texts, texts.environment, "", "env", &[]);
    html += &rows(texts, texts.labels, "", "labels", &[]);
    html += &health(texts);
    html += &optional(texts);
    add!(
        html,
        "</div><div><details open><summary>JSON</summary><textarea name=\"json\" rows=\"22\" spellcheck=\"false\" \
        aria-label=\"JSON\"></textarea></details>\
        <p class=\"actions\"><button type=\"button\" data-dry>{}</button> <button data-create>{}</button></p>\
        <output></output></div></form>",
        Text(texts.preview_placement),
        Text(texts.create_now)
    );
    View { title: texts.create.into(), html, assets: &["create.js"] }
}

/// Renders the import box for `docker run` commands and Compose files.
fn paste(texts: &Texts) -> String {
    format!(
        "<details id=\"paste\"><summary>{}</summary><textarea rows=\"6\" spellcheck=\"false\" aria-label=\"{}\" \
        placeholder=\"docker run -d -p 8000:80 nginx\"></textarea><button type=\"button\">{}</button>\
        <div role=\"status\"><ul></ul></div></details>",
        Text(texts.paste),
        Text(texts.paste),
        Text(texts.import)
    )
}

fn field(label: &str, at: &str, attributes: &str) -> String {
    format!("<label>{} <input data-at=\"{at}\" {attributes}></label>", Text(label))
}

fn general(texts: &Texts) -> String {
    const AMOUNT: &str = "type=\"number\" min=\"0\" step=\"any\"";
    let mib = |name: &str| format!("{name} (MiB)");
    format!(
        "<fieldset><legend>{}</legend>{}<label>{} <textarea data-at=\"cmd\" rows=\"2\"></textarea></label>\
        <div class=\"row\">{}{}{}{}</div></fieldset>",
        Text(texts.general),
        field("ID", "id", "required placeholder=\"/shop/web\""),
        Text(texts.command),
        field(texts.cpus, "cpus", AMOUNT),
        field(&mib(texts.memory), "mem", AMOUNT),
        field(&mib(texts.disk), "disk", AMOUNT),
        field(texts.instances, "instances", "type=\"number\" min=\"0\"")
    )
}

fn container(texts: &Texts) -> String {
    let parameters = rows(
        texts,
        texts.parameters,
        "container.docker.parameters",
        "",
        &[(texts.name, "key", "placeholder=\"hostname\""), (texts.value, "value", "")],
    );
    format!(
        "<fieldset><legend>{}</legend>{}<label>{} <select data-network><option value=\"container/bridge\">{}</option>\
        <option value=\"host\">{}</option></select></label>\
        <label class=\"check\"><input type=\"checkbox\" data-at=\"container.docker.privileged\"> {}</label>\
        <label class=\"check\"><input type=\"checkbox\" data-at=\"container.docker.forcePullImage\"> {}</label>\
        {parameters}</fieldset>",
        Text(texts.container),
        field(texts.image, "container.docker.image", "placeholder=\"redis\""),
        Text(texts.network),
        Text(texts.bridge_network),
        Text(texts.host_network),
        Text(texts.privileged),
        Text(texts.force_pull)
    )
}

/// Renders repeatable rows that map to a JSON list or to a name/value map.
fn rows(
    texts: &Texts,
    title: &str,
    list: &str,
    map: &str,
    fields: &[(&str, &str, &str)],
) -> String {
    let data_attribute = match map {
        "" => format!("data-list=\"{list}\""),
        map => format!("data-map=\"{map}\""),
    };
    let fields = match map {
        "" => fields.to_vec(),
        _ => vec![(texts.name, "name", ""), (texts.value, "value", "")],
    };
    let fields: String =
        fields.iter().map(|(label, at, attributes)| field(label, at, attributes)).collect();
    format!(
        "<fieldset class=\"rows\" {data_attribute}><legend>{}</legend><template><div class=\"row\">{fields}\
        <button type=\"button\" data-remove aria-label=\"{}\">&#10005;</button></div></template>\
        <button type=\"button\" data-add>+ {}</button></fieldset>",
        Text(title),
        Text(texts.remove),
        Text(title)
    )
}

fn health(texts: &Texts) -> String {
    const SECONDS: &str = "type=\"number\" min=\"0\"";
    let kinds: String =
        ["MESOS_HTTP", "MESOS_HTTPS", "MESOS_TCP", "COMMAND", "HTTP", "HTTPS", "TCP"]
            .iter()
            .map(|kind| format!("<option>{kind}</option>"))
            .collect();
    format!(
        "<fieldset class=\"rows\" data-list=\"healthChecks\"><legend>{}</legend><template><div class=\"row\">\
        <label>{} <select data-at=\"protocol\">{kinds}</select></label>{}{}{}{}{}{}{}\
        <button type=\"button\" data-remove aria-label=\"{}\">&#10005;</button></div></template>\
        <button type=\"button\" data-add>+ {}</button></fieldset>",
        Text(texts.health_checks),
        Text(texts.protocol),
        field(texts.path, "path", "placeholder=\"/\""),
        field(texts.command, "command.value", ""),
        field(texts.port_index, "portIndex", "type=\"number\" min=\"0\" placeholder=\"0\""),
        field(texts.grace_seconds, "gracePeriodSeconds", SECONDS),
        field(texts.interval_seconds, "intervalSeconds", SECONDS),
        field(texts.timeout_seconds, "timeoutSeconds", SECONDS),
        field(texts.failures_allowed, "maxConsecutiveFailures", "type=\"number\" min=\"0\""),
        Text(texts.remove),
        Text(texts.health_checks)
    )
}

fn optional(texts: &Texts) -> String {
    let constraints = field(
        texts.constraints,
        "constraints",
        "data-words placeholder=\"hostname UNIQUE, rack LIKE r1\"",
    );
    format!(
        "<details><summary>{}</summary>{}{}{}{constraints}</details>",
        Text(texts.optional),
        field(texts.user, "user", "placeholder=\"nobody\""),
        field(texts.files, "fetch", "data-uris placeholder=\"https://example.org/site.tar.gz\""),
        field(texts.roles, "acceptedResourceRoles", "data-commas placeholder=\"*\"")
    )
}
