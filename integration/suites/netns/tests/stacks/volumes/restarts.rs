//! What a program finds at its next start, although that start has a new container.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use mkimage::{App, Config, Format, Image, Layers, Tree};
use netns_test::{Cluster, Repository};
use node_test::{Ran, until};

use super::Rig;
use crate::files::Folder;

/// `mq` runs without root on a volume that `init` has prepared. `files` keeps its data in a host folder.
const FILE: &str = r#"
x-service: &service
  image: empty:1
  command: sleep 1000000
  stop_signal: KILL
  deploy: {update_config: {monitor: 100ms}}
services:
  init:
    image: busybox:test
    command: busybox chown -R 1000 /data
    volumes: ["data:/data"]
  mq:
    <<: *service
    user: "1000"
    volumes: ["data:/data", "/etc/no-such-timezone:/etc/passwd:ro"]
    depends_on: {init: {condition: service_completed_successfully}}
  files:
    <<: *service
    volumes: ["./folder:/data"]
  web: *service
volumes:
  data:
"#;

const RABBITMQ: &str = r#"
services:
  mq:
    image: rabbitmq:3
    volumes: ["data:/var/lib/rabbitmq"]
volumes:
  data:
    labels: {swarm.volume.history: 1h}
"#;

/// As in the official image, a temporary server runs the scripts that fill a new database.
const POSTGRES: &str = r#"
services:
  db:
    image: postgres:15
    entrypoint:
      - sh
      - -ec
      - |
        if [ ! -e /data/pg ]; then
          initdb --auth=trust --no-sync
          pg_ctl -w -o "-c listen_addresses=''" start
          sleep 4
          psql -c 'create table seeded ()'
          pg_ctl -w stop
        fi
        exec postgres
    healthcheck: {test: pg_isready}
    volumes: ["SOURCE:/data"]
    deploy: {update_config: {monitor: 100ms}}
volumes:
  data:
"#;

impl Rig {
    fn of(cluster: Cluster) -> Self {
        Self { folder: Folder::new(&cluster, "m1"), cluster }
    }

    /// Runs a script in the first task of a service, until it succeeds.
    #[track_caller]
    fn output(&self, service: &str, script: &str) -> String {
        until(&format!("{service} runs {script}"), || {
            let ran = self.folder.swarm(&["exec", &format!("{service}.1"), "sh", "-c", script]);
            if ran.code == Some(0) { Ok(ran.ok().to_owned()) } else { Err(ran.to_string()) }
        })
    }

    /// Loads `empty:1`, whose empty `/data` belongs to root.
    fn load_empty_image(&self) {
        let mut files = Tree::skeleton();
        files.add_directory("data", 0o755);
        let trees = vec![Tree::from_package("busybox-static").unwrap(), files];
        let image = Image::build("empty:1", &Config::default(), trees, Layers::Plain).unwrap();
        let archive = tempfile::NamedTempFile::new().unwrap();
        image.write(Format::DockerArchive, archive.as_file()).unwrap();
        self.run(&format!("image load -i {}", archive.path().display()));
    }
}

#[test]
#[ignore = "needs root"]
fn story_next_start_has_the_host_name_and_the_owner_of_its_data() {
    let rig = Rig::of(Cluster::up(0));
    rig.cluster.load_image();
    rig.load_empty_image();
    let names = |services: [&str; 2]| services.map(|it| rig.output(it, "hostname"));
    rig.folder.write("compose.yaml", FILE);

    let first = rig.swarm("up -p shop");

    assert!(first.stderr.contains("/etc/no-such-timezone is not mounted"), "{first}");
    assert!(!Path::new("/etc/no-such-timezone").exists());
    let recorded = names(["shop_mq", "shop_files"]);
    let web = rig.output("shop_web", "hostname");
    assert_ne!(recorded[0], recorded[1]);

    rig.run("stack stop shop");
    rig.run("stack start shop");

    assert_eq!(names(["shop_mq", "shop_files"]), recorded);
    assert_ne!(rig.output("shop_web", "hostname"), web);
    assert_eq!(rig.output("shop_mq", "stat -c %u /data"), "1000");
    rig.output("shop_web", &format!("nslookup -type=a {} 127.0.0.11", recorded[0]));

    // The old names return as new services, which must not take their successors' host names.
    let renamed = FILE.replace("  mq:", "  broker:").replace("  files:", "  store:");
    rig.folder.write("compose.yaml", &renamed);
    rig.run("up -p shop --prune");
    let added = r#"  mq: {<<: *service, volumes: ["./new:/data"]}
  named: {<<: *service, volumes: ["./named:/data"], hostname: own}
  web:"#;
    rig.folder.write("compose.yaml", &renamed.replace("  web:", added));
    rig.run("down -p shop");
    rig.run("up -p shop");

    assert_eq!(names(["shop_broker", "shop_store"]), recorded);
    let [mq, named] = names(["shop_mq", "shop_named"]);
    assert!(!recorded.contains(&mq) && named == "own", "{mq} {named}");
}

