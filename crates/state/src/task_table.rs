//! The table of tasks. It stores them in the order of their creation, and finds them by an index of ids.
//!
//! Copying a leaf of a table changes the reference count of each object in it, which is a cache miss
//! in a large table. Ids are random, so in their order each new task would copy another leaf. Here new
//! tasks share the last leaves, and the scattered writes go to indexes, which hold only numbers.

use std::sync::Arc;

use swarm_types::{Task, TaskId};

use crate::map::Map;

/// The place of a task in the table. Replicas can have different numbers, but in the same order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Row(u64);

/// All tasks.
#[derive(Clone, Default)]
pub(crate) struct TaskTable {
    by_id: Map<TaskId, Row>,
    rows: Map<Row, Arc<Task>>,
    next: Row,
}

impl TaskTable {
    pub(crate) fn get(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.at(self.row(id)?)
    }

    pub(crate) fn row(&self, id: &TaskId) -> Option<Row> {
        self.by_id.get(id).copied()
    }

    pub(crate) fn at(&self, row: Row) -> Option<&Arc<Task>> {
        self.rows.get(&row)
    }

    /// The tasks that an index names.
    pub(crate) fn at_rows(
        &self,
        rows: impl Iterator<Item = Row>,
    ) -> impl Iterator<Item = &Arc<Task>> {
        rows.filter_map(|row| self.at(row))
    }

    /// Ordered by id.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.at_rows(self.by_id.values().copied())
    }

    /// In the order of their creation, which is faster than [`Self::values`].
    pub(crate) fn oldest_first(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.rows.values()
    }

    /// Returns the task that had the id.
    pub(crate) fn insert(&mut self, id: TaskId, task: Arc<Task>) -> Option<Arc<Task>> {
        let row = self.row(&id).unwrap_or(self.next);
        if row == self.next {
            self.by_id.insert(id, row);
            self.next.0 += 1;
        }
        self.rows.insert(row, task)
    }

    /// Returns the task that had the id.
    pub(crate) fn remove(&mut self, id: &TaskId) -> Option<Arc<Task>> {
        self.rows.remove(&self.by_id.remove(id)?)
    }
}
