//! Translates a `TaskInfo` or an `ExecutorInfo` into the JSON of an app, so that frameworks and
//! apps share one validation.

use super::{Field, Invalid};
use bramble_core::model::{BYTES_PER_MIB, PROVIDER_NAMED, Resources};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Maximum number of ports of a task.
const PORTS_MAX: usize = 1024;

/// Returns the amounts and the ports in a list of `Resource`.
///
/// # Errors
/// A resource is invalid, or of a kind that is never offered.
pub fn resources(list: &Field<'_>) -> Result<(Resources, Vec<u16>), Invalid> {
    let (mut sum, mut ports) = (Resources::default(), BTreeSet::new());
    for resource in list.list() {
        refuse(&resource, &["disk.persistence", "revocable", "shared"])?;
        let amount = |unit| Ok(resource.get("scalar.value").amount(unit)?.unwrap_or(0));
        let mut one = Resources::default();
        match resource.get("name").name()?.as_str() {
            "cpus" => one.cpus_milli = amount(1000)?,
            "mem" => one.mem_bytes = amount(BYTES_PER_MIB)?,
            "disk" => one.disk_bytes = amount(BYTES_PER_MIB)?,
            "gpus" => one.gpus = amount(1)?.try_into().unwrap_or(u32::MAX),
            "ports" => {
                for range in resource.get("ranges.range").list() {
                    ports.extend(
                        (range.get("begin").port()?..=range.get("end").port()?).take(PORTS_MAX + 1),
                    );
                }
            }
            _ if amount(1000)? == 0 => {}
            name => return Err(resource.invalid(format!("is '{name}', which no agent offers"))),
        }
        sum = sum.plus(&one);
    }
    if ports.len() > PORTS_MAX {
        return Err(list.invalid(format!("may have at most {PORTS_MAX} ports")));
    }
    Ok((sum, ports.into_iter().collect()))
}

/// # Errors
/// A label is not a pair of strings.
pub fn labels(task: &Field<'_>) -> Result<Vec<(String, String)>, Invalid> {
    let pair =
        |label: &Field<'_>| Ok((label.get("key").name()?, label.get("value").text()?.into()));
    task.get("labels.labels").list().iter().map(pair).collect()
}

fn refuse(parent: &Field<'_>, names: &[&str]) -> Result<(), Invalid> {
    let set = names.iter().map(|name| parent.get(name)).find(Field::is_set);
    set.map_or(Ok(()), |field| Err(field.invalid("is not supported by bramble")))
}

/// Returns the app that runs a task's or an executor's command, without its resources. `user` is
/// the framework's.
///
/// # Errors
/// A field is invalid or not supported.
pub fn app(info: &Field<'_>, user: &str) -> Result<Value, Invalid> {
    refuse(
        info,
        &[
            "limits",
            "max_completion_time",
            "check",
            "container.rlimit_info",
            "container.linux_info",
        ],
    )?;
    let (command, container) = (info.get("command"), info.get("container"));
    let is_docker = container.get("type").text()? == "DOCKER";
    let image = if is_docker {
        container.get("docker.image").required()?.text()?
    } else {
        container.get("mesos.image.docker.name").text()?
    };
    refuse(&container, &["mesos.image.appc"])?;
    let mut app = json!({ "env": environment(&command)?, "fetch": fetch(&command)? });
    let mut parameters = Vec::new();
    let value = command.get("value").text()?;
    let arguments =
        command.get("arguments").list().iter().map(Field::text).collect::<Result<Vec<_>, _>>()?;
    match (command.get("shell").flag(true)?, value, image) {
        (_, "", "") => return Err(command.get("value").invalid("is required without an image")),
        (true, "", _) => {}
        (true, line, _) => app["cmd"] = line.into(),
        (false, program, "") => {
            app["args"] = [program].iter().chain(arguments.iter().skip(1)).copied().collect()
        }
        (false, program, _) => {
            // Only the Mesos containerizer takes the first argument for the program's name.
            let skipped = usize::from(!is_docker && !program.is_empty());
            parameters.extend(
                (!program.is_empty()).then(|| json!({ "key": "entrypoint", "value": program })),
            );
            if arguments.len() > skipped {
                app["args"] = arguments[skipped..].into();
            }
        }
    }
    let own_user = command.get("user").text()?;
    let user = if own_user.is_empty() && image.is_empty() { user } else { own_user };
    if !user.is_empty() {
        app["user"] = user.into();
    }
    let volumes =
        container.get("volumes").list().iter().map(volume).collect::<Result<Vec<_>, _>>()?;
    app["container"] =
        json!({ "type": if image.is_empty() { "MESOS" } else { "DOCKER" }, "volumes": volumes });
    if !image.is_empty() {
        for parameter in container.get("docker.parameters").list() {
            parameters.push(json!({ "key": parameter.get("key").text()?, "value": parameter.get("value").text()? }));
        }
        let pulls = container.get("docker.force_pull_image").flag(false)?
            || !container.get("mesos.image.cached").flag(true)?;
        app["container"]["docker"] = json!({
            "image": image,
            "forcePullImage": pulls,
            "privileged": container.get("docker.privileged").flag(false)?,
            "parameters": parameters,
        });
    }
    networks(&container, &mut app)?;
    if info.get("health_check").is_set() {
        app["healthChecks"] = json!([health_check(&info.get("health_check"))?]);
    }
    if let Some(nanoseconds) = info.get("kill_policy.grace_period.nanoseconds").amount(1)? {
        app["taskKillGracePeriodSeconds"] = nanoseconds.div_ceil(1_000_000_000).into();
    }
    Ok(app)
}

