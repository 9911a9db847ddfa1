//! Users, and their sessions of the web page.

use swarm_types::PageSession;
use swarm_types::object::user::{OidcIdentity, User, UserKey, UserToken};

use crate::codec::mirror;

mirror!(User {
    id: id,
    meta: need,
    annotations: need,
    rights: need,
    oidc: maybe,
    token: maybe,
    keys: list,
} as { expires_at_ns = expires_at: maybe_time });
mirror!(OidcIdentity { issuer: same, subject: same });
mirror!(UserToken { hash: same } as { expires_at_ns = expires_at: time });
mirror!(UserKey { fingerprint: same, token: need } as { expires_at_ns = expires_at: maybe_time });
mirror!(PageSession {
    user: maybe_id,
    key: same,
    manager: id,
    account: same,
    token_hash: same,
    csrf_hash: same,
} as { expires_at_ns = expires_at: time });
