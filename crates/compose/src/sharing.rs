//! Resolves the keys by which a service shares something with another one: `network_mode`, `pid`, `ipc`
//! and `volumes_from`.
//!
//! Afterwards each mode names a service of the file, and `volumes_from` has become mounts. Services that
//! mount the same volume run on one node, so the managers need no further rule for it.

use std::mem::take;

use swarm_types::notice::{Notice, Notices};
use swarm_types::spec::sidecar::{SERVICE_MODE, SHAREABLE, service_of};
use swarm_types::volume_names::anonymous_name;

use crate::Dialect;
use crate::error::Path;
use crate::fields::Read;
use crate::model::{Config, Service, ServiceVolume, Volume};

const CONTAINER_MODE: &str = "container:";

/// Rewrites the services, and returns warnings.
pub(crate) fn resolve(config: &mut Config, stack: &str, dialect: Dialect) -> Read<Notices> {
    let keys: Vec<String> = config.services.keys().cloned().collect();
    let mut warnings = Notices::default();
    for key in &keys {
        resolve_modes(config, key)?;
        warnings.extend(drop_resolver_options(config, key));
        inherit_volumes(config, &mut vec![key.clone()], &mut warnings)?;
    }
    keys.iter().try_for_each(|key| check_cycle(config, key))?;
    declare_shared_volumes(config, stack, dialect)?;
    Ok(warnings)
}

/// Whether a mode names another service or container.
pub(crate) fn names_other(mode: &str) -> bool {
    mode.starts_with(SERVICE_MODE) || mode.starts_with(CONTAINER_MODE)
}

