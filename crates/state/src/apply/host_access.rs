//! Prevents a deployer's service from gaining host access through a service that it is attached to.
//!
//! A sidecar reaches the files, processes or ports of its primary. The gate refuses a deployer that attaches to a
//! service with host access. This check refuses the other order, and two such requests that race.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::host_access::service_host_access;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::sidecar::service_of;
use swarm_types::{Object, ObjectId, Refusal, Service};

use super::{Txn, invalid};
use crate::attributes::possible_primaries;
use crate::claims::{Claim, NameOf};

impl Txn {
    /// [`Service::deployer`] after an update. Scaling, a restart and a new login leave it unchanged.
    pub(super) fn deployer_after(&self, old: &Service, new: &ServiceSpec) -> String {
        let program = |spec: &ServiceSpec| {
            Some(ContainerSpec { pull: Default::default(), ..spec.task.container()?.clone() })
        };
        let deployer = self.deployer.as_ref().filter(|_| program(&old.spec) != program(new));
        deployer.unwrap_or(&old.deployer).clone()
    }

    /// Checks the result of a group, whose events begin at `first`.
    pub(super) fn check_host_access(&self, first: usize) -> Result<(), Refusal> {
        let mut checked = BTreeSet::new();
        for event in self.events.iter().skip(first) {
            let Some(Object::Service(new)) = event.after() else { continue };
            let (old, had_deployer) = match event.before() {
                Some(Object::Service(old)) => (Some(&old.spec), !old.deployer.is_empty()),
                _ => (None, false),
            };
            if old.is_none_or(|old| old.annotations.stack() != new.spec.annotations.stack()) {
                self.need_no_foreign_sidecar(new)?;
            }
            let joins = old.and_then(joined) != joined(&new.spec);
            let access = service_host_access(&new.spec);
            if !access.is_empty() {
                let known = old.map(service_host_access).unwrap_or_default();
                if joins || access.iter().any(|it| !known.contains(it)) {
                    self.need_no_deployer(new, old.filter(|_| known.is_empty()))?;
                }
            } else if !checked.contains(&new.id)
                && (joins && joined(&new.spec).is_some()
                    || !had_deployer && !new.deployer.is_empty())
            {
                for other in self.family(new) {
                    checked.insert(other.id);
                    self.need_no_deployer(other, None)?;
                }
            }
        }
        Ok(())
    }

    /// A sidecar outlives its primary, and would join the next service with that name.
    fn need_no_foreign_sidecar(&self, primary: &Service) -> Result<(), Refusal> {
        let is_foreign = |it: &&Service| {
            !it.deployer.is_empty()
                && it.spec.annotations.stack() != primary.spec.annotations.stack()
        };
        let Some(sidecar) = self.tables.possible_sidecars(name(primary)).find(is_foreign) else {
            return Ok(());
        };
        invalid(format!(
            "a sidecar of another stack would join service {}: service {} (by {}); choose another name, \
             or remove that service",
            name(primary),
            name(sidecar),
            sidecar.deployer
        ))
    }

    /// Refuses a service with host access that a deployer's service reaches. `confined` is its last spec, if
    /// that had no host access.
    fn need_no_deployer(
        &self,
        service: &Service,
        confined: Option<&ServiceSpec>,
    ) -> Result<(), Refusal> {
        let spec = &service.spec;
        let all = service_host_access(spec);
        let Some(access) = all.first() else { return Ok(()) };
        let family = self.family(service);
        self.need_no_pruned_sidecar(&family)?;
        let joins_pid = spec.task.container().is_some_and(|it| service_of(&it.pid).is_some());
        // An admin that names a primary or a volume knows its users. Shared processes give them the host anyway.
        let is_chosen = |it: &Service| !joins_pid && spec.task.is_sidecar_of(name(it));
        let is_kept = |mount: &Mount| {
            let has = |spec: &ServiceSpec| volumes(spec).any(|it| it.source == mount.source);
            confined.is_some_and(has) && has(spec)
        };
        let users = volumes(spec).flat_map(|it| self.tables.services_mounting(&it.source));
        let related =
            BTreeMap::from_iter(users.chain(family.iter().copied()).map(|it| (it.id, it)));
        let mut attached = Vec::new();
        for other in related.into_values() {
            let has_all = |own: Vec<_>| all.iter().all(|it| own.contains(it));
            if other.deployer.is_empty()
                || other.id == service.id
                || has_all(service_host_access(&other.spec))
            {
                continue;
            }
            let how = if family.iter().any(|it| it.id == other.id) && !is_chosen(other) {
                "shares its namespaces, now or after a rollback".to_owned()
            } else if let Some(it) = volumes(&other.spec).find(|it| !it.read_only && is_kept(it)) {
                format!("writes to its volume {}", it.source)
            } else {
                continue;
            };
            attached.push((name(other), format!("{} (by {}) {how}", name(other), other.deployer)));
        }
        attached.sort();
        let (names, reasons): (Vec<_>, Vec<_>) = attached.into_iter().unzip();
        if names.is_empty() {
            return Ok(());
        }
        invalid(format!(
            "a deployer would get the host access of service {} ({}): service {}; run `swarm service rm {}`, \
             and let an admin create what is still needed",
            name(service),
            access.setting,
            reasons.join(", and service "),
            names.join(" ")
        ))
    }

