use swarm_state::Removal;
use swarm_types::spec::cluster::BackupConfig;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::secret::SecretSpec;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::spec::task::NetworkTarget;
use swarm_types::{Secret, Sensitive};

use super::*;

#[tokio::test]
async fn retry_gets_the_warnings_about_its_spec() {
    let mut world = World::new().await;
    let control = control(&world);
    let id = world.request();
    let mut web = spec("web", 1);
    web.annotations.as_mut().unwrap().labels.insert("swarm.shedule".to_owned(), "x".to_owned());

    let first = control.create(id, testing::create(web.clone())).await.unwrap();
    let again = control.create(id, testing::create(web)).await.unwrap();

    assert!(first.warnings.concat().contains("swarm.shedule"));
    assert_eq!(first.warnings, again.warnings);
}

#[tokio::test]
async fn deploy_is_admitted_before_its_backup_secret_is_tried() {
    let mut world = World::new().await;
    let control = control(&world);
    let mut secret = SecretSpec { data: Sensitive::new(b"old".to_vec()), ..SecretSpec::default() };
    "env".clone_into(&mut secret.annotations.name);
    control.create_payload::<Secret>(world.request(), Some((&secret).into())).await.unwrap();
    let mut cluster = world.core.raft.snapshot().cluster().unwrap().spec.clone();
    cluster.backup =
        Some(BackupConfig { repository: "/none".to_owned(), secret: "env".to_owned() });
    world.change(Change::UpdateCluster(Box::new(cluster))).await;
    secret.data = Sensitive::new(b"new".to_vec());
    let stack =
        StackSpec { name: "shop".to_owned(), secrets: vec![secret; 1001], ..StackSpec::default() };
    let deploy = v1::DeployStackRequest {
        stack: Some((&stack).into()),
        options: Some((&DeployOptions::default()).into()),
        ..Default::default()
    };

    let refused = control.deploy(world.request(), deploy).await.unwrap_err();

    assert!(refused.message().starts_with("stack is too large"), "{refused}");
}

#[tokio::test]
async fn removal_of_a_used_network_is_refused_without_a_proposal() {
    let mut world = World::new().await;
    let control = control(&world);
    let creation = world.request();
    let removal = world.request();
    let mut back = NetworkSpec::default();
    "back".clone_into(&mut back.annotations.name);
    control.create_network(creation, Some((&back).into())).await.unwrap();
    let mut web = ServiceSpec::try_from(spec("web", 1)).unwrap();
    web.task.networks[0].target = NetworkTarget::Network(creation.created());
    control.create(world.request(), testing::create((&web).into())).await.unwrap();

    let refused = control.remove_network(removal, creation.created(), Removal::Named).await;

    assert_eq!(refused.unwrap_err().message(), "network back is in use by service web");
    assert!(world.core.raft.snapshot().request(&removal).is_none());
}
