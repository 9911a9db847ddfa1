//! Users: people and CI jobs that call the managers from other hosts.
//!
//! A certificate alone does not identify a user, because every former manager has the authority's
//! key. The user must also list the certificate's key.

use std::time::Duration;

use crate::spec::Annotations;
use crate::{Meta, Rights, Timestamp, UserId};

/// A person or a CI job with a role.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    /// Its id, which its certificates name.
    pub id: UserId,
    /// Versions and times.
    pub meta: Meta,
    /// Its name.
    pub annotations: Annotations,
    /// Its role and grants.
    pub rights: Rights,
    /// The end of its access; `None` for never.
    pub expires_at: Option<Timestamp>,
    /// The identity that a CI job proves to become this user. Such a user has no `token`.
    pub oidc: Option<OidcIdentity>,
    /// The token that registers the user's key; `None` after its use.
    pub token: Option<UserToken>,
    /// The registered keys: at most one for a person, and one for each recent run of a CI job.
    pub keys: Vec<UserKey>,
}

/// The claims that an OpenID Connect token must have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OidcIdentity {
    /// The claim `iss`, and the URL that publishes the issuer's keys.
    pub issuer: String,
    /// The claim `sub`.
    pub subject: String,
}

/// An unused token. The managers store only its hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserToken {
    /// SHA-256 of the token's secret.
    pub hash: Vec<u8>,
    /// When the token stops working.
    pub expires_at: Timestamp,
}

/// A public key that identifies a user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserKey {
    /// SHA-256 of the key.
    pub fingerprint: Vec<u8>,
    /// The token that registered the key. It registers no other key.
    pub token: UserToken,
    /// When the key of a CI job stops working; `None` for the key of a person.
    pub expires_at: Option<Timestamp>,
}

impl UserToken {
    /// How long a new token works.
    pub const LIFE: Duration = Duration::from_secs(24 * 3600);
}

impl User {
    /// The user's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.annotations.name
    }

    /// Whether the user's access has ended.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// The registered key with that fingerprint, which may have expired.
    #[must_use]
    pub fn key(&self, fingerprint: &[u8]) -> Option<&UserKey> {
        self.keys.iter().find(|key| key.fingerprint == fingerprint)
    }

    /// Whether both have the same settings. Logins change only keys, and use up the token.
    #[must_use]
    pub fn has_settings_of(&self, earlier: &Self) -> bool {
        (&self.annotations, &self.rights, self.expires_at, &self.oidc)
            == (&earlier.annotations, &earlier.rights, earlier.expires_at, &earlier.oidc)
            && (self.token.is_none() || self.token == earlier.token)
    }

    /// The user as answers show it: without the hashes of tokens.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut user = self.clone();
        let tokens = user.keys.iter_mut().map(|key| &mut key.token).chain(&mut user.token);
        tokens.for_each(|token| token.hash.clear());
        user
    }
}
