//! Authorizes writes. No caller may change the proxy. The writes of callers that are no admins are
//! judged by their effect on the present state.

use swarm_access::{Action, authorize};
use swarm_state::Snapshot;
use swarm_types::{Change, Expect, Expected, Group, Object, Refusal};
use tonic::Status;

use super::Control;

impl Control {
    /// The group as the caller may propose it, or the refusal that the state would give it.
    pub(super) async fn authorized(
        &self,
        mut group: Group,
    ) -> Result<Result<Group, Refusal>, Status> {
        if self.principal.is_admin() {
            leaves_proxy(&self.core.raft.snapshot(), &group.changes)?;
            return Ok(Ok(group));
        }
        let state = self.view(false).await?.snapshot;
        if state.request(&group.request).is_some() {
            // The state answers as it did the first time. If it forgets the request meanwhile, it must
            // find no unchecked changes.
            group.changes.clear();
            return Ok(Ok(group));
        }
        Ok(self.authorize(&state, &group.changes)?.map(|expect| {
            group.expect.extend(expect);
            group
        }))
    }

    /// Checks changes against a state. Returns the conditions under which they keep the checked effect.
    pub(super) fn authorize(
        &self,
        before: &Snapshot,
        changes: &[Change],
    ) -> Result<Result<Vec<Expect>, Refusal>, Status> {
        leaves_proxy(before, changes)?;
        if self.principal.is_admin() {
            return Ok(Ok(Vec::new()));
        }
        let (after, events) = match before.effects(changes) {
            Ok(effects) => effects,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let write = Action::Write { before, after: &after, events: &events };
        authorize(&self.principal, write)
            .map_err(|it| Status::permission_denied(it.to_string()))?;
        // The effect of a rollback or rotation depends on the specs that the service has.
        let services = events.iter().filter_map(|event| match event.before()? {
            Object::Service(old) => Some((event.object(), before.service(&old.id)?)),
            _ => None,
        });
        let unchanged = services.map(|(object, service)| Expect {
            object,
            what: Expected::SpecVersion(service.meta.spec_version),
        });
        Ok(Ok(unchanged.collect()))
    }
}

fn leaves_proxy(state: &Snapshot, changes: &[Change]) -> Result<(), Status> {
    let checked = swarm_planner::check_proxy(state, changes);
    checked.map_err(|refusal| Status::failed_precondition(refusal.to_string()))
}