    /// The rollback of a running deployment creates its pruned services again. The deployment in this group
    /// is exempt, because its rollback also revokes the host access.
    fn need_no_pruned_sidecar(&self, family: &[&Service]) -> Result<(), Refusal> {
        let all = self.tables.deployments.into_iter().map(|(_, deployment)| deployment);
        let running =
            all.filter(|it| it.status.state.is_active() && it.meta.spec_version != self.index);
        for entry in running.flat_map(|it| &it.services) {
            let pruned = entry
                .before
                .as_ref()
                .filter(|_| entry.spec.is_none() && !entry.deployer.is_empty());
            if pruned.is_some_and(|spec| family.iter().any(|it| spec.task.is_sidecar_of(name(it))))
            {
                return invalid(format!(
                    "a deployer would get host access: a rollback can restore the sidecar {} (by {}); wait \
                     until the deployment of its stack has ended",
                    entry.name, entry.deployer
                ));
            }
        }
        Ok(())
    }

    fn service_named(&self, name: &str) -> Option<&Service> {
        match self.tables.claims.get(&Claim::name(NameOf::Service, name))? {
            ObjectId::Service(id) => self.tables.services.get(id).map(AsRef::as_ref),
            _ => None,
        }
    }

    /// The services that share namespaces with `service`, also through others, and that service.
    fn family<'t>(&'t self, service: &'t Service) -> Vec<&'t Service> {
        let mut members = vec![service];
        let mut visited = 0;
        while let Some(&member) = members.get(visited) {
            visited += 1;
            let primaries = possible_primaries(member).filter_map(|it| self.service_named(it));
            for other in primaries.chain(self.tables.possible_sidecars(name(member))) {
                if members.iter().all(|it| it.id != other.id) {
                    members.push(other);
                }
            }
        }
        members
    }
}

fn name(service: &Service) -> &str {
    &service.spec.annotations.name
}

/// The namespace modes of a sidecar.
fn joined(spec: &ServiceSpec) -> Option<[&String; 3]> {
    spec.task.primary()?;
    spec.task.container().map(|it| [&it.network_mode, &it.pid, &it.ipc])
}

fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.task.container().into_iter().flat_map(|it| &it.mounts);
    mounts.filter(|it| it.kind == MountKind::Volume && !it.source.is_empty())
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::task::TaskRuntime;
    use swarm_types::{Change, IdSource, Origin};

    use super::*;
    use crate::{Snapshot, State};

    /// Applies a step such as `dora spy pid=app`: the caller, the service, and all of its settings.
    #[expect(clippy::disallowed_methods, reason = "tests make ids, apply does not")]
    fn write(state: &Snapshot, step: &str) -> Result<Snapshot, Refusal> {
        let words = Vec::from_iter(step.split(' '));
        let mut spec = ServiceSpec::default();
        let mut container = ContainerSpec::default();
        for word in &words[2..] {
            match word.split_once('=') {
                Some(("pid", name)) => container.pid = format!("service:{name}"),
                Some(("ipc", name)) => container.ipc = format!("service:{name}"),
                Some(("net", name)) => container.network_mode = format!("service:{name}"),
                Some(("cap", name)) => container.capability_add.push(format!("CAP_{name}")),
                Some(("stack", name)) => spec.annotations.fields.stack = name.to_owned(),
                Some(("env", value)) => container.env.push(value.to_owned()),
                Some((_, name)) => container.mounts.push(Mount {
                    kind: MountKind::Volume,
                    source: name.to_owned(),
                    ..Mount::default()
                }),
                None => container.privileged = true,
            }
        }
        words[1].clone_into(&mut spec.annotations.name);
        spec.task.runtime = TaskRuntime::Container(Box::new(container));
        let change = match state.service_by_name(words[1]) {
            Some(old) => Change::UpdateService(old.id, Box::new(spec)),
            None => Change::CreateService(Box::new(Service::new(IdSource::system().draw(), spec))),
        };
        let caller = words[0].to_owned();
        let is_deployer = words[0] == "dora";
        let origin = Origin { caller, is_deployer, ..Origin::default() };
        state.after(&[Change::Origin(Box::new(origin)), change])
    }

    #[test]
    fn host_access_is_refused_only_beside_a_service_that_a_deployer_wrote() {
        for (steps, is_refused) in [
            ("root app, dora spy pid=app, root app host", true),
            ("root app, dora spy ipc=app, root app host", true),
            ("root app, dora spy net=app, root app host", true),
            ("root app volume=v, dora spy volume=v, root app volume=v host", true),
            ("dora spy pid=app, root app host", true),
            ("root app host, dora spy pid=app", true),
            ("root app, root mid pid=app, dora spy pid=mid, root app host", true),
            ("root app, dora spy pid=app, root debug pid=app host", true),
            ("dora spy, root debug pid=spy host", true),
            ("root app, dora spy pid=app, dora spy, root app host", true),
            ("root app, dora spy pid=app, root spy pid=app env=a, root app host", true),
            ("root app, root spy pid=app, dora spy pid=app env=a, root app host", true),
            ("root app, root spy pid=app, dora spy pid=app, root app host", false),
            ("root app host, root mid, dora spy pid=mid, root mid pid=app", true),
            ("root app host, dora spy, root spy pid=app", true),
            ("root app, dora spy pid=app, root spy pid=app cap=NET_ADMIN, root app host", true),
            ("dora spy pid=app, root app stack=bank", true),
            ("dora spy pid=app, dora spy, root app stack=bank", true),
            ("root App, dora spy pid=aPP, root debug pid=app host", true),
            ("root app, dora spy, root app host", false),
            ("dora spy, root vpn net=spy host", false),
            ("dora spy volume=v, root backup volume=v host", false),
        ] {
            let (earlier, last) = steps.rsplit_once(", ").unwrap();
            let start = State::new().snapshot();
            let state = earlier.split(", ").fold(start, |state, it| write(&state, it).unwrap());

            let refusal = write(&state, last).err();

            let names_spy = refusal.map(|it| it.to_string().contains("spy (by dora)"));
            assert_eq!(names_spy, is_refused.then_some(true), "{steps}");
        }
    }
}
