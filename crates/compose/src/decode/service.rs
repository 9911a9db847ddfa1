//! Decodes one service.

use super::{Context, compose, deploy, empty, mounts, process};
use crate::Dialect;
use crate::fields::{Fields, Item, Read};
use crate::model::{CredentialSpec, Dependency, Service, ServiceNetwork};

/// Keys of older versions, with their replacements.
const FORBIDDEN: [(&str, &str); 6] = [
    ("volume_driver", "define a volume below the top-level volumes, with its driver"),
    ("cpu_quota", "set resource limits using deploy.resources"),
    ("cpu_shares", "set resource limits using deploy.resources"),
    ("cpuset", "set resource limits using deploy.resources"),
    ("mem_limit", "set resource limits using deploy.resources"),
    ("memswap_limit", "set resource limits using deploy.resources"),
];

/// Reads a service, without the one that it extends.
pub(super) fn service(mut fields: Fields, context: &mut Context<'_>) -> Read<Service> {
    let is_compose = context.dialect == Dialect::Compose;
    for (key, instead) in FORBIDDEN {
        if !is_compose && fields.map.contains_key(key) {
            return Err(fields.path.child(key).fault(format!("not supported: {instead}")));
        }
    }
    let has_entrypoint = fields.map.get("entrypoint").is_some_and(|it| !it.is_null());
    let mut service = Service::default();
    process_keys(&mut fields, &mut service, context)?;
    file_keys(&mut fields, &mut service, context)?;
    network_keys(&mut fields, &mut service, context)?;
    host_keys(&mut fields, &mut service)?;
    service.deploy = fields.read("deploy", deploy::deploy)?;
    if is_compose {
        compose::keys(&mut fields, &mut service)?;
        empty::settle(&mut service, has_entrypoint);
    }
    service.extras = fields.finish()?;
    Ok(service)
}

fn process_keys(from: &mut Fields, to: &mut Service, context: &mut Context<'_>) -> Read<()> {
    to.image = from.text("image")?;
    to.build = from.maybe("build", |item| super::build::build(item, context))?;
    to.command = from.read("command", process::words)?;
    to.entrypoint = from.read("entrypoint", process::words)?;
    let files = from.read("env_file", process::env_files)?;
    to.environment = process::environment(&files, from.take("environment"), context)?;
    to.env_file = files.into_iter().map(|file| file.name).collect();
    to.healthcheck = from.maybe("healthcheck", |it| process::healthcheck(it, context.dialect))?;
    to.hostname = from.text("hostname")?;
    to.init = from.maybe("init", Item::truth)?;
    to.labels = from.read("labels", Item::labels)?;
    to.logging = from.maybe("logging", process::logging)?;
    to.stdin_open = from.truth("stdin_open")?;
    to.stop_grace_period = from.maybe("stop_grace_period", Item::period)?;
    to.stop_signal = from.text("stop_signal")?;
    to.tty = from.truth("tty")?;
    to.user = from.text("user")?;
    to.working_dir = from.text("working_dir")?;
    to.oom_score_adj = from.read("oom_score_adj", Item::number)?;
    to.ulimits = from.read("ulimits", process::ulimits)?;
    to.depends_on = from.read("depends_on", depends_on)?;
    Ok(())
}

fn file_keys(from: &mut Fields, to: &mut Service, context: &Context<'_>) -> Read<()> {
    to.read_only = from.truth("read_only")?;
    to.tmpfs = from.read("tmpfs", Item::one_or_many)?;
    to.volumes = from.read("volumes", |item| {
        item.items()?.into_iter().map(|item| mounts::volume(item, context)).collect()
    })?;
    to.volumes_from = from.read("volumes_from", Item::texts)?;
    let references = |item: Item| item.items()?.into_iter().map(mounts::reference).collect();
    to.secrets = from.read("secrets", references)?;
    to.configs = from.read("configs", references)?;
    to.credential_spec = from.maybe("credential_spec", |item| {
        let mut fields = item.fields()?;
        let spec = CredentialSpec {
            config: fields.text("config")?,
            file: fields.text("file")?,
            registry: fields.text("registry")?,
        };
        fields.finish()?;
        Ok(spec)
    })?;
    Ok(())
}

