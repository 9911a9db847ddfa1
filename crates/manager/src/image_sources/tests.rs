use swarm_types::object::node::NodeState;
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, Node, Service};

use super::*;
use crate::testing::{World, manager};

fn image() -> String {
    format!("docker.io/library/web@sha256:{}", "a".repeat(64))
}

/// A manager and four workers that are ready, and a service of [`image`] without tasks.
async fn cluster() -> (World, Vec<NodeId>) {
    let mut world = World::new().await;
    let mut nodes = Vec::new();
    for role in [NodeRole::Manager].into_iter().chain([NodeRole::Worker; 4]) {
        let spec = NodeSpec { role, ..NodeSpec::default() };
        let mut node = Node { role, spec, ..manager(world.ids.draw()) };
        node.status.state = NodeState::Ready;
        node.status.addr = "192.0.2.1".to_owned();
        node.description.peer_port = 2377;
        nodes.push(node.id);
        world.change(Change::CreateNode(Box::new(node))).await;
    }
    let mut spec = ServiceSpec::default();
    "web".clone_into(&mut spec.annotations.name);
    if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        container.image = image();
    }
    let service = Service::new(world.ids.draw(), spec);
    world.change(Change::CreateService(Box::new(service))).await;
    (world, nodes)
}

fn holder(node: NodeId, is_loaded: bool, is_public: bool) -> Holder {
    Holder { node, image: v1::HeldImage { is_loaded, is_public, ..v1::HeldImage::default() } }
}

#[tokio::test]
async fn loaded_image_with_one_holder_gets_one_more_that_may_read_it() {
    let (world, nodes) = cluster().await;
    let snapshot = world.core.raft.snapshot();
    let image = image();
    let keepers = |holders: &[Holder]| -> Vec<NodeId> {
        let all = nodes.iter().copied();
        all.filter(|node| decide::must_keep(&snapshot, &image, holders).contains(node)).collect()
    };
    let grant = |node, image: &str| decide::grant(&snapshot, node, &image.parse().unwrap());

    for &first in &nodes {
        let kept = keepers(&[holder(first, true, false)]);
        assert!(kept.len() == 2 && kept.contains(&first), "{first}: {kept:?}");
        assert!(
            kept.iter().all(|node| *node == first || grant(*node, &image) == Some(Grant::Keeps))
        );
    }
    assert_eq!(
        keepers(&[holder(nodes[0], true, false), holder(nodes[1], true, false)]),
        nodes[..2]
    );
    assert!(keepers(&[holder(nodes[0], false, true)]).is_empty(), "a registry has it");
    assert!(nodes.iter().all(|node| grant(*node, &image.replace("web", "other")).is_none()));
}

#[tokio::test]
async fn private_image_needs_a_login_and_a_tag_needs_a_manager() {
    let (world, nodes) = cluster().await;
    let snapshot = world.core.raft.snapshot();
    let pinned = image();
    for (image, holder, needs_login) in [
        (pinned.as_str(), holder(nodes[1], false, false), Some(true)),
        (pinned.as_str(), holder(nodes[1], false, true), Some(false)),
        (pinned.as_str(), holder(nodes[1], true, false), Some(false)),
        ("web:1", holder(nodes[0], true, false), Some(false)),
        ("web:1", holder(nodes[0], false, true), None),
        ("web:1", holder(nodes[1], true, false), None),
    ] {
        let survey = Survey { holders: vec![vec![holder.clone()]], ..Survey::default() };

        let found = decide::locate(&snapshot, nodes[4], &image.parse().unwrap(), &survey);

        assert_eq!(
            found.holders.first().map(|it| it.needs_login),
            needs_login,
            "{image} {holder:?}"
        );
    }
}

#[tokio::test]
async fn image_is_surveyed_again_after_its_own_pause() {
    let (world, nodes) = cluster().await;
    let snapshot = world.core.raft.snapshot();
    let began = Instant::now();
    let pulled = holder(nodes[0], false, true);
    let loaded = holder(nodes[1], true, false);
    for (holders, expected) in
        [(vec![pulled.clone()], 6), (vec![], 60), (vec![pulled, loaded], 360)]
    {
        let mut keepers = Keepers::default();
        let mut surveys = 0;

        for second in 0..3600 {
            let now = began + Duration::from_secs(second);
            let due = keepers.due(&snapshot, now);
            surveys += due.len();
            let survey = Survey { holders: vec![holders.clone(); due.len()], ..Survey::default() };
            keepers.decide(&snapshot, due, survey, now);
            assert!(keepers.recent(nodes[2], now).is_some());
        }

        assert_eq!(surveys, expected, "{holders:?}");
    }
}

#[tokio::test]
async fn image_has_keepers_until_its_holder_answers_without_it() {
    let (world, nodes) = cluster().await;
    let snapshot = world.core.raft.snapshot();
    let now = Instant::now();
    let mut keepers = Keepers::default();

    for (case, responsive, holders, expected) in [
        ("the holder answers", &nodes[..], vec![holder(nodes[0], true, false)], 2),
        ("the holder is late", &nodes[1..], vec![], 2),
        ("the image is gone", &nodes[..], vec![], 0),
    ] {
        let responsive = responsive.iter().copied().collect();
        keepers.decide(
            &snapshot,
            vec![image()],
            Survey { responsive, holders: vec![holders] },
            now,
        );

        let count = nodes.iter().filter(|node| !keepers.of(**node).is_empty()).count();
        assert_eq!(count, expected, "{case}");
    }
}

#[tokio::test]
async fn large_cluster_is_asked_less_often_and_only_in_part() {
    let (mut world, nodes) = cluster().await;
    assert_eq!(decide::likely_holders(&world.core.raft.snapshot(), &image()), None);
    for _ in 0..64 {
        let role = NodeRole::Worker;
        let node = manager(world.ids.draw());
        let spec = NodeSpec { role, ..NodeSpec::default() };
        world.change(Change::CreateNode(Box::new(Node { role, spec, ..node }))).await;
    }

    let asked = decide::likely_holders(&world.core.raft.snapshot(), &image());

    assert_eq!(asked, Some([world.node, nodes[0]].into()));
    let loaded = [holder(nodes[0], true, false)];
    assert_eq!([5, 5000].map(|nodes| decide::pause(&loaded, nodes).as_secs()), [10, 100]);
}

#[test]
fn only_nodes_with_a_loaded_image_are_asked_and_only_about_that() {
    let mut ids = swarm_types::IdSource::seeded(1);
    let images: Vec<String> = (0..2000).map(|it| format!("r.io/web@sha256:{it:064}")).collect();
    let loaded = |number: u32| v1::HeldImage {
        digest: format!("sha256:{number:064}"),
        is_loaded: true,
        ..v1::HeldImage::default()
    };
    let mut answers = BTreeMap::<NodeId, Vec<v1::HeldImage>>::new();
    answers.extend((0..5000).map(|_| (ids.draw::<NodeId>(), vec![loaded(9999)])));
    let holder: NodeId = ids.draw();
    answers.insert(holder, vec![loaded(7)]);

    let (asked_about, asked) = decide::loaded_among(&images, &answers);

    assert_eq!(asked_about, [images[7].clone()]);
    assert_eq!(asked, BTreeSet::from([holder]));
}
