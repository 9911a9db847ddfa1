//! Compares a deployed network with the files. A deploy changes its labels, and refuses any other change.
//!
//! The files may spell out what the managers have chosen for the network, such as its subnet.

use std::collections::BTreeSet;

use swarm_types::object::deployment::{DeployAction, PlannedObject};
use swarm_types::spec::network::{ENCRYPTED, IpamConfig, NetworkSpec};
use swarm_types::{Change, Network};

use super::DeployError;
use super::refusal::DeployConflict;

/// Refuses files that ask for settings which the network doesn't have.
pub(super) fn check_settings(present: &Network, wanted: &NetworkSpec) -> Result<(), DeployError> {
    // Admission refuses a config network and other IPAM drivers.
    let NetworkSpec {
        annotations,
        driver,
        ipv6,
        internal,
        attachable,
        ingress,
        ipam: _,
        config_from: _,
    } = wanted;
    let spec = &present.spec;
    let mut settings = Vec::new();
    for (key, old, new) in [
        ("internal", spec.internal, *internal),
        ("attachable", spec.attachable, *attachable),
        ("enable_ipv6", spec.ipv6, *ipv6),
        ("ingress", spec.ingress, *ingress),
    ] {
        settings.extend((old != new).then(|| format!("{key} {old} -> {new}")));
    }
    if driver.name != spec.driver.name {
        settings.push(format!("driver {} -> {}", spec.driver.name, driver.name));
    }
    for key in BTreeSet::from_iter(spec.driver.options.keys().chain(driver.options.keys())) {
        if !keeps_option(present, key, driver.options.get(key)) {
            settings.push(format!("driver_opts.{key}"));
        }
    }
    if !keeps_subnets(present, wanted.subnets()) {
        settings.push("ipam.config".to_owned());
    }
    if settings.is_empty() {
        return Ok(());
    }
    let reason = DeployConflict::NetworkSettings { settings: settings.join(", ") };
    Err(DeployError::conflict(format!("network {}", annotations.name), reason))
}

/// `wanted` is `None` if the files have dropped the option.
fn keeps_option(present: &Network, key: &str, wanted: Option<&String>) -> bool {
    let Some(wanted) = wanted else { return false };
    let mut values = [&present.spec.driver.options, &present.driver_options]
        .into_iter()
        .filter_map(|options| options.get(key));
    values.any(|value| value == wanted || key == ENCRYPTED)
}

fn keeps_subnets(present: &Network, wanted: &[IpamConfig]) -> bool {
    let declared = present.spec.subnets();
    let is_allocated = |config: &IpamConfig| {
        present.ipam.iter().any(|allocated| {
            // A gateway that an earlier file has named is not the default.
            let is_named = declared.iter().any(|it| it.gateway == allocated.gateway);
            let default = if is_named { None } else { allocated.gateway };
            *allocated == IpamConfig { gateway: config.gateway.or(default), ..config.clone() }
        })
    };
    let drops_subnet = declared.iter().any(|old| wanted.iter().all(|it| it.subnet != old.subnet));
    !drops_subnet && wanted.iter().all(|config| declared.contains(config) || is_allocated(config))
}

/// The change that gives the network the labels of the files, and its line in the plan.
pub(super) fn relabel(present: &Network, wanted: &NetworkSpec) -> Option<(Change, PlannedObject)> {
    let old = &present.spec.annotations;
    let mut new = wanted.annotations.clone();
    // Managers set this label too, as on a network that a user has created by hand.
    if old.fields.outlives_stack {
        new.outlive_stack();
    }
    let mut keys = BTreeSet::from_iter(old.labels.keys().chain(new.labels.keys()).cloned());
    keys.retain(|key| old.labels.get(key) != new.labels.get(key));
    if keys.is_empty() {
        return None;
    }
    let object = PlannedObject {
        changed_labels: keys.into_iter().collect(),
        ..PlannedObject::new("network", &new.name, DeployAction::Update)
    };
    Some((Change::SetNetworkLabels(present.id, new), object))
}
