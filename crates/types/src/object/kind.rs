//! Whether a service is meant to keep running.
//!
//! Compose files don't say so, and an exit with 0 is a success for a migration but a failure for a
//! server. The kind is recorded once, so that releases and `swarm doctor` cannot disagree.

use crate::defaults::{RESTART_DELAY, UPDATE_MONITOR};
use crate::spec::service::ServiceSpec;

/// Whether the tasks of a service are meant to exit, and so what exit code 0 means.
///
/// The restart policy alone doesn't tell, because servers in compose files often have none. The state sets the
/// kind whenever a spec is written. If no spec says, the first run decides, and later images keep that kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ServiceKind {
    /// No spec says, and the first run hasn't decided yet. A task may keep running or exit with 0.
    #[default]
    Undecided,
    /// It keeps running, so exit code 0 is a failure.
    Server,
    /// It does its work once: a job, a migration or an init container. Any other spec would run that work
    /// again, so a rollback leaves it alone.
    OneShot,
    /// It exits and runs again later, on a schedule, in rehearsals, or after a long restart delay.
    Periodic,
}

impl ServiceKind {
    /// The kind that a spec declares, provided that no other service waits for its completion.
    ///
    /// A health check declares nothing: init containers inherit one from their image, or use one to signal
    /// that their files are ready.
    #[must_use]
    pub fn declared_by(spec: &ServiceSpec) -> Self {
        let has_clients = !spec.endpoint.ports.is_empty() || spec.is_routed();
        let monitor = spec.update.as_ref().map_or(UPDATE_MONITOR, |it| it.monitor);
        let restarts_at_once =
            spec.restarts_after_success() && spec.task.restart.delay <= monitor.max(RESTART_DELAY);
        if spec.is_scheduled() || spec.is_check() {
            Self::Periodic
        } else if spec.mode.is_job() {
            Self::OneShot
        } else if has_clients || restarts_at_once {
            Self::Server
        } else {
            Self::Undecided
        }
    }

    /// Whether exit code 0 is a success.
    #[must_use]
    pub const fn may_complete(self) -> bool {
        !matches!(self, Self::Server)
    }
}
