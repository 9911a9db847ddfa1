use swarm_types::labels::Kind;
use swarm_types::object::node::NodeState;
use swarm_types::spec::Annotations;
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{Change, Node, Service};

use super::*;
use crate::testing::{World, manager};

fn image() -> String {
    format!("docker.io/library/web@sha256:{}", "a".repeat(64))
}

const OWNER: &str = "service/web";

async fn cluster() -> (World, Vec<NodeId>) {
    cluster_with(|_| {}, |_, _| {}).await
}

/// A manager and four workers that are ready, and a service of [`image`] without tasks.
async fn cluster_with(
    edit_spec: impl FnOnce(&mut ServiceSpec),
    edit_node: impl Fn(usize, &mut Node),
) -> (World, Vec<NodeId>) {
    let mut world = World::new().await;
    let mut nodes = Vec::new();
    for role in [NodeRole::Manager].into_iter().chain([NodeRole::Worker; 4]) {
        let spec = NodeSpec { role, ..NodeSpec::default() };
        let mut node = Node { role, spec, ..manager(world.ids.draw()) };
        node.status.state = NodeState::Ready;
        node.status.addr = "192.0.2.1".to_owned();
        node.description.peer_port = 2377;
        node.description.hostname = format!("n{}", nodes.len());
        edit_node(nodes.len(), &mut node);
        nodes.push(node.id);
        world.change(Change::CreateNode(Box::new(node))).await;
    }
    let mut spec = ServiceSpec::default();
    "web".clone_into(&mut spec.annotations.name);
    if let TaskRuntime::Container(container) = &mut spec.task.runtime {
        container.image = image();
    }
    edit_spec(&mut spec);
    let service = Service::new(world.ids.draw(), spec);
    world.change(Change::CreateService(Box::new(service))).await;
    (world, nodes)
}

fn holder(node: NodeId, is_loaded: bool, is_public: bool) -> Holder {
    Holder { node, image: v1::HeldImage { is_loaded, is_public, ..v1::HeldImage::default() } }
}

/// A node that has pulled the image with a login.
fn private(node: NodeId, owner: &str) -> Holder {
    let image = v1::HeldImage {
        owners: vec![owner.to_owned()],
        is_private: true,
        ..v1::HeldImage::default()
    };
    Holder { node, image }
}

fn answered(nodes: &[NodeId]) -> Survey {
    Survey { responsive: nodes.iter().copied().collect(), ..Survey::default() }
}

fn no_room(node: NodeId) -> (NodeId, v1::SpareFailure) {
    let owner = OWNER.to_owned();
    (
        node,
        v1::SpareFailure { image: image(), owner, lacks_room: true, ..v1::SpareFailure::default() },
    )
}

/// The nodes that are told to get the image, each with whether it gets the login. Each must be able to read it.
fn told(world: &World, holders: &[Holder], survey: &Survey) -> Vec<(NodeId, bool)> {
    let snapshot = world.core.raft.snapshot();
    let image = image();
    let uses = &swarm_planner::image_uses(&snapshot)[&image];
    let missing = placement::missing_copies(&snapshot, &image, uses, holders, survey);
    for (node, _) in &missing {
        let grant = image.parse().ok().and_then(|it| decide::grant(&snapshot, *node, &it));
        let is_loaded = holders.iter().any(|it| it.image.is_loaded);
        assert!(grant == Some(Grant::Keeps) || is_loaded && grant.is_some(), "{grant:?}");
    }
    missing.into_iter().map(|(node, it)| (node, it.registry_auth.is_some())).collect()
}

fn constrain(spec: &mut ServiceSpec, constraint: &str) {
    spec.task.placement.constraints = vec![constraint.to_owned()];
}

