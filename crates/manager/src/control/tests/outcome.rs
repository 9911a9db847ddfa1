use std::sync::atomic::{AtomicBool, Ordering};

use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
use swarm_types::{Refusal, Service};
use v1::control_server::Control as Api;

use super::*;
use crate::testing::many::Many;

async fn call_create(control: &Control, id: RequestId) -> Result<(), Status> {
    let request_id = field::put_id(id);
    let create = v1::CreateServiceRequest { request_id, ..testing::create(spec("web", 1)) };
    let mut request = Request::new(create);
    // An older client's write begins with a read, which a lagging manager cannot answer.
    swarm_proto::version::Version::own().write(request.metadata_mut().as_mut());
    Api::create_service(control, request).await.map(drop)
}

/// A request to deploy the stack `shop`, with one service.
fn deploy(id: RequestId) -> v1::DeployStackRequest {
    let mut web = ServiceSpec::try_from(spec("shop_web", 1)).unwrap();
    web.annotations.labels.insert(swarm_types::spec::NAMESPACE_LABEL.to_owned(), "shop".to_owned());
    web.task.networks.clear();
    let services = vec![StackServiceSpec { spec: web, ..Default::default() }];
    let stack = StackSpec { name: "shop".to_owned(), services, ..StackSpec::default() };
    v1::DeployStackRequest {
        request_id: field::put_id(id),
        stack: Some((&stack).into()),
        options: Some((&DeployOptions::default()).into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn late_attempt_has_no_effect_after_its_retry_was_refused() {
    let mut world = World::new().await;
    let control = control(&world);
    let request = world.request();
    let other = world.request();
    let web = create(&control, other, "web").await.unwrap();
    let late = Service::new(request.created(), web.spec.unwrap().try_into().unwrap());

    let refused = call_create(&control, request).await.unwrap_err();
    control.remove(world.request(), other.created()).await.unwrap();
    let changes = vec![Change::CreateService(Box::new(late))];
    let late = control.replicate(Group { request, expect: Vec::new(), changes }).await.unwrap();
    let again = call_create(&control, request).await.unwrap_err();

    assert!(matches!(late, Err(ProposeError::Refused(Refusal::Aborted(_)))), "{late:?}");
    assert_eq!((again.code(), again.message()), (Code::AlreadyExists, refused.message()));
    assert_eq!(world.core.raft.snapshot().services().count(), 0);
}

#[tokio::test]
async fn refusal_becomes_success_if_another_attempt_commits_first() {
    let mut world = World::new().await;
    let control = control(&world);
    let request = world.request();
    let is_first = AtomicBool::new(true);
    let call = || async {
        let web = create(&control, request, "web").await;
        if is_first.swap(false, Ordering::Relaxed) {
            Err(Status::already_exists("web"))
        } else {
            web
        }
    };

    let web = control.with_one_outcome(request, call).await.unwrap();
    let gone = || async { Err::<(), _>(Status::not_found("web")) };
    let again = control.with_one_outcome(request, gone).await.unwrap_err();

    assert_eq!(web.id, field::put_id(request));
    assert_eq!(again.code(), Code::Aborted);
    assert!(again.message().starts_with("the change was applied"), "{again}");
}

#[tokio::test]
async fn lagging_manager_says_that_the_change_was_applied() {
    let mut many = Many::of(3).await;
    let request = many.ids.draw();
    let follower = many.follower().await.node;
    let at = many.seats.iter().position(|seat| seat.node == follower).unwrap();
    let lagging = many.seats.remove(at);
    let control = lagging.control();
    // Without its server, the follower still forwards proposals, but gets no entries.
    lagging.manager.stop().await;

    let error = call_create(&control, request).await.unwrap_err();

    assert_eq!(error.code(), Code::DeadlineExceeded, "{error}");
    assert!(
        error.message().starts_with("the change was applied, but this manager lags"),
        "{error}"
    );
    let leader = many.leader().await;
    call_create(&leader.control(), request).await.unwrap();
    assert_eq!(leader.snapshot().services().count(), 1);
    lagging.raft.shutdown().await;
    many.end().await;
}

#[tokio::test]
async fn only_a_final_error_ends_the_request() {
    let mut world = World::new().await;
    let control = control(&world);
    let request = world.request();
    let fail = async |error: Status| {
        let call = || std::future::ready(Err::<(), _>(error.clone()));
        control.with_one_outcome(request, call).await.unwrap_err().message().len()
    };

    assert_eq!(fail(Status::unavailable("a")).await, 1);
    assert_eq!(fail(Status::permission_denied("ab")).await, 2);
    assert_eq!(fail(Status::invalid_argument("ä".repeat(5000))).await, 10_000);
    assert_eq!(fail(Status::not_found("a")).await, 1024, "the stored message is bounded");
}

#[tokio::test]
async fn refusal_is_not_given_unless_it_is_stored() {
    let mut world = World::new().await;
    let control = control(&world);
    world.core.raft.shutdown().await;

    let call = || async { Err::<(), _>(Status::already_exists("web")) };
    let error = control.with_one_outcome(world.request(), call).await.unwrap_err();

    assert!(!swarm_proto::is_final(&error), "{error}");
}

#[tokio::test]
async fn refused_deploy_stays_refused_and_a_dry_run_stores_nothing() {
    let mut world = World::new().await;
    let control = control(&world);
    let request = world.request();
    let call = |deploy| Api::deploy_stack(&control, Request::new(deploy));
    let stale = v1::DeployStackRequest { stack_version: Some(7), ..deploy(request) };

    call(v1::DeployStackRequest { dry_run: true, ..stale.clone() }).await.unwrap_err();
    assert!(world.core.raft.snapshot().request(&request).is_none());
    let refused = call(stale).await.unwrap_err();
    let late = control.deploy(request, deploy(request)).await.unwrap_err();

    assert_eq!(late.message(), refused.message());
    assert_eq!(world.core.raft.snapshot().deployments_of("shop").count(), 0);
}

#[tokio::test]
async fn late_removal_spares_a_stack_that_was_deployed_after_its_retry() {
    let mut world = World::new().await;
    let control = control(&world);
    let removal = world.request();
    let request = world.request();
    control.remove_services_of(removal, "shop".to_owned()).await.unwrap();
    control.deploy(request, deploy(request)).await.unwrap();
    let services = || world.core.raft.snapshot().services().cloned().collect::<Vec<_>>();
    let before = services();

    control.remove_services_of(removal, "shop".to_owned()).await.unwrap();

    assert_eq!((before.len(), services()), (1, before));
}

#[tokio::test]
async fn used_request_id_reveals_no_service_of_another_stack() {
    use swarm_types::{Rights, Role, Stacks};
    let mut world = World::new().await;
    let login = world.ids.draw();
    let used = world.request();
    for (id, name) in [(login, "login"), (world.ids.draw(), "wiki")] {
        let mut spec = ServiceSpec::try_from(spec(name, 0)).unwrap();
        spec.task.networks.clear();
        let labels = &mut spec.annotations.labels;
        labels.insert("swarm.https".to_owned(), format!("{name}.internal"));
        labels.insert("swarm.https.port".to_owned(), "80".to_owned());
        if id != login {
            labels.insert("swarm.https.forward-auth".to_owned(), "login/check".to_owned());
        }
        swarm_types::labels::parse(&mut spec).unwrap();
        world.change(Change::CreateService(Box::new(Service::new(id, spec)))).await;
    }
    control(&world).change_all(used, Vec::new(), Vec::new()).await.unwrap();
    let stacks = Stacks::Only(["shop".to_owned()].into());
    let rights = Rights { role: Role::Deployer, stacks, ..Rights::admin() };
    let caller = swarm_access::Caller { rights, ..swarm_access::Caller::local_admin() };

    let as_deployer =
        Control::local(world.core.clone(), Arc::new(caller)).remove(used, login).await;
    let as_admin = control(&world).remove(world.request(), login).await;

    assert_eq!(as_deployer.unwrap().warnings, [""; 0]);
    assert!(as_admin.unwrap().warnings.concat().contains("wiki"));
}
