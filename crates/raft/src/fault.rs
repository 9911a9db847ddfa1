//! The reason why the store stopped. The first reason stays.

use std::sync::Arc;

use swarm_supervisor::{Part, catch};
use tokio::sync::watch;

use crate::error::StopReason;

/// The reason, once there is one; cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Fault(Arc<watch::Sender<Option<StopReason>>>);

impl Default for Fault {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }
}

impl Fault {
    pub(crate) fn raise(&self, reason: StopReason) {
        self.0.send_if_modified(|noted| {
            let first = noted.is_none();
            if first {
                tracing::error!(%reason, "the raft store stops");
                *noted = Some(reason);
            }
            first
        });
    }

    /// Records a shutdown, unless the store has failed before.
    pub(crate) fn shut_down(&self) {
        self.0.send_if_modified(|noted| {
            let first = noted.is_none();
            noted.get_or_insert(StopReason::ShutDown);
            first
        });
    }

    pub(crate) fn reason(&self) -> Option<StopReason> {
        self.0.borrow().clone()
    }

    /// The reason, for callers that know that the store has stopped.
    pub(crate) fn stopped(&self) -> StopReason {
        self.reason().unwrap_or(StopReason::ShutDown)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<StopReason>> {
        self.0.subscribe()
    }

    /// Resolves once the store has stopped.
    pub(crate) async fn raised(&self) -> StopReason {
        let mut watch = self.watch();
        match watch.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::ShutDown),
            Err(_) => StopReason::ShutDown,
        }
    }

    /// Runs a task whose panic may leave proposals, reads or the leadership half handled. It stops the store.
    pub(crate) async fn stop_on_panic(self, part: &'static str, task: impl Future<Output = ()>) {
        if let Err(message) = catch(Part::main_loop(part), task).await {
            self.raise(StopReason::Panicked { part, message });
        }
    }
}
