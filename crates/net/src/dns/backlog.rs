//! Bounded backlog of forwarded queries. When it is full, the task with the most queries loses its
//! oldest query, so that no task can starve the remaining ones.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use tokio::sync::oneshot;

/// Maximum number of waiting queries of all tasks.
const MAX_QUERIES: usize = 1024;
/// Maximum number of waiting queries of one task.
const MAX_QUERIES_PER_TASK: usize = 256;

/// The waiting queries of each task, oldest first. Tasks and queries have consecutive numbers.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    tasks: RefCell<BTreeMap<u64, BTreeMap<u64, oneshot::Sender<()>>>>,
    last: Cell<u64>,
}

/// A query's slot in the backlog. Dropping it frees the slot.
#[derive(Debug)]
pub(super) struct BacklogPermit {
    backlog: Rc<Backlog>,
    task: u64,
    query: u64,
    held: oneshot::Receiver<()>,
}

impl Backlog {
    /// The next number for a task or a query.
    pub(super) fn number(&self) -> u64 {
        self.last.set(self.last.get() + 1);
        self.last.get()
    }

    /// Adds a query of a task.
    pub(super) fn enter(self: &Rc<Self>, task: u64) -> BacklogPermit {
        let query = self.number();
        let (holds, held) = oneshot::channel();
        let mut tasks = self.tasks.borrow_mut();
        let own = tasks.entry(task).or_default();
        own.insert(query, holds);
        let loser = if own.len() > MAX_QUERIES_PER_TASK {
            Some(task)
        } else if tasks.values().map(BTreeMap::len).sum::<usize>() > MAX_QUERIES {
            let size = |queries: &BTreeMap<u64, _>| {
                (queries.len(), Reverse(queries.keys().next().copied()))
            };
            tasks.iter().max_by_key(|(_, queries)| size(queries)).map(|(task, _)| *task)
        } else {
            None
        };
        if let Some(queries) = loser.and_then(|task| tasks.get_mut(&task)) {
            queries.pop_first();
        }
        BacklogPermit { backlog: Rc::clone(self), task, query, held }
    }
}

impl BacklogPermit {
    /// Resolves when the backlog drops this query to make room for a new one.
    pub(super) async fn lost(&mut self) {
        let _ = (&mut self.held).await;
    }
}

impl Drop for BacklogPermit {
    fn drop(&mut self) {
        let mut tasks = self.backlog.tasks.borrow_mut();
        let Some(queries) = tasks.get_mut(&self.task) else { return };
        queries.remove(&self.query);
        if queries.is_empty() {
            tasks.remove(&self.task);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// The queries that were dropped, by number.
    fn lost(places: &mut [BacklogPermit]) -> Vec<usize> {
        let all = places.iter_mut().enumerate();
        all.filter_map(|(number, it)| it.lost().now_or_never().map(|()| number)).collect()
    }

    #[test]
    fn the_task_with_the_most_queries_loses_its_oldest() {
        let backlog = Rc::new(Backlog::default());
        let enter = |task, count| (0..count).map(|_| backlog.enter(task)).collect::<Vec<_>>();
        let mut few = enter(1, 30);
        let busy = [2, 3, 4, 5].map(|task| enter(task, MAX_QUERIES_PER_TASK));
        let mut late = enter(6, 30);

        assert_eq!((lost(&mut few), lost(&mut late)), (vec![], vec![]));
        for mut places in busy {
            assert_eq!(lost(&mut places), Vec::from_iter(0..15));
        }
    }

    #[test]
    fn full_backlog_evicts_queries_of_same_task() {
        let backlog = Rc::new(Backlog::default());
        let mut places: Vec<_> = (0..=MAX_QUERIES_PER_TASK).map(|_| backlog.enter(1)).collect();

        assert_eq!(lost(&mut places), [0]);
        drop(places);
        assert!(backlog.tasks.borrow().is_empty());
    }
}
