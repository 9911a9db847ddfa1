use swarm_types::object::user::{UserKey, UserToken};
use swarm_types::spec::Annotations;
use swarm_types::{ContainerPrincipal, Meta, Rights, Role, Stacks, User, UserId};
use tonic::Code;

use super::*;
use crate::testing::{World, manager};

fn ann(id: UserId) -> User {
    let token = UserToken { hash: vec![0; 32], expires_at: Timestamp::default() };
    User {
        id,
        meta: Meta::default(),
        annotations: Annotations { name: "ann".to_owned(), ..Annotations::default() },
        rights: Rights::new(Role::Deployer, Stacks::All),
        expires_at: None,
        oidc: None,
        token: None,
        keys: vec![UserKey { fingerprint: vec![1; 32], token, expires_at: None }],
    }
}

fn caller(user: &User) -> Caller {
    let name = user.name().to_owned();
    let rights = user.rights.clone();
    Caller { principal: Principal::User(user.id), name, rights }
}

async fn link(sessions: &PageSessions, caller: &Caller) -> Result<Sensitive, Status> {
    sessions.create_link(caller, &Request::new(())).await
}

/// Returns the hash of the new session's token.
async fn log_in(sessions: &PageSessions, caller: &Caller) -> Vec<u8> {
    let link = link(sessions, caller).await.unwrap();
    token_hash(sessions.begin(link.expose()).await.unwrap().session.expose())
}

async fn world_with_ann() -> (World, PageSessions, User) {
    let mut world = World::new().await;
    let user = ann(world.ids.draw());
    world.change(Change::CreateUser(Box::new(user.clone()))).await;
    let sessions = PageSessions(world.core.clone());
    (world, sessions, user)
}

#[tokio::test]
async fn a_link_works_once_and_is_no_session() {
    let (_world, sessions, user) = world_with_ann().await;
    let link = link(&sessions, &caller(&user)).await.unwrap();
    assert_eq!(sessions.find(&token_hash(link.expose())), None);

    let (a, b) = tokio::join!(sessions.begin(link.expose()), sessions.begin(link.expose()));

    assert!(a.is_ok() != b.is_ok());
    let tokens = a.or(b).unwrap();
    assert_eq!(sessions.find(&token_hash(tokens.session.expose())).unwrap().1, caller(&user));
    for token in [&link, &tokens.session, &tokens.csrf] {
        assert_eq!(sessions.begin(token.expose()).await.unwrap_err().code(), Code::Unauthenticated);
    }
}

#[tokio::test]
async fn links_and_sessions_expire() {
    let (world, sessions, user) = world_with_ann().await;
    let before = Timestamp::now();
    let link = token_hash(link(&sessions, &caller(&user)).await.unwrap().expose());
    let session = log_in(&sessions, &caller(&user)).await;
    let snapshot = world.core.raft.snapshot();
    let after = Timestamp::now();

    for (hash, life) in [(link, PageSession::LINK_LIFE), (session, PageSession::LIFE)] {
        assert!(find(&snapshot, &hash, before.after(life)).is_some());
        assert!(find(&snapshot, &hash, after.after(life)).is_none());
    }
}

#[tokio::test]
async fn a_session_follows_its_user() {
    let (mut world, sessions, user) = world_with_ann().await;
    let session = log_in(&sessions, &caller(&user)).await;
    let role = || sessions.find(&session).map(|(_, caller)| caller.rights.role);
    let set = |user: User| Change::SetUser(Box::new(user));

    for (change, expected) in [
        (set(User { rights: Rights::default(), ..user.clone() }), Some(Role::Viewer)),
        (set(User { expires_at: Some(Timestamp(1)), ..user.clone() }), None),
        (set(User { keys: Vec::new(), ..user.clone() }), None),
        (set(user.clone()), Some(Role::Deployer)),
        (Change::RemoveUser(user.id), None),
        (Change::CreateUser(Box::new(ann(world.ids.draw()))), None),
    ] {
        world.change(change.clone()).await;
        assert_eq!(role(), expected, "{change:?}");
    }
}

#[tokio::test]
async fn the_session_of_a_local_admin_ends_with_the_role_of_its_manager() {
    let (mut world, sessions, user) = world_with_ann().await;
    let admin = log_in(&sessions, &Caller::local_admin()).await;
    let ann = log_in(&sessions, &caller(&user)).await;
    assert!(sessions.find(&admin).is_some());

    let other = Change::CreateNode(Box::new(manager(world.ids.draw())));
    world.change(other).await;
    world.change(Change::SetNodeRole(world.node, NodeRole::Worker)).await;

    assert!(sessions.find(&admin).is_none() && sessions.find(&ann).is_some());
}

#[tokio::test]
async fn containers_and_ci_jobs_get_no_link() {
    let (mut world, sessions, mut job) = world_with_ann().await;
    job.keys[0].expires_at = Some(Timestamp(i64::MAX));
    world.change(Change::SetUser(Box::new(job.clone()))).await;
    let container = ContainerPrincipal { name: "web".to_owned(), rights: Rights::admin() };
    let principal = Principal::Container(Box::new(container));

    for caller in [caller(&job), Caller { principal, ..Caller::local_admin() }] {
        assert_eq!(link(&sessions, &caller).await.unwrap_err().code(), Code::PermissionDenied);
    }
}

#[tokio::test]
async fn the_limit_and_a_logout_end_only_the_sessions_of_one_user() {
    let (_world, sessions, user) = world_with_ann().await;
    let admin = log_in(&sessions, &Caller::local_admin()).await;
    let mut own = Vec::new();
    for _ in 0..=PageSession::MAX_PER_USER {
        own.push(log_in(&sessions, &caller(&user)).await);
    }
    assert!(sessions.find(&own[0]).is_none() && sessions.find(&own[1]).is_some());

    sessions.end(&own[1]).await.unwrap();
    assert_eq!(sessions.end_all(&caller(&user)).await.unwrap(), PageSession::MAX_PER_USER - 1);

    assert!(own.iter().all(|it| sessions.find(it).is_none()));
    assert!(sessions.find(&admin).is_some());
}
