//! Under `stack deploy`, the data at an image's `VOLUME` outlives its task.

use std::fs;

use node_test::{Node, until};
use testbed::{Config, Layers, busybox};

const DATA: &str = "/var/lib/db/data";
const AUTOMATIC: &str = "shop_db.1.var-lib-db-data";

/// A node with the image `db:1`, which passes for PostgreSQL's.
fn db_node() -> Node {
    let node = Node::founded();
    let config = Config {
        cmd: ["busybox", "httpd", "-f", "-p", "5432"].map(String::from).into(),
        volumes: vec![DATA.to_owned()],
        exposed: vec!["5432/tcp".to_owned()],
        ..Config::default()
    };
    node.load(&busybox("db:1", &config, Layers::Plain));
    node
}

fn deploy(node: &Node, replicas: u32, mounts: &str) {
    let file = node.dir().join("stack.yaml");
    let text = format!(
        "{{volumes: {{pg: {{}}, next: {{}}}}, services: {{db: {{image: 'db:1', stop_grace_period: 0s, volumes: [{mounts}], \
         deploy: {{replicas: {replicas}, restart_policy: {{delay: 100ms}}, update_config: {{monitor: 1ms}}, \
         rollback_config: {{monitor: 1ms}}}}}}}}}}"
    );
    fs::write(&file, text).unwrap();
    let line = ["stack", "deploy", "--yes", "--detach=false", "--resolve-image", "never", "-c"];
    let _ = node.swarm(&[&line[..], &[file.to_str().unwrap(), "shop"]].concat()).ok();
}

fn write_row(node: &Node) {
    let _ = node.inside("shop_db.1", &format!("echo one >{DATA}/rows")).ok();
}

fn has_row(node: &Node) {
    until("the task has its row", || {
        let read = node.inside("shop_db.1", &format!("cat {DATA}/rows"));
        if read.stdout == "one\n" { Ok(()) } else { Err(read.to_string()) }
    });
}

fn crash(node: &Node) {
    let task = node.running("shop_db", 1).remove(0);
    node.process(&task.id).kill();
    let _ =
        node.history_when("db is replaced", "shop_db", |it| it[0].id != task.id && it[0].runs());
}

#[test]
#[ignore = "needs root"]
fn story_data_below_a_mount_survives_a_crash_and_its_old_volume_goes_after_a_question() {
    let node = db_node();
    deploy(&node, 1, "'pg:/var/lib/db'");
    write_row(&node);
    crash(&node);
    has_row(&node);

    deploy(&node, 1, "'next:/var/lib/db'");
    for line in [&["volume", "rm", "shop_pg"][..], &["volume", "rm", "--purge", "shop_pg"]] {
        let asked = node.swarm(line);
        assert!(asked.refusal().contains("cannot be rolled back to revision 1"), "{asked}");
    }
    let _ = node.swarm(&["volume", "rm", "--yes", "shop_pg"]).ok();
    deploy(&node, 1, "'next:/var/lib/db', 'next:/more'");

    let refused = node.swarm(&["stack", "rollback", "--revision", "1", "shop"]);
    assert!(refused.refusal().contains("its volume shop_pg was removed"), "{refused}");
    let _ = node.swarm(&["stack", "rollback", "--revision", "2", "shop"]).ok();
    has_row(&node);
}

#[test]
#[ignore = "needs root"]
fn story_anonymous_volume_of_a_running_database_is_adopted_in_place() {
    let node = db_node();
    deploy(&node, 2, "");
    write_row(&node);
    let _ = node.swarm(&["service", "scale", "shop_db=1"]).ok();
    let task = node.running("shop_db", 1).remove(0);
    let files = node.dir().join("state/volumes").join(AUTOMATIC);

    until("the volume has its name and its mark", || {
        if files.join("copy.json").exists() { Ok(()) } else { Err(node.log()) }
    });

    assert_eq!(node.running("shop_db", 1)[0].id, task.id);
    assert_eq!(fs::read_to_string(files.join("_data/rows")).unwrap(), "one\n");
    let listed =
        node.swarm(&["service", "ps", "--no-trunc", "--filter", "name=shop_db.1", "shop_db"]);
    assert!(listed.ok().contains(&task.id) && !listed.ok().contains("is lost"), "{listed}");
    let in_use = node.swarm(&["volume", "rm", AUTOMATIC]);
    assert!(in_use.refusal().contains("in use"), "{in_use}");
    crash(&node);
    has_row(&node);
    node.reboot();
    has_row(&node);
}
