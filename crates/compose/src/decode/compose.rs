//! Keys of services that only Compose has. Most stand for a key below `deploy`, which wins.

use swarm_types::text::grammar;

use crate::fields::{Fields, Item, Read};
use crate::model::{Bytes, Service};

/// Default period of `cpu_quota`, in microseconds.
const CPU_PERIOD: f64 = 100_000.0;

pub(super) fn keys(from: &mut Fields, to: &mut Service) -> Read<()> {
    to.dns_opt = from.read("dns_opt", Item::one_or_many)?;
    to.gpus = from.read("gpus", super::deploy::device_requests)?;
    to.runtime = from.text("runtime")?;
    to.group_add = from.read("group_add", Item::texts)?;
    to.memswap_limit = from.maybe("memswap_limit", |item| match item.value.as_i64() {
        Some(bytes) => Ok(bytes),
        None if item.value == "-1" => Ok(-1),
        None => item.parse(grammar::bytes),
    })?;
    to.pull_policy = from.read("pull_policy", pull_policy)?;
    limits(from, to)?;
    if let Some(count) = from.maybe("scale", Item::number)? {
        to.deploy.replicas.get_or_insert(count);
    }
    to.deploy.placement.constraints.extend(from.read("platform", platform)?);
    Ok(())
}

fn pull_policy(item: Item) -> Read<String> {
    const POLICIES: [&str; 8] =
        ["always", "missing", "if_not_present", "never", "build", "daily", "weekly", "refresh"];
    item.parse(|text| {
        if POLICIES.contains(&text) || text.starts_with("every_") {
            Ok(text.to_owned())
        } else {
            Err(format!("one of {}, every_DURATION", POLICIES.join(", ")).into())
        }
    })
}

fn limits(from: &mut Fields, to: &mut Service) -> Read<()> {
    let cpus = from.text("cpus")?;
    let quota = from.maybe("cpu_quota", Item::fraction)?;
    let period = from.maybe("cpu_period", Item::fraction)?.unwrap_or(CPU_PERIOD);
    let quota = quota.filter(|quota| *quota > 0.0 && period > 0.0);
    let cpus = match quota {
        Some(quota) if cpus.is_empty() => format!("{:.3}", quota / period),
        _ => cpus,
    };
    let memory = from.read("mem_limit", bytes)?;
    let reserved = from.read("mem_reservation", bytes)?;
    let pids: i64 = from.read("pids_limit", Item::number)?;
    // -1 means unlimited.
    let pids = pids.max(0);
    if !cpus.is_empty() || memory.0 > 0 || pids > 0 {
        let limits = to.deploy.resources.limits.get_or_insert_default();
        set(&mut limits.cpus, cpus);
        set(&mut limits.memory, memory);
        set(&mut limits.pids, pids);
    }
    if reserved.0 > 0 {
        set(&mut to.deploy.resources.reservations.get_or_insert_default().memory, reserved);
    }
    Ok(())
}

fn set<T: Default + PartialEq>(field: &mut T, value: T) {
    if *field == T::default() {
        *field = value;
    }
}

fn bytes(item: Item) -> Read<Bytes> {
    item.parse(grammar::bytes).map(Bytes)
}

/// Placement constraints for the platform `OS[/ARCHITECTURE[/VARIANT]]`. Nodes name architectures
/// as `uname` does.
fn platform(item: Item) -> Read<Vec<String>> {
    let text = item.text()?.to_lowercase();
    let (os, architecture) = text.split_once('/').unwrap_or((&text, ""));
    let architecture = match architecture {
        "amd64" => "x86_64",
        "arm64" | "arm64/v8" => "aarch64",
        "arm/v6" => "armv6l",
        "arm" | "arm/v7" => "armv7l",
        "386" => "i686",
        other => other,
    };
    let constraints = [("os", os), ("arch", architecture)].into_iter();
    let constraints = constraints.filter(|(_, value)| !value.is_empty());
    Ok(constraints.map(|(key, value)| format!("node.platform.{key}=={value}")).collect())
}
