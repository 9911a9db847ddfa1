//! The rights that an automatic rollback needs.

use swarm_access::{Action, Caller, Denied, authorize};
use swarm_types::{Deployment, Principal, Role, Stacks};

use super::effect::Effect;

/// Refuses an automatic rollback that would restore a port, host name, network or host access which the
/// user of the deployment has lost since. The user's login may have ended, and the user may be gone.
pub(crate) fn check_rollback(effect: &Effect<'_>, deployment: &Deployment) -> Result<(), Denied> {
    // A deployment by the local admin or by a container has no user whose rights could be looked up.
    let Principal::User(id) = deployment.principal else { return Ok(()) };
    let before = effect.before;
    let after = &effect.after;
    let user = before.user(&id);
    // A user who has been removed keeps only the rights that are added below.
    let mut rights = user.map(|it| it.rights.clone()).unwrap_or_default();
    // The user could deploy this stack when the deployment began, and that much still counts.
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
