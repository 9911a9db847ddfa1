//! Which objects a deployer may use and change.
//!
//! An object is a deployer's if it belongs to one of its stacks, and is not reserved. Data is reserved
//! if a service with host access uses it, because new content would run with this access. A volume is
//! also reserved if any other service mounts it that the deployer may not change. Specs that a rollback
//! can restore count too. A sidecar and its primary are only a deployer's together. An object that
//! records the source of a fork is only a deployer's together with that source, also after the fork is gone.

use std::collections::BTreeSet;

use swarm_state::{Referrer, Snapshot};
use swarm_types::host_access::service_host_access;
use swarm_types::names::{has_better_claim, has_stack_prefix};
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_names::{
    PLACEHOLDER, SLOT, derived_prefix, folder_volume_prefix, original, overlap,
};
use swarm_types::{Object, ObjectId, Principal, Role, Volume, VolumeId};

use crate::denied::{ADMIN, Grant};
use crate::{Caller, Denied};

/// Whether the caller is a deployer of the stack. Objects without a stack have no deployer.
pub(crate) fn deploys(caller: &Caller, stack: &str) -> bool {
    caller.rights.role >= Role::Deployer
        && !stack.is_empty()
        && caller.rights.stacks.contains(stack)
}

/// Refuses `object` unless the caller is a deployer of its stack.
pub(crate) fn check_stack(caller: &Caller, object: &str, stack: &str) -> Result<(), Denied> {
    match stack {
        _ if deploys(caller, stack) => Ok(()),
        "" => Err(caller.deny(format!("change or use {object} outside of its stacks"), ADMIN)),
        _ => {
            Err(caller
                .deny(format!("change or use {object} of stack {stack}"), Grant::Stack(stack)))
        }
    }
}

/// Like [`check_stack`], for a stored object. No grant covers one without a stack, so its refusal says
/// what to use instead.
pub(crate) fn check_owner(
    caller: &Caller,
    kind: &str,
    name: &str,
    stack: &str,
) -> Result<(), Denied> {
    let object = format!("{kind} {name}");
    let advice = match (kind, stack) {
        ("secret" | "config", "") => {
            "create another one with --label com.docker.stack.namespace=STACK, and let an admin \
             make the deploy that switches to it"
        }
        ("volume", "") => {
            "use a volume that a service of the stack has created, or ask an admin to deploy files \
             that declare this one with `name:` instead of `external: true`"
        }
        ("service", "") => "deploy it as part of a stack, or ask an admin",
        _ => return check_stack(caller, &object, stack),
    };
    Err(caller.deny(format!("change or use {object} outside of its stacks"), Grant::Advice(advice)))
}

/// Refuses an object of a fork unless the caller is a deployer of its source, whose data and passwords it has.
/// `fork_source` is empty for other objects.
pub(crate) fn check_source(caller: &Caller, fork_source: &str) -> Result<(), Denied> {
    if fork_source.is_empty() { Ok(()) } else { check_stack(caller, "a fork", fork_source) }
}

/// The fork source for what has no record of its own, such as a problem: that of the stack's objects, or once
/// they are gone, that of its last deployment. Empty for an ordinary stack.
pub(crate) fn fork_source_of_stack<'s>(state: &'s Snapshot, stack: &str) -> &'s str {
    match state.fork_of(stack) {
        Some(fork) => &fork.source,
        None => state.deployments_of(stack).last().map_or("", |it| it.fork_source()),
    }
}

/// The volume with this name, or the one whose copy has it.
pub(crate) fn tracked_volume<'s>(state: &'s Snapshot, name: &str) -> Option<&'s Volume> {
    let volume = state.volume_by_name(name).or_else(|| state.volume_by_name(original(name)?));
    volume.map(AsRef::as_ref)
}

/// The stack of [`tracked_volume`]. Empty if managers track none.
pub(crate) fn stack_of_volume<'s>(state: &'s Snapshot, name: &str) -> &'s str {
    tracked_volume(state, name).map_or("", |it| &it.stack)
}

