//! The rights and the quota of the caller, judged by the effect of a write. No caller may change the proxy.

use swarm_access::{Action, Caller, authorize};
use swarm_state::{Event, Snapshot};
use swarm_types::{Change, Expect, Expected, ObjectId};

use super::Rejection;
use crate::review::effect::Effect;

/// Checks any write. Returns the conditions under which the changes keep the checked effect.
///
/// # Errors
///
/// The caller lacks a right or quota, or the state would refuse the changes of a deployer.
pub fn authorize_write(
    view: &Snapshot,
    caller: &Caller,
    changes: &[Change],
) -> Result<Vec<Expect>, Rejection> {
    crate::check_proxy(view, changes)?;
    // An admin has all rights and no quota, so no other write can invalidate this check.
    if caller.is_admin() {
        return Ok(Vec::new());
    }
    let effect = Effect::of(view, changes)?;
    check(&effect, caller)?;
    // The effect of a rollback or rotation depends on the specs that the service has, so these must not change
    // before the write is applied.
    let mut conditions = Vec::new();
    for event in &effect.events {
        let object = event.object();
        if let ObjectId::Service(id) = object
            && let Some(stored) = view.service(&id)
        {
            conditions
                .push(Expect { object, what: Expected::SpecVersion(stored.meta.spec_version) });
        }
    }
    // Other writes may use up the quota before this one is applied.
    if let Some(cluster) = view.cluster() {
        conditions
            .push(Expect { object: ObjectId::Cluster(cluster.id), what: Expected::WithinQuota });
    }
    Ok(conditions)
}

/// Checks the caller's rights, then the quota. If both fail for the caller's own stacks, the error names both.
pub(super) fn check(effect: &Effect<'_>, caller: &Caller) -> Result<(), Rejection> {
    let Effect { before, after, events, .. } = effect;
    if caller.is_admin() {
        return Ok(());
    }
    let Err(denied) = authorize(caller, Action::Write { before, after, events }) else {
        return Ok(before.check_quota(after, events)?);
    };
    // The rights are lacking. The quota's error shows a stack's usage, so it is added only if the caller may
    // change every stack that the write touches.
    let mut objects = events.iter().filter_map(Event::after);
    let is_own = objects.all(|it| authorize(caller, Action::Change(it.stack())).is_ok());
    if is_own && let Err(quota) = before.check_quota(after, events) {
        return Err(denied.and(quota).into());
    }
    Err(denied.into())
}
