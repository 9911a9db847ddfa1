//! A deployment goes on without its client and its leader, and a second one supersedes it.

use std::process::Stdio;

use netns_test::Cluster;
use node_test::{Ran, Stream, until};

use crate::files::Folder;

/// The migration ends when the file `VERSION` appears in the folder `GATES`.
const STACK: &str = "
services:
  migrate:
    image: busybox:test
    command: sh -c 'until [ -e /gates/VERSION ]; do sleep 0.1; done; echo VERSION >>/gates/runs'
    volumes: ['GATES:/gates']
    deploy: {mode: replicated-job}
  app:
    image: busybox:test
    command: sh -c 'echo VERSION; exec sleep 1000000'
    stop_signal: SIGKILL
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 2s}}
";

#[test]
#[ignore = "needs root"]
fn story_deployment_outlives_client_and_leader_and_the_next_one_waits_for_its_migration() {
    let cluster = Cluster::of(3, 0);
    cluster.load_image();
    let leader = until("a leader", || cluster.leader("m1").ok_or_else(String::new));
    let other = ["m1", "m2"].into_iter().find(|node| *node != leader).unwrap();
    let folder = Folder::new(&cluster, other);
    let gates = folder.path("").display().to_string();
    for version in ["v1", "v2", "v3"] {
        folder.write(
            &format!("{version}.yaml"),
            &STACK.replace("GATES", &gates).replace("VERSION", version),
        );
    }
    let _ = folder.swarm(&["node", "update", "--availability", "pause", &leader]).ok();
    let spawn = |arguments: &[&str]| {
        folder.command(arguments).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let await_migration = |revision: &str| {
        until("the migration runs", || {
            match folder.swarm(&["stack", "status", "--revision", revision, "s"]) {
                status if status.stdout.contains("a task runs") => Ok(()),
                status => Err(status.to_string()),
            }
        });
    };

    let mut client = spawn(&["stack", "deploy", "-c", "v1.yaml", "s"]);
    await_migration("1");
    let same = folder.swarm(&["stack", "deploy", "--dry-run", "-c", "v1.yaml", "s"]);
    assert!(same.code == Some(2) && !same.stdout.contains("updated"), "{same}");
    assert!(same.stdout.contains("would wait for: s_app, s_migrate"), "{same}");
    client.kill().unwrap();
    let _ = client.wait().unwrap();
    let _ = cluster.dev(&["kill", "--all", &leader]).ok();
    folder.write("v1", "");
    let followed =
        until("a new leader", || match folder.swarm(&["stack", "status", "--wait", "s"]) {
            ran if ran.stderr.contains("Revision 1") => Ok(ran),
            ran => Err(ran.to_string()),
        });
    assert!(followed.code == Some(0) && followed.stderr.contains("is complete"), "{followed}");

    let second = spawn(&["stack", "deploy", "-c", "v2.yaml", "s"]);
    await_migration("2");
    let brief = ["stack", "deploy", "--detach", "--progress-deadline", "1s", "-c", "v3.yaml", "s"];
    let brief = folder.swarm(&brief);
    assert!(brief.refusal().contains("nothing was deployed within 1s"), "{brief}");
    let third = Stream::start(folder.merged(&["stack", "deploy", "-c", "v3.yaml", "s"]));
    let _ = third.until(&["Waiting to deploy: migration s_migrate runs on "]);
    folder.write("v3", "");
    folder.write("v2", "");
    let _ = third.until(&["Revision 3 of stack s is complete"]);

    let second = Ran::new("the second deploy".to_owned(), &second.wait_with_output().unwrap());
    assert!(
        second.refusal().contains("Revision 2 of stack s was superseded (revision 3 by "),
        "{second}"
    );
    assert_eq!(folder.read("runs"), "v1\nv2\nv3\n");
    let states = folder.swarm(&["stack", "status", "--all", "--format", "{{.State}}", "s"]);
    assert_eq!(states.ok(), "completed\nsuperseded\ncompleted");
}
