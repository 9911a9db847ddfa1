//! An image's `VOLUME` protects its data on storage that has no image records.

use super::folders::{cluster, on};
use super::instances::project;
use super::writers::verdict;
use super::*;

#[test]
fn older_image_does_not_return_to_its_data_path_after_the_newer_one_has_started() {
    for (mount, declared, newer, kept_for) in [
        ("/srv/pg", "/data", "db:crash", Some("host folder /srv/pg")),
        ("pg device=/srv/pg", "/data", "db:crash", Some("volume pg")),
        ("pg nfs=nas:/pg", "/data", "db:crash", Some("volume pg")),
        ("pg scope=per-node", "/data", "db:crash", Some("volume pg")),
        ("/srv/pg", "/data", "db:missing", None),
        ("/srv/uploads", "", "db:crash", None),
        ("/srv/pg ro", "/data", "db:crash", None),
        ("/srv/pg folders=/data", "/data", "db:crash", None),
        ("pg nfs=nas:/pg shared", "/data", "db:crash", None),
    ] {
        let case = format!("{mount}, {declared}, {newer}");
        let (mut rig, nodes) = cluster();
        let volumes = Vec::from_iter(declared.split_whitespace());
        let old = rig.push("db:1", &volumes, &[]);
        let new = rig.push(newer, &volumes, &[]);
        rig.submit(&project("s", &old, mount), on(nodes[0]));
        assert_eq!(rig.finish(), DeploymentState::Completed, "{case}");

        let plan = rig.submit(&project("s", &new, mount), on(nodes[0]));
        let state = rig.finish();

        let warns = plan.warnings.iter().any(|it| it.contains("cannot roll back"));
        assert_eq!(warns, kept_for.is_some() || newer == "db:missing", "{case}");
        let Some(data) = kept_for else {
            assert_eq!(state, DeploymentState::RolledBack, "{case}");
            continue;
        };
        assert_eq!(state, DeploymentState::NotRolledBack, "{case}");
        assert_eq!(rig.started("db:1").len(), 1, "{case}");
        let why = rig.newest().failures.last().unwrap().to_string();
        assert!(why.contains(&format!("{data} may have changed")), "{case}: {why}");
    }
}

#[test]
fn manual_rollback_warns_if_the_newer_image_has_started_on_the_data_path() {
    for (mount, declared, newer, data) in [
        ("/srv/pg", "/data", "db:crash", Some("/srv/pg")),
        ("/srv/pg", "/data", "db:2", Some("/srv/pg")),
        ("pg device=/srv/pg", "/data", "db:crash", Some("volume pg")),
        ("pg scope=per-node", "/data", "db:crash", Some("volume pg")),
        ("/srv/uploads", "", "db:2", None),
        ("/srv/pg folders=/data", "/data", "db:2", None),
    ] {
        let (mut rig, nodes) = cluster();
        for name in ["db:1", newer] {
            let image = rig.push(name, &Vec::from_iter(declared.split_whitespace()), &[]);
            rig.submit(&project("s", &image, mount), on(nodes[0]));
            rig.finish();
        }
        let db = rig.service("s_db");

        let of_service = rig.admit(Submission::RollBackService(db.id, db.meta.spec_version));
        let of_stack = rig.plan_rollback(RollbackTarget::Previous);

        let start = "service s_db returns to an earlier image";
        let expected = data.map(|it| format!("{start}, but {it} keeps what the newer one wrote"));
        for plan in [of_service.unwrap(), of_stack.unwrap()] {
            let warning = plan.warnings.into_iter().find(|it| it.starts_with(start));
            assert_eq!(warning, expected, "{mount}, {newer}");
        }
    }
}

#[test]
fn only_images_that_started_after_the_older_one_forbid_its_return() {
    for is_superseded in [false, true] {
        let (mut rig, nodes) = cluster();
        for image in ["db:0", "db:1"] {
            let image = rig.push(image, &["/data"], &[]);
            rig.submit(&project("s", &image, "/srv/pg"), on(nodes[0]));
            assert_eq!(rig.finish(), DeploymentState::Completed);
        }
        if is_superseded {
            let image = rig.push("db:crash", &["/data"], &[]);
            rig.submit(&project("s", &image, "/srv/pg"), on(nodes[0]));
            let has_started = (0..60).any(|_| {
                rig.pass(1);
                !rig.started("db:crash").is_empty()
            });
            assert!(has_started);
        }

        let typo = rig.push("db:missing", &["/data"], &[]);
        rig.submit(&project("s", &typo, "/srv/pg"), on(nodes[0]));
        let state = rig.finish();

        let expected = if is_superseded {
            DeploymentState::NotRolledBack
        } else {
            DeploymentState::RolledBack
        };
        assert_eq!(state, expected);
    }
}

#[test]
fn pruned_service_returns_to_its_folder_unless_a_new_service_has_taken_it() {
    for had_neighbor in [false, true] {
        let (mut rig, nodes) = cluster();
        let other = |image: &str| {
            let mut files = project("s", image, "/srv/pg");
            files.services[0].spec.annotations.name = "s_other".to_owned();
            files
        };
        let mut first = project("s", &rig.push("db:1", &["/data"], &[]), "/srv/pg");
        if had_neighbor {
            first.services.extend(other(&rig.push("tool:1", &[], &[])).services);
        }
        rig.submit(&first, on(nodes[0]));
        assert_eq!(rig.finish(), DeploymentState::Completed);

        let second = other(&rig.push("tool:crash", &[], &[]));
        rig.submit(&second, on(nodes[0]));

        assert_eq!(rig.finish() == DeploymentState::RolledBack, had_neighbor);
    }
}

#[test]
fn replicas_may_not_share_a_nodes_copy_of_their_data_path() {
    for (mount, declared, expected) in [
        ("pg docker-rules", "/data", "refused"),
        ("pg scope=per-node", "/data", "refused"),
        ("pg docker-rules", "", "silent"),
        ("pg docker-rules per-host=1", "/data", "silent"),
        ("pg docker-rules shared", "/data", "silent"),
    ] {
        let (mut rig, nodes) = cluster();
        let image = rig.push("db:1", &Vec::from_iter(declared.split_whitespace()), &[]);

        let plan = rig.plan(&project("s", &image, &format!("{mount} replicas=2")), on(nodes[0]));

        assert_eq!(verdict(&plan), expected, "{mount}, {declared}");
        assert!(plan.err().is_none_or(|it| it.to_string().contains("max_replicas_per_node: 1")));
    }
}

#[test]
fn second_stack_may_not_share_a_nodes_copy_of_the_data_path() {
    for (host, expected) in [("n1", "refused"), ("n2", "silent")] {
        let (mut rig, nodes) = cluster();
        let image = rig.push("db:1", &["/data"], &[]);
        rig.submit(&project("s", &image, "pg scope=per-node host===n1"), on(nodes[0]));
        rig.finish();

        let second = project("t", &image, &format!("pg scope=per-node host==={host}"));

        assert_eq!(verdict(&rig.plan(&second, on(nodes[0]))), expected, "{host}");
    }
}
