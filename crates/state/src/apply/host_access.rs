//! Refuses a write after which a deployer's service reaches a service with host access.
//!
//! The gate refuses a deployer that attaches to such a service, or mounts its volumes. This check refuses the other
//! order, and two such requests that race.

use std::collections::BTreeSet;

use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::sidecar::service_of;
use swarm_types::{Object, Refusal, Service, ServiceId};

use super::{Txn, invalid};
use crate::host_access::{Exposed, name, settings, volumes};

impl Txn {
    /// [`Service::deployer`] after an update. Scaling, a restart and a new login leave it unchanged.
    pub(super) fn deployer_after(&self, old: &Service, new: &ServiceSpec) -> String {
        let program = |spec: &ServiceSpec| {
            Some(ContainerSpec { pull: Default::default(), ..spec.task.container()?.clone() })
        };
        if let Some(deployer) = &self.deployer
            && program(&old.spec) != program(new)
        {
            return deployer.clone();
        }
        old.deployer.clone()
    }

    /// Checks the result of a group, whose events begin at `first`.
    pub(super) fn check_host_access(&self, first: usize) -> Result<(), Refusal> {
        let mut checked = BTreeSet::new();
        for event in self.events.iter().skip(first) {
            let Some(Object::Service(new)) = event.after() else { continue };
            let old: Option<&Service> = match event.before() {
                Some(Object::Service(old)) => Some(old),
                _ => None,
            };
            self.check_service_access(old, new, &mut checked)?;
        }
        Ok(())
    }

    /// Checks one write of a service. `checked` are the services whose families this group has checked.
    fn check_service_access(
        &self,
        old: Option<&Service>,
        new: &Service,
        checked: &mut BTreeSet<ServiceId>,
    ) -> Result<(), Refusal> {
        let old_spec = old.map(|old| &old.spec);
        // The service is new in its stack.
        if old_spec.is_none_or(|old| old.annotations.stack() != new.spec.annotations.stack()) {
            self.need_no_foreign_sidecar(new)?;
        }
        let is_known =
            |mount: &Mount| old_spec.is_some_and(|old| volumes(old).any(|known| known == mount));
        let added = Vec::from_iter(volumes(&new.spec).filter(|mount| !is_known(mount)));
        // An admin adds volumes to a deployer's service. The gate has a better message for a deployer's
        // own request.
        if !new.deployer.is_empty() && self.deployer.is_none() {
            let mut users =
                added.iter().flat_map(|mount| self.tables.services_mounting(&mount.source));
            users.try_for_each(|user| self.need_no_deployer(user))?;
        }
        let joins_another = old_spec.and_then(joined) != joined(&new.spec);
        let access = settings(&new.spec);
        if !access.is_empty() {
            // A service with host access is checked when it gets more of it, or new ways to be reached.
            let known = old_spec.map(settings).unwrap_or_default();
            let gains_access = access.iter().any(|setting| !known.contains(setting));
            if gains_access || joins_another || !added.is_empty() {
                self.need_no_deployer(new)?;
            }
            return Ok(());
        }
        if checked.contains(&new.id) {
            return Ok(());
        }
        // A service without host access can still lead a deployer to a member of its family that has it.
        let enters_family = joins_another && joined(&new.spec).is_some();
        let gets_deployer =
            !new.deployer.is_empty() && old.is_none_or(|old| old.deployer.is_empty());
        if enters_family || gets_deployer {
            for member in self.tables.family(new) {
                checked.insert(member.id);
                self.need_no_deployer(member)?;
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

    /// Refuses a service with host access that a deployer's service reaches.
    fn need_no_deployer(&self, service: &Service) -> Result<(), Refusal> {
        let spec = &service.spec;
        let settings = settings(spec);
        let Some(setting) = settings.first() else { return Ok(()) };
        let mut joined = self.tables.family(service);
        self.need_no_pruned_sidecar(&joined)?;
        // An admin that names a primary knows its users. Shared processes give them the host anyway.
        let joins_pid = spec.task.container().is_some_and(|it| service_of(&it.pid).is_some());
        joined.retain(|it| joins_pid || !spec.task.is_sidecar_of(name(it)));
        let volumes = volumes(spec).map(|it| it.source.as_str()).collect();
        let intruders = self.tables.intruders(&Exposed { settings: &settings, volumes, joined });
        if intruders.is_empty() {
            return Ok(());
        }
        let (names, reasons): (Vec<_>, Vec<_>) =
            intruders.into_iter().map(|it| (it.name, it.reason)).unzip();
        invalid(format!(
            "a deployer would get the host access of service {} ({setting}): {}; leave out that setting, \
             or run `swarm service rm {}` and let an admin create what is still needed",
            name(service),
            reasons.join(", and "),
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
            // The deployment keeps the service, or no deployer has changed it.
            if entry.spec.is_some() || entry.deployer.is_empty() {
                continue;
            }
            let Some(pruned) = &entry.before else { continue };
            if family.iter().any(|member| pruned.task.is_sidecar_of(name(member))) {
                return invalid(format!(
                    "a deployer would get host access: a rollback can restore the sidecar {} (by {}); wait \
                     until the deployment of its stack has ended",
                    entry.name, entry.deployer
                ));
            }
        }
        Ok(())
    }
}

/// The namespace modes of a sidecar.
fn joined(spec: &ServiceSpec) -> Option<[&String; 3]> {
    spec.task.primary()?;
    spec.task.container().map(|it| [&it.network_mode, &it.pid, &it.ipc])
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::mount::MountKind;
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
            ("dora spy volume=v, root backup volume=v host", true),
            ("dora spy volume=v, root backup host, root backup volume=v host", true),
            ("dora spy, root backup volume=v host, root spy volume=v", true),
            ("dora spy volume=v{{.Task.Slot}}, root backup volume=v1 host", true),
            ("dora spy volume=v1, root backup volume=v{{.Task.Slot}} host", true),
            ("dora spy volume=v, root backup volume=v.standby-1 host", true),
            ("dora spy, root backup volume=spy.1.data host", true),
            ("dora spy volume=v, root backup volume={{.Service.Name}} host", false),
            ("dora spy volume=v, root backup volume=w host", false),
            ("dora spy volume=v, root backup volume=v", false),
            ("dora spy volume=v, root spy volume=v host", false),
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
