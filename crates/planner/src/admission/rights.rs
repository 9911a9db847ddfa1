//! The rights and the quota of the caller, judged by the effect of a write. No caller may change the proxy.

use swarm_access::{Action, Caller, Denied, authorize};
use swarm_state::{Event, Snapshot};
use swarm_types::{Change, Deployment, Expect, Expected, ObjectId, Principal, Role, Stacks};

use super::{Effect, Rejection};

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
    Err(match is_own.then(|| before.check_quota(after, events)) {
        Some(Err(quota)) => denied.and(quota).into(),
        _ => denied.into(),
    })
}

/// Refuses an automatic rollback that would restore a port, host name, network or host access which the
/// user of the deployment has lost since. The user's login may have ended, and the user may be gone.
pub(crate) fn check_rollback(effect: &Effect<'_>, deployment: &Deployment) -> Result<(), Denied> {
    let Principal::User(id) = deployment.principal else { return Ok(()) };
    let before = effect.before;
    let after = &effect.after;
    let user = before.user(&id);
    let mut rights = user.map(|it| it.rights.clone()).unwrap_or_default();
    rights.role = rights.role.max(Role::Deployer);
    if let Stacks::Only(stacks) = &mut rights.stacks {
        stacks.insert(deployment.stack().to_owned());
    }
    let name = user.map_or_else(|| id.to_string(), |it| it.name().to_owned());
    let caller = Caller { principal: Principal::User(id), name, rights };
    let specs =
        Vec::from_iter(effect.services().map(|(present, restored)| (present, &restored.spec)));
    authorize(&caller, Action::Restore { before, after, specs: &specs })
}
