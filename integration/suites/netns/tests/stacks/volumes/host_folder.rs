//! PostgreSQL in a host folder, which the `VOLUME` of its image protects.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use mkimage::{App, Config, Format, Image, Layers};
use netns_test::Cluster;
use node_test::until;

use super::{Rig, other_worker};
use crate::files::Folder;

const SHOP: &str = r#"
name: shop
services:
  db:
    image: postgres:$TAG
    environment: {INITDB_OPTIONS: --wal-segsize=1 --no-sync}
    volumes: [./pg:/data]
    healthcheck: {test: pg_isready, interval: 5s, start_period: 2m, start_interval: 300ms}
    deploy:
      restart_policy: {delay: 1h}
      update_config: {monitor: $MONITOR}
      rollback_config: {monitor: 100ms}
"#;
const REPLICAS: &str = r#"
name: twins
services:
  db:
    image: postgres:1
    volumes: [data:/data]
    deploy: {replicas: 2}
volumes:
  data:
    labels: {swarm.volume.scope: per-node}
"#;
/// Changes the database, and then fails.
const UPGRADE: &str =
    "echo 'ALTER TABLE orders RENAME id TO number' | postgres --single postgres; exit 1";

/// Loads an image of PostgreSQL that logs its tag in `/data/starts`, and then runs a shell script.
fn load(cluster: &Cluster, tag: u8, script: &str) {
    let script = format!("echo {tag} >>/data/starts; {script}");
    let entrypoint = vec!["sh".to_owned(), "-c".to_owned(), script];
    let config = Config { entrypoint, ..App::Postgres.config() };
    let trees = App::Postgres.trees().unwrap();
    let image = Image::build(&format!("postgres:{tag}"), &config, trees, Layers::Plain).unwrap();
    let archive = tempfile::NamedTempFile::new().unwrap();
    image.write(Format::DockerArchive, archive.as_file()).unwrap();
    let _ = cluster.dev(&["image", "load", &archive.path().display().to_string()]).ok();
}

#[test]
#[ignore = "needs root"]
fn older_postgres_returns_to_its_host_folder_only_if_a_downgrade_is_allowed() {
    let cluster = Cluster::up(0);
    load(&cluster, 1, "exec start-postgres");
    load(&cluster, 2, UPGRADE);
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    let sql = |statement: &str| rig.folder.swarm(&["exec", "shop_db.1", "psql", "-Atc", statement]);
    fs::create_dir(rig.folder.path("pg")).unwrap();
    let data = rig.folder.path("pg").canonicalize().unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o777)).unwrap();
    rig.folder.write("compose.yaml", SHOP);
    rig.folder.write(".env", "TAG=1\nMONITOR=100ms\n");
    rig.run("up");
    let _ = sql("CREATE TABLE orders AS SELECT 7 AS id").ok();

    rig.folder.write(".env", "TAG=2\nMONITOR=1m\n");
    rig.refuses("up", &format!("not rolled back: host folder {} may have changed", data.display()));

    let states = rig.swarm("stack status --all --format {{.State}} shop");
    assert_eq!(states.ok(), "not rolled back\ncompleted");
    assert_eq!(rig.folder.read("pg/starts"), "1\n2\n");

    rig.folder.write(".env", "TAG=1\nMONITOR=100ms\n");
    for line in ["stack rollback shop", "service rollback shop_db", "up"] {
        rig.refuses(line, "--allow-downgrade");
    }
    assert_eq!(rig.folder.read("pg/starts"), "1\n2\n");

    let returned = rig.swarm("stack rollback --allow-downgrade shop");

    let warning = format!("but {} keeps what the newer one wrote", data.display());
    assert!(returned.code == Some(0) && returned.stderr.contains(&warning), "{returned}");
    assert_eq!(rig.folder.read("pg/starts"), "1\n2\n1\n");
    assert_eq!(sql("SELECT number FROM orders").ok(), "7");

    rig.folder.write("replicas.yaml", REPLICAS);
    rig.refuses("up -f replicas.yaml", "max_replicas_per_node: 1");
}

