//! The usage of a stack, and the check against its quota. The stacks of a granted pattern share one quota.
//!
//! Only growth is refused. So a stack beyond its quota can always be scaled down and removed.
//!
//! A pattern matches any number of stacks, so a quota for each of them would be no limit.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use ipnetwork::IpNetwork;
use swarm_proto::records::spec_len;
use swarm_types::archive::unpacked_bytes;
use swarm_types::object::node::{NodeDescription, NodeState};
use swarm_types::spec::Annotations;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::node::Availability;
use swarm_types::spec::quota::StackQuota;
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::Reservations;
use swarm_types::volume_names::{SLOT, anonymous_name};
use swarm_types::{
    Cluster, Network, Object, ObjectId, Refusal, Role, Service, StackPattern, Task, TaskState,
};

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

/// The stacks that share one quota.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope<'a> {
    Stack(&'a str),
    /// A deployer can create any number of these stacks.
    Pattern(StackPattern<'a>),
}

impl Scope<'_> {
    fn contains(self, stack: &str) -> bool {
        match self {
            Self::Stack(name) => name == stack,
            Self::Pattern(pattern) => pattern.matches(stack),
        }
    }
}

impl fmt::Display for Scope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stack(name) => write!(f, "stack {name}"),
            Self::Pattern(pattern) => write!(f, "the stacks {pattern} together"),
        }
    }
}

/// The patterns come from the state and not from the caller. Otherwise a container of a matching stack could
/// exceed their limits through its own socket.
pub(crate) fn check(before: &Tables, after: &Tables, events: &[Event]) -> Result<(), Refusal> {
    let Some(cluster) = &after.cluster else { return Ok(()) };
    let stacks = events.iter().filter_map(Event::after).map(Object::stack);
    let stacks = BTreeSet::from_iter(stacks.filter(|stack| !stack.is_empty()));
    let deployers = after.users.values().filter(|it| it.rights.role == Role::Deployer);
    let patterns = deployers.flat_map(|it| it.rights.stacks.patterns());
    let patterns = BTreeSet::from_iter(patterns.filter(|it| stacks.iter().any(|s| it.matches(s))));
    let mut scopes =
        patterns.into_iter().map(Scope::Pattern).chain(stacks.iter().map(|it| Scope::Stack(it)));
    scopes.try_for_each(|scope| check_scope(before, after, cluster, scope))
}

fn check_scope(
    before: &Tables,
    after: &Tables,
    cluster: &Cluster,
    scope: Scope<'_>,
) -> Result<(), Refusal> {
    let limits = cluster.spec.stack_quota.amounts();
    // Stopping tasks raise `old`, which would admit larger specs. So the second pass counts only specs.
    for counts_tasks in [true, false] {
        let new = usage(after, cluster, scope, counts_tasks).amounts();
        if new.iter().zip(limits).all(|((_, new), (_, limit))| *new <= limit) {
            break;
        }
        let old = usage(before, cluster, scope, counts_tasks).amounts();
        let mut needed = Vec::new();
        let mut allowed = Vec::new();
        for (((name, limit), (_, old)), (_, new)) in limits.into_iter().zip(old).zip(new) {
            if new > limit.max(old) {
                needed.push(format!("{name}={new}"));
                allowed.push(limit.to_string());
            }
        }
        if !needed.is_empty() {
            let needed = needed.join(",");
            let allowed = allowed.join(" and ");
            return Err(Refusal::Invalid(format!(
                "quota exceeded: {scope} would use {needed}, and may use {allowed}; an admin can \
                 raise that with `swarm update --stack-quota {needed}`"
            )));
        }
    }
    Ok(())
}

