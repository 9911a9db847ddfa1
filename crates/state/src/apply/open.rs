//! Collects several writes of one task, so that the tables get only the last one.
//!
//! A planner's group creates a task, prepares it and assigns it to a node. Events report each step,
//! but no reader looks up the states in between. So tables and indexes are written once, when the
//! group continues with another object or ends. Unique claims are still checked at every write, so
//! a group fails at the same change and for the same reason.

use std::sync::Arc;

use swarm_types::{Change, Object, ObjectId, Refusal, Task, TaskId};

use super::{Txn, Writer};
use crate::event::Event;
use crate::index::Stored;

/// A task whose latest version is not in the tables yet.
pub(crate) struct Open {
    id: TaskId,
    /// `None` when it was removed.
    now: Option<Arc<Task>>,
}

impl Txn {
    /// Closes the open task unless the change is about it.
    pub(super) fn turn_to(&mut self, change: &Change) {
        if self.open.as_ref().is_some_and(|open| change.task() != Some(open.id)) {
            self.close();
        }
    }

    /// Writes the open task to the tables.
    pub(super) fn close(&mut self) {
        if let Some(Open { id, now }) = self.open.take() {
            self.tables.put(id, now.as_ref());
        }
    }

    pub(super) fn find_task(&self, id: TaskId) -> Option<&Arc<Task>> {
        match &self.open {
            Some(open) if open.id == id => open.now.as_ref(),
            _ => self.tables.tasks.get(&id),
        }
    }

    /// The task, including this group's changes so far.
    pub(super) fn task(&self, id: TaskId) -> Result<&Arc<Task>, Refusal> {
        self.find_task(id).ok_or(Refusal::NotFound(ObjectId::Task(id)))
    }

    /// Stores a new task.
    pub(super) fn open_task(&mut self, mut task: Task) -> Result<(), Refusal> {
        self.stamp_new(&mut task.meta);
        let new = self.enter(task)?;
        self.events.push(Event::Created(Object::Task(new)));
        Ok(())
    }

    /// Replaces an existing task.
    pub(super) fn rewrite(&mut self, mut task: Task, writer: Writer) -> Result<(), Refusal> {
        self.stamp(&mut task.meta, writer);
        self.replace_task(task)
    }

    /// Replaces an existing task, and leaves its versions and times as they are.
    pub(super) fn replace_task(&mut self, task: Task) -> Result<(), Refusal> {
        let old = Arc::clone(self.task(task.id)?);
        let new = self.enter(task)?;
        self.events.push(Event::Updated { old: Object::Task(old), new: Object::Task(new) });
        Ok(())
    }

    /// Removes an existing task.
    pub(super) fn drop_task(&mut self, id: TaskId) -> Result<(), Refusal> {
        let old = Arc::clone(self.task(id)?);
        self.open = Some(Open { id, now: None });
        self.events.push(Event::Removed(Object::Task(old)));
        Ok(())
    }

    fn enter(&mut self, task: Task) -> Result<Arc<Task>, Refusal> {
        let id = task.id;
        self.tables.check(ObjectId::Task(id), &task.holdings())?;
        let task = Arc::new(task);
        self.open = Some(Open { id, now: Some(Arc::clone(&task)) });
        Ok(task)
    }
}
