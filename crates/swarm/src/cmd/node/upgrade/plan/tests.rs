use swarm_types::IdSource;

use super::*;

/// Nodes as `NAME:RANK`, each with any of `:down`, `:leaseSECONDS` and `:vVERSION`.
fn view(nodes: &str) -> View {
    let mut ids = IdSource::seeded(1);
    let member = |text: &str| {
        let words: Vec<&str> = text.split(':').collect();
        let value = |key: &str| words[2..].iter().find_map(|word| word.strip_prefix(key));
        Member {
            id: ids.draw(),
            name: words[0].to_owned(),
            address: None,
            rank: match words[1] {
                "leader" => Rank::Leader,
                "follower" => Rank::Follower,
                "unreachable" => Rank::UnreachableManager,
                _ => Rank::Worker,
            },
            is_ready: value("down").is_none(),
            session: None,
            version: value("v").unwrap_or("1.1.0").parse().ok(),
            lease: value("lease").and_then(|it| it.parse().ok()).map(Duration::from_secs),
        }
    };
    let nodes = nodes.split(' ').map(member).collect();
    View { nodes, work: Vec::new(), heartbeat_period: Duration::from_secs(2) }
}

/// The nodes whose one-letter names are in the text.
fn ids(view: &View, names: &str) -> BTreeSet<NodeId> {
    view.nodes.iter().filter(|node| names.contains(&node.name)).map(|node| node.id).collect()
}

fn rollout(view: &View, pending: &str, upgraded: &str) -> Rollout {
    Rollout { pending: ids(view, pending), upgraded: ids(view, upgraded), is_forced: false }
}

/// The next node's name, the obstacle, or `done`.
fn step(view: &View, rollout: &Rollout) -> String {
    match next(view, rollout) {
        Step::Proceed(node) => {
            node.and_then(|id| view.node(id)).map_or("done".to_owned(), |it| it.name.clone())
        }
        Step::Wait(obstacle) => obstacle.to_string(),
    }
}

#[test]
fn next_step_follows_from_the_nodes() {
    for (nodes, pending, upgraded, expected) in [
        ("a:leader", "a", "", "a"),
        ("a:leader", "", "a", "done"),
        ("a:leader b:follower c:worker", "abc", "", "c"),
        ("a:leader b:follower c:worker", "ab", "c", "b"),
        ("a:leader b:follower c:worker", "a", "bc", "a"),
        ("a:leader b:follower:lease30 c:follower", "abc", "", "c"),
        // Also after an interruption, a node that has not returned stops the upgrade.
        ("a:leader b:worker c:worker:down", "ab", "c", "node c is not ready"),
        ("a:leader b:follower c:unreachable", "ab", "c", "node c is not ready"),
        ("a:leader:down", "", "a", "node a is not ready"),
        // Nodes that were left out.
        ("a:leader b:worker c:worker:down", "ab", "", "b"),
        ("a:leader b:follower c:unreachable d:worker", "abd", "", "manager c is unreachable"),
        ("a:leader b:follower c:unreachable", "", "ab", "done"),
        // Nodes that the upgrade may repair.
        ("a:leader b:worker c:worker:down", "abc", "", "c"),
        ("a:leader b:worker:down c:unreachable d:unreachable", "abcd", "", "c"),
    ] {
        let view = view(nodes);

        assert_eq!(step(&view, &rollout(&view, pending, upgraded)), expected, "{nodes}");
    }
}

#[test]
fn work_delays_only_its_own_healthy_nodes_unless_forced() {
    let mut view = view("a:leader b:worker c:worker:down d:worker");
    view.work.push(Work { what: "busy".to_owned(), nodes: Vec::from_iter(ids(&view, "bc")) });

    let steps = ["b", "c", "d"].map(|node| step(&view, &rollout(&view, node, "")));

    assert_eq!(steps, ["busy", "c", "d"]);
    assert_eq!(step(&view, &Rollout { is_forced: true, ..rollout(&view, "b", "") }), "b");
}

#[test]
fn force_never_risks_the_quorum() {
    let view = view("a:leader b:follower c:unreachable");

    let forced = Rollout { is_forced: true, ..rollout(&view, "ab", "") };

    assert_eq!(step(&view, &forced), "manager c is unreachable");
}

#[test]
fn removed_node_does_not_count_as_upgraded() {
    let mut view = view("a:leader b:worker");
    let rollout = rollout(&view, "b", "a");

    view.nodes.pop();

    assert!(matches!(next(&view, &rollout), Step::Wait(Obstacle::Removed(_))));
}

#[test]
fn unsafe_versions_and_leases_are_refused() {
    for (nodes, pending, target, expected) in [
        ("a:leader b:worker", "ab", "1.2.3", ""),
        ("a:leader", "a", "1.3.0", "node a has 1.1.0, which cannot work with 1.3.0"),
        ("a:leader", "a", "2.1.0", "cannot work with 2.1.0"),
        ("a:leader b:worker:down:v1.0.0", "a", "1.2.0", "node b has 1.0.0"),
        ("a:leader:v0.9.0", "a", "0.10.0", ""),
        ("a:leader:v0.9.0", "a", "0.11.0", "node a has 0.9.0, which cannot work with 0.11.0"),
        ("a:leader:v1.1.5", "a", "1.1.4", ""),
        ("a:leader b:follower:v1.2.0", "b", "1.1.0", ""),
        ("a:leader:v1.2.0 b:worker:v1.2.0", "b", "1.1.0", "cannot downgrade to 1.1.0"),
        ("a:leader b:worker:lease30", "ab", "1.1.1", ""),
        ("a:leader b:worker:lease6", "b", "1.1.1", "node b has a lease of 6 s"),
        ("a:leader b:worker:lease6", "a", "1.1.1", "node b has a lease of 6 s"),
        ("a:leader b:follower c:worker:lease6", "b", "1.1.1", "node c has a lease of 6 s"),
        ("a:leader b:follower c:follower d:worker:lease6", "abc", "1.1.1", ""),
        ("a:leader:lease6", "", "1.1.0", ""),
    ] {
        let view = view(nodes);

        let lines = refusals(&view, &rollout(&view, pending, ""), &target.parse().unwrap());

        assert_eq!(lines.len(), usize::from(!expected.is_empty()), "{nodes}: {lines:?}");
        assert!(lines.concat().contains(expected), "{nodes}: {lines:?}");
    }
}

#[test]
fn force_accepts_a_short_lease_but_no_version_gap() {
    let view = view("a:leader:lease6");
    let forced = Rollout { is_forced: true, ..rollout(&view, "a", "") };

    let counts = [2, 3].map(|minor| refusals(&view, &forced, &Version::new(1, minor, 0)).len());

    assert_eq!(counts, [0, 1]);
}
