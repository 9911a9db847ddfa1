//! Alerts and the status of backups, which are no objects.

use swarm_state::State;
use swarm_types::fault::ClusterBackupFault;
use swarm_types::object::alert::{Alert, AlertKind};
use swarm_types::object::cluster::{Attempt, ClusterBackupStatus};
use swarm_types::spec::cluster::{BackupConfig, ClusterSpec};
use swarm_types::{Change, ClusterId, Record, RequestId, Sensitive};

use crate::kit::{World, cluster};

fn create_alert() -> Change {
    let id = RequestId::MIN;
    let kind = AlertKind::Json;
    let url = Sensitive::default();
    let alert = Alert {
        id,
        name: "chat".into(),
        kind,
        faults_only: false,
        url,
        delivery: None,
        sent: Vec::new(),
    };
    Change::CreateAlert(Box::new(alert))
}

#[test]
fn refused_group_leaves_no_alert() {
    let mut world = World::new();

    assert!(world.act(vec![create_alert(), create_alert()]).is_err());

    assert_eq!(world.view().alerts(), []);
}

#[test]
fn snapshot_has_the_alerts_and_its_hash_covers_them() {
    let mut world = World::new();
    world.must(create_alert());
    let view = world.view();

    assert_eq!(State::restore(view.records()).unwrap().snapshot().alerts()[0].name, "chat");
    assert!(State::restore(view.records().filter(|it| !matches!(it, Record::Alert(_)))).is_err());
}

#[test]
fn backup_status_leaves_the_cluster_unchanged_and_follows_its_settings() {
    let settings = |repository: &str, secret: &str| {
        let backup = Some(BackupConfig { repository: repository.into(), secret: secret.into() });
        Change::UpdateCluster(Box::new(ClusterSpec { backup, ..ClusterSpec::default() }))
    };
    let failed = Some(Attempt {
        ended_at: Default::default(),
        fault: Some(ClusterBackupFault::Deleted),
        keys_hash: 1,
    });
    let status =
        ClusterBackupStatus { attempt: failed.clone(), check: failed, ..Default::default() };
    let mut world = World::new();
    world.must(Change::CreateCluster(Box::new(cluster(ClusterId::MIN))));
    world.must(settings("/a", "one"));
    let before = world.view();

    world.must(Change::SetBackupStatus(Box::new(status.clone())));
    assert_eq!(world.view().cluster(), before.cluster());
    world.must(settings("/a", "two"));
    assert_eq!(world.view().backup_status(), ClusterBackupStatus { attempt: None, ..status });
    world.must(settings("/b", "two"));
    assert_eq!(world.view().backup_status(), ClusterBackupStatus::default());
}