#[test]
#[ignore = "needs root"]
fn rabbitmq_keeps_its_messages() {
    let rig = Rig::of(Cluster::up(1));
    rig.cluster.load_app(App::Rabbitmq, "rabbitmq:3", &["m1", "w1"]);
    let _repository = Repository::set_up(&rig.cluster);
    let has_messages = |service: &str, step: &str| {
        rig.output(service, "amqp-declare-queue -d -q ready");
        let queues = rig.output(service, "rabbitmqctl -q list_queues name messages");
        assert!(queues.contains("orders\t100"), "after {step}: {queues}");
    };
    rig.folder.write("compose.yaml", RABBITMQ);
    rig.run("up -p shop");
    rig.output("shop_mq", "amqp-declare-queue -d -q orders");
    rig.output("shop_mq", "seq 100 | amqp-publish -l -p -r orders");
    let name = rig.output("shop_mq", "hostname");

    rig.run("stack stop shop");
    rig.run("stack start shop");
    has_messages("shop_mq", "a stop");

    rig.folder.write("compose.yaml", &RABBITMQ.replace("  mq:", "  broker:"));
    rig.run("up -p shop --prune");
    has_messages("shop_broker", "a rename");

    let is_on_manager = rig.volume("m1", "shop_data").exists();
    rig.run(&format!("volume move shop_data {}", if is_on_manager { "w1" } else { "m1" }));
    has_messages("shop_broker", "a move");

    rig.run("stack backup shop");
    rig.run("up -p rescue --data-from shop");
    has_messages("rescue_broker", "a fork");
    let socket = format!("--host=unix://{}/m1/run/docker.sock", rig.cluster.dir().display());
    let inspect = [socket.as_str(), "container", "inspect", "--format={{.Name}}", name.as_str()];
    let found =
        Ran::new("docker".to_owned(), &Command::new("docker").args(inspect).output().unwrap());
    assert!(found.ok().starts_with("/shop_broker.1."), "{found}");
    rig.run("down -p rescue");

    // Nothing but the backup has the first name now.
    rig.run("down -p shop");
    until("the volume is removed", || match rig.swarm("volume rm --purge shop_data") {
        ran if ran.code == Some(0) => Ok(()),
        ran => Err(ran.to_string()),
    });
    rig.run("volume restore --yes shop_data");
    rig.run("up -p shop");
    has_messages("shop_broker", "a restore");
}

#[test]
#[ignore = "needs root"]
fn default_health_check_passes_at_once_but_never_on_a_temporary_server() {
    let rig = Rig::of(Cluster::up(0));
    rig.cluster.load_app(App::Postgres, "postgres:15", &["m1"]);
    let folder = rig.folder.path("pg");
    fs::create_dir(&folder).unwrap();
    std::os::unix::fs::chown(&folder, Some(999), None).unwrap();
    for (stack, source) in [("volume", "data"), ("folder", "./pg")] {
        rig.folder.write("compose.yaml", &POSTGRES.replace("SOURCE", source));
        let task = format!("{stack}_db.1");

        let first = rig.swarm(&format!("up -p {stack}"));

        assert!(first.to_string().contains("waits for the service's health check"), "{first}");
        let _ = rig
            .folder
            .swarm(&["exec", &task, "psql", "-h", "127.0.0.1", "-c", "table seeded"])
            .ok();

        rig.run(&format!("stack stop {stack}"));
        let began = Instant::now();
        rig.run(&format!("stack start {stack}"));

        // The first regular check is due after 30 s.
        assert!(began.elapsed() < Duration::from_secs(25), "{:?}", began.elapsed());
        rig.output(&format!("{stack}_db"), "psql -c 'table seeded'");
    }
}
