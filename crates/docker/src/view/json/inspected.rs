//! A container as `GET /containers/{id}/json` shows it: with what it has from its image and its node.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_client::{Image, LocalTask, LocalVolume};
use swarm_proto::v1::LocalContainer;
use swarm_proto::v1::container_health::Probe;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::task::Resources;
use swarm_types::{Task, Timestamp};

use super::container::{driver, health as check, mount};
use super::instance::{
    NetworkNames, attached, container_labels, container_state, exit_code, health, mounts,
    network_mode, ports,
};
use super::{each, image_id, no_time, time};

/// Objects of the node that a container is shown with. They may be missing for a container of another node.
#[derive(Debug, Default)]
pub(crate) struct Surroundings {
    /// Names of the cluster's networks.
    pub(crate) networks: NetworkNames,
    /// Images of the node.
    pub(crate) images: Vec<Image>,
    /// The part `config` of the image's document.
    pub(crate) image_config: Value,
    /// Volumes of the node.
    pub(crate) volumes: Vec<LocalVolume>,
}

pub(crate) fn container(local: &LocalTask, around: &Surroundings) -> Value {
    let task = &local.task;
    let spec = task.spec().container().cloned().unwrap_or_default();
    let program = program(&spec, &around.image_config);
    let (path, args) = program.split_first().map_or(("", &[][..]), |(a, b)| (a.as_str(), b));
    let mut shown = json!({
        "Id": task.id.to_hex(),
        "Created": time(task.meta.created_at),
        "Path": path,
        "Args": args,
        "State": state(local),
        "Image": image_id(&spec.image, &around.images),
        "Name": format!("/{}", task.name()),
        "RestartCount": 0,
        "Driver": "overlayfs",
        "Platform": "linux",
        "MountLabel": "",
        "ProcessLabel": "",
        "AppArmorProfile": "",
        "ExecIDs": Value::Null,
        "LogPath": "",
        "HostConfig": host_config(task, &spec),
        "Mounts": mounts(task, &around.volumes),
        "Config": config(task, &spec, &around.image_config),
        "NetworkSettings": { "Ports": ports(task), "Networks": attached(local, &around.networks) },
    });
    for port in exposed_ports(local, &around.image_config) {
        shown["Config"]["ExposedPorts"][port] = json!({});
    }
    if let Some(container) = &local.container {
        show_request(&mut shown, container);
    }
    shown
}

/// The ports that the image or `docker run --expose` names, and the published ones, as `80/tcp`.
pub(crate) fn exposed_ports(local: &LocalTask, image: &Value) -> BTreeSet<String> {
    let request = local.container.as_deref().map(request).unwrap_or_default();
    let named = [image, &request].into_iter().filter_map(|it| it["ExposedPorts"].as_object());
    let published = local.task.status.ports.iter();
    let published = published.map(|it| format!("{}/{}", it.target, it.protocol.as_str()));
    named.flat_map(|ports| ports.keys().cloned()).chain(published).collect()
}

/// The body of the request that created the container.
fn request(container: &LocalContainer) -> Value {
    let body = container.request.as_ref().map_or(&[][..], |request| &request.docker);
    serde_json::from_slice(body).unwrap_or_default()
}

/// Adds to a container that belongs to no service what only its request says.
fn show_request(shown: &mut Value, container: &LocalContainer) {
    shown["RestartCount"] = container.restarts.into();
    shown["NetworkSettings"]["IPAddress"] = container.address.as_str().into();
    shown["NetworkSettings"]["Gateway"] = container.gateway.as_str().into();
    let request = request(container);
    for (part, wanted) in [("HostConfig", &request["HostConfig"]), ("Config", &request)] {
        let fields = wanted.as_object().into_iter().flatten();
        for (key, value) in fields.filter(|(key, value)| !value.is_null() && !is_filled_in(key)) {
            shown[part][key] = value.clone();
        }
    }
}

/// Fields of a request that say less than what is shown: the image or a default adds to them.
fn is_filled_in(key: &str) -> bool {
    const FILLED_IN: [&str; 13] = [
        "Cmd",
        "Entrypoint",
        "Env",
        "ExposedPorts",
        "Healthcheck",
        "HostConfig",
        "Hostname",
        "Labels",
        "NetworkingConfig",
        "StopSignal",
        "User",
        "Volumes",
        "WorkingDir",
    ];
    FILLED_IN.contains(&key)
}

