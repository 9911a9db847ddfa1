//! The `VOLUME` of PostgreSQL's image protects its data on storage that has no image records.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use mkimage::{App, Config, Format, Image, Layers};
use netns_test::Cluster;

use super::Rig;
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
