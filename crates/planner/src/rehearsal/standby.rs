//! Moves a rehearsal to the standby node, where it takes no memory or disk time from the tasks with the data.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::ClusterTime;
use swarm_types::fork::ForkRequest;
use swarm_types::history::{RestoreSource, SourceKind};

use crate::data::copies::standby::{reported_copy, standby_problem};
use crate::data::fork::current;
use crate::data::policy::history::stack_revision;
use crate::facts::stack::newest;

/// Maximum age of a standby copy that stands for the current data.
const MAX_AGE: Duration = Duration::from_secs(300);

/// A request that puts the `data` on standby nodes; `None` if there is none.
pub(super) fn alternative(
    view: &Snapshot,
    data: &ForkRequest,
    now: ClusterTime,
) -> Option<ForkRequest> {
    if data.wants_current_data() {
        return of_standby_copies(view, data, now);
    }
    let mut moved = data.clone();
    for state in moved.states.iter_mut().filter(|state| state.kind == SourceKind::Backup) {
        if let Some(volume) = view.volume_by_name(&state.volume)
            && let Some(standby) = &volume.activity.standby
        {
            state.node = Some(standby.node);
        }
    }
    (moved != *data).then_some(moved)
}

/// The standby copies of all the stack's data, if one node has them and they fit the current revision.
fn of_standby_copies(view: &Snapshot, data: &ForkRequest, now: ClusterTime) -> Option<ForkRequest> {
    let stack = data.fork.source.as_str();
    let oldest_allowed = last_change(view, stack)?.max(now.before(MAX_AGE));
    let mut states = Vec::new();
    for name in current::originals(view, stack) {
        // A host folder has no standby copy.
        let volume = view.volume_by_name(&name)?;
        let standby = volume.activity.standby.as_ref()?;
        if standby.round_started_at < oldest_allowed || standby_problem(view, volume).is_some() {
            return None;
        }
        states.push(RestoreSource {
            volume: name,
            kind: SourceKind::Local,
            id: reported_copy(view, volume, standby.node)?.as_str().to_owned(),
            node: Some(standby.node),
            taken_at: Some(standby.wall_taken_at()),
        });
    }
    let node = states.first()?.node;
    if states.iter().any(|state| state.node != node) {
        return None;
    }
    let taken_at = states.iter().filter_map(|state| state.taken_at).max()?;
    let revision = stack_revision(view, stack);
    Some(ForkRequest { fork: data.fork.clone(), states, taken_at, revision })
}

/// When a service of the stack last got a spec, or a release last did something; `None` during a release.
/// Older data may lack the work of a migration.
fn last_change(view: &Snapshot, stack: &str) -> Option<ClusterTime> {
    let revisions = view.services_in(stack).filter_map(|service| service.revisions.last());
    let mut times = Vec::from_iter(revisions.map(|revision| revision.created_at));
    if let Some(release) = newest(view, stack) {
        if release.status.state.is_active() {
            return None;
        }
        times.push(release.status.progressed_at);
        times.extend(release.status.services.iter().filter_map(|service| service.completed_at));
    }
    times.into_iter().max()
}
