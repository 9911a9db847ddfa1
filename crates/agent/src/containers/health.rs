//! Health checks of a standalone container. An unhealthy container keeps running.

use std::sync::{Arc, Weak};
use std::time::Duration;

use swarm_proto::v1::local_container::Phase;
use swarm_types::Task;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::Parts;
use super::owner::{ContainerView, Owner};
use crate::events;
use crate::executor::Executor;
use crate::task::health::Health;
use crate::task::watch::show_health;

/// Pause before the health check is read again after an error.
const RETRY: Duration = Duration::from_secs(5);

/// Probes one run of a container until it is dropped.
pub(super) struct Probing {
    /// When the run began.
    started_at_ns: i64,
    _probes: AbortOnDropHandle<()>,
}

impl Owner {
    /// Starts or ends the probes if necessary. Commands to a container that runs do not disturb them.
    pub(super) fn probe(&mut self) {
        let runs = self.record.phase() == Phase::Running;
        let run = runs.then_some(self.record.started_at_ns);
        if self.live.probing.as_ref().map(|probing| probing.started_at_ns) == run {
            return;
        }
        self.live.probing = run.map(|started_at_ns| {
            // Watchers see the container as removed when the last strong sender is dropped.
            let view = Arc::downgrade(&self.view);
            let parts = Arc::clone(&self.parts);
            let task = self.task.clone();
            let start = move || probe(Arc::clone(&parts), task.clone(), view.clone());
            Probing { started_at_ns, _probes: swarm_supervisor::spawn("health check", start) }
        });
    }
}

async fn probe(parts: Arc<Parts>, task: Task, sender: Weak<watch::Sender<ContainerView>>) {
    let known = sender.upgrade().and_then(|view| Some(view.borrow().health.as_ref()?.state));
    let check = loop {
        match parts.executor.check(&task).await {
            Ok(Some(check)) => break check,
            Ok(None) => return,
            Err(error) => {
                let error = error.in_full();
                tracing::warn!(container = %task.id, error, "cannot read a health check yet");
                sleep(RETRY).await;
            }
        }
    };
    // It was paused.
    let health = Health::resumed(known.unwrap_or_default(), &check);
    show_health(&parts.executor, task.id, &check, health, |(state, failing_streak), probe| {
        let Some(view) = sender.upgrade() else { return };
        view.send_modify(|it| {
            let before = it.health.as_ref().map(|health| health.state);
            it.health.get_or_insert_default().update(state, failing_streak, probe);
            // The view has the present name of the container.
            let named = it.container.task.clone().and_then(|task| Task::try_from(task).ok());
            if let Some(event) = named.and_then(|task| events::health(&task, before, state)) {
                parts.events().publish(event);
            }
        });
    })
    .await;
}
