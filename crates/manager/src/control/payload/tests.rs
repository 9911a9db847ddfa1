use swarm_proto::v1::control_server::Control as _;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::secret::{FileTarget, SecretReference};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{SecretId, Service, ServiceId};
use tonic::{Code, Request};

use super::*;
use crate::access::Access;
use crate::testing::World;

fn spec(name: &str, data: &[u8]) -> v1::SecretSpec {
    let annotations = Annotations { name: name.to_owned(), ..Annotations::default() };
    let data = Sensitive::new(data.to_vec());
    (&SecretSpec { annotations, data, ..SecretSpec::default() }).into()
}

fn data(secret: Option<v1::Secret>) -> Vec<u8> {
    secret.unwrap().spec.unwrap().data.unwrap().value.clone()
}

#[tokio::test]
async fn secret_is_stored_and_never_returned() {
    let mut world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Local);
    let request = world.request();
    let create = || control.create_payload::<Secret>(request, Some(spec("key", b"canary")));

    let created = create().await.unwrap();
    assert_eq!(created, create().await.unwrap(), "a retry gets the same answer");

    let id: SecretId = request.created();
    let stored = world.core.raft.snapshot().secret(&id).unwrap().clone();
    assert_eq!(stored.spec.data.expose(), b"canary");
    let get = v1::GetSecretRequest { id: field::put_id(id), stale: true };
    let list = v1::ListSecretsRequest { stale: true };
    let listed = control.list_secrets(Request::new(list)).await.unwrap().into_inner().secrets.pop();
    let found = control.get_secret(Request::new(get)).await.unwrap().into_inner().secret;
    for returned in [Some(created), found, listed] {
        assert_eq!(data(returned), b"");
    }
}

#[tokio::test]
async fn a_name_passes_to_the_version_with_the_data() {
    let mut world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Local);
    let one = world.request();
    let two = world.request();
    control.create_payload::<Secret>(one, Some(spec("key", b"one"))).await.unwrap();
    let first: SecretId = one.created();
    let rotate = async |request, data: &[u8]| {
        let spec = Some(spec("other", data));
        let rotated = control.rotate_payload::<Secret>(request, first, spec).await.unwrap();
        field::id::<SecretId>(&rotated.id, "id").ok()
    };

    assert_eq!(rotate(two, b"two").await, Some(two.created()));
    assert_eq!(rotate(two, b"two").await, Some(two.created()), "repeated");
    assert_eq!(rotate(world.request(), b"one").await, Some(first));
    let snapshot = world.core.raft.snapshot();
    let named = |name| snapshot.secret_by_name(name).map(|it| it.id);
    assert_eq!([named("key"), named("key.v2")], [Some(first), Some(two.created())]);
}

/// Creates a service that uses the secret `key`.
async fn service_with_secret(world: &mut World, secret: SecretId) -> ServiceId {
    let mut spec = ServiceSpec::default();
    "web".clone_into(&mut spec.annotations.name);
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { panic!("a container") };
    let target = FileTarget::default();
    container.secrets.push(SecretReference { id: secret, name: "key".to_owned(), target });
    let id: ServiceId = world.ids.draw();
    world.change(Change::CreateService(Box::new(Service::new(id, spec)))).await;
    id
}

