//! Finds the physical devices behind the names of one kind.
//!
//! NVIDIA's tool lists each GPU by its index and by its UUID, and all GPUs as `all`. The format does
//! not say so. Names with the same device nodes mean one device, and a name whose nodes include those
//! of several devices is a group. A name that only adds nodes to one other, as a MIG instance does to its
//! GPU, is a device of its own.

use std::collections::BTreeSet;

use swarm_types::cdi::{ALL, CdiDevice};

use super::file::Edits;

/// The identity of a device. CDI names with equal footprints are the same device.
type Footprint = BTreeSet<String>;

/// Describes the devices of a kind. Numbers come first and in their order, so they become the main names.
pub(super) fn describe(kind: &str, devices: &[(&str, &Edits)]) -> Vec<CdiDevice> {
    let mut all: Vec<(&str, Footprint)> =
        devices.iter().map(|(name, edits)| (*name, footprint(name, edits))).collect();
    all.sort_by_key(|(name, _)| (name.parse::<u32>().unwrap_or(u32::MAX), name.len(), *name));
    let singles = || all.iter().filter(|(name, _)| *name != ALL);
    let is_group = |own: &Footprint| {
        let parts = singles().map(|it| &it.1).filter(|other| *other != own && other.is_subset(own));
        parts.collect::<BTreeSet<_>>().len() > 1
    };
    let mut units: Vec<&(&str, Footprint)> = Vec::new();
    for device in singles() {
        if !is_group(&device.1) && units.iter().all(|unit| unit.1 != device.1) {
            units.push(device);
        }
    }
    let described = all.iter().map(|(name, own)| {
        let is_several = is_group(own);
        let is_part = |part: &Footprint| part == own || is_several && part.is_subset(own);
        let parts = units.iter().filter(|unit| *name == ALL || is_part(&unit.1));
        let mut units: Vec<String> = parts.map(|unit| unit.0.to_owned()).collect();
        // Under WSL, `all` is the only name.
        if units.is_empty() {
            units.push((*name).to_owned());
        }
        CdiDevice { kind: kind.to_owned(), name: (*name).to_owned(), units }
    });
    described.collect()
}

/// The device nodes; for a device without any, its mounts and variables; else its name.
fn footprint(name: &str, edits: &Edits) -> Footprint {
    let nodes = edits.device_nodes.iter().map(|it| {
        format!("{} {} {}:{}", it.path.display(), it.source().display(), it.major, it.minor)
    });
    let mounts = edits.mounts.iter().map(|it| it.host_path.display().to_string());
    let choices: [Footprint; 2] =
        [nodes.collect(), mounts.chain(edits.env.iter().cloned()).collect()];
    choices.into_iter().find(|it| !it.is_empty()).unwrap_or_else(|| [name.to_owned()].into())
}
