//! Sessions of the page. An address that `swarm ui` printed starts a session. The address works once
//! and expires.
//!
//! Pure: callers pass the time, and ids from [`swarm_types::IdSource`], which have 129 random bits.

use std::fmt;
use std::time::Duration;

use swarm_types::SessionId;
use tokio::time::Instant;

/// How long a printed address works.
const INVITATION_EXPIRY: Duration = Duration::from_secs(5 * 60);
/// How long a session lasts without a request. An open page asks all the time.
const SESSION_IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a session lasts at most.
const MAX_SESSION_AGE: Duration = Duration::from_secs(12 * 3600);
/// Maximum number of sessions, and of invitations. The oldest is evicted.
const MAX_SESSIONS: usize = 32;

/// Open invitations and sessions.
#[derive(Default)]
pub(crate) struct Sessions {
    invitations: Vec<(SessionId, Instant)>,
    sessions: Vec<Session>,
}

struct Session {
    id: SessionId,
    used: Instant,
    ends: Instant,
}

impl Sessions {
    /// Makes `id` an invitation.
    pub(crate) fn invite(&mut self, id: SessionId, now: Instant) {
        self.end(now);
        if self.invitations.len() == MAX_SESSIONS {
            self.invitations.remove(0);
        }
        self.invitations.push((id, now + INVITATION_EXPIRY));
    }

    /// Uses up an invitation, and begins the session `id`. False without a valid invitation.
    pub(crate) fn begin(&mut self, invitation: &str, id: SessionId, now: Instant) -> bool {
        self.end(now);
        let invited = self.invitations.iter().position(|(it, _)| is_same(it, invitation));
        let Some(invited) = invited else { return false };
        self.invitations.remove(invited);
        if self.sessions.len() == MAX_SESSIONS {
            self.sessions.remove(0);
        }
        self.sessions.push(Session { id, used: now, ends: now + MAX_SESSION_AGE });
        true
    }

    /// Whether the session lasts. If so, it was used now.
    pub(crate) fn use_now(&mut self, id: &str, now: Instant) -> bool {
        self.end(now);
        let session = self.sessions.iter_mut().find(|session| is_same(&session.id, id));
        session.map(|session| session.used = now).is_some()
    }

    /// When the next invitation or session ends; `None` without any.
    pub(crate) fn next_end(&mut self, now: Instant) -> Option<Instant> {
        self.end(now);
        let sessions = self.sessions.iter().map(Session::end);
        self.invitations.iter().map(|(_, ends)| *ends).chain(sessions).min()
    }

    fn end(&mut self, now: Instant) {
        self.invitations.retain(|(_, ends)| *ends > now);
        self.sessions.retain(|session| session.end() > now);
    }
}

impl Session {
    fn end(&self) -> Instant {
        self.ends.min(self.used + SESSION_IDLE_TIMEOUT)
    }
}

/// The ids are secrets, so they are never printed.
impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (invitations, sessions) = (self.invitations.len(), self.sessions.len());
        write!(f, "{invitations} invitations, {sessions} sessions")
    }
}

/// Compares in constant time, so that an attacker cannot guess the id character by character.
fn is_same(id: &SessionId, text: &str) -> bool {
    let (id, text) = (id.as_str().as_bytes(), text.as_bytes());
    id.len() == text.len() && id.iter().zip(text).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    fn ids() -> [SessionId; 3] {
        let mut ids = IdSource::seeded(1);
        [ids.draw(), ids.draw(), ids.draw()]
    }

    #[test]
    fn an_invitation_works_once_and_not_for_long() {
        let (mut sessions, [invitation, id, other], now) =
            (Sessions::default(), ids(), Instant::now());
        sessions.invite(invitation, now);

        assert!(!sessions.use_now(invitation.as_str(), now) && !sessions.begin("", id, now));
        assert!(sessions.begin(invitation.as_str(), id, now));
        assert!(!sessions.begin(invitation.as_str(), other, now));
        assert!(sessions.use_now(id.as_str(), now) && !sessions.use_now(other.as_str(), now));

        sessions.invite(invitation, now);
        assert!(!sessions.begin(invitation.as_str(), other, now + INVITATION_EXPIRY));
    }

    #[test]
    fn a_session_ends_when_nobody_uses_it_and_after_a_day_of_work() {
        let (mut sessions, [invitation, id, _], began) =
            (Sessions::default(), ids(), Instant::now());
        assert_eq!(sessions.next_end(began), None);
        sessions.invite(invitation, began);
        assert_eq!(sessions.next_end(began), Some(began + INVITATION_EXPIRY));
        assert!(sessions.begin(invitation.as_str(), id, began));

        let mut now = began;
        while sessions.use_now(id.as_str(), now) {
            now += SESSION_IDLE_TIMEOUT / 2;
        }
        assert_eq!(now, began + MAX_SESSION_AGE);
        assert_eq!(sessions.next_end(now), None);

        sessions.invite(invitation, began);
        assert!(sessions.begin(invitation.as_str(), id, began));
        assert!(!sessions.use_now(id.as_str(), began + SESSION_IDLE_TIMEOUT));
    }
}
