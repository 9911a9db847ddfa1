//! Data stays with its service: no task starts on an empty volume, and none beside an old writer.

use std::fs;
use std::process::Command;

use node_test::until;

use super::{NODES, Rig, other_worker};

#[test]
#[ignore = "needs root"]
fn story_every_replacement_finds_the_data_and_waits_for_the_old_writer() {
    let rig = Rig::new();
    let created = rig.create_database();
    assert!(created.stderr.contains("volume pg stays on the node of its first task"), "{created}");
    let home = rig.started("pg", 1);
    rig.load(home);

    rig.run("service update --image db:2 db");
    rig.started("pg", 2);
    let start_first = rig.swarm("service update --force --update-order start-first db");
    assert!(start_first.stderr.contains("the old task stops first"), "{start_first}");
    rig.started("pg", 3);
    rig.run("task restart db.1");
    rig.started("pg", 4);
    until("the task runs", || match rig.swarm("exec db.1 true") {
        ran if ran.code == Some(0) => Ok(()),
        ran => Err(ran.to_string()),
    });
    // The process ends without an order of the managers.
    rig.run("exec db.1 kill 1");
    rig.started("pg", 5);
    rig.run("service scale -d db=0");
    rig.run("service scale -d db=1");
    rig.started("pg", 6);
    rig.run("service rm db");
    let _ = rig.create_database().ok();
    rig.started("pg", 7);

    let excluded = rig.swarm(&format!("service update --constraint-add node.hostname!={home} db"));
    assert!(excluded.refusal().contains(&format!("the constraints exclude {home}")), "{excluded}");
    let global =
        rig.swarm("service create --name all --mode global --mount source=pg,target=/d db:1");
    assert!(global.refusal().contains("a global service cannot mount volume pg"), "{global}");
    let listed = rig.swarm("volume ls");
    let row = listed.rows().into_iter().find(|row| row.contains("pg")).unwrap();
    assert!(["single", home, "db"].iter().all(|word| row.contains(word)), "{listed}");

    let drained = rig.swarm(&format!("node update -d --availability drain {home}"));
    assert!(drained.stderr.contains("the tasks of db stop"), "{drained}");
    let reason = format!("volume pg is on {home}, which is drained");
    for line in ["service ps db", "explain db.1", "doctor"] {
        rig.shows(line, &reason);
    }
    let _ = rig.follow("service ps --no-trunc db", "--availability active", &[]).ok();
    until("the old task has stayed, or a new one has started", || {
        let tasks =
            rig.swarm("service ps --filter desired-state=running --format {{.CurrentState}} db");
        let is_running = tasks.ok().lines().all(|it| it.starts_with("Running"));
        if is_running && rig.log(home, "pg").ends_with("start") {
            Ok(())
        } else {
            Err(tasks.to_string())
        }
    });
    assert_eq!(rig.started("pg", rig.log(home, "pg").matches("start").count()), home);
}

