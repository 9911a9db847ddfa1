//! Rehearsals of releases and of a backup. The suite `rehearsals` has the faults, with a real database.

use std::fs;

use netns_test::{Cluster, Repository};
use node_test::{Ran, until};

use crate::files::Folder;

/// The migration runs `SCRIPT` on the volume. The check needs a row that only production's data has.
const FILE: &str = r#"
services:
  migrate:
    image: busybox:test
    command: [sh, -c, "SCRIPT"]
    volumes: ["data:/data"]
  db:
    image: busybox:test
    command: busybox httpd -f -h /data
    restart: always
    stop_signal: KILL
    volumes: ["data:/data"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    healthcheck: {test: "busybox nc 127.0.0.1 80 -e busybox true", interval: 200ms, retries: 50}
    deploy:
      update_config: {monitor: 100ms}
  smoke:
    image: busybox:test
    command: [sh, -c, "busybox wget -qO- http://db/rows | busybox grep real"]
    deploy:
      mode: replicated-job
      labels: {swarm.rehearsal.check: "true"}
volumes:
  data:
    labels: {swarm.volume.max-pause: 30s}
"#;

#[track_caller]
fn assert_says(ran: &Ran, code: i32, texts: &[&str]) {
    assert_eq!(ran.code, Some(code), "{ran}");
    for text in texts {
        assert!(ran.stderr.contains(text), "expected `{text}` in {ran}");
    }
}

#[test]
#[ignore = "needs root"]
fn story_rehearsals_stop_a_bad_release_and_pass_a_good_one_and_a_backup() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let _repository = Repository::set_up(&cluster);
    let folder = Folder::new(&cluster, "m1");
    let swarm = |line: &str| folder.swarm(&line.split(' ').collect::<Vec<_>>());
    let up = |line: &str, script: &str| {
        folder.write("compose.yaml", &FILE.replace("SCRIPT", script));
        swarm(line)
    };
    let rows = cluster.volume_dir("m1").join("shop_data/_data/rows");
    let _ = up("up -p shop", "true").ok();
    fs::write(&rows, "real\n").unwrap();
    let tasks = || swarm("stack ps --quiet shop").ok().to_owned();
    let first_tasks = tasks();

    let destructive = "busybox rm /data/rows && echo found real rows && exit 1; true";
    let bad = up("up -p shop --rehearse", destructive);

    assert_says(&bad, 1, &["Rehearsal failed", "found real rows", "Nothing was deployed."]);
    assert_eq!(fs::read_to_string(&rows).unwrap(), "real\n");
    assert_eq!(tasks(), first_tasks);

    let good = up("up -p shop --rehearse", "echo migrated >>/data/rows");

    assert_says(&good, 0, &["migration migrate completed", "Rehearsal verified"]);
    assert_eq!(fs::read_to_string(&rows).unwrap(), "real\nmigrated\n");

    let _ = swarm("stack backup shop").ok();
    // Now only the repository has the row.
    fs::write(&rows, "").unwrap();
    let backup = swarm("stack backup --verify shop");

    assert_says(&backup, 0, &["check smoke passed", "Rehearsal verified"]);
    assert_eq!(swarm("service ps --quiet shop_smoke").ok(), "");
    until("nothing is left of the fork", || {
        let lists = ["service ls", "network ls", "volume ls", "volume ls --node m1"];
        let listed = lists.map(|line| swarm(line).ok().to_owned()).join("\n");
        if listed.contains("shop-rehearsal") { Err(listed) } else { Ok(()) }
    });
    assert!(!cluster.volume_dir("m1").join("shop-rehearsal_data").exists());
}