#[test]
#[ignore = "needs root"]
fn story_stack_deploy_keeps_postgres_with_its_folder_and_moves_both() {
    let cluster = Cluster::up(2);
    load(&cluster, 1, "exec start-postgres");
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    let disk = rig.folder.path("disk");
    let data = |node: &str| rig.folder.path(node).join("pg");
    fs::create_dir(&disk).unwrap();
    for node in ["w1", "w2"] {
        fs::create_dir_all(data(node)).unwrap();
        fs::set_permissions(data(node), fs::Permissions::from_mode(0o777)).unwrap();
        let _ = rig.cluster.dev(&["kill", "--all", node]).ok();
        rig.cluster.start_with_bind(node, &rig.folder.path(node), &disk);
    }
    let placed =
        "restart_policy: {delay: 100ms}\n      placement: {constraints: [node.role==worker]}";
    let compose = SHOP.replace("name: shop\n", "").replace("./pg", "./disk/pg");
    let compose = compose.replace("$TAG", "1").replace("$MONITOR", "100ms");
    rig.folder.write("stack.yaml", &compose.replace("restart_policy: {delay: 1h}", placed));
    rig.run("stack deploy --detach=false -c stack.yaml shop");
    let sql = |statement: &str| {
        until(statement, || {
            match rig.folder.swarm(&["exec", "shop_db.1", "psql", "-Atc", statement]) {
                ran if ran.code == Some(0) => Ok(ran.ok().to_owned()),
                ran => Err(format!("{ran}{}", rig.swarm("ps --no-trunc"))),
            }
        })
    };
    let _ = sql("CREATE TABLE orders AS SELECT 7 AS id");
    let volume = rig.swarm("volume ls --quiet").ok().to_owned();
    let first = rig.swarm("volume ls --format {{.Node}}").ok().to_owned();
    let second = other_worker(&first);

    let _ = rig.cluster.dev(&["partition", &first]).ok();

    rig.shows("ps --no-trunc", &format!("ties service shop_db to {first}"));
    rig.shows("doctor", &volume);
    assert!(rig.cluster.tasks(second).is_empty());
    let _ = rig.cluster.dev(&["heal"]).ok();
    rig.shows("volume ls --format {{.State}}", "ready");
    assert_eq!(sql("SELECT id FROM orders"), "7");

    let stranger = data(second).join("notes");
    fs::write(&stranger, "mine").unwrap();
    rig.refuses(&format!("volume move {volume} {second}"), "has files on this host");
    fs::remove_file(stranger).unwrap();
    for (node, id) in [(second, "8"), (&first, "9")] {
        let _ = sql(&format!("UPDATE orders SET id = {id}"));

        rig.run(&format!("volume move {volume} {node}"));

        assert_eq!(sql("SELECT id FROM orders"), id);
        assert!(rig.cluster.tasks(other_worker(node)).is_empty());
        assert!(data(node).join("starts").exists());
    }
}

#[test]
#[ignore = "needs root"]
fn uploads_of_a_deployed_stack_move_with_their_volume_but_hold_no_task() {
    let cluster = Cluster::up(2);
    load(&cluster, 1, "exec sleep 100000");
    let rig = Rig { folder: Folder::new(&cluster, "m1"), cluster };
    let disk = rig.folder.path("disk");
    fs::create_dir(&disk).unwrap();
    for node in ["w1", "w2"] {
        fs::create_dir_all(rig.folder.path(node).join("uploads")).unwrap();
        let _ = rig.cluster.dev(&["kill", "--all", node]).ok();
        rig.cluster.start_with_bind(node, &rig.folder.path(node), &disk);
    }
    let service = "image: 'postgres:1', entrypoint: [sleep, '100000'], stop_grace_period: 0s, \
                   volumes: ['./disk/uploads:/uploads'], deploy: {placement: {constraints: [node.role==worker]}}";
    rig.folder.write("stack.yaml", &format!("services: {{web: {{{service}}}}}"));
    let deploy = "stack deploy --detach=false -c stack.yaml shop";
    rig.run(deploy);
    rig.shows("volume ls --quiet", "disk-uploads");
    let listed = rig.swarm("volume ls --format {{.Name}}={{.Node}}");
    let (volume, first) = listed
        .ok()
        .lines()
        .find(|it| it.contains("disk-uploads"))
        .unwrap()
        .split_once('=')
        .unwrap();
    let second = other_worker(first);
    fs::write(rig.folder.path(first).join("uploads/photo"), "mine").unwrap();

    rig.run(&format!("volume move {volume} {second}"));
    rig.shows("exec shop_web.1 cat /uploads/photo", "mine");
    assert!(rig.cluster.tasks(first).is_empty());

    rig.run("stack rm --detach=false shop");
    rig.run(deploy);
    assert!(rig.cluster.tasks(first).is_empty());

    rig.run(&format!("node update --availability drain {second}"));
    rig.shows("volume ls --format {{.Name}}={{.Node}}", &format!("{volume}={first}"));
    assert_eq!(rig.cluster.tasks(first).len(), 1);
}