fn usage(tables: &Tables, cluster: &Cluster, scope: Scope<'_>, counts_tasks: bool) -> StackQuota {
    let is_own = |it: &Annotations| scope.contains(it.stack());
    let services =
        Vec::from_iter(tables.services.values().filter(|it| is_own(&it.spec.annotations)));
    let networks =
        Vec::from_iter(tables.networks.values().filter(|it| is_own(&it.spec.annotations)));
    let secrets = tables.secrets.values().filter(|it| is_own(&it.spec.annotations));
    let configs = tables.configs.values().filter(|it| is_own(&it.spec.annotations));
    let files =
        secrets.map(|it| ObjectId::Secret(it.id)).chain(configs.map(|it| ObjectId::Config(it.id)));
    let files = Vec::from_iter(files.map(|id| file_bytes(tables, id)));
    let specs = possible_specs(tables, scope, &services);
    let of_services = |amount: &dyn Fn(&ServiceSpec) -> u64| {
        sum(specs.values().filter_map(|specs| specs.iter().map(|it| amount(it)).max()))
    };
    // A volume outlives its mount. Names are looked up only if their number is small.
    let mut volumes = of_services(&mounts);
    if volumes <= cluster.spec.stack_quota.volumes {
        let stored = tables.volumes.values().filter(|it| scope.contains(&it.stack)).count() as u64;
        volumes = volumes.max(stored + of_services(&|spec| new_volumes(tables, spec)));
    }
    let task_bytes = of_services(&|spec| {
        let files = sum(spec.task.payloads().map(|id| mounted_bytes(tables, id)));
        (files + spec_len(spec) as u64).saturating_mul(tasks(spec).max(1))
    });
    let pools = sum(cluster.ipv4_pools().into_iter().map(|pool| size(pool.into())));
    let pooled =
        sum(networks.iter().map(|it| addresses(cluster, it, |subnet| pooled(cluster, subnet))));
    let placed = if counts_tasks { placed_tasks(tables, scope) } else { Vec::new() };
    // A long grace period keeps a task on its node after a scale-down, and after the removal of its service.
    let stopping = placed.iter().filter(|task| task.desired == TaskState::Remove).count() as u64;
    StackQuota {
        services: specs.len() as u64,
        tasks: of_services(&tasks).saturating_add(stopping),
        volumes,
        files: files.len() as u64,
        megabytes: sum(files.into_iter().chain([task_bytes])).div_ceil(1 << 20),
        networks: networks.len() as u64,
        addresses: sum(networks.iter().map(|it| addresses(cluster, it, size))),
        pool_percent: pooled.saturating_mul(100).checked_div(pools).unwrap_or(0),
        cpu_percent: reserved_percent(
            tables,
            &specs,
            &placed,
            |it| it.nano_cpus,
            |it| it.nano_cpus,
        ),
        memory_percent: reserved_percent(
            tables,
            &specs,
            &placed,
            |it| it.memory_bytes,
            |it| it.memory_bytes,
        ),
        stop_seconds: specs.values().flatten().map(|it| stop_seconds(it)).max().unwrap_or(0),
        routes: of_services(&|spec| spec.annotations.fields.routes.len() as u64),
    }
}

/// A service is charged for what its specs request or what its tasks still hold, whichever is more.
fn reserved_percent(
    tables: &Tables,
    specs: &BTreeMap<&str, Vec<Cow<'_, ServiceSpec>>>,
    placed: &[Arc<Task>],
    reserved: fn(&Reservations) -> i64,
    capacity: fn(&NodeDescription) -> i64,
) -> u64 {
    let unsigned = |amount: i64| u64::try_from(amount).unwrap_or(0);
    let active = tables.nodes.values().filter(|it| {
        it.spec.availability == Availability::Active && it.status.state != NodeState::Down
    });
    let nodes = Vec::from_iter(active.map(|it| unsigned(capacity(&it.description))));
    let mut by_service = BTreeMap::<&str, u64>::new();
    for task in placed {
        let held = by_service.entry(task.template.service_annotations.name.as_str()).or_default();
        *held = held.saturating_add(unsigned(reserved(&task.spec().resources.reservations)));
    }
    for spec in specs.values().flatten() {
        let at_once = match spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
            ServiceMode::Global | ServiceMode::GlobalJob => nodes.len() as u64,
        };
        let wanted = unsigned(reserved(&spec.task.resources.reservations)).saturating_mul(at_once);
        let most = by_service.entry(spec.annotations.name.as_str()).or_default();
        *most = wanted.max(*most);
    }
    sum(by_service.into_values())
        .saturating_mul(100)
        .checked_div(sum(nodes.into_iter()))
        .unwrap_or(0)
}

