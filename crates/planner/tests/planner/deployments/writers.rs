//! A deploy adds no writer beside a service that its files have left over.

use swarm_types::spec::mount::{Mount, MountKind};

use super::*;

fn writer(name: &str, image: &str, source: &str) -> StackServiceSpec {
    let mut it = service(name, image);
    let (read_only, source) = (source.ends_with(":ro"), source.replace(":ro", ""));
    container(&mut it.spec).mounts =
        vec![Mount { source, target: "/data".to_owned(), read_only, ..Mount::default() }];
    it.spec.mode = ServiceMode::Replicated { replicas: 1 };
    it
}

#[test]
fn new_writer_is_refused_only_beside_a_left_over_writer() {
    let db = |source| writer("db", "db:1", source);
    let with_mode = |mode| {
        let mut it = writer("db", "db:ends", "pg");
        (it.spec.update, it.spec.rollback) = (None, None);
        (it.spec.mode, it.spec.task.restart.condition) = (mode, RestartCondition::None);
        stack([it])
    };
    for (case, before, source, is_refused) in [
        ("rename", stack([db("pg")]), "pg", true),
        ("the same slots", stack([db("pg{{.Task.Slot}}")]), "pg{{.Task.Slot}}", true),
        ("a reader begins to write", stack([db("pg"), writer("new", "db:1", "pg:ro")]), "pg", true),
        ("declared together before", stack([db("pg"), writer("new", "db:1", "pg")]), "pg", false),
        ("own volumes", stack([db("{{.Service.Name}}")]), "{{.Service.Name}}", false),
        ("old reader", stack([db("pg:ro")]), "pg", false),
        ("new reader", stack([db("pg")]), "pg:ro", false),
        ("no replicas", with_mode(ServiceMode::Replicated { replicas: 0 }), "pg", false),
        ("completed service", with_mode(MIGRATION_MODES[0]), "pg", false),
        ("completed job", with_mode(MIGRATION_MODES[1]), "pg", false),
    ] {
        let mut rig = Rig::new(1);
        assert_eq!(rig.deploy(&before), DeploymentState::Completed, "{case}");
        let mut files = stack([writer("new", "other:2", source)]);

        let error = rig.plan(&files, DeployOptions::default()).err();

        assert_eq!(
            error.map(|it| it.to_string().contains("--prune")),
            is_refused.then_some(true),
            "{case}"
        );
        files.inactive_services = vec!["db".to_owned()];
        assert!(rig.plan(&files, DeployOptions::default()).is_ok(), "{case} in another profile");
    }
}

#[test]
fn rollback_brings_no_pruned_writer_back_beside_a_retained_one() {
    let db = || writer("db", "db:1", "pg");
    for before in [stack([db()]), stack([db(), writer("new", "db:1", "other")])] {
        let mut rig = Rig::new(1);
        rig.deploy(&before);

        let prune = DeployOptions { prune: true, ..DeployOptions::default() };
        rig.submit(&stack([writer("new", "db:crash", "pg")]), prune);

        assert_eq!(rig.finish(), DeploymentState::Failed);
        assert!(rig.newest().failures.iter().any(|it| it.message.contains("two writers")));
        assert!(rig.world.view().service_by_name("db").is_none());
    }
}

#[test]
fn host_folder_is_guarded_between_services_of_one_program() {
    for (images, source, is_refused) in [
        (["pg:1", "pg:2"], "/srv/data", true),
        (["shop-db:1", "shop-new:1"], "/srv/data", true),
        (["pg:1", "backup:1"], "/srv/data", false),
        (["pg:1", "pg:1"], "/etc/localtime", false),
    ] {
        let [before, after] =
            [("db", images[0], ""), ("new", images[1], "/")].map(|(name, image, slash)| {
                let mut it = writer(name, image, &format!("{source}{slash}"));
                container(&mut it.spec).mounts[0].kind = MountKind::Bind;
                stack([it])
            });
        let mut rig = Rig::new(1);
        rig.deploy(&before);

        let plan = rig.plan(&after, DeployOptions::default());

        assert_eq!(plan.is_err(), is_refused, "{images:?} on {source}");
    }
}