#[test]
#[ignore = "needs root"]
fn task_starts_on_no_older_copy_and_nothing_deletes_its_data() {
    let rig = Rig::new();
    let _ = rig.create_database().ok();
    let home = rig.started("pg", 1);
    let volume = rig.volume(home, "pg");
    let saved = rig.volume(home, ".saved");
    assert!(Command::new("cp").arg("-a").args([&volume, &saved]).status().unwrap().success());
    rig.stop_database(home);

    let _ = rig.cluster.swarm(home, &["volume", "prune", "-af"]).ok();
    let removed = rig.cluster.swarm(home, &["volume", "rm", "--force", "pg"]);
    assert!(removed.refusal().contains("in use by service db"), "{removed}");
    let forgotten = rig.swarm(&format!("node rm {home}"));
    let left = rig.cluster.swarm(home, &["leave"]);
    for refused in [forgotten, left] {
        assert!(
            refused.refusal().contains("pg") && refused.stderr.contains("--force"),
            "{refused}"
        );
    }
    assert_eq!(rig.log(home, "pg"), "start end");

    // The disk returns to a snapshot, and is then wiped.
    let current = rig.volume(home, ".current");
    fs::rename(&volume, &current).unwrap();
    fs::rename(&saved, &volume).unwrap();
    rig.run("service scale -d db=1");
    rig.shows("service ps --no-trunc db", &format!("{home} has an older or different copy"));
    assert_eq!(rig.log(home, "pg"), "start");
    fs::remove_dir_all(&volume).unwrap();
    rig.shows("doctor", &format!("volume pg is lost: {home} no longer has it"));
    assert!(NODES.iter().all(|node| !rig.volume(node, "pg").exists()));
    fs::rename(&current, &volume).unwrap();
    rig.started("pg", 2);

    // A reset keeps the old copy, and an adoption makes it current again.
    let in_use = rig.swarm("volume reset pg");
    assert_eq!(in_use.code, Some(1), "{in_use}");
    let _ = in_use.follow("scale db=0", |words| rig.folder.swarm(words)).ok();
    rig.run(&format!("service update -d --replicas 0 --constraint-add node.hostname=={home} db"));
    rig.stop_database(home);
    rig.run("volume reset pg");
    rig.run("service scale db=1");
    rig.started("pg", 1);
    rig.stop_database(home);
    let _ = rig.cluster.swarm(home, &["volume", "prune", "-af"]).ok();
    let nowhere = rig.swarm(&format!("volume adopt pg {}", other_worker(home)));
    assert!(nowhere.refusal().contains("has no volume pg"), "{nowhere}");
    rig.run(&format!("volume adopt --copy pg.stale-1 pg {home}"));
    rig.run("service scale -d db=1");
    rig.started("pg", 3);

    // The node leaves with its data, and joins again under another id.
    let _ = rig.cluster.swarm(home, &["leave", "--force"]).ok();
    rig.run(&format!("node rm --force {home}"));
    rig.shows(
        "service ps --no-trunc db",
        &format!("volume pg is lost: its node {home} was removed"),
    );
    let _ = rig.cluster.swarm(home, &["volume", "prune", "-af"]).ok();
    let token = rig.swarm("join-token -q worker");
    let manager = format!("{}:2377", rig.cluster.address("m1"));
    let _ = rig.cluster.swarm(home, &["join", "--token", token.ok(), &manager]).ok();
    let _ = rig.follow("doctor", &format!("volume adopt pg {home}"), &[]).ok();
    rig.started("pg", 4);

    // Without a service, a manager removes the volume on its node.
    rig.stop_database(home);
    rig.run("service rm db");
    rig.run("volume rm pg");
    assert!(!volume.exists());
    let _ = rig.create_database().ok();
    rig.started("pg", 1);
}

#[test]
#[ignore = "needs root"]
fn up_keeps_named_anonymous_and_image_volumes_and_stack_deploy_warns() {
    let rig = Rig::new();
    let write = |tag: u8| {
        let text = format!(
            "x-all: &all {{image: 'db:{tag}', restart: always, deploy: {{update_config: {{monitor: 100ms}}}}}}
services:
  a: {{<<: *all, volumes: ['shared:/data']}}
  image: {{<<: *all}}
  anonymous: {{<<: *all, volumes: ['/data']}}
  z:
    image: busybox:test
    command: sleep 1000000
    stop_signal: KILL
    restart: always
    volumes: ['shared:/data']
    deploy: {{placement: {{constraints: [node.hostname==w2]}}}}
volumes: {{shared: {{}}}}"
        );
        rig.folder.write("compose.yaml", &text);
    };
    let volumes = ["s_shared", "s_image.1.data", "s_anonymous.1.data"];
    rig.load("w2");

    write(1);
    let up = rig.swarm("up -p s");
    assert!(format!("{}{}", up.ok(), up.stderr).contains("s_shared is on w2"), "{up}");
    let homes = volumes.map(|volume| rig.started(volume, 1));
    assert_eq!(homes[0], "w2");
    rig.run("service rm load");
    rig.load(homes[1]);
    write(2);
    rig.run("up -p s");
    assert_eq!(volumes.map(|volume| rig.started(volume, 2)), homes);
    rig.run("down -p s");
    rig.run("up -p s");
    assert_eq!(volumes.map(|volume| rig.started(volume, 3)), homes);
    // `docker stack deploy` also removes this label.
    rig.run("service update -d --force --label-rm swarm.volumes s_image");
    assert_eq!(rig.started(volumes[1], 4), homes[1]);

    let deployed = rig.swarm("stack deploy --detach -c compose.yaml t");
    let _ = deployed.ok();
    for service in ["t_image", "t_anonymous"] {
        let warns = |line: &str| line.contains(service) && line.contains("is lost whenever a task");
        assert!(deployed.stderr.lines().any(warns), "{service}: {deployed}");
    }
    assert_eq!(rig.started("t_shared", 1), "w2");
    // The task's node warns too, because the manager may not have the image.
    let awaited = rig.swarm("stack status --wait t");
    let warns =
        |line: &str| line.contains("t_image: node ") && line.contains("is lost whenever a task");
    assert!(awaited.stderr.lines().any(warns), "{awaited}");

    rig.refuses("down -p s -v", "add --yes");
    rig.run("service create -d --name other --replicas 0 --mount src=s_shared,dst=/data db:1");
    rig.run("down -p s -v --yes");
    let left = rig.swarm("volume ls -q").ok().to_owned();
    let is_left = volumes.map(|volume| left.lines().any(|it| it == volume));
    assert_eq!(is_left, [true, false, false], "{left}");
}

