//! The usage of a stack, and the check against its quota.
//!
//! Only growth is refused. So a stack beyond its quota can always be scaled down and removed.

use std::collections::BTreeSet;

use ipnetwork::IpNetwork;
use swarm_proto::records::spec_len;
use swarm_types::spec::Annotations;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::quota::StackQuota;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{Cluster, Network, Object, ObjectId, Refusal};

use crate::index::Tables;
use crate::{Event, Snapshot};

impl Snapshot {
    /// Checks the stacks of the `events` that lead to `after` against their quota.
    ///
    /// # Errors
    ///
    /// [`Refusal::Invalid`] with the resource, and the command that raises its limit.
    pub fn check_quota(&self, after: &Self, events: &[Event]) -> Result<(), Refusal> {
        check(self.tables(), after.tables(), events)
    }
}

pub(crate) fn check(before: &Tables, after: &Tables, events: &[Event]) -> Result<(), Refusal> {
    let Some(cluster) = &after.cluster else { return Ok(()) };
    let stacks: BTreeSet<&str> =
        events.iter().filter_map(Event::after).map(Object::stack).collect();
    for stack in stacks.into_iter().filter(|stack| !stack.is_empty()) {
        let [old, new] = [before, after].map(|tables| usage(tables, cluster, stack).amounts());
        let limits = cluster.spec.stack_quota.amounts().into_iter();
        for (((name, limit), (_, old)), (_, new)) in limits.zip(old).zip(new) {
            if new > limit.max(old) {
                return Err(Refusal::Invalid(format!(
                    "quota exceeded: stack {stack} would use {name}={new}, and may use {limit}; an \
                     admin can raise that with `swarm update --stack-quota {name}={new}`"
                )));
            }
        }
    }
    Ok(())
}

fn usage(tables: &Tables, cluster: &Cluster, stack: &str) -> StackQuota {
    let is_own = |it: &Annotations| it.stack() == stack;
    let services =
        Vec::from_iter(tables.services.values().filter(|it| is_own(&it.spec.annotations)));
    let networks =
        Vec::from_iter(tables.networks.values().filter(|it| is_own(&it.spec.annotations)));
    let secrets = tables.secrets.values().filter(|it| is_own(&it.spec.annotations));
    let configs = tables.configs.values().filter(|it| is_own(&it.spec.annotations));
    let files =
        secrets.map(|it| ObjectId::Secret(it.id)).chain(configs.map(|it| ObjectId::Config(it.id)));
    let files = Vec::from_iter(files.map(|id| file_bytes(tables, id)));
    // An automatic rollback may restore the previous spec, and no quota refuses that.
    let of_services = |amount: &dyn Fn(&ServiceSpec) -> u64| {
        sum(services.iter().map(|it| amount(&it.spec).max(it.previous_in_use().map_or(0, amount))))
    };
    let task_bytes = of_services(&|spec| {
        let files = sum(spec.task.payloads().map(|id| file_bytes(tables, id)));
        (files + spec_len(spec) as u64).saturating_mul(tasks(spec).max(1))
    });
    let pools = sum(cluster.ipv4_pools().into_iter().map(|pool| size(pool.into())));
    let pooled =
        sum(networks.iter().map(|it| addresses(cluster, it, |subnet| pooled(cluster, subnet))));
    StackQuota {
        services: services.len() as u64,
        tasks: of_services(&tasks),
        volumes: of_services(&volumes),
        files: files.len() as u64,
        megabytes: sum(files.into_iter().chain([task_bytes])).div_ceil(1 << 20),
        networks: networks.len() as u64,
        addresses: sum(networks.iter().map(|it| addresses(cluster, it, size))),
        pool_percent: pooled.saturating_mul(100).checked_div(pools).unwrap_or(0),
    }
}

fn sum(amounts: impl Iterator<Item = u64>) -> u64 {
    amounts.fold(0, u64::saturating_add)
}

fn tasks(spec: &ServiceSpec) -> u64 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            max_concurrent.max(total_completions)
        }
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    }
}

fn volumes(spec: &ServiceSpec) -> u64 {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let is_per_slot = |it: &Mount| it.source.is_empty() || it.source.contains("{{");
    let volumes = mounts.filter(|it| it.kind == MountKind::Volume);
    sum(volumes.map(|it| if is_per_slot(it) { tasks(spec).max(1) } else { 1 }))
}

/// The bytes of a secret or config, with its labels.
fn file_bytes(tables: &Tables, file: ObjectId) -> u64 {
    let found = match file {
        ObjectId::Secret(id) => {
            tables.secrets.get(&id).map(|it| (&it.spec.annotations, it.spec.data.expose().len()))
        }
        ObjectId::Config(id) => {
            tables.configs.get(&id).map(|it| (&it.spec.annotations, it.spec.data.len()))
        }
        _ => None,
    };
    let Some((annotations, data)) = found else { return 0 };
    annotations.labels.iter().fold(data, |bytes, (key, value)| bytes + key.len() + value.len())
        as u64
}

/// Counts the subnets of the spec by `count`. A network without an IPv4 subnet gets one from the pools.
fn addresses(cluster: &Cluster, network: &Network, count: impl Fn(IpNetwork) -> u64) -> u64 {
    let subnets = || network.spec.subnets().iter().map(|config| config.subnet);
    let allocated =
        subnets().all(|it| it.is_ipv6()).then(|| 1 << 32_u8.saturating_sub(cluster.subnet_size));
    sum(subnets().map(count).chain(allocated))
}

fn size(subnet: IpNetwork) -> u64 {
    let bits: u8 = if subnet.is_ipv4() { 32 } else { 64 };
    2_u64.saturating_pow(bits.saturating_sub(subnet.prefix()).into())
}

/// The addresses that a subnet takes from the pools. A small subnet blocks a whole one of the usual size.
fn pooled(cluster: &Cluster, subnet: IpNetwork) -> u64 {
    let IpNetwork::V4(wanted) = subnet else { return 0 };
    let blocked = size(subnet).max(1 << 32_u8.saturating_sub(cluster.subnet_size));
    let pools = cluster.ipv4_pools().into_iter().filter(|pool| pool.overlaps(wanted));
    sum(pools.map(|pool| size(pool.into()).min(blocked)))
}
