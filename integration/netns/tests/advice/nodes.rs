//! Advice about nodes and managers.

use netns_test::Cluster;

use crate::Rig;

#[test]
fn advice_about_nodes_ends_the_problem() {
    Rig::play(
        3,
        &[
            ("node with a volume", node_with_a_volume),
            ("manager", manager),
            ("removed node", removed_node),
            ("member of another cluster", member_of_another_cluster),
        ],
    );
}

#[test]
fn advice_of_doctor_ends_the_loss_of_the_majority() {
    let rig = Rig(Cluster::of(2, 0));
    let _ = rig.0.dev(&["kill", "m1"]).ok();

    rig.follow("m2", "doctor", "--force-new-cluster", &[]);

    let _ = rig.on("m2", "update --task-history-limit 2").ok();
}

fn node_with_a_volume(rig: &Rig) {
    rig.run("node update --availability pause w3");
    rig.start("db", "w1");

    rig.follow("m1", "node rm w1", "--move-volumes", &[]);

    rig.runs("db", "w2");
    let _ = rig.obey("w1", &rig.on("m1", "node rm w1"), "leave", &[]).ok();
    rig.until("m1", "node rm w1", |ran| ran.code == Some(0));
}

fn manager(rig: &Rig) {
    let becomes = |status: &str| {
        let row = format!("w3:{status}");
        let ls = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
        rig.until("m1", ls, |ran| ran.stdout.lines().any(|it| it.trim_end() == row));
        rig.until("w3", "node ls", |ran| (ran.code == Some(0)) != status.is_empty());
    };
    for (node, line) in [("m1", "node rm w3"), ("w3", "leave")] {
        rig.run("node promote w3");
        becomes("Reachable");

        rig.follow(node, line, "node demote", &[]);

        becomes("");
    }
}

fn removed_node(rig: &Rig) {
    rig.run("node rm --force w3");

    rig.follow("w3", "info", "leave", &[]);

    rig.join("w3");
}

fn member_of_another_cluster(rig: &Rig) {
    rig.follow("w3", "init", "leave", &[]);
    rig.follow("w3", "service ls", "init", &[]);
    let _ = rig.on("w3", "service ls").ok();
}
