//! Proposals: groups of changes that are written to the log.
//!
//! Any member accepts a proposal. A member that does not lead forwards it to the leader, once. The
//! leader puts it into a [`queue`], from which [`writer`] makes entries.

pub(crate) mod queue;
pub(crate) mod writer;

use std::sync::Arc;
use std::time::Instant;

use openraft::rt::WatchReceiver as _;
use swarm_disk::FreeSpace;
use swarm_proto::levels::group_at;
use swarm_proto::v1;
use swarm_proto::v1::propose_result::Outcome;
use swarm_proto::version::Version;
use swarm_state::Accepted;
use swarm_types::{Group, Refusal};
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use self::queue::{GROUP_BYTES, Lane, PendingProposal};
use crate::error::ProposeError;
use crate::leadership::Leadership;
use crate::raft::Raft;
use crate::rpc::message::millis;
use crate::rpc::transport::RpcError;
use crate::rpc::{Request, Response};
use crate::time;

/// How long a member waits for a group that it has forwarded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// Until the leader has applied it.
    Committed,
    /// Until this member has applied it too.
    Applied,
}

impl Raft {
    /// Proposes a group and waits until it is applied, or until `deadline`.
    ///
    /// A member that does not lead forwards the group to the leader. After the answer, this
    /// member's own [`Raft::snapshot`] contains the outcome, unless the member does not catch up by
    /// `deadline`. A retry with the same request id, at any member, is applied at most once.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]; after `Unknown` and `Stopped` the change may still happen.
    pub async fn propose(
        &self,
        lane: Lane,
        group: impl Into<Arc<Group>>,
        deadline: Instant,
    ) -> Result<Accepted, ProposeError> {
        self.submit(lane, group.into(), deadline, Wait::Applied).await
    }

    /// As [`Raft::propose`], but returns with the leader's answer, before this replica has the outcome. Use
    /// it when this member must act on the change before the leader can reach it again.
    ///
    /// # Errors
    ///
    /// As [`Raft::propose`].
    pub async fn commit(
        &self,
        lane: Lane,
        group: impl Into<Arc<Group>>,
        deadline: Instant,
    ) -> Result<Accepted, ProposeError> {
        self.submit(lane, group.into(), deadline, Wait::Committed).await
    }

    async fn submit(
        &self,
        lane: Lane,
        group: Arc<Group>,
        deadline: Instant,
        wait: Wait,
    ) -> Result<Accepted, ProposeError> {
        let leads = self.0.leadership.borrow().is_leader();
        if leads {
            self.propose_here(lane, group, deadline, None).await
        } else {
            self.forward(lane, group, deadline, wait).await
        }
    }

    /// Proposes a group that depends on a leadership: it is not forwarded, and only written in the
    /// same term.
    ///
    /// # Errors
    ///
    /// As [`Raft::propose`].
    pub async fn propose_as(
        &self,
        led: Leadership,
        lane: Lane,
        group: impl Into<Arc<Group>>,
        deadline: Instant,
    ) -> Result<Accepted, ProposeError> {
        self.propose_here(lane, group.into(), deadline, Some(led)).await
    }

    /// Proposes a group if this member leads.
    pub(crate) async fn propose_here(
        &self,
        lane: Lane,
        group: Arc<Group>,
        deadline: Instant,
        led: Option<Leadership>,
    ) -> Result<Accepted, ProposeError> {
        // A stop raises the fault and then ends the leadership, so read them in the opposite order.
        let leadership = *self.0.leadership.borrow();
        if let Some(reason) = self.0.fault.reason() {
            return Err(reason.into());
        }
        let transfers = self.0.transfer.borrow().is_draining;
        if !leadership.is_leader() || transfers || led.is_some_and(|led| led != leadership) {
            return Err(ProposeError::NotLeader { leader: leadership.other_leader() });
        }
        self.check_free_space(lane, &group, led)?;
        let group = self.at_cluster_level(group)?;
        let size = checked_size(&group)?;
        let (answer, answered) = oneshot::channel();
        let since = tokio::time::Instant::now();
        self.0.queue.push(lane, PendingProposal { group, size, since, led, answer })?;
        tokio::select! {
            biased;
            answered = timeout_at(deadline.into(), answered) => match answered {
                Ok(Ok(result)) => result,
                Ok(Err(_)) | Err(_) => match self.0.fault.reason() {
                    Some(reason) => Err(reason.into()),
                    None => Err(ProposeError::Unknown { waited: since.elapsed() }),
                },
            },
            reason = self.0.fault.raised() => Err(reason.into()),
        }
    }

