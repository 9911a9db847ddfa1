//! Keeps each `container_name` unique to one service, so that the name identifies one container.
//!
//! A rollback is never refused for a name, because it may be the only way back to a working service. So two
//! services can have the same name, and both must stay changeable.

use swarm_types::{Change, Object, ObjectId, Refusal, Service};

use super::{Txn, invalid};

impl Txn {
    /// Refuses a name that a user's `changes` newly give to a service while another one has it. Their events
    /// begin at `first`. Only the final state is checked, so a deployment can move a name within its stack.
    pub(super) fn check_container_names(
        &self,
        changes: &[Change],
        first: usize,
    ) -> Result<(), Refusal> {
        let deployment = changes.iter().find_map(|change| match change {
            Change::CreateDeployment(deployment) => Some(deployment),
            _ => None,
        });
        // The leader writes specs only for automatic rollbacks, and without an origin.
        let has_origin = changes.iter().any(|change| matches!(change, Change::Origin(_)));
        if deployment.map_or(!has_origin, |it| it.is_rollback) {
            return Ok(());
        }
        for change in changes {
            let (id, name) = match change {
                Change::CreateService(service) => (service.id, service.spec.container_name()),
                Change::UpdateService(id, spec) | Change::ReviseService(id, spec, _) => {
                    (*id, spec.container_name())
                }
                _ => continue,
            };
            let Some(name) = name else { continue };
            let has_name = |service: &Service| service.spec.container_name() == Some(name);
            let event =
                self.events.iter().skip(first).find(|it| it.object() == ObjectId::Service(id));
            if matches!(event.and_then(|it| it.before()), Some(Object::Service(old)) if has_name(old))
            {
                continue;
            }
            let mut services = self.tables.services.into_iter().map(|(_, service)| service);
            if let Some(holder) = services.find(|it| it.id != id && has_name(it)) {
                return invalid(format!(
                    "the container name {name} is in use by service {}: choose another \
                     container_name, or remove that service",
                    holder.spec.annotations.name
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::service::ServiceSpec;
    use swarm_types::spec::task::TaskRuntime;
    use swarm_types::{Change, IdSource, Service};

    use crate::State;

    fn spec(service: &str, container: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        service.clone_into(&mut spec.annotations.name);
        if let TaskRuntime::Container(it) = &mut spec.task.runtime {
            it.container_name = Some(container.to_owned());
        }
        spec
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "tests make ids, apply does not")]
    fn only_a_name_that_a_user_newly_takes_from_another_service_is_refused() {
        let create = |service: &str, name: &str| {
            let service = Service::new(IdSource::system().draw(), spec(service, name));
            Change::CreateService(Box::new(service))
        };
        // Without an origin, as the leader's rollbacks.
        let services =
            [create("shop_db", "db"), create("blog_db", "db"), create("mail_db", "post")];
        let state = State::new().snapshot().after(&services).unwrap();
        let update = |service: &str, name: &str| {
            let id = state.service_by_name(service).unwrap().id;
            Change::UpdateService(id, Box::new(spec(service, name)))
        };
        for (mut changes, is_refused) in [
            (vec![create("new", "post")], true),
            (vec![update("shop_db", "post")], true),
            (vec![create("one", "free"), create("two", "free")], true),
            (vec![create("new", "free")], false),
            (vec![update("blog_db", "db")], false),
            (vec![create("new", "post"), update("mail_db", "other")], false),
        ] {
            changes.insert(0, Change::Origin(Box::default()));

            let refusal = state.after(&changes).err();

            let names_holder = refusal.map(|it| it.to_string().contains("is in use by service"));
            assert_eq!(names_holder, is_refused.then_some(true), "{changes:?}");
        }
    }
}