#[tokio::test]
async fn image_with_one_holder_gets_one_more_that_may_read_it() {
    let (world, nodes) = cluster().await;
    let survey = answered(&nodes);

    for &first in &nodes {
        for holder in [holder(first, true, false), private(first, OWNER)] {
            let told = told(&world, &[holder], &survey);
            assert!(matches!(told[..], [(node, false)] if node != first), "{told:?}");
        }
    }
    assert_eq!(told(&world, &[private(nodes[0], OWNER), private(nodes[1], OWNER)], &survey), []);
    assert_eq!(told(&world, &[private(nodes[0], "stack/other")], &survey), []);
    let snapshot = world.core.raft.snapshot();
    let other = image().replace("web", "other").parse().unwrap();
    assert!(nodes.iter().all(|node| decide::grant(&snapshot, *node, &other).is_none()));
}

#[tokio::test]
async fn manager_with_a_key_of_its_own_may_read_an_image() {
    let (mut world, nodes) = cluster_with(|it| constrain(it, "node.hostname==n0"), |_, _| {}).await;

    // Autolock does this.
    world.change(Change::SetManagerKey(nodes[0], vec![1])).await;

    let holders = [private(nodes[1], OWNER)];
    assert_eq!(told(&world, &holders, &answered(&nodes)), [(nodes[0], false)]);
}

#[tokio::test]
async fn only_a_loaded_image_goes_to_a_node_that_cannot_run_it() {
    let (world, nodes) = cluster_with(|it| constrain(it, "node.hostname==n1"), |_, _| {}).await;
    let snapshot = world.core.raft.snapshot();
    let survey = answered(&nodes);

    assert_eq!(told(&world, &[private(nodes[1], OWNER)], &survey), []);
    assert_eq!(told(&world, &[private(nodes[0], OWNER)], &survey), [(nodes[1], false)]);
    assert_eq!(told(&world, &[holder(nodes[1], true, false)], &survey).len(), 1);
    let reads = |node: &&NodeId| {
        decide::grant(&snapshot, **node, &image().parse().unwrap()) == Some(Grant::Keeps)
    };
    assert_eq!(Vec::from_iter(nodes.iter().filter(reads)), [&nodes[1]]);
}

#[tokio::test]
async fn another_node_stands_in_for_one_without_room() {
    let (world, nodes) = cluster().await;
    let holders = [private(nodes[0], OWNER)];
    let mut survey = answered(&nodes);
    let first = told(&world, &holders, &survey)[0];

    survey.failures.push(no_room(first.0));

    let told = told(&world, &holders, &survey);
    assert!(told.len() == 2 && told[0] == first, "{told:?}");
}

#[tokio::test]
async fn first_copy_of_each_platform_is_pulled_for_a_scheduled_job() {
    let schedule = |spec: &mut ServiceSpec| {
        spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        let labels = [("swarm.schedule".to_owned(), "0 3 * * *".to_owned())].into();
        spec.annotations = Annotations::of(Kind::Service, "web".to_owned(), labels);
    };
    let arm = |number: usize, node: &mut Node| {
        if number == 4 {
            "aarch64".clone_into(&mut node.description.platform.architecture);
        }
    };
    let (world, nodes) = cluster_with(schedule, arm).await;
    let survey = answered(&nodes);

    let at_first = told(&world, &[], &survey);
    let later = told(&world, &[private(nodes[0], OWNER), private(nodes[1], OWNER)], &survey);

    assert!(
        at_first.len() == 2 && at_first.iter().all(|(_, gets_login)| *gets_login),
        "{at_first:?}"
    );
    assert_eq!(later, [(nodes[4], true)]);
}

#[tokio::test]
async fn last_copy_is_never_expendable() {
    let (world, nodes) = cluster().await;
    let snapshot = world.core.raft.snapshot();
    let spare = |node| {
        let mut holder = private(node, OWNER);
        holder.image.is_spare = true;
        holder
    };
    for (holders, expected) in [
        (vec![spare(nodes[0])], 0),
        (vec![spare(nodes[0]), spare(nodes[1])], 1),
        (vec![private(nodes[0], OWNER), spare(nodes[1]), spare(nodes[2])], 2),
        (vec![private(nodes[0], "stack/other"), spare(nodes[1])], 0),
        (vec![private(nodes[0], OWNER), private(nodes[1], OWNER)], 0),
    ] {
        assert_eq!(
            placement::expendable(&snapshot, &image(), &holders).len(),
            expected,
            "{holders:?}"
        );
    }
}