/// Copies outlive their volume, and another stack may then take its name. The mark of an upload names no
/// volume yet.
fn is_copy_of_former_volume(state: &Snapshot, name: &str) -> bool {
    let Some(volume) = original(name).and_then(|it| state.volume_by_name(it)) else { return false };
    let mut marks = state.nodes().filter_map(|node| node.volume(name)?.mark);
    state.volume_by_name(name).is_none()
        && marks.any(|it| ![volume.id, VolumeId::MIN].contains(&it.volume))
}

/// The objects of one deployer in one state.
pub(crate) struct Ownership<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) state: &'a Snapshot,
    /// Present and restorable specs with host access.
    with_host_access: Vec<&'a ServiceSpec>,
    /// Those of other stacks, and those with data that is not the deployer's.
    locked: Vec<&'a ServiceSpec>,
}

impl<'a> Ownership<'a> {
    pub(crate) fn new(caller: &'a Caller, state: &'a Snapshot) -> Self {
        let specs = state.referrers().filter_map(Referrer::spec);
        let (with_host_access, others): (Vec<_>, Vec<_>) =
            specs.partition(|spec| !service_host_access(spec).is_empty());
        let (mut open, locked): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|spec| deploys(caller, spec.annotations.stack()));
        let mut own = Self { caller, state, with_host_access, locked };
        // A locked service reserves its volumes, which can lock further services.
        loop {
            let locked = open.extract_if(.., |spec| own.check_present_data(spec).is_err());
            let locked: Vec<_> = locked.collect();
            if locked.is_empty() {
                return own;
            }
            own.locked.extend(locked);
        }
    }

    /// Checks the name of a new object of `stack`.
    pub(crate) fn check_name(&self, kind: &str, name: &str, stack: &str) -> Result<(), Denied> {
        if !has_stack_prefix(name, stack) {
            let advice = format!("use a name that begins with {stack}_");
            return Err(self.caller.deny(format!("create {kind} {name}"), Grant::Advice(&advice)));
        }
        // The names of stack `shop_admin` begin with `shop_` too.
        let stacks =
            self.with_host_access.iter().chain(&self.locked).map(|it| it.annotations.stack());
        let longer = stacks.filter(|other| has_better_claim(name, other, stack));
        for other in BTreeSet::from_iter(longer) {
            check_stack(self.caller, &format!("the name {name}"), other)?;
        }
        Ok(())
    }

    /// Checks the volumes, secrets and configs of a stored spec.
    pub(crate) fn check_present_data(&self, spec: &ServiceSpec) -> Result<(), Denied> {
        self.check_data(self.state, Some(spec), spec)
    }

    /// Checks the volumes, secrets and configs of a spec. `state` has the latter two.
    pub(crate) fn check_data(
        &self,
        state: &Snapshot,
        old: Option<&ServiceSpec>,
        new: &ServiceSpec,
    ) -> Result<(), Denied> {
        check_source(self.caller, new.annotations.fork_source())?;
        self.check_namespaces(new)?;
        for source in new.task.volume_sources() {
            let is_new = old.is_none_or(|old| old.task.volume_sources().all(|it| it != source));
            self.check_mount(source, new.annotations.stack(), is_new)?;
        }
        for volume in self.state.volumes_with_prefix(&derived_prefix(&new.annotations.name)) {
            self.check_volume_data(volume.name())?;
        }
        let by_id = new.task.payloads().filter_map(|id| match id {
            ObjectId::Secret(id) => state.secret(&id).cloned().map(Object::Secret),
            ObjectId::Config(id) => state.config(&id).cloned().map(Object::Config),
            _ => None,
        });
        // A rotation gives the service the object that has the name.
        let container = new.task.container().into_iter();
        let secrets = container.clone().flat_map(|it| &it.secrets).map(|it| it.name.as_str());
        // The login of a fork's route is an admin's. Its tasks don't get that secret.
        let is_fork = new.annotations.fields.fork.is_some();
        let route_secrets = if is_fork { Vec::new() } else { Vec::from_iter(new.route_secrets()) };
        let secrets = secrets.chain(route_secrets);
        let secrets =
            secrets.filter_map(|it| state.secret_by_name(it).cloned().map(Object::Secret));
        let configs = container.flat_map(|it| &it.configs);
        let configs =
            configs.filter_map(|it| state.config_by_name(&it.name).cloned().map(Object::Config));
        by_id.chain(secrets).chain(configs).try_for_each(|payload| self.check_payload(&payload))
    }

    /// Refuses a spec unless the deployer also owns its primary and its sidecars. Services that share
    /// namespaces can reach each other's network, processes and files.
    fn check_namespaces(&self, spec: &ServiceSpec) -> Result<(), Denied> {
        let is_joined = |other: &&&ServiceSpec| {
            spec.task.is_sidecar_of(&other.annotations.name)
                || other.task.is_sidecar_of(&spec.annotations.name)
        };
        let on_host =
            self.with_host_access.iter().find(is_joined).map(|it| (it, "has host access"));
        let locked = || self.locked.iter().find(is_joined).map(|it| (it, "is not the deployer's"));
        let Some((other, why)) = on_host.or_else(locked) else { return Ok(()) };
        let action = format!(
            "change or enter service {}: it shares namespaces with service {}, which {why}, now or \
             after a rollback",
            spec.annotations.name, other.annotations.name
        );
        Err(self.caller.deny(action, ADMIN))
    }

    /// Checks a secret or config that a spec names, or that a write changes.
    pub(crate) fn check_payload(&self, payload: &Object) -> Result<(), Denied> {
        let id = payload.id();
        let annotations = payload.annotations();
        let object = format!("{} {}", id.kind(), annotations.name);
        check_owner(self.caller, id.kind(), &annotations.name, payload.stack())?;
        check_source(self.caller, annotations.fork_source())?;
        if let Some(user) =
            self.with_host_access.iter().find(|it| names_payload(it, id, annotations))
        {
            return Err(self.reserved(&object, user, "has host access"));
        }
        // A container has no grants, and keeps the routes that an admin has written.
        if matches!(self.caller.principal, Principal::User(_)) {
            for (service, route) in self.state.routes() {
                let is_granted = self.caller.rights.has_hostname(&route.host);
                if !is_granted && is_route_secret(&service.spec, id, annotations) {
                    let host = route.host.as_str();
                    let action = format!("change or use {object}, which protects {host}");
                    return Err(self.caller.deny(action, Grant::Hostnames(host)));
                }
            }
        }
        let backup = self.state.cluster().and_then(|it| it.spec.backup.as_ref());
        if matches!(id, ObjectId::Secret(_))
            && backup.is_some_and(|it| annotations.had_name(&it.secret))
        {
            return Err(self.caller.deny(
                format!("change or use {object}, which gives access to the backups"),
                ADMIN,
            ));
        }
        Ok(())
    }

    /// Checks the source of a mount in a service of `stack`. `is_new`: the service did not have it before.
    pub(crate) fn check_mount(
        &self,
        source: &str,
        stack: &str,
        is_new: bool,
    ) -> Result<(), Denied> {
        self.check_unreserved(source)?;
        let prefix = source.split(PLACEHOLDER).next().unwrap_or_default().trim_end();
        // The old copies of a host folder outlive its volume, and its volume may have passed to another stack.
        if prefix.starts_with(&folder_volume_prefix(stack)) && self.state.fork_of(stack).is_none()
            || tracked_volume(self.state, source).is_some_and(|it| it.folder.is_some())
        {
            return Err(self
                .caller
                .deny(format!("use volume {source}, which is a host folder"), ADMIN));
        }
        for volume in self.state.volumes_with_prefix(prefix).filter(|it| overlap(source, it.name()))
        {
            check_owner(self.caller, "volume", volume.name(), &volume.stack)?;
            check_source(self.caller, volume.annotations.fork_source())?;
            // Only admins can read the original, because its service has host access.
            if volume.annotations.fields.fork.is_some()
                && volume.name().starts_with(&folder_volume_prefix(&volume.stack))
            {
                let action = format!("use volume {}, a copy of a host folder", volume.name());
                return Err(self.caller.deny(action, ADMIN));
            }
        }
        if is_new && self.state.volume_by_name(source).is_none() {
            self.check_name("volume", source, stack)?;
        }
        if is_new && source.replace(SLOT, "").contains(PLACEHOLDER) {
            let advice = format!("use only the placeholder {SLOT}");
            return Err(self.caller.deny(format!("use volume {source}"), Grant::Advice(&advice)));
        }
        for node in self.state.nodes() {
            let first = node.volumes.partition_point(|it| it.name.as_str() < prefix);
            let copies = node.volumes[first..].iter().take_while(|it| it.name.starts_with(prefix));
            let mut copies = copies.filter(|it| overlap(source, &it.name));
            let is_unknown = |name| is_new && self.state.volume_by_name(name).is_none();
            if let Some(copy) = copies.find(|it| it.is_unmanaged || is_unknown(&it.name)) {
                let name = &copy.name;
                let host = &node.description.hostname;
                let why = if copy.is_unmanaged { "has options" } else { "belongs to no stack" };
                return Err(self
                    .caller
                    .deny(format!("use volume {name}, which {why} on {host}"), ADMIN));
            }
        }
        Ok(())
    }

    /// Checks a volume, or a copy of it, whose data the caller reads, replaces or removes. Managers must
    /// track the volume.
    pub(crate) fn check_volume_data(&self, name: &str) -> Result<(), Denied> {
        let stack = stack_of_volume(self.state, name);
        check_owner(self.caller, "volume", name, stack)?;
        if let Some(volume) = tracked_volume(self.state, name) {
            check_source(self.caller, volume.annotations.fork_source())?;
        }
        if is_copy_of_former_volume(self.state, name) {
            let action = format!("use volume {name}, which is a copy of a removed volume");
            return Err(self.caller.deny(action, ADMIN));
        }
        self.check_mount(name, stack, false)
    }

    fn check_unreserved(&self, source: &str) -> Result<(), Denied> {
        // Copies of a volume, and anonymous volumes of a service.
        let is_below = |name: &str| overlap(&(derived_prefix(name) + PLACEHOLDER), source);
        let mounts = |spec: &&&ServiceSpec| {
            let mut named = spec.task.volume_sources();
            is_below(&spec.annotations.name) || named.any(|it| overlap(it, source) || is_below(it))
        };
        for (specs, why) in
            [(&self.with_host_access, "has host access"), (&self.locked, "is for admins")]
        {
            if let Some(user) = specs.iter().find(mounts) {
                return Err(self.reserved(&format!("volume {source}"), user, why));
            }
        }
        Ok(())
    }

    fn reserved(&self, object: &str, user: &ServiceSpec, why: &str) -> Denied {
        let service = &user.annotations.name;
        let action = format!(
            "change or use {object}: service {service}, or a version that a rollback can restore, \
             uses it and {why}"
        );
        self.caller.deny(action, ADMIN)
    }
}

