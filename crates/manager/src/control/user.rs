//! Users: create, list, update, remove. [`crate::ca`] registers their keys.

use swarm_proto::{field, v1};
use swarm_types::object::user::{OidcIdentity, UserToken};
use swarm_types::route::HostName;
use swarm_types::spec::Annotations;
use swarm_types::{
    Change, Expect, Expected, Meta, ObjectId, RequestId, Rights, Role, StackPattern, Stacks,
    Timestamp, User, UserId,
};
use tonic::Status;

use super::read::cluster;
use super::{Control, invalid};
use crate::ca::oidc;

/// Longest name of a user, in bytes.
const MAX_NAME: usize = 64;
/// Length of a SHA-256 hash.
const HASH_LEN: usize = 32;

impl Control {
    pub(super) async fn create_user(
        &self,
        request: RequestId,
        id: UserId,
        create: v1::CreateUserRequest,
    ) -> Result<v1::UserResponse, Status> {
        let oidc = create.oidc.map(OidcIdentity::try_from).transpose().map_err(invalid)?;
        let user = User {
            id,
            meta: Meta::default(),
            annotations: Annotations { name: create.name, ..Annotations::default() },
            rights: field::part(create.rights, "rights").map_err(invalid)?,
            expires_at: create.expires_at_ns.map(Timestamp),
            oidc,
            token: token(create.token_hash)?,
            keys: Vec::new(),
        };
        if user.oidc.is_none() && user.token.is_none() {
            return Err(invalid("a user needs a token or an OIDC identity"));
        }
        check(&user)?;
        self.change(request, Vec::new(), Change::CreateUser(Box::new(user))).await?;
        self.user_response(id)
    }

    pub(super) async fn users(
        &self,
        request: v1::ListUsersRequest,
    ) -> Result<v1::ListUsersResponse, Status> {
        let view = self.view(request.stale).await?;
        Ok(v1::ListUsersResponse {
            users: view.snapshot.users().map(|it| (&it.redacted()).into()).collect(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn update_user(
        &self,
        request: RequestId,
        id: UserId,
        update: v1::UpdateUserRequest,
    ) -> Result<v1::UserResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        let old = snapshot.user(&id).ok_or_else(|| not_found(id))?;
        let mut user = User {
            rights: field::part(update.rights, "rights").map_err(invalid)?,
            expires_at: update.expires_at_ns.map(Timestamp),
            ..User::clone(old)
        };
        if let Some(token) = token(update.token_hash)? {
            user.token = Some(token);
            user.keys = Vec::new();
        }
        check(&user)?;
        // The second condition keeps this write from undoing a login at the same time.
        let expect =
            [Expected::SpecVersion(update.spec_version), Expected::Version(old.meta.version)];
        let expect = expect.map(|what| Expect { object: ObjectId::User(id), what });
        self.change(request, expect.into(), Change::SetUser(Box::new(user))).await?;
        self.user_response(id)
    }

    pub(super) async fn remove_user(
        &self,
        request: RequestId,
        id: UserId,
    ) -> Result<v1::RemoveUserResponse, Status> {
        self.change(request, Vec::new(), Change::RemoveUser(id)).await?;
        Ok(v1::RemoveUserResponse {})
    }

    fn user_response(&self, id: UserId) -> Result<v1::UserResponse, Status> {
        let snapshot = self.core.raft.snapshot();
        let user = snapshot.user(&id).ok_or_else(|| not_found(id))?;
        let cluster = cluster(&snapshot)?;
        Ok(v1::UserResponse {
            user: Some((&user.redacted()).into()),
            root_digest: cluster.root_ca.digest.clone(),
            cluster_id: field::put_id(cluster.id),
            manager_addr: self.core.address_for_users(),
        })
    }
}

fn not_found(id: UserId) -> Status {
    Status::not_found(format!("user {id} not found"))
}

/// A new token with that hash; `None` for an empty hash.
fn token(hash: Vec<u8>) -> Result<Option<UserToken>, Status> {
    match hash.len() {
        0 => Ok(None),
        HASH_LEN => {
            Ok(Some(UserToken { hash, expires_at: Timestamp::now().after(UserToken::LIFE) }))
        }
        _ => Err(invalid("token_hash is not a SHA-256 hash")),
    }
}

fn check(user: &User) -> Result<(), Status> {
    let name = user.name();
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-@".contains(it);
    let has_start = name.starts_with(|it: char| it.is_ascii_alphanumeric());
    if !has_start || name.len() > MAX_NAME || !name.chars().all(is_allowed) {
        return Err(invalid(format!(
            "invalid user name: use up to {MAX_NAME} letters, digits and . _ - @, and begin with \
             a letter or digit"
        )));
    }
    if let Some(identity) = &user.oidc {
        oidc::check_identity(identity).map_err(invalid)?;
        if user.token.is_some() {
            return Err(invalid(format!("user {name} gets no token: it logs in by OIDC")));
        }
    }
    check_rights(&user.rights).map_err(invalid)?;
    check_patterns(&user.rights.stacks).map_err(invalid)
}

/// Refuses a name that looks like a pattern, and would match nothing.
fn check_patterns(stacks: &Stacks) -> Result<(), String> {
    let Stacks::Only(names) = stacks else { return Ok(()) };
    let is_invalid =
        |name: &&String| name.contains(['*', '?', '[', '{']) && StackPattern::parse(name).is_none();
    names.iter().find(is_invalid).map_or(Ok(()), |name| {
        Err(format!(
            "invalid stack pattern {name:?}: use lower-case letters, digits and -, and end with -*, as \
             in 'shop-pr-*'; --all-stacks grants all stacks"
        ))
    })
}

/// Refuses limits and grants that the role would ignore.
fn check_rights(rights: &Rights) -> Result<(), &'static str> {
    let has_grants = !rights.networks.is_empty()
        || !rights.ports.is_empty()
        || !rights.hostnames.is_empty()
        || rights.may_build;
    // A grant is compared with host names, which are in lower case.
    let is_pattern = |text: &String| {
        let domain = text.strip_prefix("*.").map(|domain| format!("a.{domain}"));
        let name = domain.as_ref().unwrap_or(text);
        name.parse::<HostName>().is_ok_and(|it| it.as_str() == name)
    };
    match (rights.role, &rights.stacks) {
        (Role::Admin, Stacks::Only(_)) => {
            Err("an admin cannot be limited to stacks: leave --stack out, or use --role deployer")
        }
        // The empty name stands for the objects without a stack.
        (_, Stacks::Only(names)) if names.contains("") => Err("the name of a stack is empty"),
        (Role::Admin | Role::Viewer, _) if has_grants => Err(
            "builds, networks, ports and host names are granted only to deployers: remove them, or \
             use --role deployer",
        ),
        _ if rights.ports.contains(&0) => Err("port 0 cannot be granted: use 1 to 65535"),
        _ if !rights.hostnames.iter().all(is_pattern) => Err(
            "invalid host name: grant a name in lower case, such as shop.example.com, or all names \
             below a domain, such as *.example.com",
        ),
        _ => Ok(()),
    }
}
