//! Creates tasks and puts them into slots.
//!
//! The tasks of a slot form a chain, in which each names its predecessor. So two planners cannot
//! both replace the same task.

use std::sync::Arc;

use swarm_types::spec::task::{TaskRuntime, TaskSpec};
use swarm_types::verdict::TaskVerdict;
use swarm_types::{
    ClusterTime, CreateTask, Meta, NewTemplate, Node, ObjectId, Refusal, Service, ServiceId, Task,
    TaskId, TaskState, TaskStatus, Template, Timestamp,
};

use super::{Txn, invalid};
use crate::index::created;
use crate::kind::networks_of;

impl Txn {
    pub(super) fn create_task(&mut self, new: &CreateTask) -> Result<(), Refusal> {
        if self.find_task(new.id).is_some() {
            return Err(Refusal::Exists(ObjectId::Task(new.id)));
        }
        if !matches!(new.desired, TaskState::Ready | TaskState::Running | TaskState::Complete) {
            return invalid(format!("a new task cannot have the desired state {}", new.desired));
        }
        if let Some(node) = new.node {
            self.need::<Node>(node)?;
        }
        let template = match &new.template {
            NewTemplate::Service { service, spec_version } => {
                let template = self.template(*service, *spec_version)?;
                self.need_free_slot(new, *service, &template)?;
                template
            }
            NewTemplate::Attachment(spec) => self.attachment(new, spec)?,
        };
        let mut task = task(new, template, self.wall, self.at);
        task.earlier_failures = self.inherited_failures(&task);
        self.open_task(task)
    }

    /// The template of a service at a spec version. Reuses the shared template, or creates it.
    fn template(&self, id: ServiceId, version: u64) -> Result<Arc<Template>, Refusal> {
        let service = self.need::<Service>(id)?;
        let found = service.meta.spec_version;
        let previous = service.rollback_target().filter(|it| it.spec_version == version);
        let spec = match previous {
            _ if found == version => &service.spec,
            Some(previous) => &*previous.spec,
            None => {
                let object = ObjectId::Service(id);
                return Err(Refusal::Stale { object, expected: version, found });
            }
        };
        let shared = self.tables.templates.get(&(id, version)).map(|it| &it.template);
        Ok(shared.map_or_else(|| Arc::new(Template::of(id, version, spec)), Arc::clone))
    }

    fn need_free_slot(
        &self,
        new: &CreateTask,
        service: ServiceId,
        template: &Template,
    ) -> Result<(), Refusal> {
        let newest = if template.global {
            let CreateTask { slot: 0, node: Some(node), .. } = *new else {
                return invalid("a task of a global service needs slot 0 and a node");
            };
            self.tables.on_node(node, Some(service)).last()
        } else {
            self.tables.in_slots(service, new.slot, new.slot).last()
        };
        let newest = newest.and_then(|row| self.tables.tasks.at(row));
        match newest.map(|task| (task.id, created(task))) {
            // Tasks created in the same entry cannot be ordered by age, so a further task must wait for the
            // next round.
            Some((task, created)) if created == self.index => served(new, service, task),
            Some((task, _)) if new.replaces != Some(task) => served(new, service, task),
            None if new.replaces.is_some() => {
                invalid(format!("slot {} of service {service} is empty: decide again", new.slot))
            }
            _ => Ok(()),
        }
    }

    fn attachment(&self, new: &CreateTask, spec: &TaskSpec) -> Result<Arc<Template>, Refusal> {
        let attaches = matches!(spec.runtime, TaskRuntime::Attachment(_));
        if !attaches || new.node.is_none() || new.replaces.is_some() || new.slot != 0 {
            return invalid(
                "a task without a service is an attachment: it has a node, slot 0, no predecessor",
            );
        }
        let networks: Vec<_> = networks_of(spec).map(ObjectId::Network).collect();
        self.need_all(&networks)?;
        Ok(Arc::new(Template {
            service: None,
            spec_version: 0,
            service_annotations: Default::default(),
            endpoint: Default::default(),
            global: false,
            spec: spec.clone(),
        }))
    }
}

fn served(new: &CreateTask, service: ServiceId, by: TaskId) -> Result<(), Refusal> {
    let slot = new.slot;
    invalid(format!("slot {slot} of service {service} is served by task {by}: decide again"))
}

fn task(new: &CreateTask, template: Arc<Template>, at: Timestamp, applied_at: ClusterTime) -> Task {
    let status = TaskStatus {
        state: TaskState::New,
        at,
        message: "created".to_owned(),
        applied_at,
        ..TaskStatus::default()
    };
    Task {
        id: new.id,
        meta: Meta::default(),
        template,
        slot: new.slot,
        node: new.node,
        desired: new.desired,
        desired_reason: None,
        desired_since: applied_at,
        status,
        verdict: TaskVerdict::Pending,
        earlier_failures: Vec::new(),
        replaces: new.replaces,
        start_after: new.start_after,
        ran_at: ClusterTime::default(),
        networks: Vec::new(),
        generic: Vec::new(),
        volumes: Vec::new(),
        job_iteration: new.job_iteration,
        earlier_attempts: new.earlier_attempts,
        earlier_starts: new.earlier_starts.clone(),
        is_move: new.is_move,
        needs_folders: false,
        data_hostname: String::new(),
        has_deployer: false,
        primary: None,
        outlives_primary: false,
    }
}
