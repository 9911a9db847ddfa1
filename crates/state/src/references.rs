//! Who still needs a network, secret, config, volume or image. Each removal and each prune asks here.
//!
//! | referrer | `rm` | prune |
//! |---|---|---|
//! | the present spec of a service, a retained revision, a task that has not ended | refused | refused |
//! | the previous spec, during an update | refused | refused |
//! | the previous spec, after the update | allowed with a warning | refused |
//!
//! A user may also give up a volume that only earlier revisions need; the planner asks about that.

use std::fmt;

use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{Deployment, ObjectId, Refusal, Service, Task};

use crate::Snapshot;
use crate::index::Tables;
use crate::kind::networks_of;

/// A spec that runs, or that a rollback can restore.
#[derive(Clone, Copy, Debug)]
pub enum Referrer<'s> {
    /// The present spec of a service, also without replicas.
    Service(&'s Service),
    /// A spec that a deployment retains.
    Revision(&'s Deployment, &'s ServiceSpec),
    /// A task that has not ended.
    Task(&'s Task),
    /// The previous spec of a service.
    Previous(&'s Service, &'s ServiceSpec),
}

/// Why an object is removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// A user has named the object.
    Named,
    /// All unused objects of its kind are removed.
    Prune,
}

impl Removal {
    /// Decides on the removal of `object`, a kind with a name, which `referrers` need. Returns warnings.
    ///
    /// # Errors
    ///
    /// The first referrer that prevents the removal.
    pub fn check<'s>(
        self,
        object: &str,
        referrers: impl Iterator<Item = Referrer<'s>>,
    ) -> Result<Vec<String>, Referrer<'s>> {
        let warning = |referrer| match referrer {
            Referrer::Previous(service, _)
                if self == Self::Named && service.previous_in_use().is_none() =>
            {
                let name = &service.spec.annotations.name;
                Ok(format!(
                    "service {name} can no longer be rolled back: its previous spec needs {object}"
                ))
            }
            _ => Err(referrer),
        };
        referrers.map(warning).collect()
    }
}

impl<'s> Referrer<'s> {
    /// The settings of its tasks.
    #[must_use]
    pub fn task_spec(self) -> &'s TaskSpec {
        match self {
            Self::Service(Service { spec, .. })
            | Self::Revision(_, spec)
            | Self::Previous(_, spec) => &spec.task,
            Self::Task(task) => task.spec(),
        }
    }

    /// The whole spec; `None` for a task.
    #[must_use]
    pub const fn spec(self) -> Option<&'s ServiceSpec> {
        match self {
            Self::Service(Service { spec, .. })
            | Self::Revision(_, spec)
            | Self::Previous(_, spec) => Some(spec),
            Self::Task(_) => None,
        }
    }

    /// Whether a route has its certificate, key or users in the secret with that name.
    pub(crate) fn has_route_secret(self, secret: &str) -> bool {
        let mut names = self.spec().into_iter().flat_map(|it| it.route_secrets());
        names.any(|it| it.eq_ignore_ascii_case(secret))
    }

    pub(crate) fn refusal(self, object: ObjectId) -> Refusal {
        Refusal::InUse { object, user: self.to_string(), by_task: matches!(self, Self::Task(_)) }
    }
}

/// Follows the words "is in use by".
impl fmt::Display for Referrer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(service) => write!(f, "service {}", service.spec.annotations.name),
            Self::Revision(deployment, _) => f.write_str(&describe_revision(deployment)),
            Self::Task(task) => {
                write!(f, "task {}: remove it when the task has stopped", task.name())
            }
            Self::Previous(service, _) => write!(
                f,
                "the previous spec of service {}, for a rollback: remove it by name when the update \
                 has completed",
                service.spec.annotations.name
            ),
        }
    }
}

