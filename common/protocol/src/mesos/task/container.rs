//! Translates a `ContainerInfo`.

use super::{UNSUPPORTED, parameter, refuse};
use crate::mesos::{Field, Invalid};
use bramble_core::model::PROVIDER_NAMED;
use serde_json::{Value, json};

/// Returns the image, which is empty if there is none, and whether the type is `DOCKER`.
pub(super) fn image<'a>(container: &Field<'a>) -> Result<(&'a str, bool), Invalid> {
    refuse(container, &["mesos.image.appc"])?;
    let is_docker = container.get("type").text()? == "DOCKER";
    let image = if is_docker {
        container.get("docker.image").required()?
    } else {
        container.get("mesos.image.docker.name")
    };
    Ok((image.text()?, is_docker))
}

/// Adds the container to an app. `parameters` are the Docker options that its command needs.
pub(super) fn add(
    container: &Field<'_>,
    image: &str,
    mut parameters: Vec<Value>,
    app: &mut Value,
) -> Result<(), Invalid> {
    let volumes =
        container.get("volumes").list().iter().map(volume).collect::<Result<Vec<_>, _>>()?;
    app["container"] =
        json!({ "type": if image.is_empty() { "MESOS" } else { "DOCKER" }, "volumes": volumes });
    let (linux, rlimits) = (container.get("linux_info"), container.get("rlimit_info"));
    for (field, options) in
        [(&linux, linux_options(&linux)?), (&rlimits, rlimit_options(&rlimits)?)]
    {
        if image.is_empty() && !options.is_empty() {
            return Err(field.invalid("is supported only in a container with an image"));
        }
        parameters.extend(options);
    }
    if !image.is_empty() {
        let hostname = container.get("hostname").text()?;
        parameters.extend((!hostname.is_empty()).then(|| parameter("hostname", hostname)));
        for own in container.get("docker.parameters").list() {
            parameters.push(parameter(own.get("key").text()?, own.get("value").text()?));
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
    networks(container, app)
}

fn linux_options(linux: &Field<'_>) -> Result<Vec<Value>, Invalid> {
    refuse(linux, &["seccomp.profile_name"])?;
    let (pids, ipc) = (linux.get("share_pid_namespace"), linux.get("ipc_mode"));
    if pids.flag(false)? {
        return Err(pids.invalid(UNSUPPORTED));
    }
    if ipc.text()? == "SHARE_PARENT" {
        return Err(ipc.invalid("must be PRIVATE"));
    }
    let sets = ["effective_capabilities", "capability_info", "bounding_capabilities"];
    let capabilities = sets
        .map(|set| linux.get(set).get("capabilities").list())
        .into_iter()
        .find(|set| !set.is_empty());
    let mut options = Vec::from_iter(capabilities.is_some().then(|| parameter("cap-drop", "ALL")));
    for capability in capabilities.into_iter().flatten() {
        options.push(parameter("cap-add", capability.text()?));
    }
    let is_unconfined = linux.get("seccomp.unconfined").flag(false)?;
    options.extend(is_unconfined.then(|| parameter("security-opt", "seccomp=unconfined")));
    let shm_mib = linux.get("shm_size").amount(1)?.filter(|mib| *mib > 0);
    options.extend(shm_mib.map(|mib| parameter("shm-size", format!("{mib}m"))));
    Ok(options)
}

/// As in Mesos, a limit without values is unlimited.
fn rlimit_options(info: &Field<'_>) -> Result<Vec<Value>, Invalid> {
    let option = |limit: &Field<'_>| {
        let name =
            limit.get("type").required()?.text()?.trim_start_matches("RLMT_").to_ascii_lowercase();
        let values = match (limit.get("soft").amount(1)?, limit.get("hard").amount(1)?) {
            (Some(soft), Some(hard)) => format!("{soft}:{hard}"),
            (None, None) => "unlimited".into(),
            _ => return Err(limit.invalid("must have both soft and hard, or neither")),
        };
        Ok(parameter("ulimit", format!("{name}={values}")))
    };
    info.get("rlimits").list().iter().map(option).collect()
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
