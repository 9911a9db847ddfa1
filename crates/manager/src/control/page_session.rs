//! Sessions of the web page: a login link, the session that it begins, and the end of both.
//!
//! A session names its user by id and key, and has no rights of its own. So it follows each change of
//! the user, and a new user of the same name gets no earlier session.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_access::Caller;
use swarm_audit::Actor;
use swarm_crypto::ca::{UserSecret, token_hash};
use swarm_raft::WatchError;
use swarm_state::Snapshot;
use swarm_types::spec::node::NodeRole;
use swarm_types::{Change, IdSource, PageSession, Principal, Sensitive, Timestamp};
use tokio::time::timeout;
use tonic::{Request, Status};

use super::Control;
use crate::access::Access;
use crate::{Core, ManagerHandle, audit, origin, users};

/// Interval of checks for expiry, which follows the wall clock.
const TICK: Duration = Duration::from_secs(5);

/// The secrets of a new session. Only its browser gets them.
#[derive(Debug)]
pub struct PageTokens {
    /// For the cookie.
    pub session: Sensitive,
    /// For the header of requests that change something.
    pub csrf: Sensitive,
}

/// The sessions of the web page, as one manager has them. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PageSessions(Arc<Core>);

impl ManagerHandle {
    /// The sessions of the web page.
    #[must_use]
    pub fn page_sessions(&self) -> PageSessions {
        PageSessions(self.core.clone())
    }
}

impl PageSessions {
    /// The session with this token, and its caller with the present rights. Needs no leader.
    #[must_use]
    pub fn find(&self, token_hash: &[u8]) -> Option<(PageSession, Caller)> {
        let found = find(&self.0.raft.snapshot(), token_hash, Timestamp::now());
        found.filter(|(session, _)| !session.is_link())
    }

    /// Resolves when the session has ended, its user has other rights than `admitted`, or the store stops.
    pub async fn changed(&self, token_hash: &[u8], admitted: &Caller) {
        let (_, mut watch) = self.0.raft.watch();
        while self.find(token_hash).is_some_and(|(_, caller)| caller == *admitted) {
            match timeout(TICK, watch.next()).await {
                Ok(Ok(_)) | Err(_) => {}
                Ok(Err(WatchError::Lagged)) => watch = self.0.raft.watch().1,
                Ok(Err(WatchError::Stopped(_))) => return,
            }
        }
    }

    /// Returns the token of a new login link for the caller of a request to the node's API.
    ///
    /// # Errors
    ///
    /// PERMISSION_DENIED for a container and for a CI job. UNAVAILABLE without a leader.
    pub async fn create_link<T: Sync>(
        &self,
        caller: &Caller,
        request: &Request<T>,
    ) -> Result<Sensitive, Status> {
        let token = UserSecret::generate().0;
        let now = Timestamp::now();
        let mut link = PageSession {
            user: None,
            key: Vec::new(),
            manager: self.0.node,
            account: String::new(),
            token_hash: token_hash(token.expose()),
            csrf_hash: Vec::new(),
            expires_at: now.after(PageSession::LINK_LIFE),
        };
        match caller.principal {
            Principal::LocalAdmin => link.account = origin::user_of(request).unwrap_or_default(),
            Principal::User(id) => {
                let snapshot = self.0.raft.snapshot();
                let user = users::active(&snapshot, id, now)?;
                if user.oidc.is_some() {
                    return Err(no_person(caller));
                }
                // The key of a CI job lasts minutes, and a session would outlast it.
                let key = user.keys.iter().find(|key| key.expires_at.is_none());
                let key = key.ok_or_else(|| no_person(caller))?;
                link.user = Some(id);
                link.key = key.fingerprint.clone();
            }
            Principal::Container(_) => return Err(no_person(caller)),
        }
        self.write(vec![Change::AddPageSession(Box::new(link))]).await?;
        Ok(token)
    }