fn environment(command: &Field<'_>) -> Result<Map<String, Value>, Invalid> {
    let variable = |variable: &Field<'_>| {
        refuse(variable, &["secret"])?;
        Ok((variable.get("name").required()?.text()?.into(), variable.get("value").text()?.into()))
    };
    command.get("environment.variables").list().iter().map(variable).collect()
}

fn fetch(command: &Field<'_>) -> Result<Vec<Value>, Invalid> {
    let one = |uri: &Field<'_>| {
        let mut fetch = json!({
            "uri": uri.get("value").required()?.text()?,
            "extract": uri.get("extract").flag(true)?,
            "executable": uri.get("executable").flag(false)?,
            "cache": uri.get("cache").flag(false)?,
        });
        if uri.get("output_file").is_set() {
            fetch["destPath"] = uri.get("output_file").text()?.into();
        }
        Ok(fetch)
    };
    command.get("uris").list().iter().map(one).collect()
}

fn volume(volume: &Field<'_>) -> Result<Value, Invalid> {
    refuse(volume, &["image", "source.sandbox_path", "source.secret", "source.csi_volume"])?;
    let mode = if volume.get("mode").text()? == "RO" { "RO" } else { "RW" };
    let mut mount =
        json!({ "containerPath": volume.get("container_path").required()?.text()?, "mode": mode });
    let (named, source) = (volume.get("source.docker_volume"), volume.get("source.host_path.path"));
    if !named.is_set() {
        let path = if source.is_set() { source } else { volume.get("host_path").required()? };
        mount["hostPath"] = path.text()?.into();
        return Ok(mount);
    }
    if !matches!(named.get("driver").text()?, "" | "local") {
        return Err(named
            .get("driver")
            .invalid("must be 'local', because bramble has no volume plugins"));
    }
    match named.get("name").required()?.text()? {
        // Docker takes an absolute name for a host path.
        path if path.starts_with('/') => mount["hostPath"] = path.into(),
        name => mount["external"] = json!({ "name": name, "provider": PROVIDER_NAMED }),
    }
    Ok(mount)
}

fn networks(container: &Field<'_>, app: &mut Value) -> Result<(), Invalid> {
    let (infos, mode) = (container.get("network_infos").list(), container.get("docker.network"));
    let mut mappings = container.get("docker.port_mappings").list();
    mappings.extend(infos.iter().flat_map(|info| info.get("port_mappings").list()));
    let mut networks = Vec::new();
    for info in &infos {
        match info.get("name").text()? {
            "" => {}
            "mesos-bridge" | "bridge" => networks.push(json!({ "mode": "container/bridge" })),
            name => networks.push(json!({ "mode": "container", "name": name })),
        }
    }
    match mode.text()? {
        "BRIDGE" => networks = vec![json!({ "mode": "container/bridge" })],
        "HOST" => networks.clear(),
        "" | "USER" => {}
        _ => return Err(mode.invalid("must be HOST, BRIDGE or USER")),
    }
    if networks.is_empty() {
        app["portDefinitions"] = json!([]);
        return Ok(());
    }
    let mapping = |mapping: &Field<'_>| {
        let protocol = Some(mapping.get("protocol").text()?)
            .filter(|protocol| !protocol.is_empty())
            .unwrap_or("tcp");
        Ok(json!({
            "hostPort": mapping.get("host_port").port()?,
            "containerPort": mapping.get("container_port").port()?,
            "protocol": protocol.to_ascii_lowercase(),
        }))
    };
    app["container"]["portMappings"] = mappings.iter().map(mapping).collect::<Result<_, _>>()?;
    app["networks"] = networks.into();
    Ok(())
}

fn health_check(check: &Field<'_>) -> Result<Value, Invalid> {
    let (http, tcp) = (check.get("http"), check.get("tcp"));
    let mut result = if http.is_set() {
        let protocol =
            if http.get("scheme").text()? == "https" { "MESOS_HTTPS" } else { "MESOS_HTTP" };
        let path = Some(http.get("path").text()?).filter(|path| !path.is_empty()).unwrap_or("/");
        json!({ "protocol": protocol, "port": http.get("port").port()?, "path": path })
    } else if tcp.is_set() {
        json!({ "protocol": "MESOS_TCP", "port": tcp.get("port").port()? })
    } else {
        json!({ "protocol": "COMMAND", "command": { "value": check.get("command.value").required()?.text()? } })
    };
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
