//! What the rotation of a secret or config changes in a service.

use crate::spec::service::ServiceSpec;
use crate::spec::task::{RestartCondition, TaskRuntime};
use crate::{ObjectId, Service, Task, TaskState, Template};

impl ServiceSpec {
    /// The spec in which all references to `name` lead to `version`, a secret or config. `None` if no
    /// reference changes.
    #[must_use]
    pub fn with_version(&self, name: &str, version: ObjectId) -> Option<Self> {
        let mut spec = self.clone();
        let TaskRuntime::Container(container) = &mut spec.task.runtime else { return None };
        match version {
            ObjectId::Secret(id) => {
                container.secrets.iter_mut().filter(|it| it.name == name).for_each(|it| it.id = id);
            }
            ObjectId::Config(id) => {
                container.configs.iter_mut().filter(|it| it.name == name).for_each(|it| it.id = id);
            }
            _ => {}
        }
        (spec != *self).then_some(spec)
    }

    /// This spec with the forced restarts of `other`, and with its versions of secrets and configs.
    #[must_use]
    pub fn with_restarts_and_rotations(mut self, other: &Self) -> Self {
        self.task.force_update = other.task.force_update;
        if let (TaskRuntime::Container(container), Some(other)) =
            (&mut self.task.runtime, other.task.container())
        {
            container.secrets.iter_mut().zip(&other.secrets).for_each(|(it, now)| it.id = now.id);
            container.configs.iter_mut().zip(&other.configs).for_each(|(it, now)| it.id = now.id);
        }
        self
    }
}

impl Service {
    /// The previous spec while an update or a rollback has not completed. Tasks may still start with
    /// that spec, so a rotation changes it too.
    #[must_use]
    pub fn previous_in_use(&self) -> Option<&ServiceSpec> {
        let is_in_use = self.job.is_none() && (self.is_updating() || self.is_paused());
        if is_in_use { self.previous_spec() } else { None }
    }

    /// Whether tasks of the two specs differ at most by forced restarts, and by rotated secrets and configs.
    #[must_use]
    pub fn is_same_release(&self, old: &ServiceSpec, new: &ServiceSpec) -> bool {
        self.runs_alike(&old.clone().with_restarts_and_rotations(new), new)
    }

    /// True if the service gets `version` when `name` passes to that secret or config.
    #[must_use]
    pub fn needs_version(&self, name: &str, version: ObjectId) -> bool {
        let mut specs = [&self.spec].into_iter().chain(self.previous_in_use());
        specs.any(|spec| spec.with_version(name, version).is_some())
    }
}

impl Template {
    /// True if `spec` has other versions of secrets or configs, and is equal otherwise.
    #[must_use]
    pub fn is_rotated_in(&self, spec: &ServiceSpec) -> bool {
        let (Some(old), Some(new)) = (self.spec.container(), spec.task.container()) else {
            return false;
        };
        if (&old.secrets, &old.configs) == (&new.secrets, &new.configs) {
            return false;
        }
        let mut own = self.spec.clone();
        if let TaskRuntime::Container(own) = &mut own.runtime {
            own.secrets.iter_mut().zip(&new.secrets).for_each(|(own, new)| own.id = new.id);
            own.configs.iter_mut().zip(&new.configs).for_each(|(own, new)| own.id = new.id);
            own.pull.clone_from(&new.pull);
        }
        own == *spec.task_spec() && self.endpoint == spec.endpoint
    }
}

impl Task {
    /// True if the task has completed permanently, and only rotations have changed `service` since.
    /// A rotation does not order finished work to run again.
    #[must_use]
    pub fn has_finished_before_rotation(&self, service: &Service) -> bool {
        self.status.state == TaskState::Complete
            && self.spec().restart.condition != RestartCondition::Any
            && self.template.is_rotated_in(&service.spec)
    }
}
