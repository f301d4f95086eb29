//! Translates a `HealthCheck`.

use super::{arguments, environment};
use crate::mesos::{Field, Invalid};
use bramble_core::model::shell_quoted;
use serde_json::{Value, json};

pub(super) fn check(check: &Field<'_>) -> Result<Value, Invalid> {
    let (http, tcp) = (check.get("http"), check.get("tcp"));
    let mut result = if http.has_content() {
        let protocol =
            if http.get("scheme").text()? == "https" { "MESOS_HTTPS" } else { "MESOS_HTTP" };
        let path = Some(http.get("path").text()?).filter(|path| !path.is_empty()).unwrap_or("/");
        json!({ "protocol": protocol, "port": http.get("port").required()?.port()?, "path": path })
    } else if tcp.has_content() {
        json!({ "protocol": "MESOS_TCP", "port": tcp.get("port").required()?.port()? })
    } else if !check.get("command").is_set() {
        return Err(check.invalid("is required to have http.port, tcp.port or command.value"));
    } else {
        json!({ "protocol": "COMMAND", "command": { "value": shell_line(&check.get("command"))? } })
    };
    if [http, tcp].iter().any(|probe| probe.get("protocol").value == "IPv6") {
        result["ipProtocol"] = "IPv6".into();
    }
    for (ours, theirs, default) in [
        ("delaySeconds", "delay_seconds", 15.0),
        ("intervalSeconds", "interval_seconds", 10.0),
        ("timeoutSeconds", "timeout_seconds", 20.0),
        ("maxConsecutiveFailures", "consecutive_failures", 3.0),
        ("gracePeriodSeconds", "grace_period_seconds", 10.0),
    ] {
        result[ours] = (check.get(theirs).number()?.unwrap_or(default).ceil() as i64).into();
    }
    Ok(result)
}

/// Without variables, the line of a program also runs in an image that has no shell.
fn shell_line(command: &Field<'_>) -> Result<String, Invalid> {
    let mut line = String::new();
    for (name, value) in environment(command)? {
        line += &format!(
            "export {}; ",
            shell_quoted(&format!("{name}={}", value.as_str().unwrap_or_default()))
        );
    }
    let value = command.get("value").required()?.text()?;
    if command.get("shell").flag(true)? {
        return Ok(line + value);
    }
    // The first argument is the program's name.
    let words = [value].into_iter().chain(arguments(command)?.into_iter().skip(1));
    Ok(line + &words.map(shell_quoted).collect::<Vec<_>>().join(" "))
}
