//! Reports the moment at which a release serves. The deployment continues after it, to watch the new tasks.

use std::time::Duration;

use swarm_types::object::deployment::{DeploymentState, DeploymentView};

use crate::output::{Event, Printer};

/// Whether and when a command has seen its deployment serve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Serving {
    /// Another command started the deployment, or the release has stopped serving again.
    Untimed,
    NotYet,
    /// This long after the start of the command.
    After(Duration),
}

impl Serving {
    /// Records that the deployment serves now. Returns the lines that say so.
    pub(super) fn observe(
        &mut self,
        deployment: &DeploymentView,
        out: &mut Printer,
    ) -> Vec<String> {
        if *self == Self::NotYet {
            let after = out.elapsed();
            out.event(Event::Serving { revision: deployment.revision, after });
            *self = Self::After(after);
        }
        let Self::After(after) = *self else { return Vec::new() };
        let revision = deployment.revision;
        let mut lines =
            vec![format!("Serving revision {revision} after {:.1}s.", after.as_secs_f64())];
        if deployment.state == DeploymentState::Running {
            lines.push("Watching that it stays up.".to_owned());
        }
        lines
    }
}
