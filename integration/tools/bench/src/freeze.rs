//! How long the frozen pass of a backup takes for a large, busy PostgreSQL in a plain directory.
//!
//! It runs the node's own copy and freeze in this process, on the volume and the container of a real task. So
//! one database serves both methods in turns, and no run waits for an upload. `blocks` is what a backup does.
//! `rsync` is what a move does to another node, here on the same disk.

use std::fs::{self, File};
use std::future::ready;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use netns_test::{Cluster, Database};
use rustix::fs::{Advice, fadvise};
use swarm_storage::transfer::{
    Baseline, Destination, Error, Folder, Mirror, Pass, Progress, Writers,
};
use tokio::io::DuplexStream;

use crate::cluster::HostLoad;
use crate::figure::{figure, median, note, spread};
use crate::standby::MEGABYTES_PER_SCALE;
use crate::{Effort, Outcome, Result, setting};

/// Transactions of `pgbench` per second.
const RATE: u32 = 150;
/// How long `pgbench` writes between the last round and the freeze. It changes each table file in that time.
const WRITING: Duration = Duration::from_secs(3);
const LIMIT: Duration = Duration::from_secs(900);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cache {
    Warm,
    /// Neither the volume nor its copy is in the page cache, as for a database larger than the memory.
    Cold,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    Blocks,
    Rsync,
}

/// A folder that can pretend to be on another node.
struct Target {
    folder: Folder,
    is_remote: Arc<AtomicBool>,
}

impl Destination for Target {
    fn receive(
        &self,
        pass: Pass,
        stream: DuplexStream,
    ) -> BoxFuture<'_, std::result::Result<(), Error>> {
        self.folder.receive(pass, stream)
    }

    fn local_folder(&self) -> Option<&Path> {
        if self.is_remote.load(Ordering::Relaxed) { None } else { self.folder.local_folder() }
    }
}

struct Rig {
    source: PathBuf,
    target: PathBuf,
    writers: Writers,
    mirror: Mirror,
    is_remote: Arc<AtomicBool>,
}

pub(crate) fn run(effort: Effort) -> Outcome {
    let pick = |full, smoke| if effort == Effort::Full { full } else { smoke };
    let scale = setting("BENCH_LARGE_MB", pick(10_000, 15))?.div_ceil(MEGABYTES_PER_SCALE);
    let runs = setting("BENCH_RUNS", pick(3, 1))?;
    let host = HostLoad::look()?;
    let cluster = Cluster::up(1);
    let database = Database::start(&cluster, &["w1"], RATE);
    note(format_args!("freeze: scale {scale}, pgbench at {RATE} transactions/s"));
    let set_fsync = |value| {
        let script =
            format!("psql -c 'ALTER SYSTEM SET fsync = {value}' -c 'SELECT pg_reload_conf()'");
        let _ = database.exec("db", &script).ok();
    };
    set_fsync("off");
    database.fill(scale);
    set_fsync("on");

    let source = cluster.volume_dir("w1").join("pg/_data");
    let target = cluster.dir().join("copy");
    fs::create_dir(&target)?;
    let is_remote = Arc::<AtomicBool>::default();
    let destination = Target { folder: Folder(target.clone()), is_remote: Arc::clone(&is_remote) };
    let mirror = Mirror::new(
        source.clone(),
        Box::new(destination),
        Baseline::Empty,
        None,
        Progress::default(),
    );
    let writers = Writers(cluster.tasks("w1").into_iter().collect());
    let mut rig = Rig { source, target, writers, mirror, is_remote };
    tokio::runtime::Runtime::new()?.block_on(rig.measure(runs))?;
    host.report()
}

impl Rig {
    async fn measure(&mut self, runs: u32) -> Outcome {
        let gigabytes = swarm_storage::transfer::usage(&self.source).await?.bytes as f64 / 1e9;
        figure("freeze_size", gigabytes * 1e3, "MB");
        self.mirror.precopy(&self.writers).await?;
        for (cache, name) in [(Cache::Warm, "warm"), (Cache::Cold, "cold")] {
            let [mut blocks, mut rsync] = [const { Vec::new() }; 2];
            for _ in 0..runs {
                blocks.push(self.pause(Method::Blocks, cache).await?);
                rsync.push(self.pause(Method::Rsync, cache).await?);
            }
            for (method, pauses) in [("blocks", &mut blocks), ("rsync", &mut rsync)] {
                spread(&format!("freeze_{name}_{method}"), pauses, "s");
                figure(&format!("freeze_{name}_{method}_per_gb"), median(pauses) / gigabytes, "s");
            }
            figure(&format!("freeze_{name}_ratio"), median(&mut blocks) / median(&mut rsync), "x");
        }
        self.verify().await
    }

    /// The seconds of one freeze. The round before it is the same for both methods.
    async fn pause(&mut self, method: Method, cache: Cache) -> Result<f64> {
        self.is_remote.store(false, Ordering::Relaxed);
        self.mirror.precopy(&self.writers).await?;
        tokio::time::sleep(WRITING).await;
        if cache == Cache::Cold {
            swarm_storage::transfer::sync(&self.source).await?;
            evict(&self.source);
            evict(&self.target);
        }
        self.is_remote.store(method == Method::Rsync, Ordering::Relaxed);
        let work = self.mirror.finish(&self.writers);
        let ((), pause) =
            swarm_storage::transfer::frozen(&self.writers, LIMIT, Arc::new(()), work, ready(()))
                .await?;
        if pause.duration.is_zero() {
            return Err("the database has stopped".into());
        }
        Ok(pause.duration.as_secs_f64())
    }

    /// Compares a copy by blocks with the database, which stays frozen for that.
    async fn verify(&mut self) -> Outcome {
        self.is_remote.store(false, Ordering::Relaxed);
        let work = async {
            self.mirror.finish(&self.writers).await?;
            Ok(Command::new("diff").arg("-rq").args([&self.source, &self.target]).output())
        };
        let (output, _) =
            swarm_storage::transfer::frozen(&self.writers, LIMIT, Arc::new(()), work, ready(()))
                .await?;
        let output = output?;
        if !output.status.success() {
            return Err(format!("the copy differs: {output:?}").into());
        }
        Ok(())
    }
}

/// Drops the clean pages of all files from the page cache. The database may remove files meanwhile.
fn evict(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|it| it.is_dir()) {
            evict(&entry.path());
        } else if let Ok(file) = File::open(entry.path()) {
            let _ = fadvise(file, 0, None, Advice::DontNeed);
        }
    }
}
