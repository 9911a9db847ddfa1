//! The node's cluster membership, as the services see it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_agent::{Attachments, LocalTask, NodeVolumes, PeerImages, SpareImages};
use swarm_manager::ManagerHandle;
use swarm_types::spec::node::NodeRole;
use swarm_types::{NodeId, Task, TaskId};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::LocalNode;

/// How long a call waits for a change of the node's cluster or role.
const ROLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The node's cluster membership.
#[derive(Clone, Debug)]
pub enum Membership {
    /// The node joins or leaves a cluster, or changes its role.
    Changing,
    /// The node is in no cluster.
    None,
    /// The node belongs to a cluster, but its agent does not run.
    Stopped,
    /// The node is in a cluster.
    Member(Arc<Member>),
}

/// Parts of a node that is in a cluster.
#[derive(Debug)]
pub struct Member {
    /// The node's id.
    pub node: NodeId,
    /// The node's role.
    pub role: NodeRole,
    /// The tasks of this node.
    pub tasks: watch::Receiver<BTreeMap<TaskId, LocalTask>>,
    /// Containers of other programs.
    pub attachments: Attachments,
    /// The volumes of this node in its cluster.
    pub volumes: NodeVolumes,
    /// This node's part in the exchange of images.
    pub images: PeerImages,
    /// Its spare copies of images.
    pub spare_images: SpareImages,
    /// The manager on this node; `None` on a worker, and while a manager is locked.
    pub manager: Option<ManagerHandle>,
}

impl Member {
    /// The containers of tasks that run here, each with the id of its first process.
    pub(crate) fn running(&self) -> Vec<(String, u32)> {
        let tasks = self.tasks.borrow();
        let running = tasks.values().map(|it| &it.task).filter(|it| !it.status.state.is_terminal());
        let process = |task: &Task| {
            let container = task.status.container.as_ref().filter(|container| container.pid > 0)?;
            Some((task.id.to_string(), container.pid))
        };
        running.filter_map(process).collect()
    }
}

impl LocalNode {
    /// The node's part in a cluster; `None` if it is in none. Fails if a change takes long.
    pub(crate) async fn member(&self) -> Result<Option<Arc<Member>>, Status> {
        settled(self.membership.clone()).await
    }

    /// As [`Self::member`], but `None` at once during a change.
    pub(crate) fn current_member(&self) -> Option<Arc<Member>> {
        match &*self.membership.borrow() {
            Membership::Member(member) => Some(member.clone()),
            Membership::Changing | Membership::None | Membership::Stopped => None,
        }
    }

    /// True if the node belongs to no cluster. A node whose agent does not run still belongs to one.
    pub(crate) fn is_standalone(&self) -> bool {
        matches!(*self.membership.borrow(), Membership::None)
    }

    /// The manager on this node, if one runs.
    pub(crate) async fn manager(&self) -> Result<Option<ManagerHandle>, Status> {
        Ok(self.member().await?.and_then(|member| member.manager.clone()))
    }
}

async fn settled(
    mut membership: watch::Receiver<Membership>,
) -> Result<Option<Arc<Member>>, Status> {
    let settled = membership.wait_for(|it| !matches!(it, Membership::Changing));
    match timeout(ROLE_CHANGE_TIMEOUT, settled).await {
        Ok(Ok(settled)) => Ok(match &*settled {
            Membership::Member(member) => Some(member.clone()),
            Membership::Changing | Membership::None | Membership::Stopped => None,
        }),
        _ => Err(Status::unavailable("this node is changing its role or cluster: try again")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_caller_waits_for_a_change_but_not_for_long() {
        let membership = watch::Sender::new(Membership::None);
        assert!(settled(membership.subscribe()).await.unwrap().is_none());
        membership.send_replace(Membership::Changing);

        let refused = settled(membership.subscribe()).await.unwrap_err();

        assert_eq!(refused.code(), tonic::Code::Unavailable);
    }
}
