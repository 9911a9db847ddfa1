//! Reports the moment at which a release serves. The deployment continues after it, to watch the new tasks.

use std::time::Duration;

use swarm_types::object::deployment::{DeploymentState, DeploymentView, ReleaseStage};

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
    /// Records the current stage of the deployment. Returns the lines that describe it.
    pub(super) fn observe(
        &mut self,
        deployment: &DeploymentView,
        stage: ReleaseStage,
        out: &mut Printer,
    ) -> Vec<String> {
        let revision = deployment.revision;
        let earlier = *self;
        *self = earlier.next(stage, out.elapsed());
        let Self::After(after) = *self else { return Vec::new() };
        let seconds = after.as_secs_f64();
        let mut lines = if stage == ReleaseStage::Serving {
            if earlier == Self::NotYet {
                out.event(Event::Serving { revision, after });
            }
            vec![format!("Serving revision {revision} after {seconds:.1}s.")]
        } else {
            vec![format!("Started revision {revision} after {seconds:.1}s.")]
        };
        if deployment.state == DeploymentState::Running {
            lines.push("Watching that it stays up.".to_owned());
        }
        lines
    }

    const fn next(self, stage: ReleaseStage, elapsed: Duration) -> Self {
        match (self, stage) {
            // Each start of a crashing task would repeat the line.
            (Self::After(_), ReleaseStage::Pending) => Self::Untimed,
            (Self::NotYet, ReleaseStage::Started | ReleaseStage::Serving) => Self::After(elapsed),
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_that_crashes_and_starts_again_is_announced_once() {
        let stages = [ReleaseStage::Pending, ReleaseStage::Serving, ReleaseStage::Serving];
        let mut serving = Serving::NotYet;
        let mut seen = Vec::new();

        for (stage, second) in stages.repeat(2).into_iter().zip(0..) {
            serving = serving.next(stage, Duration::from_secs(second));
            seen.push(serving);
        }

        seen.dedup();
        assert_eq!(
            seen,
            [Serving::NotYet, Serving::After(Duration::from_secs(1)), Serving::Untimed]
        );
    }
}
