//! Advice of `swarm dev`, and about locked managers.

use std::fs::File;

use node_test::Ran;

use crate::{HOST, Rig, advised};

#[test]
#[ignore = "needs root"]
fn advice_about_test_clusters_ends_the_problem() {
    Rig::play(
        1,
        &[
            ("node that is off", node_that_is_off),
            ("paused node", paused_node),
            ("locked manager", locked_manager),
            ("no manager", no_manager),
            ("no cluster, and another shape", no_cluster_and_another_shape),
            ("damaged record", damaged_record),
        ],
    );
}

#[track_caller]
fn goes_down(rig: &Rig, refused: &Ran) {
    // Without its name, the command would remove a cluster that is not the test's.
    let down = format!("dev down --name {}", rig.0.name());
    let _ = rig.run_advised(HOST, refused, &down, &[]).ok();
    assert!(!rig.0.dir().exists());
}

fn node_that_is_off(rig: &Rig) {
    let _ = rig.0.dev(&["kill", "--all", "w1"]).ok();
    let _ = rig.run_advised(HOST, &rig.on("w1", "info"), "dev start", &[]).ok();
    rig.retry("w1", "info");
}

fn paused_node(rig: &Rig) {
    let _ = rig.0.dev(&["kill", "--pause", "w1"]).ok();
    let _ = rig.run_advised(HOST, &rig.0.try_load_image(), "dev start", &[]).ok();
    rig.0.load_image();
}

fn locked_manager(rig: &Rig) {
    rig.run("update --autolock");
    let key = rig.write("unlock.key", &rig.on("m1", "unlock-key -q").stdout);
    let up = format!("dev up --name {}", rig.0.name());
    for (node, line) in
        [(HOST, up.as_str()), ("m1", "backup -"), ("m1", "init --force-new-cluster")]
    {
        let _ = rig.0.dev(&["kill", "m1"]).ok();
        let started = rig.on(HOST, &up);
        assert!(started.refusal().contains("m1 is locked"), "{started}");

        let unlock = advised(&rig.on(node, line), "unlock", &[]);
        let _ = rig.with_input(node, &unlock, File::open(&key).unwrap().into()).ok();

        rig.retry("m1", "node ls");
    }
}

fn no_manager(rig: &Rig) {
    rig.run("leave --force");
    goes_down(rig, &rig.0.dev(&["up"]));
}

fn no_cluster_and_another_shape(rig: &Rig) {
    let _ = rig.0.dev(&["down"]).ok();
    let _ = rig.run_advised(HOST, &rig.0.dev(&["status"]), "dev up", &[]).ok();
    let _ = rig.0.dev(&["status"]).ok();

    goes_down(rig, &rig.0.dev(&["up", "--workers", "7"]));
}

fn damaged_record(rig: &Rig) {
    let _ = rig.0.dev(&["up", "--managers", "1", "--workers", "0"]).ok();
    rig.write("cluster.json", "{");
    goes_down(rig, &rig.0.dev(&["status"]));
}
