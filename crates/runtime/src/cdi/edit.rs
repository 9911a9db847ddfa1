//! Adds CDI devices to the OCI specification of a container.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;

use oci_spec::runtime::{
    Linux, LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType, Mount, Process, Spec,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_types::cdi::{CdiDevice, DeviceRequest};
use swarm_types::fault::HostFault;

use super::Catalog;
use super::file::{self, Edits, Node};
use crate::{ContainerConfig, Error};

/// Annotation with the [`Added`] of a container, as JSON.
const ADDED: &str = "io.swarm.cdi";

/// The devices of a container, and the entries of its specification that came with them.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Added {
    /// `VENDOR/CLASS=NAME`
    names: Vec<String>,
    nodes: Vec<LinuxDevice>,
    rules: Vec<LinuxDeviceCgroup>,
    mounts: Vec<Mount>,
}

/// Chooses the devices for the requests of a new container, and adds their edits.
pub(crate) fn add_devices(
    spec: &mut Spec,
    config: &ContainerConfig,
    dirs: &[PathBuf],
) -> Result<(), Error> {
    if config.device_requests.is_empty() {
        return Ok(());
    }
    add(spec, &config.device_requests, config.assigned_devices.as_deref(), dirs)
}

/// Replaces the edits of a container that starts again with those in the current CDI files. A reboot changes
/// the numbers of devices, and an upgrade of the driver the paths of its libraries. Returns false for a
/// container without CDI devices.
pub(crate) fn renew_devices(spec: &mut Spec, dirs: &[PathBuf]) -> Result<bool, Error> {
    let Some(text) = spec.annotations().as_ref().and_then(|all| all.get(ADDED)) else {
        return Ok(false);
    };
    let added: Added = serde_json::from_str(text).map_err(bad)?;
    spec.mounts_mut().get_or_insert_default().retain(|it| !added.mounts.contains(it));
    let linux = spec.linux_mut().get_or_insert_default();
    linux.devices_mut().get_or_insert_default().retain(|it| !added.nodes.contains(it));
    rules(linux).retain(|it| !added.rules.contains(it));
    add(spec, &[DeviceRequest::named(added.names)], None, dirs).map(|()| true)
}

fn add(
    spec: &mut Spec,
    requests: &[DeviceRequest],
    assigned: Option<&[String]>,
    dirs: &[PathBuf],
) -> Result<(), Error> {
    let catalog = Catalog::read(dirs);
    let is_own = |kind: &str, name: &str| {
        assigned.is_none_or(|assigned| assigned.contains(&format!("{kind}={name}")))
    };
    let mut devices: Vec<&CdiDevice> = Vec::new();
    for request in requests {
        let chosen = request.choose(&catalog.found.devices, is_own);
        devices.extend(chosen.map_err(|why| missing(&why, dirs, &catalog.found.warnings))?);
    }
    let edits = catalog.edits(&devices);
    let names = devices.into_iter().map(CdiDevice::full_name).collect();
    let mut added = Added { names, ..Added::default() };
    for edits in &edits {
        let process = spec.process_mut().get_or_insert_default();
        edit_process(process, edits);
        let uid = process.user().uid();
        let gid = process.user().gid();
        for node in &edits.device_nodes {
            add_node(spec.linux_mut().get_or_insert_default(), node, uid, gid, &mut added)?;
        }
        for mount in &edits.mounts {
            added.mounts.extend(add_mount(spec.mounts_mut().get_or_insert_default(), mount));
        }
    }
    spec.set_hooks(Some(serde_json::from_value(hooks(&edits)).map_err(bad)?));
    let added = serde_json::to_string(&added).map_err(bad)?;
    spec.annotations_mut().get_or_insert_default().insert(ADDED.to_owned(), added);
    Ok(())
}

fn edit_process(process: &mut Process, edits: &Edits) {
    let env = process.env_mut().get_or_insert_default();
    for pair in &edits.env {
        match env.iter_mut().find(|known| known.split('=').next() == pair.split('=').next()) {
            Some(known) => known.clone_from(pair),
            // The end of the list belongs to `set_added_env`.
            None => env.insert(0, pair.clone()),
        }
    }
    let groups = process.user_mut().additional_gids_mut().get_or_insert_default();
    // The specification says to ignore group 0.
    for gid in edits.additional_gids.iter().filter(|gid| **gid != 0) {
        if !groups.contains(gid) {
            groups.push(*gid);
        }
    }
}

fn rules(linux: &mut Linux) -> &mut Vec<LinuxDeviceCgroup> {
    linux.resources_mut().get_or_insert_default().devices_mut().get_or_insert_default()
}