#[tokio::test]
async fn repeated_rotation_keeps_the_version_for_the_rollback() {
    use UpdateState::{Paused, RollbackCompleted, RollbackPaused, RollbackStarted, Updating};

    for state in [Updating, Paused, RollbackStarted, RollbackPaused, RollbackCompleted] {
        let mut world = World::new().await;
        let control = Control::new(world.core.clone(), Access::Local);
        let create = world.request();
        let rotate = world.request();
        let good: SecretId = create.created();
        let bad: SecretId = rotate.created();
        control.create_payload::<Secret>(create, Some(spec("key", b"good"))).await.unwrap();
        let web = service_with_secret(&mut world, good).await;
        control.rotate_payload::<Secret>(rotate, good, Some(spec("key", b"bad"))).await.unwrap();
        let status = Box::new(UpdateStatus::new(state, world.core.raft.now()));
        let change = if matches!(state, Updating | Paused) {
            Change::SetUpdateStatus(web, status)
        } else {
            Change::RollbackService(web, status)
        };
        world.change(change).await;

        // The caller may name either version.
        for id in [bad, good] {
            let same = Some(spec("key", b"bad"));
            control.rotate_payload::<Secret>(world.request(), id, same).await.unwrap();
        }

        let snapshot = world.core.raft.snapshot();
        let service = snapshot.service(&web).unwrap();
        let previous = service.previous_spec().unwrap();
        let versions =
            [&service.spec, previous].map(|it| it.task.container().unwrap().secrets[0].id);
        let is_rolling_back = matches!(state, RollbackStarted | RollbackPaused);
        let expected = if is_rolling_back { [good, bad] } else { [bad, good] };
        assert_eq!(versions, expected, "{state:?}");
    }
}

#[tokio::test]
async fn only_labels_of_a_secret_change() {
    let mut world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Local);
    let request = world.request();
    control.create_payload::<Secret>(request, Some(spec("key", b"canary"))).await.unwrap();
    let id: SecretId = request.created();
    let update = async |data: &[u8]| {
        let mut spec = spec("key", data);
        let labels = &mut spec.annotations.as_mut().unwrap().labels;
        labels.insert("stage".to_owned(), "test".to_owned());
        let stored = world.core.raft.snapshot().secret(&id).unwrap().meta.spec_version;
        control.update_payload::<Secret>(IdSource::system().draw(), id, stored, Some(spec)).await
    };

    let refused = update(b"other").await;
    update(b"").await.unwrap();

    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("only updates to labels"), "{refused}");
    let stored = world.core.raft.snapshot().secret(&id).unwrap().clone();
    assert_eq!(stored.spec.data.expose(), b"canary");
    assert_eq!(stored.spec.annotations.labels["stage"], "test");
}

fn spec_version(world: &World, id: SecretId) -> u64 {
    world.core.raft.snapshot().secret(&id).unwrap().meta.spec_version
}

#[tokio::test]
async fn retried_update_of_removed_secret_reports_already_applied() {
    let mut world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Local);
    let request = world.request();
    let change = world.request();
    control.create_payload::<Secret>(request, Some(spec("key", b"canary"))).await.unwrap();
    let id: SecretId = request.created();
    let version = spec_version(&world, id);
    let update =
        |request| control.update_payload::<Secret>(request, id, version, Some(spec("key", b"")));
    update(change).await.unwrap();
    control.remove_payload::<Secret>(world.request(), id, Removal::Named).await.unwrap();

    let again = update(change).await.unwrap_err();
    let other = update(world.request()).await.unwrap_err();

    assert_eq!((again.code(), other.code()), (Code::Aborted, Code::NotFound), "{again}");
}

#[tokio::test]
async fn secrets_of_the_cluster_itself_are_not_found() {
    let mut world = World::new().await;
    let control = Control::new(world.core.clone(), Access::Local);
    let id: SecretId = world.ids.draw();
    let stored = field::part(Some(spec("key", b"canary")), "spec").unwrap();
    let secret = Secret { id, meta: Meta::default(), spec: stored, internal: true };
    world.change(Change::CreateSecret(Box::new(secret))).await;
    let get = v1::GetSecretRequest { id: field::put_id(id), stale: true };
    let version = spec_version(&world, id);
    let update =
        |request| control.update_payload::<Secret>(request, id, version, Some(spec("key", b"")));

    let refused = [
        control.get_secret(Request::new(get)).await.map(drop),
        update(world.request()).await.map(drop),
        control.remove_payload::<Secret>(world.request(), id, Removal::Named).await.map(drop),
    ];

    assert!(refused.iter().all(|it| it.as_ref().unwrap_err().code() == Code::NotFound));
    assert!(world.core.raft.snapshot().secret(&id).is_some());
}
