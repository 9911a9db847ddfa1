//! Addresses of members that moved.
//!
//! The log lists the address of each member. Changing an address needs a quorum, which in a cluster of two
//! includes the member that moved. So a member first announces its new address to the others. They use it
//! until the log lists another one.

use std::collections::BTreeMap;
use std::time::Instant;

use futures::future::join_all;
use openraft::ChangeMembers;
use openraft::rt::WatchReceiver as _;
use swarm_proto::v1::MemberStatus;
use swarm_types::NodeId;

use super::{Change, PROBE_TIMEOUT, matched};
use crate::error::MembershipError;
use crate::raft::Raft;
use crate::records::put_member;
use crate::rpc::network::unexpected;
use crate::rpc::transport::RpcError;
use crate::rpc::{Request, Response};
use crate::time;
use crate::types::{Member, MemberId};

impl Raft {
    /// Records a new address, `host:port`, for the members of that node. `Ok` if the node has no member.
    ///
    /// # Errors
    ///
    /// [`MembershipError`].
    pub async fn readdress(
        &self,
        node: NodeId,
        addr: String,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        self.change(Change::UpdateAddress(node, addr), deadline).await
    }

    /// Announces the new address of this member, `host:port`, to each other member, without a
    /// change of the membership. Members that do not answer are skipped.
    ///
    /// # Errors
    ///
    /// [`MembershipError`] if no member uses the address and one of them refused it.
    pub async fn announce_address(&self, addr: String) -> Result<(), MembershipError> {
        self.ask_others(&Request::MovedTo(addr)).await
    }

    /// Uses the address that a member announced.
    pub(crate) async fn follow_address(
        &self,
        id: MemberId,
        moved: Member,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let membership = self.membership();
        let known = membership.get_node(&id).filter(|known| known.node == moved.node);
        let known = known.ok_or_else(|| MembershipError::Unreachable {
            node: moved.node,
            addr: moved.addr.clone(),
            why: "the members do not list it".into(),
        })?;
        let acknowledged = matched(&self.0.raft.metrics().borrow_watched(), id);
        let status = self.probe(id, &moved, deadline).await?;
        self.refuse_copy(id, known, &status, acknowledged, deadline).await?;
        if self.0.peers.follow(id, known, &moved) {
            tracing::info!(node = %moved.node, was = known.addr, now = moved.addr, "a manager moved");
        }
        Ok(())
    }

    pub(super) async fn update_address_here(
        &self,
        node: NodeId,
        addr: String,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let membership = self.membership();
        let moved = membership.nodes().filter(|(_, it)| it.node == node && it.addr != addr);
        let moved: BTreeMap<MemberId, Member> =
            moved.map(|(id, _)| (*id, Member { node, addr: addr.clone() })).collect();
        if moved.is_empty() {
            return Ok(());
        }
        if let Some(known) = membership.get_node(&self.0.member).filter(|it| it.node == node) {
            self.refuse_copy(self.0.member, known, &self.status(), 0, deadline).await?;
            // Refuse an address at which no other member reaches this leader.
            let probe = Request::Probe(put_member(self.0.member, &Member { node, addr }));
            self.ask_others(&probe).await?;
        }
        self.commit_change(ChangeMembers::SetNodes(moved), deadline).await
    }

    /// Asks all other voters. Fails if at least one refuses and none agrees.
    async fn ask_others(&self, request: &Request) -> Result<(), MembershipError> {
        let membership = self.membership();
        let others = membership.voter_ids().filter(|id| *id != self.0.member);
        let others = others.filter_map(|id| Some((id, membership.get_node(&id)?)));
        // Each of them probes up to two addresses, and each address twice.
        let asked = others
            .map(|(id, member)| self.0.peers.call(id, member, request.clone(), 5 * PROBE_TIMEOUT));
        let answers = join_all(asked).await;
        if answers.iter().any(|answer| matches!(answer, Ok(Response::Done(())))) {
            return Ok(());
        }
        let refusal = answers.into_iter().find_map(|answer| match answer {
            Ok(Response::Error(error)) => Some(error),
            _ => None,
        });
        refusal.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Checks that the member answers at its address.
    pub(crate) async fn probe(
        &self,
        id: MemberId,
        member: &Member,
        deadline: Instant,
    ) -> Result<MemberStatus, MembershipError> {
        let status = self.get_status(id, member, deadline).await;
        status.map_err(|error| MembershipError::Unreachable {
            node: member.node,
            addr: member.addr.clone(),
            why: error.to_string(),
        })
    }

    /// Refuses a member at another address if it is a copy: the known member answers at its own address, or
    /// the copy lacks entries that the known member acknowledged. If both counted as one member, each would
    /// hold only some of the entries that this member acknowledged.
    pub(super) async fn refuse_copy(
        &self,
        id: MemberId,
        known: &Member,
        status: &MemberStatus,
        acknowledged: u64,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let is_another = |it: &MemberStatus| it.incarnation != status.incarnation;
        let answers = match self.get_status(id, known, deadline).await {
            Ok(found) => is_another(&found),
            Err(_) => id == self.0.member && is_another(&self.status()),
        };
        if answers || status.last + 1 < acknowledged {
            return Err(MembershipError::Copy { node: known.node, addr: known.addr.clone() });
        }
        Ok(())
    }

    pub(super) async fn get_status(
        &self,
        to: MemberId,
        member: &Member,
        deadline: Instant,
    ) -> Result<MemberStatus, RpcError> {
        let time_limit = deadline.saturating_duration_since(time::now()).min(PROBE_TIMEOUT);
        let call = || self.0.peers.call(to, member, Request::Status(()), time_limit);
        let answered = match call().await {
            // The channel may have returned an old connect error, so retry once.
            Err(RpcError::Unreachable(_)) => call().await,
            answered => answered,
        };
        match answered? {
            Response::Status(status) => Ok(status),
            _ => Err(unexpected()),
        }
    }
}
