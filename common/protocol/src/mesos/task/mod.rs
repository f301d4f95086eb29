//! Translates a `TaskInfo` or an `ExecutorInfo` into the JSON of an app, so that frameworks and
//! apps share one validation. docs/reference/mesos-fields.md lists the effect of every field.

mod container;
mod health;

use super::{Field, Invalid};
use bramble_core::model::{
    BYTES_PER_MIB, Discovery, DiscoveryPort, Limit, Protocol, ResourceLimits, Resources,
};
use bramble_core::services::dns_label;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Maximum number of ports of a task.
const PORTS_MAX: usize = 1024;
const UNSUPPORTED: &str = "is not supported by bramble";

/// Returns the amounts and the ports in a list of `Resource`.
///
/// # Errors
/// A resource is invalid, or of a kind that is never offered.
pub fn resources(list: &Field<'_>) -> Result<(Resources, Vec<u16>), Invalid> {
    let (mut sum, mut ports) = (Resources::default(), BTreeSet::new());
    for resource in list.list() {
        refuse(&resource, &["disk.persistence"])?;
        // These messages have no fields, so their presence is their content.
        if let Some(marker) = ["revocable", "shared"]
            .map(|name| resource.get(name))
            .iter()
            .find(|marker| marker.is_set())
        {
            return Err(marker.invalid(UNSUPPORTED));
        }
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

/// As in protobuf, a message without content counts as absent.
fn refuse(parent: &Field<'_>, names: &[&str]) -> Result<(), Invalid> {
    let set = names.iter().map(|name| parent.get(name)).find(Field::has_content);
    set.map_or(Ok(()), |field| Err(field.invalid(UNSUPPORTED)))
}

fn parameter(key: &str, value: impl Into<Value>) -> Value {
    json!({ "key": key, "value": value.into() })
}

fn arguments<'a>(command: &Field<'a>) -> Result<Vec<&'a str>, Invalid> {
    command.get("arguments").list().iter().map(Field::text).collect()
}

/// Returns the app that runs a task's or an executor's command, without its resources. `user` is
/// the framework's.
///
/// # Errors
/// A field is invalid or not supported.
pub fn app(info: &Field<'_>, user: &str) -> Result<Value, Invalid> {
    refuse(info, &["check"])?;
    let (command, container) = (info.get("command"), info.get("container"));
    let (image, is_docker) = container::image(&container)?;
    let mut app = json!({ "env": environment(&command)?, "fetch": fetch(&command)? });
    let mut parameters = Vec::new();
    let (value, arguments) = (command.get("value").text()?, arguments(&command)?);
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
            parameters.extend((!program.is_empty()).then(|| parameter("entrypoint", program)));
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
    container::add(&container, image, parameters, &mut app)?;
    if info.get("health_check").has_content() {
        app["healthChecks"] = json!([health::check(&info.get("health_check"))?]);
    }
    if let Some(ms) = duration_ms(&info.get("kill_policy.grace_period"))? {
        app["taskKillGracePeriodSeconds"] = ms.div_ceil(1000).into();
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

/// Returns how a task may exceed its `resources`.
///
/// # Errors
/// A limit is below the request, or is for another resource than `cpus` and `mem`.
pub fn limits(task: &Field<'_>, requested: &Resources) -> Result<Option<ResourceLimits>, Invalid> {
    let (all, mut limits) = (task.get("limits"), ResourceLimits::default());
    for name in all.value.as_object().into_iter().flat_map(Map::keys) {
        let (limit, unit, request) = match name.as_str() {
            "cpus" => (&mut limits.cpus, 1000, requested.cpus_milli),
            "mem" => (&mut limits.mem, BYTES_PER_MIB, requested.mem_bytes),
            _ => return Err(all.invalid("may have only cpus and mem")),
        };
        let value = all.get(&format!("{name}.value"));
        let amount = if value.value == "Infinity" { Some(u64::MAX) } else { value.amount(unit)? };
        *limit = match amount {
            Some(u64::MAX) => Some(Limit::Unlimited),
            Some(amount) if amount < request.max(1) => {
                return Err(value.invalid("must be at least the requested amount, and more than 0"));
            }
            amount => amount.map(Limit::At),
        };
    }
    Ok(Some(limits).filter(|limits| *limits != ResourceLimits::default()))
}

/// Returns a `DurationInfo` in milliseconds, rounded up.
///
/// # Errors
/// The duration is negative.
pub fn duration_ms(duration: &Field<'_>) -> Result<Option<u64>, Invalid> {
    Ok(duration.get("nanoseconds").amount(1)?.map(|nanoseconds| nanoseconds.div_ceil(1_000_000)))
}

/// Returns the names of a task. Without ports of its own, they have the task's `ports`, as in Mesos-DNS.
///
/// # Errors
/// A name or a port is invalid.
pub fn discovery(
    task: &Field<'_>,
    framework: &str,
    ports: &[u16],
) -> Result<Option<Discovery>, Invalid> {
    let info = task.get("discovery");
    let port = |port: &Field<'_>| {
        let protocol = match port.get("protocol").text()?.to_ascii_lowercase().as_str() {
            "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            _ => Protocol::UdpTcp,
        };
        Ok(DiscoveryPort {
            number: port.get("number").port()?,
            name: dns_label(port.get("name").text()?),
            protocol,
        })
    };
    let mut listed = info
        .get("ports.ports")
        .list()
        .iter()
        .take(PORTS_MAX)
        .map(port)
        .collect::<Result<Vec<_>, _>>()?;
    if listed.is_empty() {
        listed.extend(ports.iter().map(|port| DiscoveryPort {
            number: *port,
            name: None,
            protocol: Protocol::UdpTcp,
        }));
    }
    let labels = dns_label(info.get("name").text()?).zip(dns_label(framework));
    let host = labels.map(|(name, framework)| format!("{name}.{framework}"));
    Ok(info.has_content().then(|| Discovery { host, ports: listed, info: info.value.to_string() }))
}
