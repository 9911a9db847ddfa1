//! PostgreSQL under load, as the service `db` with the volume `pg` on a worker.
//!
//! The clients run in the task, so they follow it to each node. They log to a folder of this machine,
//! `/witness` in the task, which no fault and no restore changes.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use mkimage::App;
use node_test::{Ran, until};

use crate::Cluster;

/// The image with PostgreSQL and SQLite.
pub const POSTGRES_IMAGE: &str = "postgres:15";

/// The service `db` of a cluster.
#[derive(Debug)]
pub struct Database<'a> {
    cluster: &'a Cluster,
    witness: PathBuf,
}

impl<'a> Database<'a> {
    /// Loads the image into the workers, and starts an empty database. After [`fill`](Self::fill),
    /// `pgbench` runs `rate` transactions per second.
    ///
    /// # Panics
    ///
    /// When the image cannot be made, or the database does not start.
    #[must_use]
    pub fn start(cluster: &'a Cluster, workers: &[&str], rate: u32) -> Self {
        let database = Self { cluster, witness: cluster.dir().join("witness") };
        cluster.load_app(App::Postgres, POSTGRES_IMAGE, workers);
        database.create_witness().unwrap_or_else(|why| panic!("prepare the database: {why}"));
        let options = format!("--env RATE={rate} --mount source=pg,target=/data");
        database.create_service(
            "db",
            POSTGRES_IMAGE,
            &options,
            include_str!("database/postgres.sh"),
        );
        until("PostgreSQL answers", || match database.exec("db", "psql -c 'SELECT 1'") {
            ran if ran.code == Some(0) => Ok(()),
            ran => Err(format!("{ran}{}", cluster.swarm("m1", &["logs", "db"]))),
        });
        let schema = "CREATE EXTENSION amcheck; CREATE TABLE acks (token uuid PRIMARY KEY)";
        let _ = database.exec("db", &format!("psql -c '{schema}'")).ok();
        database
    }

    fn create_witness(&self) -> Result<(), Box<dyn std::error::Error>> {
        fs::create_dir(&self.witness)?;
        fs::set_permissions(&self.witness, fs::Permissions::from_mode(0o777))?;
        fs::write(self.witness.join("guard.sh"), include_str!("database/guard.sh"))?;
        // Debian's busybox lacks it.
        fs::copy("/usr/bin/flock", self.witness.join("flock"))?;
        Ok(())
    }

    /// Creates a service on a worker that runs a shell script in an image, with `/witness`.
    ///
    /// # Panics
    ///
    /// When the service is refused.
    #[track_caller]
    pub fn create_service(&self, name: &str, image: &str, options: &str, script: &str) {
        let line = format!(
            "service create --detach --name {name} --constraint node.role==worker --restart-delay \
             500ms --entrypoint sh {options} --mount type=bind,source={},target=/witness \
             --label swarm.shared-folders=/witness \
             {image} -c",
            self.witness.display()
        );
        let words: Vec<_> = line.split(' ').chain([script]).collect();
        let _ = self.cluster.swarm("m1", &words).ok();
    }

    /// Replaces the tables of `pgbench`. Each unit of `scale` has 100,000 accounts and 15 MB.
    ///
    /// # Panics
    ///
    /// When the database fails.
    #[track_caller]
    pub fn fill(&self, scale: u32) {
        let script = format!(
            "psql -c 'DROP TABLE IF EXISTS ready' -c \"SELECT pg_terminate_backend(pid) FROM \
             pg_stat_activity WHERE application_name = 'pgbench'\" && pgbench --initialize --quiet \
             --scale {scale} && psql -c CHECKPOINT -c 'CREATE TABLE ready ()'"
        );
        let _ = self.exec("db", &script).ok();
        until("pgbench commits", || {
            let ran = self.exec("db", "psql -Atc 'SELECT count(*) > 0 FROM pgbench_history'");
            if ran.stdout.trim() == "t" { Ok(()) } else { Err(ran.to_string()) }
        });
    }

    /// Runs a shell script in the task of a service.
    #[track_caller]
    #[must_use]
    pub fn exec(&self, service: &str, script: &str) -> Ran {
        self.cluster.swarm("m1", &["exec", &format!("{service}.1"), "sh", "-c", script])
    }

    /// The tokens of all inserts that the database on a volume has acknowledged.
    #[must_use]
    pub fn acknowledged(&self, volume: &str) -> BTreeSet<String> {
        let log = fs::read_to_string(self.log(volume)).unwrap_or_default();
        let complete = log.rsplit_once('\n').unwrap_or_default().0;
        complete.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    /// A number that grows with each insert that the database on a volume acknowledges.
    #[must_use]
    pub fn progress(&self, volume: &str) -> u64 {
        fs::metadata(self.log(volume)).map_or(0, |it| it.len())
    }

    /// One line for each start on an empty volume, and for each start beside another writer.
    #[must_use]
    pub fn events(&self) -> String {
        fs::read_to_string(self.witness.join("events")).unwrap_or_default()
    }

    fn log(&self, volume: &str) -> PathBuf {
        self.witness.join(format!("{volume}.acks"))
    }
}