    /// Uses up a login link, and begins a session. Of two calls with one link, Raft refuses the second.
    ///
    /// # Errors
    ///
    /// UNAUTHENTICATED if the link is unknown, used or expired. UNAVAILABLE without a leader.
    pub async fn log_in(
        &self,
        link_token: &[u8],
        address: Option<IpAddr>,
    ) -> Result<PageTokens, Status> {
        let found = find(&self.0.raft.snapshot(), &token_hash(link_token), Timestamp::now());
        let actor = match found {
            Some((_, caller)) => audit::actor(&caller, address, "page"),
            None => Actor::stranger(address, "page"),
        };
        let record = self.0.audit.record(actor, "LogIn");
        let begun = self.begin(link_token).await;
        record.end(begun.as_ref().err());
        begun
    }

    async fn begin(&self, link_token: &[u8]) -> Result<PageTokens, Status> {
        let now = Timestamp::now();
        let found = find(&self.0.raft.snapshot(), &token_hash(link_token), now);
        let Some((link, _)) = found.filter(|(link, _)| link.is_link()) else {
            return Err(Status::unauthenticated(
                "this link was used or has expired: run `swarm ui` for a new one",
            ));
        };
        let [session, csrf] = [(); 2].map(|()| UserSecret::generate().0);
        let used = Change::RemovePageSession(link.token_hash.clone());
        let begun = PageSession {
            token_hash: token_hash(session.expose()),
            csrf_hash: token_hash(csrf.expose()),
            expires_at: now.after(PageSession::LIFE),
            ..link
        };
        self.write(vec![used, Change::AddPageSession(Box::new(begun))]).await?;
        Ok(PageTokens { session, csrf })
    }

    /// Ends one session.
    ///
    /// # Errors
    ///
    /// UNAVAILABLE without a leader.
    pub async fn end(&self, token_hash: &[u8]) -> Result<(), Status> {
        self.write(vec![Change::RemovePageSession(token_hash.to_vec())]).await
    }

    /// Ends all sessions and links of the caller. Returns the number of the sessions.
    ///
    /// # Errors
    ///
    /// PERMISSION_DENIED for a container. UNAVAILABLE without a leader.
    pub async fn end_all(&self, caller: &Caller) -> Result<usize, Status> {
        let user = match caller.principal {
            Principal::LocalAdmin => None,
            Principal::User(id) => Some(id),
            Principal::Container(_) => return Err(no_person(caller)),
        };
        let snapshot = self.control().view(false).await?.snapshot;
        let now = Timestamp::now();
        let all = snapshot.page_sessions().iter();
        let own: Vec<_> = all.filter(|it| it.user == user && it.expires_at > now).collect();
        if !own.is_empty() {
            let ends = own.iter().map(|it| Change::RemovePageSession(it.token_hash.clone()));
            let ends = ends.collect();
            self.write(ends).await?;
        }
        Ok(own.iter().filter(|it| !it.is_link()).count())
    }

    async fn write(&self, changes: Vec<Change>) -> Result<(), Status> {
        let request = IdSource::system().draw();
        self.control().change_all(request, Vec::new(), changes).await
    }

    fn control(&self) -> Control {
        Control::new(self.0.clone(), Access::Local)
    }
}

fn no_person(caller: &Caller) -> Status {
    Status::permission_denied(format!(
        "{caller} cannot log in to the web page: sessions are only for people; use a user from \
         `swarm user create` with its token"
    ))
}

/// The session or link with this token, unless it has ended.
fn find(snapshot: &Snapshot, token_hash: &[u8], now: Timestamp) -> Option<(PageSession, Caller)> {
    let mut sessions = snapshot.page_sessions().iter();
    let session = sessions.find(|it| it.token_hash == token_hash && now < it.expires_at)?;
    let caller = match session.user {
        None => {
            snapshot.node(&session.manager).filter(|node| node.role == NodeRole::Manager)?;
            Caller { name: session.account.clone(), ..Caller::local_admin() }
        }
        Some(id) => {
            let user = users::active(snapshot, id, now).ok()?;
            user.key(&session.key)?;
            let name = user.name().to_owned();
            let rights = user.rights.clone();
            Caller { principal: Principal::User(id), name, rights }
        }
    };
    Some((session.clone(), caller))
}

#[cfg(test)]
mod tests;
