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
    if caller.is_admin() {
        return Ok(Vec::new());
    }
    let effect = Effect::of(view, changes)?;
    check(&effect, caller)?;
    // The effect of a rollback or rotation depends on the specs that the service has.
    let unchanged = effect.events.iter().filter_map(|event| {
        let object @ ObjectId::Service(id) = event.object() else { return None };
        Some(Expect { object, what: Expected::SpecVersion(view.service(&id)?.meta.spec_version) })
    });
    let cluster = view.cluster().map(|it| ObjectId::Cluster(it.id));
    Ok(unchanged
        .chain(cluster.map(|object| Expect { object, what: Expected::WithinQuota }))
        .collect())
}

pub(super) fn check(effect: &Effect<'_>, caller: &Caller) -> Result<(), Rejection> {
    let Effect { before, after, events, .. } = effect;
    if caller.is_admin() {
        return Ok(());
    }
    let Err(denied) = authorize(caller, Action::Write { before, after, events }) else {
        return Ok(before.check_quota(after, events)?);
    };
    // A refusal must not show the usage of another stack.
    let mut objects = events.iter().filter_map(Event::after);
    let is_own = objects.all(|it| authorize(caller, Action::Change(it.stack())).is_ok());
    if is_own && let Err(quota) = before.check_quota(after, events) {
        return Err(denied.and(quota).into());
    }
    Err(denied.into())
}