fn modes(service: &Service) -> [(&'static str, &String); 3] {
    [("network_mode", &service.network_mode), ("pid", &service.pid), ("ipc", &service.ipc)]
}

/// The key of the service that `service:NAME`, `container:NAME` or `NAME` means.
fn find(config: &Config, reference: &str, path: &Path) -> Read<String> {
    let Some(name) = reference.strip_prefix(CONTAINER_MODE) else {
        let key = reference.strip_prefix(SERVICE_MODE).unwrap_or(reference);
        let missing =
            || path.fault(format!("there is no service {key:?}, or its profile is not enabled"));
        return config.services.contains_key(key).then(|| key.to_owned()).ok_or_else(missing);
    };
    let named =
        config.services.iter().find(|(_, it)| !name.is_empty() && it.container_name == name);
    named.map(|(key, _)| key.clone()).ok_or_else(|| {
        path.fault(format!(
            "no service of this file has the container_name {name:?}; define both services in one file"
        ))
    })
}

fn resolve_modes(config: &mut Config, key: &str) -> Read<()> {
    let Some(service) = config.services.get(key) else { return Ok(()) };
    let mut primary: Option<String> = None;
    for (field, mode) in modes(service).into_iter().filter(|(_, mode)| names_other(mode)) {
        let path = Path::of(&["services", key, field]);
        let found = find(config, mode, &path)?;
        if let Some(first) = primary.as_ref().filter(|first| **first != found) {
            let reason =
                format!("a service can join only one other service, and this one joins {first}");
            return Err(path.fault(reason));
        }
        primary = Some(found);
    }
    let joins_ipc = names_other(&service.ipc);
    let Some(primary) = primary else { return Ok(()) };
    if let Some(it) = config.services.get_mut(key) {
        let all = [&mut it.network_mode, &mut it.pid, &mut it.ipc].into_iter();
        all.filter(|mode| names_other(mode))
            .for_each(|mode| *mode = format!("{SERVICE_MODE}{primary}"));
    }
    if let Some(it) = config.services.get_mut(&primary).filter(|it| joins_ipc && it.ipc.is_empty())
    {
        SHAREABLE.clone_into(&mut it.ipc);
    }
    Ok(())
}

/// Docker starts a container with these keys in another one's network, and they have no effect there.
fn drop_resolver_options(config: &mut Config, key: &str) -> Notices {
    let service = config.services.get_mut(key).filter(|it| names_other(&it.network_mode));
    let Some(it) = service else { return Notices::default() };
    let options = [("dns_search", take(&mut it.dns_search)), ("dns_opt", take(&mut it.dns_opt))];
    let set = options.into_iter().filter(|(_, values)| !values.is_empty());
    let mode = &it.network_mode;
    set.map(|(field, _)| {
        Notice::about(key, |key| {
            format!("services.{key}.{field} is ignored: the service uses the resolv.conf of {mode}")
        })
    })
    .collect()
}

fn check_cycle(config: &Config, key: &str) -> Read<()> {
    let joined = |key: &str| {
        let modes = modes(config.services.get(key)?);
        modes.into_iter().find_map(|(field, mode)| Some((field, service_of(mode)?)))
    };
    let Some(first) = joined(key) else { return Ok(()) };
    let chain = std::iter::successors(Some(first), |(_, next)| joined(next));
    if chain.take(config.services.len()).any(|(_, next)| next == key) {
        Err(Path::of(&["services", key, first.0]).fault("the services join each other"))
    } else {
        Ok(())
    }
}

/// Gives the last service of `chain` the mounts that its `volumes_from` names. Its own mounts win, and so do
/// later entries. The other services of `chain` wait for its mounts.
fn inherit_volumes(
    config: &mut Config,
    chain: &mut Vec<String>,
    warnings: &mut Notices,
) -> Read<()> {
    let key = chain.last().cloned().unwrap_or_default();
    let entries = config.services.get_mut(&key).map(|it| take(&mut it.volumes_from));
    let path = Path::of(&["services", &key, "volumes_from"]);
    for entry in entries.unwrap_or_default().iter().rev() {
        let read_only = entry.ends_with(":ro");
        let reference = entry.strip_suffix(":ro").or_else(|| entry.strip_suffix(":rw"));
        let source = find(config, reference.unwrap_or(entry), &path)?;
        if chain.contains(&source) {
            return Err(path.fault("the services take their volumes from each other"));
        }
        chain.push(source.clone());
        inherit_volumes(config, chain, warnings)?;
        chain.pop();
        mark_anonymous_volumes(config, &source, &path)?;
        let Some(owner) = config.services.get(&source) else { continue };
        let mounts =
            Vec::from_iter(owner.volumes.iter().filter(|it| it.r#type != "tmpfs").cloned());
        // The folders are those of the nodes on which the other service may run.
        let has_binds = mounts.iter().any(|it| it.r#type == "bind");
        let constraints =
            if has_binds { owner.deploy.placement.constraints.clone() } else { Vec::new() };
        if mounts.is_empty() {
            return Err(path.fault(format!(
                "service {source} has no volumes in this file; list the VOLUME paths of its image there"
            )));
        }
        warnings.push(Notice::about(&key, |key| format!(
            "services.{key}.volumes_from: only the volumes that the file lists for {source} are shared; \
             list each VOLUME of its image there"
        )));
        let Some(service) = config.services.get_mut(&key) else { continue };
        service.deploy.placement.constraints.extend(constraints);
        for mount in mounts {
            if !is_mounted(service, &mount.target) {
                service
                    .volumes
                    .push(ServiceVolume { read_only: read_only || mount.read_only, ..mount });
            }
        }
    }
    Ok(())
}

fn is_mounted(service: &Service, target: &str) -> bool {
    let tmpfs = service.tmpfs.iter().filter_map(|it| it.split(':').next());
    let mut targets = service.volumes.iter().map(|it| it.target.as_str()).chain(tmpfs);
    targets.any(|it| it.trim_end_matches('/') == target.trim_end_matches('/'))
}

/// Key of a shared anonymous volume among the volumes. A file cannot have this key.
fn shared_key(service: &str, target: &str) -> String {
    format!(":{service}:{target}")
}

/// Gives the anonymous volumes of a service keys, so that another service can mount them.
fn mark_anonymous_volumes(config: &mut Config, key: &str, path: &Path) -> Read<()> {
    let Some(service) = config.services.get_mut(key) else { return Ok(()) };
    let has_replicas = service.deploy.replicas.is_some_and(|count| count > 1);
    let is_anonymous = |it: &&mut ServiceVolume| it.r#type == "volume" && it.source.is_empty();
    for mount in service.volumes.iter_mut().filter(is_anonymous) {
        let target = &mount.target;
        if has_replicas {
            return Err(path.fault(format!(
                "each replica of {key} has its own volume at {target}; give that volume a name"
            )));
        }
        mount.source = shared_key(key, target);
    }
    Ok(())
}

/// Declares each shared anonymous volume with the name that it has under Compose's rules, so that
/// `volumes_from` never moves data. Under those rules the owner's spec stays as it is.
fn declare_shared_volumes(config: &mut Config, stack: &str, dialect: Dialect) -> Read<()> {
    for (key, service) in &mut config.services {
        let is_replicated = matches!(service.deploy.mode.as_str(), "" | "replicated");
        for mount in &mut service.volumes {
            if mount.source != shared_key(key, &mount.target) {
                continue;
            }
            let name = anonymous_name(&format!("{stack}_{key}"), 1, &mount.target);
            config.volumes.insert(mount.source.clone(), Volume { name, ..Volume::default() });
            if dialect == Dialect::Stack {
                continue;
            }
            if !is_replicated {
                return Err(Path::of(&["services", key, "volumes"]).fault(format!(
                    "each task has its own volume at {}; give that volume a name for volumes_from",
                    mount.target
                )));
            }
            mount.source.clear();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
