//! A rolling upgrade between two real programs. `integration/suites/upgrade/patch` describes the next one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use node_test::{Node, Ran, switch, until};
use swarm_types::LEVEL;
use testbed::Format;

use crate::managers::{join, statuses, writes};
use crate::workers::token;

const FIELD: &str = "--added";
const LABEL: &str = "--label swarm.added=true";

fn run(client: &Path, node: &Node, line: &str) -> Ran {
    let mut command = Command::new(client);
    command.args(line.split(' ')).env("SWARM_SOCKET", node.socket()).current_dir(node.dir());
    Ran::new(format!("{command:?}"), &command.output().unwrap())
}

fn create(name: &str, flags: &str) -> String {
    format!("service create -d --name {name} --network host {flags} busybox:test sleep 100000")
}

fn upgrade(node: &mut Node, next: &Path) {
    assert!(node.stop_daemon().success());
    node.set_program(next);
    node.start_daemon();
}

#[track_caller]
fn names_both_versions(ran: &Ran, advice: &str) {
    assert_ne!(ran.code, Some(0), "{ran}");
    let levels = [LEVEL, LEVEL + 1].map(|level| format!("level {level}"));
    for part in [advice, env!("CARGO_PKG_VERSION"), &levels[0], &levels[1]] {
        assert!(ran.stderr.contains(part), "{part}: {ran}");
    }
}

#[track_caller]
fn prints(text: &str, command: impl Fn() -> Ran) {
    until(&format!("the command succeeds with {text:?}"), || {
        let ran = command();
        if ran.code == Some(0) && ran.stdout.contains(text) { Ok(()) } else { Err(ran.to_string()) }
    });
}

#[test]
#[ignore = "needs a second program: scripts/test upgrade"]
fn rolling_upgrade_loses_no_newer_field_or_label() {
    let old = &node_test::program();
    let next = &PathBuf::from(std::env::var_os("SWARM_NEXT_PROGRAM").unwrap());
    let [mut first, mut second, mut worker] = std::array::from_fn(|_| {
        let node = Node::start_with(&["--listen-addr", "0.0.0.0:2377"]);
        let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::Oci)]).ok();
        node
    });
    let _switch = switch(&[
        (first.netns(), "10.77.0.1/24"),
        (second.netns(), "10.77.0.2/24"),
        (worker.netns(), "10.77.0.3/24"),
    ]);
    let _ = first.swarm(&["init"]).ok();
    let _ = join(&first, &second).ok();
    let _ = worker.swarm(&["join", "--token", &token(&first), "10.77.0.1:2377"]).ok();
    let on_worker = |name, flags| create(name, &format!("--constraint node.role==worker {flags}"));

    // Only the client is new.
    let _ = run(next, &first, &on_worker("plain", "--replicas 1")).ok();
    let before = first.running("plain", 1).remove(0);
    names_both_versions(&run(next, &first, &create("refused", FIELD)), "upgrade the node");
    let ignored = run(old, &first, &create("ignored", &format!("--replicas 0 {LABEL}")));
    assert!(ignored.stderr.contains("unknown label \"swarm.added\""), "{ignored}");

    // One manager is new.
    upgrade(&mut first, next);
    statuses(&first, &["Leader", "Reachable"]);
    writes(&first, "mixed");
    for flags in [FIELD, LABEL] {
        names_both_versions(&run(next, &first, &create("refused", flags)), "upgrade all managers");
    }
    names_both_versions(&run(next, &second, &create("refused", FIELD)), "upgrade the node");

    // Only the worker is old.
    upgrade(&mut second, next);
    let in_stack = format!("--label com.docker.stack.namespace=shop {FIELD}");
    prints("", || run(next, &first, &on_worker("shop_field", &in_stack)));
    let _ = run(old, &first, &on_worker("label", LABEL)).ok();
    let _ = run(old, &first, "service scale -d plain=2").ok();
    let _ = first.running("plain", 2);
    for task in ["shop_field.1", "label.1"] {
        prints("would ignore a setting", || run(old, &first, &format!("explain {task}")));
    }
    assert_eq!(worker.processes().len(), 2);

    // The old client keeps the label, and cannot keep the field.
    let _ = run(old, &first, "service scale -d label=2").ok();
    fs::write(first.dir().join("shop.yaml"), "services: {field: {image: 'busybox:test'}}").unwrap();
    for line in [
        "service scale -d shop_field=2",
        "service update -d --env-add A=1 shop_field",
        "stack deploy --resolve-image never -c shop.yaml shop",
        "run --like shop_field true",
    ] {
        names_both_versions(&run(old, &first, line), "upgrade the client");
    }

    upgrade(&mut worker, next);
    prints("true,false", || first.inside("shop_field.1", "echo $ADDED"));
    prints("false,true", || first.inside("label.2", "echo $ADDED"));
    assert!(first.running("plain", 2).contains(&before));
}
