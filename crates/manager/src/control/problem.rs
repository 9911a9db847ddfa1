//! The list of problems.

use swarm_proto::v1;

use super::Control;
use crate::problems;

impl Control {
    pub(super) async fn problems(&self) -> v1::ListProblemsResponse {
        // Just after its start or an election, a follower has a leader and no proof of a quorum yet.
        let confirmed = match !self.core.is_fit() && self.core.leader().is_some() {
            true => self.view(false).await.ok(),
            false => None,
        };
        let problems = match confirmed {
            Some(view) => problems::of_confirmed(&self.core, &view.snapshot),
            None => problems::list(&self.core),
        };
        v1::ListProblemsResponse { problems: problems.iter().map(Into::into).collect() }
    }
}