fn describe_revision(deployment: &Deployment) -> String {
    let stack = deployment.stack();
    let revision = deployment.revision;
    format!(
        "revision {revision} of stack {stack}, for a rollback: to give up its revisions, run `swarm \
         stack forget {stack}`"
    )
}

impl Snapshot {
    /// All specs that run or can return. One task stands for all tasks with its spec.
    pub fn referrers(&self) -> impl Iterator<Item = Referrer<'_>> {
        self.tables().referrers()
    }

    /// Decides on the removal of a network, secret or config, and returns warnings.
    ///
    /// # Errors
    ///
    /// [`Refusal::InUse`].
    pub fn check_removal(
        &self,
        object: ObjectId,
        removal: Removal,
    ) -> Result<Vec<String>, Refusal> {
        self.tables().check_removal(object, removal)
    }
}

impl Tables {
    /// Tasks come last, because a client waits for their end if nothing else needs the object.
    pub(crate) fn referrers(&self) -> impl Iterator<Item = Referrer<'_>> {
        let services = || self.services.into_iter().map(|(_, service)| &**service);
        let revisions = self.deployments.into_iter().flat_map(|(_, deployment)| {
            deployment.retained_specs().map(|spec| Referrer::Revision(deployment, spec))
        });
        let previous =
            services().filter_map(|it| Some(Referrer::Previous(it, it.previous_spec()?)));
        let tasks = self.templates.into_iter().filter_map(|(&(service, version), _)| {
            let mut tasks = self.tasks.at_rows(self.in_slots(service, 0, u64::MAX));
            tasks.find(|it| it.spec_version() == version && !it.status.state.is_terminal())
        });
        let tasks = tasks.map(|task| Referrer::Task(task));
        services().map(Referrer::Service).chain(revisions).chain(previous).chain(tasks)
    }

    pub(crate) fn check_removal(
        &self,
        object: ObjectId,
        removal: Removal,
    ) -> Result<Vec<String>, Refusal> {
        let annotations = match object {
            ObjectId::Network(id) => self.networks.get(&id).map(|it| &it.spec.annotations),
            ObjectId::Secret(id) => self.secrets.get(&id).map(|it| &it.spec.annotations),
            ObjectId::Config(id) => self.configs.get(&id).map(|it| &it.spec.annotations),
            _ => None,
        };
        let name = &annotations.ok_or(Refusal::NotFound(object))?.name;
        // A rollback gives the names of secrets and configs back to their earlier versions.
        let mut deployments = self.deployments.into_iter().map(|(_, deployment)| deployment);
        if let Some(it) = deployments.find(|it| it.versions.iter().any(|it| it.before == object)) {
            return Err(Refusal::InUse { object, user: describe_revision(it), by_task: false });
        }
        // Attachments of plain containers have no service, and name only networks.
        let tasks = matches!(object, ObjectId::Network(_)).then(|| self.tasks.oldest_first());
        let attachments = tasks.into_iter().flatten();
        let attachments =
            attachments.filter(|it| it.service().is_none() && !it.status.state.is_terminal());
        let all = self.referrers().chain(attachments.map(|task| Referrer::Task(task)));
        let referrers = all.filter(|it| self.needs(*it, object, name));
        removal
            .check(&format!("{} {name}", object.kind()), referrers)
            .map_err(|it| it.refusal(object))
    }

    fn needs(&self, referrer: Referrer<'_>, object: ObjectId, name: &str) -> bool {
        let has_service =
            |task: &Task| task.service().is_some_and(|it| self.services.get(&it).is_some());
        match (object, referrer) {
            (ObjectId::Network(id), _) => networks_of(referrer.task_spec()).any(|it| it == id),
            // `docker stack rm` does not wait for tasks, and a stopping task already has its files.
            (_, Referrer::Task(task)) if !has_service(task) => false,
            (ObjectId::Secret(_), _) if referrer.has_route_secret(name) => true,
            _ => referrer.task_spec().payloads().any(|it| it == object),
        }
    }
}
