use swarm_planner::Observations;
use swarm_types::problem::ProblemKind;
use swarm_types::spec::cluster::BackupConfig;

use super::*;

/// Stores the setting as `swarm update` does, but without trying the repository.
async fn set_repository(world: &mut World, repository: Option<&str>) {
    let mut next = (**world.core.raft.snapshot().cluster().unwrap()).clone();
    let old = next.spec.backup.take();
    next.spec.backup =
        repository.map(|it| BackupConfig { repository: it.into(), secret: "env".into() });
    backup::apply_settings(&mut next, old.as_ref());
    world.change(Change::UpdateCluster(Box::new(next.spec.clone()))).await;
    world.change(Change::SetCluster(Box::new(next))).await;
}

fn warns(world: &World) -> bool {
    let problems = swarm_planner::problems(&world.core.raft.snapshot(), &Observations::default());
    problems.iter().any(|it| it.kind == ProblemKind::BackupKey)
}

#[tokio::test]
async fn each_new_key_is_a_problem_until_its_export_is_confirmed() {
    let mut world = World::new().await;
    let control = control(&world);
    set_repository(&mut world, Some("/first")).await;

    let first = control.backup_key().await.unwrap().key;
    assert!(warns(&world), "the response may have been lost");
    control.confirm_backup_key(world.request(), first.clone()).await.unwrap();
    assert!(!warns(&world));
    set_repository(&mut world, Some("/second")).await;
    assert!(warns(&world), "the recovery file has the former address");

    let second = control.rotate_backup_key(world.request()).await.unwrap().key;
    let refused = control.confirm_backup_key(world.request(), first).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(warns(&world));
    control.confirm_backup_key(world.request(), second).await.unwrap();
    assert!(!warns(&world));
}

#[tokio::test]
async fn key_is_a_problem_only_while_the_cluster_has_a_repository() {
    let mut world = World::new().await;
    assert!(!warns(&world));

    for repository in [Some("/backups"), None, Some("/backups")] {
        set_repository(&mut world, repository).await;

        assert_eq!(warns(&world), repository.is_some());
    }
}
