//! Users.

use swarm_types::{Refusal, User, UserId};

use super::{Txn, Writer};

impl Txn {
    /// A login leaves the version of the spec unchanged, so that it does not fail an admin's update.
    pub(super) fn set_user(&mut self, user: &User) -> Result<(), Refusal> {
        let old = self.need::<User>(user.id)?;
        let writer = if user.has_settings_of(old) { Writer::Report } else { Writer::User };
        let user = User { meta: old.meta.clone(), ..user.clone() };
        self.update(user, writer)
    }

    pub(super) fn remove_user(&mut self, id: UserId) -> Result<(), Refusal> {
        self.need::<User>(id)?;
        self.remove::<User>(id)
    }
}
