//! Refusals and warnings for new specs.

use swarm_planner::{VolumeReview, review_volumes};
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::{Change, ServiceId};

use super::{Rig, compose_rules, constrain, mount, mounts_of};
use crate::world::host_port;

type Edit = fn(&mut ServiceSpec);

/// A running service `db` with `pg` on n0, and a volume `other` on n1.
fn rig() -> (Rig, ServiceId, ServiceSpec) {
    let mut rig = Rig::new(2);
    rig.create_on(0, "pg");
    rig.create_on(1, "other");
    let db = rig.service("db", 1, &["pg"], |_| {});
    rig.run();
    let spec = rig.world.view().service(&db).expect("it exists").spec.clone();
    (rig, db, spec)
}

/// The reviews of an edit as an update of `db`, and as a new service.
fn reviews(edit: impl Fn(&mut ServiceSpec)) -> [Result<VolumeReview, String>; 2] {
    let (rig, db, old) = rig();
    let view = rig.world.view();
    let mut new = old.clone();
    edit(&mut new);
    swarm_types::labels::derive(&mut new);
    [review_volumes(&view, db, Some(&old), &new), review_volumes(&view, ServiceId::MAX, None, &new)]
        .map(|review| review.map_err(|refusal| refusal.to_string()))
}

fn scale(spec: &mut ServiceSpec, replicas: u64) {
    spec.mode = ServiceMode::Replicated { replicas };
}

#[test]
fn spec_whose_tasks_cannot_reach_their_data_is_refused() {
    let cases: [(&str, Edit); 8] = [
        ("volume m1 needs the scope single", |spec| {
            *mounts_of(spec) = vec![mount("m{{.Task.Slot}}:per-node")];
            scale(spec, 2);
        }),
        ("the constraints exclude n0, which has the data of volume pg", |spec| constrain(spec, 1)),
        ("the constraints exclude n1, which has the data of volume other", |spec| {
            *mounts_of(spec) = vec![mount("other")];
            constrain(spec, 0);
        }),
        ("a global service cannot mount volume pg", |spec| spec.mode = ServiceMode::Global),
        ("a global service cannot mount volume pg", |spec| spec.mode = ServiceMode::GlobalJob),
        ("volume pg is on n0 and volume other is on n1", |spec| {
            mounts_of(spec).push(mount("other"))
        }),
        ("only one of them can publish port 80", |spec| {
            scale(spec, 2);
            spec.endpoint = host_port(80);
        }),
        ("the limit of replicas for each node is 2", |spec| {
            scale(spec, 3);
            spec.task.placement.max_replicas = 2;
        }),
    ];
    for (expected, edit) in cases {
        for review in reviews(edit) {
            assert!(
                review.as_ref().is_err_and(|it| it.contains(expected)),
                "{expected}: {review:?}"
            );
        }
    }
}

#[test]
fn volume_name_that_two_stacks_derive_is_refused() {
    let join = |spec: &mut ServiceSpec, stack: &str| {
        spec.annotations.labels.insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
        swarm_types::labels::derive(spec);
    };
    let mut rig = Rig::new(1);
    let first = rig.service("shop_db", 1, &["shop_x_data"], |spec| join(spec, "shop"));
    rig.run();
    let view = rig.world.view();
    for (stack, is_refused) in [("shop_x", true), ("shop", false), ("backup", false)] {
        let mut spec = view.service(&first).expect("it exists").spec.clone();
        join(&mut spec, stack);

        let review = review_volumes(&view, ServiceId::MAX, None, &spec);

        assert_eq!(
            review.is_err_and(|it| it.to_string().contains("belongs to stack shop")),
            is_refused
        );
    }
}

#[test]
fn warnings_name_differences_from_docker() {
    let cases: [(&str, Edit); 5] = [
        ("all 2 replicas run on one node", |spec| {
            scale(spec, 2);
            spec.task.placement.max_replicas = 2;
        }),
        ("the old task stops first in an update, whatever the order", |spec| {
            spec.update =
                Some(UpdateConfig { order: UpdateOrder::StartFirst, ..Default::default() });
        }),
        ("the data in /data is lost whenever a task", |spec| mounts_of(spec).push(mount(""))),
        ("volume new stays on the node of its first task", |spec| {
            mounts_of(spec).push(mount("new"))
        }),
        ("a task on a new node starts with an empty one", |spec| {
            scale(spec, 2);
            *mounts_of(spec) = vec![mount("new")];
        }),
    ];
    for (expected, edit) in cases {
        for review in reviews(edit) {
            let warnings = review.expect("it is accepted").warnings.lines();
            assert!(warnings.iter().any(|it| it.contains(expected)), "{expected}: {warnings:?}");
        }
    }
}

#[test]
fn cache_advice_for_an_anonymous_volume_names_its_path() {
    let [_, created] = reviews(|spec| {
        compose_rules(spec);
        *mounts_of(spec) = vec![mount("")];
    });

    let warnings = created.expect("it is accepted").warnings.lines();
    let advice = "for a cache, mount a named volume at /data with the label";
    assert!(warnings.iter().any(|it| it.contains(advice)), "{warnings:?}");
}

#[test]
fn update_repeats_no_warning_and_no_refusal_of_the_old_spec() {
    let [updated, created] = reviews(|spec| spec.task.force_update += 1);
    assert_eq!(updated, Ok(VolumeReview::default()));
    let warnings = created.expect("it is accepted").warnings.lines();
    assert!(matches!(&warnings[..], [it] if it.starts_with("volume pg is on n0:")), "{warnings:?}");
    let [retained, _] = reviews(|spec| {
        compose_rules(spec);
        mounts_of(spec).push(mount(""));
    });
    assert!(
        retained
            .expect("it is accepted")
            .warnings
            .lines()
            .iter()
            .all(|it| !it.contains("is lost whenever"))
    );

    let (rig, db, mut old) = rig();
    constrain(&mut old, 1);
    let mut new = old.clone();
    scale(&mut new, 0);
    assert!(review_volumes(&rig.world.view(), db, Some(&old), &new).is_ok());
}

#[test]
fn only_a_changed_label_changes_the_scope() {
    let per_node = |spec: &mut ServiceSpec| {
        *mounts_of(spec) = vec![mount("pg:per-node")];
        spec.mode = ServiceMode::Global;
    };
    for review in reviews(per_node) {
        let changes = review.expect("the label allows a global service").changes;
        assert!(matches!(
            changes[..],
            [
                Change::SetVolumeScope { scope: VolumeScope::PerNode, .. },
                Change::DeclareVolume { .. }
            ]
        ));
    }

    let (rig, db, mut spec) = rig();
    *mounts_of(&mut spec) = vec![mount("pg:per-node")];
    swarm_types::labels::derive(&mut spec);
    let unchanged = review_volumes(&rig.world.view(), db, Some(&spec), &spec);
    assert_eq!(unchanged.expect("it is accepted").changes, []);
}

#[test]
fn scope_per_node_is_not_advised_for_the_volume_of_a_slot() {
    let [_, created] = reviews(|spec| mounts_of(spec).push(mount("m{{.Task.Slot}}")));

    let warnings = created.expect("it is accepted").warnings.lines();
    for (start, is_advised) in [("volume pg ", true), ("volume m1 ", false)] {
        let warning = warnings.iter().find(|it| it.starts_with(start));
        assert_eq!(warning.map(|it| it.contains("=per-node")), Some(is_advised), "{warnings:?}");
    }
}