/// Whether a present or restorable spec with host access has this secret or config.
pub(crate) fn is_needed_with_host_access(state: &Snapshot, payload: ObjectId) -> bool {
    state.referrers().filter_map(Referrer::spec).any(|spec| {
        spec.task.payloads().any(|it| it == payload) && !service_host_access(spec).is_empty()
    })
}

/// Whether this is a version of a secret with the service's certificate, key or users.
fn is_route_secret(spec: &ServiceSpec, id: ObjectId, annotations: &Annotations) -> bool {
    let name = annotations.version_of().unwrap_or(&annotations.name);
    let names = [name, annotations.name.as_str()];
    matches!(id, ObjectId::Secret(_))
        && spec.route_secrets().any(|it| names.iter().any(|name| it.eq_ignore_ascii_case(name)))
}

/// Whether the service gets this secret or config, now or after a rotation.
fn names_payload(spec: &ServiceSpec, id: ObjectId, annotations: &Annotations) -> bool {
    let task = &spec.task;
    let has_name = task.container().is_some_and(|container| match id {
        ObjectId::Secret(_) => container.secrets.iter().any(|it| annotations.had_name(&it.name)),
        _ => container.configs.iter().any(|it| annotations.had_name(&it.name)),
    });
    has_name || task.payloads().any(|it| it == id) || is_route_secret(spec, id, annotations)
}
