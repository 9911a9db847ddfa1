//! A pool that is missing, damaged or full.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::FileExt;

use netns_test::{Disk, FileSystem};
use node_test::{receive_request, until};

use super::Rig;

/// Reboots a node whose pool cannot be mounted. Its task must wait, and nothing may be deleted.
fn waits_for_its_pool(rig: &Rig, home: &str, other: &str, reason: &str) {
    rig.dev(&format!("start {home}"));
    until(&format!("doctor says that the pool is {reason}"), || {
        let doctor = rig.swarm("doctor");
        let explains = doctor.stdout.contains(reason) && doctor.stdout.contains(".pool.img");
        (explains && doctor.code != Some(0)).then_some(()).ok_or_else(|| doctor.to_string())
    });
    rig.shows("service ps --no-trunc --filter desired-state=running db", "pool");

    for node in [home, other] {
        let _ = rig.cluster.swarm(node, &["volume", "prune", "-af"]).ok();
        assert!(rig.cluster.tasks(node).is_empty(), "{}", rig.swarm("ps --no-trunc"));
    }
    // Another volume must not get an empty pool in the old one's place.
    let create = ["volume", "create", "--label", "swarm.volume.standby=1h", "new"];
    let _ = rig.cluster.swarm(home, &create);
    assert!(rig.pool(home).contains("pg"));
    assert_eq!(rig.pool(home).subvolumes().len(), 0);
    assert_eq!(rig.pool(other).standbys("pg").len(), 1);
}

#[test]
#[ignore = "needs root"]
fn task_waits_until_a_missing_or_damaged_pool_file_is_back() {
    let rig = Rig::new();
    let [home, other] = rig.protect_database();
    let file = rig.pool(home).file();
    let aside = rig.cluster.dir().join("pool.img");

    rig.dev(&format!("kill --all {home}"));
    fs::rename(&file, &aside).unwrap();
    waits_for_its_pool(&rig, home, other, "missing");
    assert!(!file.exists());
    fs::rename(&aside, &file).unwrap();
    rig.shows("exec db.1 cat /data/row", "plain");
    rig.write_row(home, "back");
    rig.standby_has_row(other, "back");

    rig.dev(&format!("kill --all {home}"));
    let image = File::options().read(true).write(true).open(&file).unwrap();
    let mut head = vec![0; 1 << 20];
    image.read_exact_at(&mut head, 0).unwrap();
    image.write_all_at(&vec![0; head.len()], 0).unwrap();
    waits_for_its_pool(&rig, home, other, "damaged");
    image.write_all_at(&head, 0).unwrap();
    rig.shows("exec db.1 cat /data/row", "back");
    rig.write_row(home, "repaired");
    rig.standby_has_row(other, "repaired");
    rig.has_one_standby();
}

#[test]
#[ignore = "needs root"]
fn stack_that_fills_a_pool_raises_an_alert_and_another_standby_moves() {
    let rig = Rig::new();
    let disks = ["w1", "w2"].map(|it| Disk::attach(&rig.cluster, it, FileSystem::Ext4, 4 << 30));
    let [home, other] = rig.protect_database();
    let hog = format!(
        "{{services: {{app: {{image: 'db:1', volumes: ['data:/data'], \
         deploy: {{placement: {{constraints: [node.hostname=={other}]}}}}}}}}, \
         volumes: {{data: {{labels: {{swarm.volume.standby: 1h}}}}}}}}"
    );
    rig.folder.write("hog.yaml", &hog);
    rig.run("stack deploy --detach=false -c hog.yaml hog");
    let address = rig.cluster.address(home);
    let listener = rig.cluster.netns(home).run(|| TcpListener::bind((address, 0))).unwrap();
    rig.folder.write("url", &format!("http://{}/", listener.local_addr().unwrap()));
    rig.run("alert create ops --type text --faults-only --url-file url");

    let _below = disks[usize::from(other == "w2")].fill();
    let _inside = rig.pool(other).fill("hog_data");
    fs::write(rig.file(home, "pg", "more"), vec![1; 16 << 20]).unwrap();
    rig.write_row(home, "no room");

    let mut alerts = String::new();
    until("alerts name the full pool and the volume", || {
        alerts += &receive_request(&listener, "200 OK").1;
        println!("{alerts}");
        let names_pool = |it: &str| ["pool", "full", other].iter().all(|word| it.contains(word));
        let is_complete = alerts.lines().any(names_pool) && alerts.contains("volume pg");
        is_complete.then_some(()).ok_or_else(|| alerts.clone())
    });
    rig.standby_has_row(other, "plain");

    rig.run("service update --constraint-rm node.role==worker db");
    rig.standby_has_row("m1", "no room");
    rig.has_one_standby();
}