fn network_keys(from: &mut Fields, to: &mut Service, context: &mut Context<'_>) -> Read<()> {
    to.dns = from.read("dns", Item::one_or_many)?;
    to.dns_search = from.read("dns_search", Item::one_or_many)?;
    to.extra_hosts = from.read("extra_hosts", process::extra_hosts)?;
    to.networks = from.read("networks", |item| {
        if item.value.is_array() {
            return Ok(item.texts()?.into_iter().map(|name| (name, None)).collect());
        }
        item.entries()?.into_iter().map(|(name, item)| Ok((name, network(item)?))).collect()
    })?;
    to.ports = from.read("ports", |item| {
        let mut ports = Vec::new();
        for item in item.items()? {
            ports.extend(mounts::ports(item, context)?);
        }
        Ok(ports)
    })?;
    to.expose = from.read("expose", Item::texts)?;
    to.links = from.read("links", Item::texts)?;
    to.external_links = from.read("external_links", Item::texts)?;
    to.mac_address = from.text("mac_address")?;
    to.network_mode = from.text("network_mode")?;
    to.domainname = from.text("domainname")?;
    Ok(())
}

/// Keys about the host and its kernel.
fn host_keys(from: &mut Fields, to: &mut Service) -> Read<()> {
    to.cap_add = from.read("cap_add", Item::texts)?;
    to.cap_drop = from.read("cap_drop", Item::texts)?;
    to.cgroup_parent = from.text("cgroup_parent")?;
    to.cgroupns_mode = from.text("cgroupns_mode")?;
    to.container_name = from.text("container_name")?;
    to.devices = from.read("devices", |it| it.items()?.into_iter().map(device).collect())?;
    to.ipc = from.text("ipc")?;
    to.isolation = from.text("isolation")?;
    to.pid = from.text("pid")?;
    to.privileged = from.truth("privileged")?;
    to.profiles = from.read("profiles", Item::texts)?;
    to.restart = from.text("restart")?;
    to.security_opt = from.read("security_opt", Item::texts)?;
    to.shm_size = from.text("shm_size")?;
    to.sysctls = from.read("sysctls", Item::labels)?;
    to.userns_mode = from.text("userns_mode")?;
    Ok(())
}

/// `SOURCE[:TARGET][:PERMISSIONS]`, or a mapping with these keys.
fn device(item: Item) -> Read<String> {
    if !item.value.is_object() {
        return item.text();
    }
    let mut fields = item.fields()?;
    let keys = ["source", "target", "permissions"];
    let parts = keys.into_iter().map(|key| fields.text(key)).collect::<Read<Vec<_>>>()?;
    fields.finish()?;
    Ok(parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(":"))
}

fn network(item: Item) -> Read<Option<ServiceNetwork>> {
    if item.value.is_null() {
        return Ok(None);
    }
    let mut fields = item.fields()?;
    let network = ServiceNetwork {
        aliases: fields.read("aliases", Item::texts)?,
        driver_opts: fields.read("driver_opts", Item::labels)?,
        ipv4_address: fields.text("ipv4_address")?,
        ipv6_address: fields.text("ipv6_address")?,
    };
    fields.finish()?;
    Ok(Some(network))
}

fn depends_on(item: Item) -> Read<std::collections::BTreeMap<String, Dependency>> {
    if item.value.is_array() {
        let names = item.texts()?.into_iter();
        return Ok(names.map(|name| (name, Dependency::default())).collect());
    }
    let dependency = |item: Item| {
        let mut fields = item.fields()?;
        let dependency = Dependency {
            condition: fields.text("condition")?,
            required: fields.maybe("required", Item::truth)?,
            restart: fields.maybe("restart", Item::truth)?,
        };
        fields.finish()?;
        Ok(dependency)
    };
    item.entries()?.into_iter().map(|(name, item)| Ok((name, dependency(item)?))).collect()
}
