//! Users: create, list, update, remove.

use futures::future::BoxFuture;
use swarm_crypto::ca::{UserSecret, token_hash};
use swarm_proto::{DecodeError, field, v1};
use swarm_types::object::user::OidcIdentity;
use swarm_types::{ClusterId, Rights, Timestamp, User, UserId};

use crate::resolve::pick;
use crate::retry::{call, read};
use crate::services::{answer, request_id};
use crate::{Answer, Client, ClientError, Consistency};

/// The settings of a new user.
#[derive(Clone, Debug)]
pub struct NewUser {
    /// Its name.
    pub name: String,
    /// Its role and grants.
    pub rights: Rights,
    /// The end of its access; `None` for never.
    pub expires_at: Option<Timestamp>,
    /// The identity of a CI job. Such a user gets no token.
    pub oidc: Option<OidcIdentity>,
}

/// A user after a change, and what its first connection needs.
#[derive(Clone, Debug)]
pub struct SavedUser {
    /// The user.
    pub user: User,
    /// Digest of the cluster's root certificate.
    pub root_digest: String,
    /// The cluster.
    pub cluster: ClusterId,
    /// A manager, `HOST:PORT`.
    pub manager: String,
}

impl SavedUser {
    fn read(answer: v1::UserResponse) -> Result<Self, DecodeError> {
        Ok(Self {
            user: field::part(answer.user, "user")?,
            root_digest: answer.root_digest,
            cluster: field::id(&answer.cluster_id, "cluster_id")?,
            manager: answer.manager_addr,
        })
    }
}

fn hash(secret: Option<&UserSecret>) -> Vec<u8> {
    secret.map(|it| token_hash(it.0.expose())).unwrap_or_default()
}

impl Client {
    /// Creates a user, with the secret of its token unless it logs in by OIDC.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the settings are invalid or the name is in use.
    pub fn create_user<'a>(
        &'a self,
        user: &'a NewUser,
        secret: Option<&'a UserSecret>,
    ) -> BoxFuture<'a, Result<SavedUser, ClientError>> {
        Box::pin(async move {
            let request = v1::CreateUserRequest {
                request_id: request_id(),
                name: user.name.clone(),
                rights: Some((&user.rights).into()),
                expires_at_ns: user.expires_at.map(|at| at.0),
                oidc: user.oidc.as_ref().map(Into::into),
                token_hash: hash(secret),
            };
            let answer = call!(self.control().create_user(request))?;
            SavedUser::read(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// All users by id.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn list_users(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<User>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListUsersRequest { stale: consistency == Consistency::Stale };
            let listed = read!(self.control().list_users(request))?;
            let users: Result<Vec<User>, _> =
                listed.users.into_iter().map(User::try_from).collect();
            let value = users.map_err(|error| self.unreadable(error))?;
            Ok(answer(value, listed.applied_index, listed.age_ms))
        })
    }

    /// Finds a user by id, name or unique start of an id.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`], and those of [`Self::list_users`].
    pub fn user<'a>(&'a self, wanted: &'a str) -> BoxFuture<'a, Result<User, ClientError>> {
        Box::pin(async move {
            let all = self.list_users(Consistency::Linearizable).await?.value;
            pick("user", wanted, &all, |it| it.id.as_str(), User::name).cloned()
        })
    }

    /// Stores the rights and the expiry of `user`. A new `secret` revokes the user's key.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the settings are invalid, or have changed since `user` was read.
    pub fn update_user<'a>(
        &'a self,
        user: &'a User,
        secret: Option<&'a UserSecret>,
    ) -> BoxFuture<'a, Result<SavedUser, ClientError>> {
        Box::pin(async move {
            let request = v1::UpdateUserRequest {
                request_id: request_id(),
                id: field::put_id(user.id),
                spec_version: user.meta.spec_version,
                rights: Some((&user.rights).into()),
                expires_at_ns: user.expires_at.map(|at| at.0),
                token_hash: hash(secret),
            };
            let answer = call!(self.control().update_user(request))?;
            SavedUser::read(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// Removes a user, and ends its connections.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the user does not exist.
    pub fn remove_user(&self, id: UserId) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::RemoveUserRequest { request_id: request_id(), id: field::put_id(id) };
            call!(self.control().remove_user(request))?;
            Ok(())
        })
    }
}
