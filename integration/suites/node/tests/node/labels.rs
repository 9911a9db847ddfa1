//! No label `swarm.*` is ignored in silence.

use node_test::Node;

#[test]
#[ignore = "needs root"]
fn label_without_effect_is_named_on_nodes_volumes_and_containers() {
    let node = Node::ready();
    for command in [
        "node update --label-add @ self",
        "volume create --label @ data",
        "run --rm --label @ busybox:test true",
    ] {
        let with = |label| node.swarm(&Vec::from_iter(command.replace('@', label).split(' ')));

        for label in ["swarm.shedule=@daily", "swarm.schedule=@daily"] {
            let warned = with(label);
            let _ = warned.ok();
            assert!(warned.stderr.contains("swarm.schedule"), "{warned}");
        }
        let refused = with("swarm.backup.kep=all");
        assert_ne!(refused.code, Some(0), "{refused}");
        assert!(refused.stderr.contains("swarm.backup.keep"), "{refused}");
    }
}

#[test]
#[ignore = "needs root"]
fn option_that_a_label_would_override_is_refused() {
    let node = Node::ready();
    node.serve("web", &["--label", "swarm.shutdown-delay=1s"], &["sleep", "1000"]);

    let refused = node.swarm(&["service", "update", "--shutdown-delay", "0s", "web"]);

    assert!(refused.refusal().contains("conflicts with the label"), "{refused}");
}

#[test]
#[ignore = "needs root"]
fn run_like_prints_the_warnings_of_admission() {
    let node = Node::ready();
    let mount = "type=volume,source=data,target=/data,volume-label=swarm.shedule=x";
    node.serve("web", &["--mount", mount], &["sleep", "1000"]);

    let ran = node.swarm(&["run", "--like", "web", "true"]);

    assert!(ran.code == Some(0) && ran.stderr.contains("swarm.shedule"), "{ran}");
}
