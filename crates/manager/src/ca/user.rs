//! `IssueUserCertificate`: registers the keys of users, and signs them.
//!
//! A renewal needs only the registered key, and no earlier certificate. So it also works for a laptop
//! that was off while its certificate expired or the root was rotated.

use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_crypto::ca::{Fingerprint, NodeKey, token_hash};
use swarm_crypto::tls::DockerCertificate;
use swarm_proto::v1::issue_user_certificate_request::Proof;
use swarm_proto::{field, v1};
use swarm_raft::{Lane, ProposeError};
use swarm_state::Snapshot;
use swarm_types::object::user::{UserKey, UserToken};
use swarm_types::{
    Change, Expect, Expected, Group, IdSource, ObjectId, Refusal, Sensitive, Timestamp, User,
    UserId,
};
use tonic::Status;

use super::{Ca, chain};
use crate::errors::{self, invalid};
use crate::{Core, users};

/// Life of the key and the certificate of a CI job.
const OIDC_CERT_EXPIRY: Duration = Duration::from_secs(15 * 60);
/// Maximum number of keys of one user. A key is kept until it and its token have expired.
const MAX_KEYS: usize = 256;
/// How long a quorum may take for a read or a write.
const DEADLINE: Duration = Duration::from_secs(5);
/// Attempts to register a key while other managers write the same user.
const ATTEMPTS: usize = 5;

impl Ca {
    pub(super) async fn certify_user(
        &self,
        key: Fingerprint,
        request: v1::IssueUserCertificateRequest,
    ) -> Result<v1::IssueUserCertificateResponse, Status> {
        let id = match request.proof.ok_or_else(|| invalid("the request has no proof"))? {
            Proof::Token(secret) => {
                let secret: Sensitive = field::part(Some(secret), "token").map_err(invalid)?;
                self.redeem(key, &token_hash(secret.expose())).await?
            }
            Proof::Oidc(login) => self.log_in(key, login).await?,
            Proof::Renew(id) => {
                let id = field::id(&id, "renew").map_err(invalid)?;
                let snapshot = self.read().await?;
                if users::admit(&snapshot, id, key, Timestamp::now())?.0.oidc.is_some() {
                    return Err(Status::permission_denied(
                        "the certificate of a CI job is never renewed: log in with a new OIDC token",
                    ));
                }
                id
            }
        };
        self.sign_user(id, key, &request.csr)
    }

    async fn read(&self) -> Result<Snapshot, Status> {
        let read = self.core.raft.read(Instant::now() + DEADLINE).await;
        read.map_err(|error| errors::not_read(&error))
    }

    /// Registers the key for the user whose token has this hash.
    async fn redeem(&self, key: Fingerprint, hash: &[u8]) -> Result<UserId, Status> {
        let snapshot = self.read().await?;
        let has_token = |user: &&Arc<User>| {
            let mut tokens = user.keys.iter().map(|key| &key.token).chain(&user.token);
            user.oidc.is_none() && tokens.any(|token| token.hash == hash)
        };
        let id = snapshot.users().find(has_token).ok_or_else(unknown_token)?.id;
        self.register(id, |user, _| with_token_used(user, key, hash, Timestamp::now())).await?;
        Ok(id)
    }

    /// Registers the key of a CI job.
    async fn log_in(&self, key: Fingerprint, login: v1::OidcLogin) -> Result<UserId, Status> {
        let token: Sensitive = field::part(login.token, "token").map_err(invalid)?;
        let snapshot = self.read().await?;
        let user = snapshot.user_by_name(&login.user);
        let found = user.and_then(|user| Some((user.id, user.oidc.as_ref()?, snapshot.cluster()?)));
        let (id, identity, cluster) = found.ok_or_else(|| {
            Status::permission_denied("no user of this name logs in by OIDC: see `swarm user ls`")
        })?;
        let token = self.issuers.verify(token.expose(), identity, cluster.id).await?;
        self.register(id, |user, snapshot| {
            let all = snapshot.users().map(AsRef::as_ref);
            with_job_key(user, all, key, &token, Timestamp::now())
        })
        .await?;
        Ok(id)
    }

    /// Writes the user as `change` returns it, unless another write came between.
    async fn register(
        &self,
        id: UserId,
        change: impl Fn(&User, &Snapshot) -> Result<User, Status>,
    ) -> Result<(), Status> {
        let _only = self.registering.lock().await;
        for _ in 0..ATTEMPTS {
            let snapshot = self.read().await?;
            let old = users::active(&snapshot, id, Timestamp::now())?;
            let new = change(old, &snapshot)?;
            if new == *old {
                return Ok(());
            }
            let what = Expected::Version(old.meta.version);
            let group = Group {
                request: IdSource::system().draw(),
                expect: vec![Expect { object: ObjectId::User(id), what }],
                changes: vec![Change::SetUser(Box::new(new))],
            };
            match self.core.raft.propose(Lane::Control, group, Instant::now() + DEADLINE).await {
                Err(ProposeError::Refused(Refusal::Stale { .. })) => {}
                done => return done.map(drop).map_err(|error| errors::not_proposed(&error)),
            }
        }
        Err(Status::unavailable("the user is being changed by other requests: try again"))
    }