#[test]
#[ignore = "needs root"]
fn disconnected_node_stops_a_task_on_shared_storage_before_it_is_replaced() {
    let rig = Rig::new();
    let _ = rig.create_database().ok();
    let home = rig.started("pg", 1);
    let short = rig.swarm("service create --name short --stop-after-disconnect 2s db:1");
    assert!(short.refusal().contains("stop-after-disconnect is too short"), "{short}");
    // The writer ignores its stop signal. Without the limit, the managers would replace it after 6 s.
    let script = "while :; do echo $TASK >>/shared/log; sleep 0.2; done";
    let line = format!(
        "service create -d --name nfs --network host --stop-after-disconnect 10s --restart-delay 0s \
         --env TASK={{{{.Node.Hostname}}}}.{{{{.Task.ID}}}} --mount type=bind,source={},target=/shared \
         --constraint node.labels.first==1 busybox:test sh -c",
        rig.folder.path("").display()
    );
    rig.run(&format!("node update --label-add first=1 {home}"));
    let _ = rig.folder.swarm(&line.split(' ').chain([script]).collect::<Vec<_>>()).ok();
    let writers = || {
        let log = fs::read_to_string(rig.folder.path("log")).unwrap_or_default();
        let mut writers: Vec<String> = log.lines().map(str::to_owned).collect();
        writers.dedup();
        writers
    };
    let wrote = |node: &str| {
        until(&format!("{node} writes"), || match writers() {
            all if all.iter().any(|it| it.starts_with(node)) => Ok(()),
            all => Err(format!("{all:?}")),
        });
    };
    wrote(home);
    rig.run(&format!("node update --label-add first=1 {}", other_worker(home)));

    let _ = rig.cluster.dev(&["partition", home]).ok();

    wrote(other_worker(home));
    rig.shows("service ps db", &format!("volume pg is on {home}, which is down"));
    let exec = rig.swarm("exec db true");
    assert!(exec.refusal().contains(&format!("node {home}: it is down")), "{exec}");
    rig.run("explain db");
    let unforced = rig.swarm("volume reset pg");
    assert!(unforced.refusal().contains("make sure that the host is off"), "{unforced}");
    let _ = rig.cluster.dev(&["heal"]).ok();
    rig.shows("service ps --no-trunc nfs", "stopped after a disconnect");
    let writers = writers();
    let different: std::collections::BTreeSet<_> = writers.iter().collect();
    assert_eq!(different.len(), writers.len(), "tasks wrote in turns: {writers:?}");
    assert_eq!(rig.started("pg", 1), home, "a task without the limit keeps running");
}

#[test]
#[ignore = "needs root"]
fn rejoined_host_keeps_the_only_copy_until_an_admin_adopts_it() {
    let rig = Rig::new();
    let _ = rig.create_database().ok();
    let home = rig.started("pg", 1);
    let token = rig.swarm("join-token -q worker");
    let manager = format!("{}:2377", rig.cluster.address("m1"));
    let rejoin = || {
        let _ = rig.cluster.swarm(home, &["leave", "--force"]).ok();
        let _ = rig.cluster.swarm(home, &["join", "--token", token.ok(), &manager]).ok();
        rig.shows("doctor", "swarm volume adopt");
        rig.swarm("doctor")
    };

    let doctor = rejoin();

    for advice in ["stale", "volume reset", "volume rm"] {
        assert!(!doctor.stdout.contains(advice), "{doctor}");
    }
    let removed = rig.cluster.swarm(home, &["volume", "rm", "--yes", "pg"]);
    assert!(removed.refusal().contains("swarm volume adopt"), "{removed}");
    let _ = doctor.follow("volume adopt", |words| rig.folder.swarm(words)).ok();
    rig.started("pg", 2);

    // Without a service, the copy goes only with a confirmation.
    rig.stop_database(home);
    rig.run("service rm db");
    rejoin();
    let _ = rig.cluster.swarm(home, &["volume", "prune", "-af"]).ok();
    let refused = rig.cluster.swarm(home, &["volume", "rm", "--force", "pg"]);
    assert!(refused.refusal().contains("may be the last copy"), "{refused}");
    assert_eq!(rig.log(home, "pg"), "start end start end");
    let _ = refused.follow("volume rm --yes", |words| rig.folder.swarm(words)).ok();
    assert!(!rig.volume(home, "pg").exists());
}
