//! A deployer uses the history of her stack, but neither destroys it nor reads that of another stack.

use std::fs;
use std::time::{Duration, Instant};

use netns_test::Cluster;
use node_test::Ran;

use crate::files::Folder;
use crate::volumes::Rig;

const APP: &str = "
services:
  db:
    image: busybox:test
    command: sleep 1000000
    stop_signal: KILL
    volumes: [data:/data]
volumes:
  data:
    labels: {swarm.volume.history: 10m}
";

impl Rig {
    fn on_laptop(&self, line: &str) -> Ran {
        let mut command = self.folder.command(&Vec::from_iter(line.split(' ')));
        command.env_remove("SWARM_SOCKET").env("SWARM_CONFIG", self.folder.path("config"));
        Ran::new(format!("swarm {line}"), &command.output().unwrap())
    }

    fn as_deployer(&self, line: &str) -> Ran {
        self.on_laptop(&format!("--context eve {line}"))
    }
}

#[test]
#[ignore = "needs root"]
fn deployer_neither_destroys_history_nor_reads_that_of_another_stack() {
    let cluster = Cluster::up(0);
    cluster.load_image();
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    rig.folder.write("compose.yaml", APP);
    let token = rig.swarm("user create -q eve --role deployer --stack own --stack spare");
    let address = rig.cluster.address("m1");
    let _ = rig.on_laptop(&format!("context create eve --token {} {address}", token.ok())).ok();
    let _ = rig.as_deployer("up -p own").ok();
    rig.run("up -p bank");
    let [own, foreign] = ["own_data", "bank_data"].map(|volume| {
        fs::write(rig.file("m1", volume, "row"), volume).unwrap();
        rig.await_snapshot(volume)
    });

    cannot_read(&rig, &foreign);
    rig.run("stack rm bank");
    rig.run("volume rm bank_data");
    cannot_read(&rig, &foreign);
    cannot_destroy(&rig, &own);

    rig.run(&format!("volume restore --yes --snapshot {foreign} bank_data"));
    rig.has_row("m1", "bank_data", "bank_data");
}

fn cannot_read(rig: &Rig, id: &str) {
    for line in ["stack snapshots bank", "volume snapshots bank_data", "stack snapshots own"] {
        let ran = rig.as_deployer(line);
        assert!(ran.code != Some(2) && !ran.stdout.contains(id), "{ran}");
    }
    for line in [
        "stack restore --yes bank",
        "stack restore --yes own",
        "volume restore --yes bank_data",
        "volume restore --yes own_data",
        "volume restore --as own_loot bank_data",
        "up -p spare --data-from bank",
    ] {
        let _ = rig.as_deployer(&format!("{line} --snapshot {id}")).refusal();
    }
    let _ = rig.as_deployer("up -p spare --data-from bank").refusal();
    assert!(["own_loot", "spare_data"].iter().all(|it| !rig.volume("m1", it).exists()));
}

fn cannot_destroy(rig: &Rig, id: &str) {
    fs::write(rig.file("m1", "own_data", "row"), "encrypted").unwrap();
    let _ = rig.as_deployer(&format!("volume expire own_data {id}")).refusal();
    // These may succeed, but the period stays in force.
    for line in [
        "volume update --label-add swarm.volume.history=1m own_data",
        "volume update --label-rm swarm.volume.history own_data",
        "stack forget own",
    ] {
        assert_ne!(rig.as_deployer(line).code, Some(2), "{line}");
    }
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(70) {
        rig.await_snapshot("own_data");
    }
    let _ = rig.as_deployer("stack rm own").ok();
    let _ = rig.as_deployer("volume rm --purge own_data").refusal();
    let _ = rig.as_deployer("volume rm own_data").ok();
    let _ = rig.as_deployer("volume rm --purge own_data").refusal();

    let _ = rig.as_deployer(&format!("volume restore --yes --snapshot {id} own_data")).ok();

    rig.has_row("m1", "own_data", "own_data");
}