#[tokio::test]
async fn only_a_copy_of_the_same_owner_and_platform_supplies_a_node() {
    let arm = |number: usize, node: &mut Node| {
        if number == 4 {
            "aarch64".clone_into(&mut node.description.platform.architecture);
        }
    };
    let (world, nodes) = cluster_with(|_| {}, arm).await;
    let snapshot = world.core.raft.snapshot();
    let pinned = image();
    let survey = answered(&nodes);
    for (image, second, expected) in [
        (pinned.as_str(), private(nodes[1], OWNER), &nodes[4..]),
        (pinned.as_str(), private(nodes[1], "stack/other"), &nodes[1..]),
        ("docker.io/library/web:1", private(nodes[1], OWNER), &nodes[2..]),
    ] {
        let holders = &[private(nodes[0], OWNER), second];
        let supply = Supply { snapshot: &snapshot, image, owner: OWNER, holders, survey: &survey };

        let unsupplied = supply.unsupplied(nodes[0]);

        assert!(expected.iter().all(|it| unsupplied.contains(it)), "{image} {holders:?}");
        assert_eq!(nodes.iter().filter(|it| unsupplied.contains(it)).count(), expected.len());
    }
}

#[tokio::test]
async fn private_image_needs_a_login_and_a_tag_needs_a_manager() {
    let (world, nodes) = cluster().await;
    let snapshot = world.core.raft.snapshot();
    let pinned = image();
    for (image, holder, needs_login) in [
        (pinned.as_str(), holder(nodes[1], false, false), Some(true)),
        (pinned.as_str(), private(nodes[1], "stack/other"), Some(true)),
        (pinned.as_str(), private(nodes[1], OWNER), Some(false)),
        (pinned.as_str(), holder(nodes[1], false, true), Some(false)),
        (pinned.as_str(), holder(nodes[1], true, false), Some(false)),
        ("web:1", holder(nodes[0], true, false), Some(false)),
        ("web:1", holder(nodes[0], false, true), Some(false)),
        ("web:1", private(nodes[0], "stack/other"), Some(true)),
        ("web:1", holder(nodes[1], false, true), None),
        ("web:1", holder(nodes[1], true, false), None),
    ] {
        let survey = Survey { holders: vec![vec![holder.clone()]], ..Survey::default() };

        let found = decide::locate(&snapshot, nodes[4], &image.parse().unwrap(), OWNER, &survey);

        assert_eq!(
            found.holders.first().map(|it| it.needs_login),
            needs_login,
            "{image} {holder:?}"
        );
    }
}

#[tokio::test]
async fn image_is_surveyed_less_often_once_it_has_its_copies() {
    let (world, nodes) = cluster().await;
    let snapshot = world.core.raft.snapshot();
    let began = Instant::now();
    let pulled = vec![private(nodes[0], OWNER), private(nodes[1], OWNER)];
    let loaded = vec![holder(nodes[0], true, false), holder(nodes[1], true, false)];
    for (holders, expected) in
        [(pulled[..1].to_vec(), 60), (pulled, 10), (vec![], 60), (loaded, 60)]
    {
        let mut keepers = Keepers::default();
        let mut surveys = 0;

        for second in (0..600).step_by(10) {
            let now = began + Duration::from_secs(second);
            assert!(keepers.is_outdated(now));
            let due = keepers.due(&snapshot, now);
            surveys += due.len();
            let survey = Survey { holders: vec![holders.clone(); due.len()], ..answered(&nodes) };
            keepers.decide(&snapshot, due, &survey, now);
            assert!(!keepers.is_outdated(now));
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
        let survey = Survey { holders: vec![holders], ..answered(responsive) };
        keepers.decide(&snapshot, vec![image()], &survey, now);

        let count = nodes.iter().filter(|node| !keepers.of(**node).images.is_empty()).count();
        assert_eq!(count, expected, "{case}");
    }
}

#[tokio::test]
async fn large_cluster_is_asked_only_in_part() {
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