fn stop_seconds(spec: &ServiceSpec) -> u64 {
    let container = spec.task.container();
    container.map_or(0, |it| it.shutdown_delay.saturating_add(it.stop_grace_period).as_secs())
}

/// The specs of each service by name: the present one, and those that an automatic rollback may restore.
fn possible_specs<'t>(
    tables: &'t Tables,
    scope: Scope<'_>,
    services: &[&'t Arc<Service>],
) -> BTreeMap<&'t str, Vec<Cow<'t, ServiceSpec>>> {
    let mut all = BTreeMap::<&str, Vec<Cow<'_, ServiceSpec>>>::new();
    for service in services {
        let specs = [&service.spec].into_iter().chain(service.previous_in_use());
        all.insert(&service.spec.annotations.name, specs.map(Cow::Borrowed).collect());
    }
    let running = tables.deployments.values();
    let running = running.filter(|it| it.status.state.is_active() && scope.contains(it.stack()));
    for before in running.flat_map(|it| &it.services).filter_map(|it| it.before.as_ref()) {
        let specs = all.entry(&before.annotations.name).or_default();
        // The rollback keeps a number of replicas that was set by hand.
        let scaled = specs.first().map(|it| ServiceSpec { mode: it.mode, ..before.clone() });
        specs.extend(scaled.map(Cow::Owned).into_iter().chain([Cow::Borrowed(before)]));
    }
    all
}

/// The number of volumes that the tasks of a deployer's spec will add to the state.
fn new_volumes(tables: &Tables, spec: &ServiceSpec) -> u64 {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let names = mounts.filter(|it| it.kind == MountKind::Volume).flat_map(|mount| {
        (1..=slots(spec, mount)).map(move |slot| match mount.source.as_str() {
            "" => anonymous_name(&spec.annotations.name, slot, &mount.target),
            source => source.replace(SLOT, &slot.to_string()),
        })
    });
    names.filter(|name| tables.volume_by_name(name).is_none()).count() as u64
}

/// The assigned, non-terminal tasks of a stack. Tasks of removed services are included.
fn placed_tasks(tables: &Tables, scope: Scope<'_>) -> Vec<Arc<Task>> {
    let own = tables
        .templates
        .into_iter()
        .filter(|(_, it)| scope.contains(it.template.service_annotations.stack()));
    let services = BTreeSet::from_iter(own.map(|((service, _), _)| *service));
    let tasks =
        services.into_iter().flat_map(|it| tables.tasks.at_rows(tables.in_slots(it, 0, u64::MAX)));
    tasks.filter(|task| task.may_run()).cloned().collect()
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

fn mounts(spec: &ServiceSpec) -> u64 {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    sum(mounts.filter(|it| it.kind == MountKind::Volume).map(|it| slots(spec, it)))
}

/// The number of volumes that a mount stands for.
fn slots(spec: &ServiceSpec, mount: &Mount) -> u64 {
    if mount.source.is_empty() || mount.source.contains("{{") { tasks(spec).max(1) } else { 1 }
}

/// The bytes that a secret or config takes for each task.
fn mounted_bytes(tables: &Tables, file: ObjectId) -> u64 {
    if let ObjectId::Secret(id) = file
        && let Some(secret) = tables.secrets.get(&id).filter(|it| it.spec.is_archive())
    {
        return unpacked_bytes(secret.spec.data.expose()) as u64;
    }
    file_bytes(tables, file)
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