/// `uid` and `gid` are the user and group of the container's process.
fn add_node(
    linux: &mut Linux,
    node: &Node,
    uid: u32,
    gid: u32,
    added: &mut Added,
) -> Result<(), Error> {
    let mut device = resolve(node)?;
    device.set_uid(Some(node.uid.unwrap_or(uid))).set_gid(Some(node.gid.unwrap_or(gid)));
    if device.typ() != LinuxDeviceType::P && node.permissions != "none" {
        let access = if node.permissions.is_empty() { "rwm" } else { node.permissions.as_str() };
        let mut rule = LinuxDeviceCgroup::from(&device);
        rule.set_access(Some(access.to_owned()));
        if !rules(linux).contains(&rule) {
            rules(linux).push(rule.clone());
            added.rules.push(rule);
        }
    }
    let nodes = linux.devices_mut().get_or_insert_default();
    nodes.retain(|known| known.path() != device.path());
    nodes.push(device.clone());
    added.nodes.push(device);
    Ok(())
}

/// Takes the type, the numbers and the mode from the host, unless the file has the first two.
fn resolve(node: &Node) -> Result<LinuxDevice, Error> {
    let mut device = LinuxDevice::default();
    device.set_path(node.path.clone()).set_file_mode(node.file_mode.map(|mode| mode & 0o7777));
    let written = match node.kind.as_str() {
        "" => None,
        "b" => Some(LinuxDeviceType::B),
        "p" => Some(LinuxDeviceType::P),
        _ => Some(LinuxDeviceType::C),
    };
    if let Some(kind) = written.filter(|kind| node.major != 0 || *kind == LinuxDeviceType::P) {
        device.set_typ(kind).set_major(node.major).set_minor(node.minor);
        return Ok(device);
    }
    let failed = |why: &dyn std::fmt::Display| {
        let path = node.source().display();
        bad(format!("cannot use {path} of a CDI device: {why}; load its driver, or renew the file"))
    };
    let metadata = std::fs::metadata(node.source()).map_err(|why| failed(&why))?;
    let kind = match metadata.file_type() {
        kind if kind.is_char_device() => LinuxDeviceType::C,
        kind if kind.is_block_device() => LinuxDeviceType::B,
        kind if kind.is_fifo() => LinuxDeviceType::P,
        _ => return Err(failed(&"it is not a device")),
    };
    if written.is_some_and(|written| written != kind) {
        return Err(failed(&"it has another type"));
    }
    device.set_typ(kind).set_file_mode(Some(node.file_mode.unwrap_or(metadata.mode()) & 0o7777));
    device.set_major(i64::from(rustix::fs::major(metadata.rdev())));
    device.set_minor(i64::from(rustix::fs::minor(metadata.rdev())));
    Ok(device)
}

/// Keeps the order of the list: outer paths first, and `/dev` last. A mount that the container has at
/// the same path stays.
fn add_mount(mounts: &mut Vec<Mount>, wanted: &file::Mount) -> Option<Mount> {
    let target = &wanted.container_path;
    if mounts.iter().any(|it| it.destination() == target) {
        return None;
    }
    let is_bind = wanted.options.iter().any(|it| it == "bind" || it == "rbind");
    let mut mount = Mount::default();
    mount.set_destination(target.clone()).set_source(Some(wanted.host_path.clone()));
    mount.set_typ(if is_bind { Some("bind".to_owned()) } else { wanted.kind.clone() });
    mount.set_options(Some(wanted.options.clone()));
    let comes_later = |it: &Mount| {
        let other = it.destination();
        other.starts_with(target) || other.starts_with("/dev") && !target.starts_with("/dev")
    };
    let index = mounts.iter().position(comes_later).unwrap_or(mounts.len());
    mounts.insert(index, mount.clone());
    Some(mount)
}

/// The part `hooks` of the specification. A hook that several devices have runs once.
fn hooks(edits: &[&Edits]) -> Value {
    let mut stages = std::collections::BTreeMap::<&str, Vec<Value>>::new();
    for it in edits.iter().flat_map(|edits| &edits.hooks) {
        let path = it.path.to_string_lossy();
        let hook = json!({ "path": path, "args": it.args, "env": it.env, "timeout": it.timeout });
        let stage = stages.entry(it.stage.as_str()).or_default();
        if !stage.contains(&hook) {
            stage.push(hook);
        }
    }
    json!(stages)
}

fn missing(why: &dyn std::fmt::Display, dirs: &[PathBuf], warnings: &[HostFault]) -> Error {
    let dirs: Vec<String> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    let advice = match warnings {
        [] => "the vendor's tool writes them, such as `nvidia-ctk cdi generate`".to_owned(),
        warnings => Vec::from_iter(warnings.iter().map(ToString::to_string)).join("; "),
    };
    bad(format!("{why}, by the CDI files in {}; {advice}", dirs.join(" and ")))
}

fn bad(why: impl std::fmt::Display) -> Error {
    Error::BadConfig { field: "device_requests", why: why.to_string() }
}
