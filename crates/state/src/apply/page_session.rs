//! Sessions of the web page.

use swarm_types::{PageSession, Refusal};

use super::{Txn, invalid};

impl Txn {
    /// Also drops the sessions that have expired or lost their user, so the list stays bounded.
    pub(super) fn add_page_session(&mut self, new: &PageSession) -> Result<(), Refusal> {
        let mut sessions = self.tables.side.page_sessions.clone();
        let has_user =
            |it: &PageSession| it.user.is_none_or(|id| self.tables.users.get(&id).is_some());
        sessions.retain(|it| it.expires_at > self.wall && has_user(it));
        let is_alike = |it: &PageSession| it.user == new.user && it.is_link() == new.is_link();
        if sessions.iter().filter(|it| is_alike(it)).count() >= PageSession::MAX_PER_USER
            && let Some(oldest) = sessions.iter().position(is_alike)
        {
            sessions.remove(oldest);
        }
        sessions.push(new.clone());
        self.tables.edit_side(|side| side.page_sessions = sessions);
        Ok(())
    }

    pub(super) fn remove_page_session(&mut self, token_hash: &[u8]) -> Result<(), Refusal> {
        let found =
            self.tables.side.page_sessions.iter().position(|it| it.token_hash == token_hash);
        let Some(index) = found else { return invalid("the session or login link has ended") };
        self.tables.edit_side(|side| _ = side.page_sessions.remove(index));
        Ok(())
    }
}
