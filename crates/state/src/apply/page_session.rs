//! Sessions of the web page. They are a list in the cluster object, the oldest first.

use swarm_types::{Cluster, PageSession, Refusal};

use super::cluster::NO_CLUSTER;
use super::{Txn, Writer, invalid};

impl Txn {
    /// Also drops the sessions that have expired or lost their user, so the list stays bounded.
    pub(super) fn add_page_session(&mut self, new: &PageSession) -> Result<(), Refusal> {
        let Some(cluster) = &self.tables.cluster else { return invalid(NO_CLUSTER) };
        let mut cluster = Cluster::clone(cluster);
        let sessions = &mut cluster.page_sessions;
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
        self.update(cluster, Writer::Report)
    }

    /// For a restore: the backup may have sessions that have ended since.
    pub(super) fn forget_page_sessions(&mut self) -> Result<(), Refusal> {
        let cluster = self.tables.cluster.as_ref().filter(|it| !it.page_sessions.is_empty());
        let Some(cluster) = cluster else { return Ok(()) };
        let cluster = Cluster { page_sessions: Vec::new(), ..Cluster::clone(cluster) };
        self.update(cluster, Writer::Report)
    }

    pub(super) fn remove_page_session(&mut self, token_hash: &[u8]) -> Result<(), Refusal> {
        let Some(cluster) = &self.tables.cluster else { return invalid(NO_CLUSTER) };
        let found = cluster.page_sessions.iter().position(|it| it.token_hash == token_hash);
        let Some(index) = found else { return invalid("the session or login link has ended") };
        let mut cluster = Cluster::clone(cluster);
        cluster.page_sessions.remove(index);
        self.update(cluster, Writer::Report)
    }
}
