use super::*;
use crate::scene::example::Example;

/// A deploy that prints a plan with this line, stops the first witnesses, and starts others of `db`.
fn deploy(setup: &str, steps: &str, line: &str, stopped: usize, started: usize) -> Example {
    let mut example = Example::new(setup, steps);
    example.prints(&format!("{HEADING}s on c:\n  {line}\nUpdating service s_db\n"));
    (0..stopped).for_each(|id| example.stop(id));
    (0..started).for_each(|_| _ = example.start("db"));
    example
}

fn verdict(example: &Example) -> &'static str {
    check(&example.scene()).err().map_or("holds", |it| it.check)
}

#[test]
fn plan_is_split_off_the_warnings_around_it() {
    let (plan, rest) = Plan::split_off(
        "a\nPlan for stack s:\n  restarts   s_a (1 task), s_b (12 tasks)\nb\n  c\n",
    );

    assert_eq!(rest, "a\nb\n  c\n");
    assert_eq!(["s_a", "s_b", "s_c"].map(|it| plan.restarted_tasks(it)), [1, 12, 0]);
}

#[test]
fn restarts_match_the_replaced_witnesses() {
    for (line, stopped, started, expected) in [
        ("restarts  s_db (2 tasks)", 2, 2, "holds"),
        ("restarts  s_db (2 tasks)", 2, 1, "holds"),
        ("no changes", 1, 0, "holds"),
        ("no changes", 0, 1, "holds"),
        ("restarts  s_db (2 tasks)", 1, 1, "G4/restart-not-done"),
        ("restarts  s_db (1 task)", 2, 2, "G4/restart-not-planned"),
        ("restarts  s_db2 (1 task)", 1, 1, "G4/restart-not-planned"),
    ] {
        let example = deploy("set db replicas=2", "swarm up", line, stopped, started);

        assert_eq!(verdict(&example), expected, "{line}: {stopped} stopped, {started} started");
    }
}

#[test]
fn replica_may_move_to_a_returned_node_without_a_plan() {
    for (replicas, is_allowed) in [(2, true), (1, false)] {
        let example = deploy(&format!("set db replicas={replicas}"), "swarm up", "", 1, 1);
        let scene = Scene { returned: vec![example.witnesses[0].host], ..example.scene() };

        assert_eq!(check(&scene).is_ok(), is_allowed);
    }
}

#[test]
fn data_lines_match_the_stores_that_witnesses_open() {
    let both = "starts empty  volume s_b\n  leaves behind  volume s_a";
    let warned = "\nthe data path of service s_db changes";
    let moved = &*format!("starts empty  /moved in s_db{warned}");
    for (mount, edit, lines, expected) in [
        ("a", "value=2; swarm up", "", "holds"),
        ("a", "value=2; swarm up", "starts empty  volume s_a", "G1/not-empty"),
        ("a", "value=2; swarm up", "leaves behind  volume s_a", "G1/not-left"),
        ("a", "mount=b; swarm up", both, "holds"),
        ("a", "mount=b; swarm up", "starts empty  volume s_b", "G1/left-not-planned"),
        ("a", "mount=b; swarm up", "leaves behind  volume s_a", "G1/empty-not-planned"),
        ("a", "mount=b; docker stack deploy s", "", "holds"),
        ("./a", "mount=./b; swarm up", "leaves behind  /srv/s/a", "holds"),
        ("./a", "mount=./b; swarm up", "", "G1/left-not-planned"),
        ("a", "image=witness:2-moved; swarm up --yes", moved, "holds"),
        ("a", "image=witness:2-moved; swarm up --yes", warned, "G1/empty-not-planned"),
        ("a", "image=witness:2-moved; swarm up --yes", "", "G1/path-changed-in-silence"),
        ("a", "image=witness:2-moved; swarm up", moved, "G1/empty-not-confirmed"),
        ("", "image=witness:2-moved; swarm up", "", "holds"),
    ] {
        let lines = format!("restarts  s_db (1 task)\n  {lines}");
        let example =
            deploy(&format!("set db mount={mount}"), &format!("set db {edit}"), &lines, 1, 1);

        assert_eq!(verdict(&example), expected, "{mount}, {edit}: {lines}");
    }
}

#[test]
fn used_volume_of_an_image_does_not_start_empty() {
    let lines = "restarts  s_db (1 task)\n  starts empty  volume s_db.1.moved";
    let mut example =
        deploy("set db image=witness:1-moved", "set db value=2; swarm up", lines, 1, 1);
    assert_eq!(verdict(&example), "holds");

    example.witnesses[1].declared.as_mut().unwrap().was_empty = false;

    assert_eq!(verdict(&example), "G1/not-empty");
}

#[test]
fn pruned_service_leaves_its_store_unless_another_one_mounts_it() {
    for (edit, line, expected) in [
        ("remove db", "leaves behind  volume s_a", "holds"),
        ("remove db", "removes  service s_db", "G1/left-not-planned"),
        ("rename db pg", "removes  service s_db", "holds"),
    ] {
        let example = deploy("set db mount=a", &format!("{edit}; swarm up --prune"), line, 1, 0);

        assert_eq!(verdict(&example), expected, "{edit}: {line}");
    }
}

#[test]
fn route_needs_an_image_with_one_port() {
    for (tag, expected) in
        [("1-port", "holds"), ("1-ports", "G4/route-without-port"), ("1", "G4/route-without-port")]
    {
        let steps = format!("set db image=witness:{tag} label=swarm.https=s.internal; swarm up");

        assert_eq!(verdict(&deploy("set db", &steps, "", 0, 0)), expected, "{tag}");
    }
}

#[test]
fn plan_warns_of_a_release_that_then_keeps_its_image() {
    let warned = "service s_db cannot roll back automatically";
    for (warning, expected) in [(warned, "holds"), ("", "G5/kept-without-warning")] {
        let lines = format!("\n{warning}\nservice s_db was not rolled back");
        let mut example =
            deploy("set db mount=a", "set db image=witness:2; swarm up", &lines, 1, 1);
        example.event.code = Some(1);

        assert_eq!(verdict(&example), expected);
    }
}
