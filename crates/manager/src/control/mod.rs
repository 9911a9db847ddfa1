//! The control API for users, one file for each kind of object.
//!
//! A change is authorised, validated, and proposed as one group under the caller's request id.
//! Reads are answered from a snapshot. Names, references and versions are checked when the change
//! is applied, because all replicas must agree on them.

mod admission;
mod alert;
mod backup;
mod change_call;
mod changelog;
mod cluster;
mod credentials;
mod deployment;
mod disruption;
mod lost_images;
mod moves;
mod network;
mod node;
mod older_client;
mod outcome;
pub(crate) mod page_session;
mod payload;
mod problem;
mod read;
mod rehearsal;
mod removal;
mod retry;
mod root_rotation;
mod route;
mod run_state;
mod server;
mod service;
mod single_calls;
mod stack_restore;
mod task;
mod timeline;
mod token;
mod user;
mod volume;
mod volume_operation;
mod watch;

use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_proto::field;
use swarm_raft::{Lane, ProposeError};
use swarm_state::Accepted;
use swarm_types::spec::node::NodeRole;
use swarm_types::{Change, Expect, Group, RequestId};
use tonic::{Request, Status};

use crate::Core;
use crate::access::{self, Access, Caller};
use crate::errors::{self, invalid};
use crate::origin;

/// How long a change may take before the manager reports its outcome as unknown.
const PROPOSE_DEADLINE: Duration = Duration::from_secs(20);
/// Pause before the change is sent to the next leader.
const PAUSE: Duration = Duration::from_millis(50);

/// The control API for one kind of authentication.
#[derive(Debug)]
pub(crate) struct Control {
    core: Arc<Core>,
    access: Access,
    /// The caller whose rights limit the writes. Other managers have admin rights.
    principal: Arc<swarm_access::Caller>,
}

impl Control {
    pub(crate) fn new(core: Arc<Core>, access: Access) -> Self {
        Self { core, access, principal: Arc::new(swarm_access::Caller::local_admin()) }
    }

    /// The control API for one caller of the node's API.
    pub(crate) const fn local(core: Arc<Core>, principal: Arc<swarm_access::Caller>) -> Self {
        Self { core, access: Access::Local, principal }
    }

    fn caller<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        access::user(self.access, request, &self.core.raft.snapshot())
    }

    /// The same refusal, with names in place of ids.
    fn with_names(&self, status: &Status) -> Status {
        let named = errors::with_subject_name(status, &self.core.raft.snapshot(), &self.principal);
        self.core.with_hostnames(named.as_ref().unwrap_or(status))
    }

    /// Proposes one change.
    async fn change(
        &self,
        request: RequestId,
        expect: Vec<Expect>,
        change: Change,
    ) -> Result<(), Status> {
        self.change_all(request, expect, vec![change]).await
    }

    /// Proposes changes that are applied all together or not at all.
    async fn change_all(
        &self,
        request: RequestId,
        expect: Vec<Expect>,
        changes: Vec<Change>,
    ) -> Result<(), Status> {
        let done = self.propose(request, expect, changes).await?;
        done.map_err(|error| self.with_names(&errors::not_proposed(&error)))
    }

    /// Authorizes a group of changes, and proposes it. If it is accepted, this replica has applied it
    /// too, so the response can be read from there.
    ///
    /// # Errors
    ///
    /// The caller lacks permission, or no leader was elected within 3 s. The state is unchanged.
    /// `DeadlineExceeded` if this replica still lacks the applied group; clients then repeat the request.
    async fn propose(
        &self,
        request: RequestId,
        expect: Vec<Expect>,
        changes: Vec<Change>,
    ) -> Result<Result<(), ProposeError>, Status> {
        let mut group = match self.authorized(Group { request, expect, changes }).await? {
            Ok(group) => group,
            Err(refusal) => return Ok(Err(ProposeError::Refused(refusal))),
        };
        self.keeps_newer_fields(&group).await?;
        group.changes.splice(..0, origin::change(&self.principal));
        // The leader may stop replicating to a demoted manager before that has applied its demotion.
        let demotes_itself = group.changes.iter().any(|change| {
            matches!(change, Change::UpdateNode(node, spec)
                if *node == self.core.node && spec.role == NodeRole::Worker)
        });
        let outcome = self.replicate(group).await?;
        if let Ok(accepted) = &outcome
            && self.core.raft.snapshot().applied() < accepted.version
            && !demotes_itself
        {
            return Err(Status::deadline_exceeded(
                "the change was applied, but this manager lags behind the leader and cannot show the \
                 result: look it up on another manager",
            ));
        }
        Ok(outcome.map(drop))
    }

    /// Writes a group to the log. Waits if the managers are electing a leader.
    async fn replicate(&self, group: Group) -> Result<Result<Accepted, ProposeError>, Status> {
        let group = Arc::new(group);
        let deadline = Instant::now() + PROPOSE_DEADLINE;
        loop {
            match self.core.raft.propose(Lane::Control, group.clone(), deadline).await {
                Err(ProposeError::NotLeader { .. }) => {}
                done => return Ok(done),
            }
            // A read waits for a leader, and its error distinguishes an election from a lost
            // quorum.
            let read = self.core.raft.read(deadline).await;
            read.map_err(|error| self.core.with_hostnames(&errors::not_read(&error)))?;
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// The object id in a request.
fn object_id<T: FromStr>(bytes: &[u8]) -> Result<T, Status> {
    field::id(bytes, "id").map_err(invalid)
}

#[cfg(test)]
mod tests;