/// What the container runs, with its arguments.
pub(super) fn program(spec: &ContainerSpec, image: &Value) -> Vec<String> {
    let (entrypoint, cmd) = command(spec, image);
    [entrypoint, cmd].concat()
}

/// Entry point and arguments. Those of the image count only with its own entry point.
fn command(spec: &ContainerSpec, image: &Value) -> (Vec<String>, Vec<String>) {
    match (spec.command.is_empty(), spec.args.is_empty()) {
        (false, _) => (spec.command.clone(), spec.args.clone()),
        (true, false) => (texts(&image["Entrypoint"]), spec.args.clone()),
        (true, true) => (texts(&image["Entrypoint"]), texts(&image["Cmd"])),
    }
}

fn texts(value: &Value) -> Vec<String> {
    let items = value.as_array().into_iter().flatten();
    items.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The image's variables, unless the service sets them, and then those of the service.
fn environment(spec: &ContainerSpec, image: &Value) -> Vec<String> {
    let key = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    let is_set = |variable: &String| spec.env.iter().any(|it| key(it) == key(variable));
    let inherited = texts(&image["Env"]).into_iter().filter(|it| !is_set(it));
    inherited.chain(spec.env.iter().cloned()).collect()
}

fn config(task: &Task, spec: &ContainerSpec, image: &Value) -> Value {
    let hostname =
        if spec.hostname.is_empty() { task.id.short_hex() } else { spec.hostname.clone() };
    let or_image = |own: &str, key: &str| match own {
        "" => image[key].as_str().unwrap_or_default().to_owned(),
        own => own.to_owned(),
    };
    let (entrypoint, cmd) = command(spec, image);
    let labels = image["Labels"].as_object().into_iter().flatten();
    let mut labels: BTreeMap<String, Value> =
        labels.map(|(key, value)| (key.clone(), value.clone())).collect();
    labels.extend(container_labels(task).into_iter().map(|(key, value)| (key, value.into())));
    let mut shown = json!({
        "Hostname": hostname,
        "Domainname": "",
        "User": or_image(&spec.user, "User"),
        "AttachStdin": false,
        "AttachStdout": false,
        "AttachStderr": false,
        "Tty": spec.tty,
        "OpenStdin": spec.open_stdin,
        "StdinOnce": false,
        "Env": environment(spec, image),
        "Cmd": cmd,
        "Image": spec.image,
        "Volumes": image["Volumes"],
        "WorkingDir": or_image(&spec.dir, "WorkingDir"),
        "Entrypoint": if entrypoint.is_empty() { Value::Null } else { json!(entrypoint) },
        "Labels": labels,
    });
    let healthcheck = match &spec.healthcheck {
        Some(own) if !own.test.is_empty() => check(own),
        _ => image["Healthcheck"].clone(),
    };
    for (key, value) in [
        ("Healthcheck", healthcheck),
        ("StopSignal", or_image(&spec.stop_signal, "StopSignal").into()),
    ] {
        // Docker leaves these out without a value.
        if !value.is_null() && value != "" {
            shown[key] = value;
        }
    }
    shown
}

fn host_config(task: &Task, spec: &ContainerSpec) -> Value {
    let resources = &task.spec().resources;
    let log = task.spec().log_driver.as_ref();
    let name = log.map(|it| it.name.as_str()).filter(|name| !name.is_empty());
    let ulimits: Vec<Value> = spec
        .ulimits
        .iter()
        .map(|it| json!({ "Name": it.name, "Soft": it.soft, "Hard": it.hard }))
        .collect();
    let pids = Some(resources.limits.pids).filter(|pids| *pids > 0);
    json!({
        "NetworkMode": network_mode(task),
        "PortBindings": ports(task),
        "RestartPolicy": { "Name": "no", "MaximumRetryCount": 0 },
        "AutoRemove": false,
        "Privileged": spec.privileged,
        "ReadonlyRootfs": spec.read_only,
        "CapAdd": spec.capability_add,
        "CapDrop": spec.capability_drop,
        "Memory": resources.limits.memory_bytes,
        "MemoryReservation": resources.reservations.memory_bytes,
        "MemorySwap": memory_and_swap(resources),
        "MemorySwappiness": resources.memory_swappiness,
        "NanoCpus": resources.limits.nano_cpus,
        "PidsLimit": pids,
        "OomScoreAdj": spec.oom_score_adj,
        "Init": spec.init,
        "Ulimits": ulimits,
        "Sysctls": spec.sysctls,
        "Mounts": each(&spec.mounts, mount),
        "GroupAdd": spec.groups,
        "ExtraHosts": extra_hosts(&spec.hosts),
        "Dns": spec.dns.nameservers,
        "DnsOptions": spec.dns.options,
        "DnsSearch": spec.dns.search,
        "PidMode": spec.pid,
        "LogConfig": { "Type": name.unwrap_or("json-file"), "Config": log.map(driver).map_or(json!({}), |it| it["Options"].clone()) },
    })
}

/// Docker counts the memory with the swap of a container, and not with that of a service.
fn memory_and_swap(resources: &Resources) -> i64 {
    match (resources.limits.memory_bytes, resources.swap_bytes) {
        (0, _) => 0,
        (_, Some(-1)) => -1,
        (memory, swap) => memory.saturating_add(swap.unwrap_or(memory)),
    }
}

/// `IP NAME...` in a service is `NAME:IP` for each name in a container.
fn extra_hosts(lines: &[String]) -> Vec<String> {
    let of = |line: &String| {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default().to_owned();
        words.map(|name| format!("{name}:{address}")).collect::<Vec<_>>()
    };
    lines.iter().flat_map(of).collect()
}

fn state(local: &LocalTask) -> Value {
    let task = &local.task;
    let (state, at) = (container_state(local), time(task.status.at));
    let started = match state {
        "running" => at.clone(),
        _ if task.ran_at.0 != 0 => time(task.ran_at),
        _ => no_time(),
    };
    let started = match &local.container {
        Some(container) if container.started_at_ns == 0 => no_time(),
        Some(container) => time(Timestamp(container.started_at_ns)),
        None => started,
    };
    let mut shown = json!({
        "Status": state,
        "Running": matches!(state, "running" | "paused" | "restarting"),
        "Paused": state == "paused",
        "Restarting": state == "restarting",
        "OOMKilled": task.status.container.as_ref().is_some_and(|it| it.out_of_memory),
        "Dead": false,
        "Pid": task.status.container.as_ref().map_or(0, |it| it.pid),
        "ExitCode": exit_code(task),
        "Error": task.status.err,
        "StartedAt": started,
        "FinishedAt": if state == "exited" { at } else { no_time() },
    });
    if let Some(word) = health(local) {
        let known = local.health.clone().unwrap_or_default();
        let probe = |it: &Probe| {
            json!({
                "Start": time(Timestamp(it.started_at_ns)),
                "End": time(Timestamp(it.ended_at_ns)),
                "ExitCode": it.exit_code,
                "Output": it.output,
            })
        };
        let log: Vec<Value> = known.log.iter().map(probe).collect();
        shown["Health"] =
            json!({ "Status": word, "FailingStreak": known.failing_streak, "Log": log });
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_has_what_its_image_brings() {
        let image = json!({
            "Entrypoint": ["/entry"], "Cmd": ["serve"], "Env": ["PATH=/bin", "A=1"], "User": "app",
        });
        let mut spec = ContainerSpec { env: vec!["A=2".to_owned()], ..ContainerSpec::default() };
        let words = |all: &[&str]| all.iter().map(ToString::to_string).collect::<Vec<_>>();

        assert_eq!(environment(&spec, &image), ["PATH=/bin", "A=2"]);
        assert_eq!(command(&spec, &image), (words(&["/entry"]), words(&["serve"])));
        assert_eq!(program(&spec, &image), ["/entry", "serve"]);
        spec.args = words(&["x"]);
        assert_eq!(command(&spec, &image), (words(&["/entry"]), words(&["x"])));
        spec.command = words(&["/own"]);
        assert_eq!(command(&spec, &image), (words(&["/own"]), words(&["x"])));
        let mut resources = Resources { swap_bytes: Some(1), ..Resources::default() };
        resources.limits.memory_bytes = 2;
        assert_eq!(memory_and_swap(&resources), 3);
        assert_eq!(extra_hosts(&words(&["10.0.0.1 a b"])), ["a:10.0.0.1", "b:10.0.0.1"]);
    }
}
