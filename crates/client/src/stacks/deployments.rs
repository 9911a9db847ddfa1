//! Reads the deployments of stacks, and follows one to its end. The managers judge them.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::object::deployment::{DeploymentState, DeploymentView, ReleaseStage};
use tokio::time::Instant;

use crate::retry::{call, read};
use crate::services::{answer, request_id};
use crate::wait::{NO_LEADER_TIMEOUT, POLL_INTERVAL};
use crate::{Answer, Client, ClientError, Consistency};

/// How long to wait, after a deployment has ended, until all nodes route to its tasks.
const NETWORKS_TIMEOUT: Duration = Duration::from_secs(15);

/// A deployment at one moment.
struct Look {
    view: DeploymentView,
    /// Whether all nodes have applied its networks.
    networks_applied: bool,
    stage: ReleaseStage,
}

impl Client {
    /// The deployments of a stack, newest first. With an empty name, the newest one of each stack.
    ///
    /// # Errors
    ///
    /// As [`Self::services`].
    pub fn deployments<'a>(
        &'a self,
        stack: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Vec<DeploymentView>>, ClientError>> {
        Box::pin(async move {
            let stale = consistency == Consistency::Stale;
            let stack = stack.to_owned();
            let request = v1::ListDeploymentsRequest { stale, stack, revision: 0 };
            let listed = read!(self.control().list_deployments(request))?;
            let views: Result<_, _> =
                listed.deployments.into_iter().map(TryInto::try_into).collect();
            let views = views.map_err(|error| self.unreadable(error))?;
            Ok(answer(views, listed.applied_index, listed.age_ms))
        })
    }

    /// Waits until a deployment has ended, and calls `progress` after each poll, with the answer of
    /// [`Self::release_stage`]. Returns `None` if the deployment was removed, with its stack. Waits through
    /// elections and restarts of the manager.
    ///
    /// # Errors
    ///
    /// As [`Self::services`], after a minute without an answer.
    pub async fn follow_deployment(
        &self,
        deployment: &DeploymentView,
        mut progress: impl FnMut(&DeploymentView, ReleaseStage),
    ) -> Result<Option<DeploymentView>, ClientError> {
        let mut answered = Instant::now();
        let mut ended = None;
        loop {
            match self.look_at(deployment).await {
                Ok(None) => return Ok(None),
                Ok(Some(Look { view, networks_applied, stage })) => {
                    answered = Instant::now();
                    progress(&view, stage);
                    let is_over = match view.state {
                        DeploymentState::Running | DeploymentState::RollingBack => false,
                        DeploymentState::Failed | DeploymentState::Superseded => true,
                        DeploymentState::Completed
                        | DeploymentState::RolledBack
                        | DeploymentState::NotRolledBack => {
                            let since = *ended.get_or_insert(answered);
                            networks_applied || since.elapsed() > NETWORKS_TIMEOUT
                        }
                    };
                    if is_over {
                        return Ok(Some(view));
                    }
                }
                Err(error) if error.may_pass() && answered.elapsed() < NO_LEADER_TIMEOUT => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// What is known about the new tasks of a deployment.
    ///
    /// # Errors
    ///
    /// As [`Self::services`].
    pub fn release_stage<'a>(
        &'a self,
        deployment: &'a DeploymentView,
    ) -> BoxFuture<'a, Result<ReleaseStage, ClientError>> {
        Box::pin(async move {
            Ok(self.look_at(deployment).await?.map_or(ReleaseStage::Pending, |it| it.stage))
        })
    }

    /// Removes the deployments of a stack that have ended. Returns their revisions.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the stack has none.
    pub fn forget_deployments<'a>(
        &'a self,
        stack: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u64>, ClientError>> {
        Box::pin(async move {
            let request =
                v1::ForgetDeploymentsRequest { request_id: request_id(), stack: stack.to_owned() };
            Ok(call!(self.control().forget_deployments(request))?.revisions)
        })
    }

    /// `None` if the deployment was removed.
    fn look_at<'a>(
        &'a self,
        deployment: &'a DeploymentView,
    ) -> BoxFuture<'a, Result<Option<Look>, ClientError>> {
        Box::pin(async move {
            let stack = deployment.stack.clone();
            let revision = deployment.revision;
            let request = v1::ListDeploymentsRequest { stale: false, stack, revision };
            let mut listed = read!(self.control().list_deployments(request))?;
            let view = listed.deployments.pop().map(DeploymentView::try_from).transpose();
            let view = view.map_err(|error| self.unreadable(error))?;
            let networks_applied = listed.networks_applied;
            let stage =
                field::word(listed.stage, "stage").map_err(|error| self.unreadable(error))?;
            let view = view.filter(|it| it.id == deployment.id);
            Ok(view.map(|view| Look { view, networks_applied, stage }))
        })
    }
}