    /// Refuses a group if the disk of this leader has no room for it. Reports of agents and
    /// decisions of the control loop replace older ones, so they may use the reserve.
    fn check_free_space(
        &self,
        lane: Lane,
        group: &Group,
        led: Option<Leadership>,
    ) -> Result<(), ProposeError> {
        let fits = match *self.0.log.free_space().borrow() {
            FreeSpace::Enough => true,
            FreeSpace::Short => lane == Lane::Status || led.is_some() || !group.adds_objects(),
            FreeSpace::None => false,
        };
        if fits { Ok(()) } else { Err(ProposeError::DiskFull { node: self.0.node }) }
    }

    /// The group as all members can read it. Refuses a group that an older member would not
    /// understand: the member would stop.
    fn at_cluster_level(&self, group: Arc<Group>) -> Result<Arc<Group>, ProposeError> {
        let snapshot = self.0.publisher.snapshot();
        let level = snapshot.level().max(group.cluster_level());
        group_at(group, level).ok_or_else(|| {
            let managers = snapshot.nodes().filter(|it| it.is_manager()).map(|it| &it.description);
            let oldest = managers.min_by_key(|it| it.level).filter(|it| it.level <= level);
            let oldest =
                oldest.map(|it| format!(", and {} has version {}", it.hostname, it.engine_version));
            Refusal::Invalid(format!(
                "some managers have an older version, which does not know a part of this change: \
                 this manager has {}, the cluster has level {level}{}; upgrade all managers first; \
                 `swarm node ls` shows their versions",
                Version::own(),
                oldest.unwrap_or_default()
            ))
            .into()
        })
    }

    async fn forward(
        &self,
        lane: Lane,
        group: Arc<Group>,
        deadline: Instant,
        wait: Wait,
    ) -> Result<Accepted, ProposeError> {
        if let Some(reason) = self.0.fault.reason() {
            return Err(reason.into());
        }
        let group = self.at_cluster_level(group)?;
        checked_size(&group)?;
        let Some((id, member)) = self.0.leader() else {
            return Err(ProposeError::NotLeader { leader: None });
        };
        let began = time::now();
        let within = deadline.saturating_duration_since(began);
        let request = Request::Propose(v1::Propose {
            is_status: lane == Lane::Status,
            group: Some(group.as_ref().into()),
            timeout_ms: millis(within),
        });
        let answered = tokio::select! {
            answered = self.0.peers.call(id, &member, request, within) => answered,
            reason = self.0.fault.raised() => return Err(reason.into()),
        };
        let unknown = || ProposeError::Unknown { waited: time::now() - began };
        let answer = match answered {
            Ok(Response::Propose(answer)) => answer,
            Err(RpcError::Unreachable(_) | RpcError::Rejected(_)) => {
                return Err(ProposeError::NotLeader { leader: None });
            }
            Ok(_) | Err(RpcError::NoReply(_)) => return Err(unknown()),
        };
        let result = match answer.outcome.ok_or_else(unknown)? {
            Outcome::Accepted(v1::Accepted { version, replayed }) => {
                Ok(Accepted { version, replayed })
            }
            Outcome::Error(error) => Err(ProposeError::from(error)),
        };
        if wait == Wait::Applied && matches!(result, Ok(_) | Err(ProposeError::Refused(_))) {
            self.wait_applied(answer.applied, deadline).await;
        }
        result
    }

    /// Waits until this replica has applied the entry at `index`, until `deadline` and for two
    /// leases at most: a member that the entry removed never applies it.
    pub(crate) async fn wait_applied(&self, index: u64, deadline: Instant) {
        let deadline = deadline.min(time::now() + 2 * self.0.lease.get());
        let mut metrics = self.0.raft.metrics();
        let applied =
            metrics.wait_until(|now| now.last_applied.is_some_and(|last| last.index >= index));
        tokio::select! {
            _ = timeout_at(deadline.into(), applied) => {}
            _ = self.0.fault.raised() => {}
        }
    }
}

/// The encoded size of the group, if an entry can hold it.
fn checked_size(group: &Group) -> Result<usize, ProposeError> {
    let size = swarm_proto::records::group_len(group);
    if size > GROUP_BYTES {
        return Err(ProposeError::TooLarge { size, limit: GROUP_BYTES });
    }
    Ok(size)
}
