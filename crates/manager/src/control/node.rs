//! Nodes: get, list, update, remove.

use std::time::Duration;

use swarm_proto::{field, v1};
use swarm_raft::ProposeError;
use swarm_state::Snapshot;
use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};
use swarm_types::validate::{Validated, validate};
use swarm_types::{
    Change, Expect, Expected, IdSource, Node, NodeId, ObjectId, Refusal, RequestId, Timestamp,
    defaults,
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use super::disruption::Drain;
use super::outcome::was_applied;
use super::{Control, invalid, object_id, retry, volume};
use crate::errors;
use crate::leader::role_manager::{self, Keep};

/// How long a demotion waits for the other managers to answer. A busy one may miss a few heartbeats, and a
/// follower learns of that only with a delay.
const QUORUM_WAIT: Duration = Duration::from_secs(2);
/// Interval between two checks during that wait.
const QUORUM_POLL: Duration = Duration::from_millis(100);

/// How long the state remembers a removed node after the expiry of its certificate. This covers
/// differences between clocks.
const FORGET_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum time for a transfer of the leadership.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a removal waits for the demotion of the node.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Control {
    pub(super) async fn nodes(
        &self,
        request: v1::ListNodesRequest,
    ) -> Result<v1::ListNodesResponse, Status> {
        let view = self.view(request.stale).await?;
        // A learner is not a manager until it is a voter.
        let voters: Vec<_> =
            self.core.raft.info().voter_nodes().into_iter().map(field::put_id).collect();
        let reachable = self.core.reachable().into_iter().map(field::put_id);
        let managers = self.core.manager_addresses().into_iter();
        Ok(v1::ListNodesResponse {
            nodes: view.snapshot.nodes().map(|node| node.as_ref().into()).collect(),
            leader: self.leader(),
            applied_index: view.index(),
            age_ms: view.age_ms,
            reachable: reachable.filter(|node| voters.contains(node)).collect(),
            managers: managers.filter(|manager| voters.contains(&manager.node)).collect(),
            behind: self.core.behind().into_iter().map(field::put_id).collect(),
        })
    }

    pub(super) async fn node(
        &self,
        request: v1::GetNodeRequest,
    ) -> Result<v1::GetNodeResponse, Status> {
        let id = object_id::<NodeId>(&request.id)?;
        let view = self.view(request.stale).await?;
        let node = view.snapshot.node(&id).ok_or_else(|| not_found(id))?;
        Ok(v1::GetNodeResponse {
            node: Some(node.as_ref().into()),
            leader: self.leader(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(crate) async fn update_node(
        &self,
        request: RequestId,
        id: NodeId,
        update: v1::UpdateNodeRequest,
    ) -> Result<v1::UpdateNodeResponse, Status> {
        let mut spec: NodeSpec = field::part(update.spec, "spec").map_err(invalid)?;
        let of_labels = swarm_types::labels::parse(&mut spec).map_err(invalid)?;
        let spec = validate(spec, &mut IdSource::system()).map_err(invalid)?;
        let what = Expected::SpecVersion(update.spec_version);
        let seen = Expect { object: ObjectId::Node(id), what };
        for _ in 0..retry::MAX_ATTEMPTS {
            let snapshot = self.view(false).await?.snapshot;
            let mut expect = vec![seen];
            let mut warnings = Vec::new();
            let mut drain = Drain::default();
            // A repeated request gets the first answer, even if the node has changed since.
            if !was_applied(&snapshot, request)? {
                let stored = snapshot.node(&id).ok_or_else(|| not_found(id))?;
                served(&stored.spec, &spec)?;
                if spec.availability == Availability::Drain
                    && (stored.spec.availability != spec.availability || update.force)
                {
                    warnings = volume::drain_warnings(&snapshot, stored);
                    drain = self.drain(&snapshot, stored, update.force)?;
                }
                if stored.spec.annotations.labels != spec.annotations.labels {
                    warnings.extend_from_slice(&of_labels);
                }
                if stored.spec.role == NodeRole::Manager && spec.role == NodeRole::Worker {
                    expect.extend(self.demotable(&snapshot, id).await?);
                }
            }
            expect.extend(drain.expect);
            warnings.extend(drain.warning);
            let changes = [vec![Change::UpdateNode(id, (*spec).clone())], drain.changes].concat();
            match self.propose(request, expect, changes).await? {
                // Another manager or member was changed at the same time, so check again.
                Err(ProposeError::Refused(Refusal::Stale { object, .. }))
                    if object != seen.object => {}
                done => {
                    done.map_err(|error| self.core.with_hostnames(&errors::not_proposed(&error)))?;
                    return self.updated(id, warnings);
                }
            }
        }
        Err(Status::failed_precondition("other managers or members keep changing: try again"))
    }

    fn updated(&self, id: NodeId, warnings: Vec<String>) -> Result<v1::UpdateNodeResponse, Status> {
        let snapshot = self.core.raft.snapshot();
        let node = snapshot.node(&id).ok_or_else(|| {
            Status::aborted(format!("node {id} was changed, and removed right after that"))
        })?;
        Ok(v1::UpdateNodeResponse { node: Some(node.as_ref().into()), warnings })
    }

    /// Checks that the remaining managers have a quorum. The returned expectation makes the
    /// demotion fail if the spec of another manager changes before.
    async fn demotable(&self, snapshot: &Snapshot, id: NodeId) -> Result<Vec<Expect>, Status> {
        let is_to_be = |role| snapshot.nodes().filter(move |node| node.spec.role == role);
        let leaving = is_to_be(NodeRole::Worker).map(|node| node.id).collect();
        let deadline = Instant::now() + QUORUM_WAIT;
        loop {
            // A follower knows who answers only while it hears the leader.
            let fit = self.core.require_fit();
            let voters = self.core.raft.info().voter_nodes().into_iter().collect();
            match role_manager::may_demote(id, &voters, &self.core.reachable(), &leaving) {
                Ok(()) => break,
                Err(Keep::Quorum) if Instant::now() < deadline => sleep(QUORUM_POLL).await,
                Err(why) => {
                    fit?;
                    return Err(Status::failed_precondition(why.to_string()));
                }
            }
        }
        let others = is_to_be(NodeRole::Manager).filter(|node| node.id != id);
        let unchanged = others.map(|node| Expect {
            object: ObjectId::Node(node.id),
            what: Expected::SpecVersion(node.meta.spec_version),
        });
        Ok(unchanged.collect())
    }

    pub(super) async fn remove_node(
        &self,
        request: RequestId,
        id: NodeId,
        force: bool,
    ) -> Result<v1::RemoveNodeResponse, Status> {
        let snapshot = self.settled(id).await?;
        let mut expect = Vec::new();
        let mut warnings = Vec::new();
        // A repeated request gets the first answer, even if the node has changed since.
        if !was_applied(&snapshot, request)? {
            let node = snapshot.node(&id).ok_or_else(|| not_found(id))?;
            // The other checks recommend --force, so the user must first learn of the volumes.
            warnings = volume::check_removal(&snapshot, node, force)?;
            removable(&snapshot, node, force)?;
            if !force {
                // The node may come back before the removal is applied.
                let what = Expected::Version(node.meta.version);
                expect.push(Expect { object: ObjectId::Node(id), what });
            }
        }
        let clock = self.core.raft.clock();
        // The node's certificate may be from before the wall clock was set back.
        let refuse_until = refused_until(&snapshot, id, clock.wall().after(clock.ahead.lead()));
        self.change(request, expect, Change::RemoveNode { node: id, refuse_until }).await?;
        Ok(v1::RemoveNodeResponse { warnings })
    }

    /// Makes the manager on that node the leader.
    pub(super) async fn transfer_leadership(
        &self,
        id: NodeId,
    ) -> Result<v1::TransferLeadershipResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        snapshot.node(&id).ok_or_else(|| not_found(id))?;
        let transferred = self
            .core
            .raft
            .transfer_leadership(id, (Instant::now() + LEADERSHIP_TRANSFER_TIMEOUT).into_std())
            .await;
        transferred.map_err(|error| self.core.with_hostnames(&errors::not_changed(&error)))?;
        Ok(v1::TransferLeadershipResponse {})
    }

    /// Waits until a requested demotion is complete, and returns the state. Raft removes the member
    /// a moment after the request.
    async fn settled(&self, id: NodeId) -> Result<Snapshot, Status> {
        let deadline = Instant::now() + DEMOTION_TIMEOUT;
        loop {
            let (_, mut watch) = self.core.raft.watch();
            let snapshot = self.view(false).await?.snapshot;
            let goes = snapshot.node(&id).is_some_and(|node| node.spec.role < node.role);
            if !goes || Instant::now() >= deadline {
                return Ok(snapshot);
            }
            // If the watch has ended, the next read returns the reason.
            let _ = timeout_at(deadline, watch.next()).await;
        }
    }

    fn leader(&self) -> Option<Vec<u8>> {
        self.core.leader().map(field::put_id)
    }
}

pub(super) fn not_found(id: NodeId) -> Status {
    Status::not_found(format!("node {id} not found"))
}

/// Checks whether a node can be removed, with errors for users. The state repeats some of these
/// checks when it applies the change.
fn removable(snapshot: &Snapshot, node: &Node, force: bool) -> Result<(), Status> {
    let name = node.reference(snapshot.nodes().map(AsRef::as_ref));
    if node.is_manager() {
        let is_last = snapshot.nodes().all(|it| it.id == node.id || !it.is_manager());
        let first =
            if is_last { "add a manager with `swarm node promote NODE`, then " } else { "" };
        return Err(Status::failed_precondition(format!(
            "node {name} is a cluster manager and is a member of the raft cluster. It must be \
             demoted to worker before removal: {first}run `swarm node demote {name}`"
        )));
    }
    // If only the daemon has stopped, the node's containers may still run.
    // A node that has left or shut down is about to be declared down, unless it is paused.
    let has_ended = !node.may_run_tasks() && node.gives_up_tasks();
    if !force && node.is_up() && !has_ended {
        return Err(Status::failed_precondition(format!(
            "node {name} is not down and can't be removed: run `swarm leave` on it first, or remove \
             it with --force"
        )));
    }
    Ok(())
}

/// The command that removes a node whose host is lost.
pub(super) fn removal_command(snapshot: &Snapshot, node: &Node) -> String {
    let volumes = volume::on_node(snapshot, node.id).count();
    node.removal_command(snapshot.nodes().map(AsRef::as_ref), volumes)
}

/// Until when the state remembers a removed node.
///
/// An isolated manager accepts managers that it does not know. A former manager has the authority's
/// key and could sign certificates for itself at any time, so it is never forgotten. Any other node
/// is forgotten when its certificates have expired.
fn refused_until(snapshot: &Snapshot, id: NodeId, now: Timestamp) -> Timestamp {
    if snapshot.node(&id).is_some_and(|node| node.revoked_at.is_some()) {
        return Timestamp(i64::MAX);
    }
    let life = snapshot.cluster().map(|cluster| cluster.spec.ca.node_cert_expiry);
    now.after(life.unwrap_or_default().max(defaults::NODE_CERT_EXPIRY) + FORGET_AFTER)
}

fn served(old: &NodeSpec, new: &Validated<NodeSpec>) -> Result<(), Status> {
    if new.membership == old.membership {
        return Ok(());
    }
    Err(Status::unimplemented("not supported yet: Membership"))
}

#[cfg(test)]
mod tests {
    use swarm_types::object::node::NodeState;
    use swarm_types::spec::node::{Availability, Membership};
    use tonic::Code;

    use super::*;
    use crate::access::Access;
    use crate::testing::World;

    fn spec(edit: impl FnOnce(&mut NodeSpec)) -> NodeSpec {
        let mut spec = NodeSpec { role: NodeRole::Manager, ..NodeSpec::default() };
        edit(&mut spec);
        spec
    }

    fn update(world: &World, spec: &NodeSpec) -> v1::UpdateNodeRequest {
        let node = world.core.raft.snapshot().node(&world.node).unwrap().meta.clone();
        v1::UpdateNodeRequest {
            request_id: Vec::new(),
            id: field::put_id(world.node),
            spec_version: node.spec_version,
            spec: Some(spec.into()),
            force: false,
        }
    }

    #[tokio::test]
    async fn availability_and_labels_change_once_and_only_on_the_spec_that_was_seen() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let drained = spec(|it| {
            it.availability = Availability::Drain;
            it.annotations.labels.insert("rack".to_owned(), "r1".to_owned());
        });
        let request = world.request();
        let seen = update(&world, &drained);

        let first = control.update_node(request, world.node, seen.clone()).await.unwrap();
        let again = control.update_node(request, world.node, seen.clone()).await.unwrap();
        let late = control.update_node(world.request(), world.node, seen).await.unwrap_err();

        assert_eq!(first, again);
        assert_eq!(world.core.raft.snapshot().node(&world.node).unwrap().spec, drained);
        assert_eq!(late.code(), Code::FailedPrecondition);
        assert!(late.message().contains("out of sequence"), "{late}");
    }

    #[tokio::test]
    async fn change_of_immutable_field_is_refused_by_name() {
        let last = "attempting to demote the last manager";
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let label = |key: &str| {
            let key = key.to_owned();
            spec(move |it| drop(it.annotations.labels.insert(key, String::new())))
        };
        for (spec, code, word) in [
            (spec(|it| it.role = NodeRole::Worker), Code::FailedPrecondition, last),
            (spec(|it| it.membership = Membership::Pending), Code::Unimplemented, "Membership"),
            (spec(|it| "a b".clone_into(&mut it.annotations.name)), Code::InvalidArgument, "Name"),
            (label(" a"), Code::InvalidArgument, "Labels"),
        ] {
            let request = (world.request(), update(&world, &spec));
            let refused = control.update_node(request.0, world.node, request.1).await.unwrap_err();
            assert_eq!(refused.code(), code, "{refused}");
            assert!(refused.message().contains(word), "{refused}");
        }
        let request = world.request();
        let stranger = world.ids.draw();
        let refused = control.update_node(request, stranger, update(&world, &spec(|_| {}))).await;
        assert_eq!(refused.unwrap_err().code(), Code::NotFound);
        let refused = control.update_node(request, world.node, Default::default()).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    }

    #[tokio::test]
    async fn a_removal_waits_for_the_demotion_before_it() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let mut node = crate::testing::manager(world.ids.draw());
        node.spec.role = NodeRole::Worker;
        let id = node.id;
        world.change(Change::CreateNode(Box::new(node))).await;
        let request = world.request();

        let demoted = async {
            // This read returns no earlier than the first read of the removal.
            control.view(false).await.unwrap();
            world.change(Change::SetNodeRole(id, NodeRole::Worker)).await;
        };
        let (removed, ()) = tokio::join!(control.remove_node(request, id, false), demoted);

        removed.unwrap();
        let snapshot = world.core.raft.snapshot();
        assert!(snapshot.node(&id).is_none());
        let removed = &snapshot.cluster().unwrap().removed_nodes;
        let until = removed.iter().find(|it| it.node == id).map(|it| it.until);
        assert_eq!(until, Some(Timestamp(i64::MAX)), "it was a manager");
    }

    #[tokio::test]
    async fn only_a_worker_that_is_down_is_removed_without_force() {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let mut worker = crate::testing::manager(world.ids.draw());
        worker.role = NodeRole::Worker;
        worker.spec.role = NodeRole::Worker;
        worker.status.state = NodeState::Ready;
        let id = worker.id;
        let own = world.node;
        world.change(Change::CreateNode(Box::new(worker))).await;

        for (node, force, word) in [
            (own, false, "is a cluster manager"),
            (own, true, "is a cluster manager"),
            (id, false, "is not down and can't be removed"),
        ] {
            let request = world.request();
            let refused = control.remove_node(request, node, force).await.unwrap_err();
            assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
            assert!(refused.message().contains(word), "{refused}");
        }
        let request = world.request();
        control.remove_node(request, id, true).await.unwrap();
        control.remove_node(request, id, true).await.unwrap();
        let gone = control.remove_node(world.request(), id, true).await.unwrap_err();

        let snapshot = world.core.raft.snapshot();
        let removed = &snapshot.cluster().unwrap().removed_nodes;
        assert_eq!(gone.code(), Code::NotFound);
        assert!(snapshot.node(&id).is_none());
        assert!(removed.iter().any(|it| it.node == id && it.until > Timestamp::now()));
    }
}