    fn sign_user(
        &self,
        id: UserId,
        key: Fingerprint,
        csr: &[u8],
    ) -> Result<v1::IssueUserCertificateResponse, Status> {
        let snapshot = self.core.raft.snapshot();
        let now = Timestamp::now();
        let (user, end) = users::admit(&snapshot, id, key, now)?;
        let cluster = snapshot.cluster();
        let cluster = cluster.ok_or_else(|| Status::unavailable("there is no cluster yet"))?;
        let longest = now.after(cluster.spec.ca.node_cert_expiry);
        let until = end.map_or(longest, |end| end.min(longest));
        Ok(v1::IssueUserCertificateResponse {
            chain: chain(cluster, |root| root.issue_user(csr, id, cluster.id, now, until))?,
            root: cluster.root_ca.cert.clone(),
            managers: self.core.managers_for_users(),
            name: user.name().to_owned(),
        })
    }
}

fn unknown_token() -> Status {
    Status::permission_denied(
        "the token is unknown, used or expired: a token works once, for a day; an admin makes a \
         new one with `swarm user update --rotate NAME`",
    )
}

/// The user after the token has registered the key. A repeated request changes nothing.
fn with_token_used(
    user: &User,
    key: Fingerprint,
    hash: &[u8],
    now: Timestamp,
) -> Result<User, Status> {
    if user.key(&key.0).is_some_and(|key| key.token.hash == hash) {
        return Ok(user.clone());
    }
    let token = user.token.clone().filter(|token| token.hash == hash && now < token.expires_at);
    let token = token.ok_or_else(unknown_token)?;
    let key = UserKey { fingerprint: key.0.to_vec(), token, expires_at: None };
    Ok(User { token: None, keys: vec![key], ..user.clone() })
}

/// The user after a verified OIDC token has registered the key. A repeated request changes nothing.
fn with_job_key<'a>(
    user: &User,
    all: impl Iterator<Item = &'a User>,
    key: Fingerprint,
    token: &UserToken,
    now: Timestamp,
) -> Result<User, Status> {
    if user.key(&key.0).is_some_and(|key| key.token.hash == token.hash) {
        return Ok(user.clone());
    }
    if all.flat_map(|user| &user.keys).any(|key| key.token.hash == token.hash) {
        return Err(Status::permission_denied(
            "the OIDC token is refused: it was used already; request a new one for each login",
        ));
    }
    let mut user = user.clone();
    user.keys.retain(|key| now < key.token.expires_at || key.expires_at.is_some_and(|it| now < it));
    if user.keys.len() >= MAX_KEYS {
        return Err(Status::resource_exhausted(format!(
            "user {} has {MAX_KEYS} recent logins: wait until the oldest have expired",
            user.name()
        )));
    }
    let expires_at = Some(now.after(OIDC_CERT_EXPIRY));
    user.keys.push(UserKey { fingerprint: key.0.to_vec(), token: token.clone(), expires_at });
    Ok(user)
}

/// Makes the certificates that this manager shows to the `docker` command. They also name the
/// advertised and the public address, because a client behind NAT dials another address than the local one.
pub(crate) fn docker_certificate(core: Arc<Core>) -> DockerCertificate {
    Arc::new(move |mut names| {
        let advertised = core.address_of(core.node);
        let advertised = advertised.and_then(|it| it.parse::<std::net::SocketAddr>().ok());
        names.extend(advertised.map(|it| it.ip().to_string()));
        names.extend(core.public_addr().map(|it| it.to_string()));
        let snapshot = core.raft.snapshot();
        let key = NodeKey::generate().ok()?;
        let issued = chain(snapshot.cluster()?, |root| {
            root.issue_docker_server(&key, names, Timestamp::now())
        });
        Some((issued.ok()?, key))
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::Rights;

    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000_000);
    const FIRST: Fingerprint = Fingerprint([1; 32]);
    const SECOND: Fingerprint = Fingerprint([2; 32]);

    fn token(hash: u8, life: Duration) -> UserToken {
        UserToken { hash: vec![hash], expires_at: NOW.after(life) }
    }

    fn user(token: Option<UserToken>) -> User {
        User {
            id: IdSource::seeded(1).draw(),
            meta: Default::default(),
            annotations: Default::default(),
            rights: Rights::admin(),
            expires_at: None,
            oidc: None,
            token,
            keys: Vec::new(),
        }
    }

    #[test]
    fn a_token_registers_one_key_until_it_expires() {
        let invited = user(Some(token(7, UserToken::LIFE)));

        let used = with_token_used(&invited, FIRST, &[7], NOW).unwrap();

        assert!(used.token.is_none() && used.key(&FIRST.0).is_some());
        assert_eq!(with_token_used(&used, FIRST, &[7], NOW).unwrap(), used);
        assert!(with_token_used(&used, SECOND, &[7], NOW).is_err());
        assert!(with_token_used(&invited, FIRST, &[8], NOW).is_err());
        assert!(with_token_used(&invited, FIRST, &[7], NOW.after(UserToken::LIFE)).is_err());
    }

    #[test]
    fn an_oidc_token_is_remembered_until_it_expires() {
        let long = token(7, 4 * OIDC_CERT_EXPIRY);
        let later = NOW.after(2 * OIDC_CERT_EXPIRY);
        let add = |user: &User, key, token: &UserToken, now| {
            with_job_key(user, std::iter::once(user), key, token, now)
        };

        let first = add(&user(None), FIRST, &long, NOW).unwrap();
        let second = add(&first, SECOND, &token(8, OIDC_CERT_EXPIRY), later).unwrap();
        let third = add(&second, FIRST, &token(9, OIDC_CERT_EXPIRY), long.expires_at).unwrap();

        assert_eq!(add(&first, FIRST, &long, later).unwrap(), first, "a repeat extends nothing");
        assert!(add(&second, Fingerprint([3; 32]), &long, later).is_err());
        assert_eq!(third.keys.len(), 1);
    }
}
