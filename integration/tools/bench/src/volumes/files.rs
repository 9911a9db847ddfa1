//! Times of moves and backups against those of the plain programs, and the memory of daemons.
//!
//! Each run has new random files, so `restic` finds nothing that it has saved before. Both sides
//! start with the files synced and in the page cache, and a move ends with a sync on both sides.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Instant;

use node_test::{Ran, until};

use super::{Measured, Rig};
use crate::figure::{figure, note, spread};
use crate::process::{peak_resident, reset_peak};
use crate::{Effort, Outcome};

const VOLUME: &str = "files";
/// Keeps what a move keeps.
const RSYNC: [&str; 3] = ["rsync", "-aHAXS", "--numeric-ids"];
const RSYNC_PORT: u16 = 873;

/// The content of the volume.
#[derive(Clone, Copy)]
struct Content {
    files: u64,
    bytes_each: u64,
}

pub(super) fn run(rig: &Rig, effort: Effort) -> Outcome {
    let content = |files, bytes_each| Content { files, bytes_each };
    let (rounds, large, many) = match effort {
        Effort::Full => (3, content(64, 16 << 20), content(100_000, 100)),
        Effort::Smoke => (1, content(4, 1 << 20), content(200, 100)),
    };
    rig.cluster.load_image();
    rig.run(&format!(
        "service create --name idle --network host --stop-signal KILL --constraint \
         node.role==worker --mount source={VOLUME},target=/data \
         busybox:test sleep 1000000"
    ));
    // The last pass over many files can exceed the default limit.
    rig.run(&format!("volume update --label-add swarm.volume.max-pause=100s {VOLUME}"));
    let plain = Plain::new(rig)?;
    // Creates the repository, as `Plain` has done for its own.
    rig.run(&format!("volume backup {VOLUME}"));

    let small = measure(rig, content(10, 100_000))?;
    let mut moves = Vec::new();
    let mut backups = Vec::new();
    let mut peak = 0;
    for _ in 0..rounds {
        let ours = measure(rig, large)?;
        moves.push((ours.move_seconds, plain.send(rig)?));
        backups.push((ours.backup_seconds, plain.back_up(rig)?));
        peak = peak.max(ours.peak_bytes);
    }
    let megabytes = (large.files * large.bytes_each) >> 20;
    note(format_args!("volumes: n = {rounds}, {megabytes} MiB in {} files", large.files));
    compare("volume_move", "rsync", &moves);
    compare("volume_backup", "rsync_and_restic", &backups);

    let many_peak = measure(rig, many)?.peak_bytes;
    note(format_args!("volumes: peak memory for 1 MB, {megabytes} MiB, and {} files", many.files));
    figure("volume_daemon_rss_small", small.peak_bytes as f64 / 1e6, "MB");
    figure("volume_daemon_rss_large_to_small", peak as f64 / small.peak_bytes as f64, "x");
    figure("volume_daemon_rss_many_to_small", many_peak as f64 / small.peak_bytes as f64, "x");
    rig.run("service rm idle");
    Ok(())
}

fn compare(name: &str, plain: &str, runs: &[(f64, f64)]) {
    let column = |pick: fn(&(f64, f64)) -> f64| Vec::from_iter(runs.iter().map(pick));
    spread(name, &mut column(|it| it.0), "s");
    spread(&format!("{name}_plain_{plain}"), &mut column(|it| it.1), "s");
    spread(&format!("{name}_to_plain"), &mut column(|it| it.0 / it.1), "x");
}

struct Run {
    move_seconds: f64,
    backup_seconds: f64,
    /// Of the daemon that needs most.
    peak_bytes: u64,
}

/// Fills the volume, moves it, and backs it up.
fn measure(rig: &Rig, content: Content) -> Measured<Run> {
    fill(&data(rig), content)?;
    let pid = |node| rig.cluster.status(node)["Pid"].as_u64().and_then(|it| it.try_into().ok());
    let pids: Option<Vec<u32>> = ["w1", "w2"].into_iter().map(pid).collect();
    let pids = pids.ok_or("the daemon of a worker has ended")?;
    pids.iter().try_for_each(|pid| reset_peak(*pid))?;

    let source = rig.home(VOLUME);
    let target = rig.other_worker(VOLUME);
    let move_seconds = rig.run(&format!("volume move {VOLUME} {target}"));
    rig.remove_copy(VOLUME, &source);
    let backup_seconds = rig.run(&format!("volume backup {VOLUME}"));

    let peaks: io::Result<Vec<u64>> = pids.into_iter().map(peak_resident).collect();
    Ok(Run {
        move_seconds,
        backup_seconds,
        peak_bytes: peaks?.into_iter().max().unwrap_or_default(),
    })
}

fn data(rig: &Rig) -> PathBuf {
    rig.cluster.volume_dir(&rig.home(VOLUME)).join(VOLUME).join("_data")
}

fn fill(data: &Path, content: Content) -> Outcome {
    let top = data.join("content");
    let random = File::open("/dev/urandom")?;
    if top.exists() {
        fs::remove_dir_all(&top)?;
    }
    for number in 0..content.files {
        let folder = top.join((number / 1000).to_string());
        fs::create_dir_all(&folder)?;
        let mut file = File::create(folder.join(number.to_string()))?;
        io::copy(&mut (&random).take(content.bytes_each), &mut file)?;
    }
    sync(data)
}

/// The plain programs, with their folders.
struct Plain {
    copy: PathBuf,
    repository: PathBuf,
    rsync_config: PathBuf,
}

impl Plain {
    fn new(rig: &Rig) -> Measured<Self> {
        let [copy, repository, rsync_config] =
            ["plain-copy", "plain-repository", "rsyncd.conf"].map(|it| rig.cluster.dir().join(it));
        let module =
            format!("[copy]\npath = {}\nread only = no\nuid = 0\ngid = 0\n", copy.display());
        fs::write(&rsync_config, format!("reverse lookup = no\nlog file = /dev/null\n{module}"))?;
        let plain = Self { copy, repository, rsync_config };
        execute(plain.restic().arg("init"))?;
        Ok(plain)
    }

    /// Seconds of `rsync` from the volume's node to the other worker, without encryption.
    fn send(&self, rig: &Rig) -> Measured<f64> {
        let source = rig.home(VOLUME);
        let target = rig.other_worker(VOLUME);
        let data = data(rig);
        fs::create_dir(&self.copy)?;
        let mut server = rig.cluster.command(&["exec", target, "--", "rsync", "--daemon"]);
        let _server =
            Server(server.args(["--no-detach", "--config"]).arg(&self.rsync_config).spawn()?);
        let address = rig.cluster.address(target);
        let netns = rig.cluster.netns(&source);
        until("rsync listens", || {
            netns.run(|| TcpStream::connect((address, RSYNC_PORT))).map_err(|why| why.to_string())
        });
        let mut client = rig.cluster.command(&["exec", &source, "--"]);
        client.args(RSYNC).arg(data.join(".")).arg(format!("rsync://{address}/copy"));

        let start = Instant::now();
        execute(&mut client)?;
        sync(&self.copy)?;
        let seconds = start.elapsed().as_secs_f64();
        fs::remove_dir_all(&self.copy)?;
        Ok(seconds)
    }

    /// Seconds of a local copy with `rsync`, and of `restic` on that copy.
    fn back_up(&self, rig: &Rig) -> Measured<f64> {
        let data = data(rig);
        let start = Instant::now();
        execute(Command::new(RSYNC[0]).args(&RSYNC[1..]).arg(data.join(".")).arg(&self.copy))?;
        execute(self.restic().args(["backup", "--force"]).arg(&self.copy))?;
        let seconds = start.elapsed().as_secs_f64();
        fs::remove_dir_all(&self.copy)?;
        Ok(seconds)
    }

    fn restic(&self) -> Command {
        let mut restic = Command::new("restic");
        restic.env("RESTIC_PASSWORD", "password").args(["--no-cache", "--repo"]);
        restic.arg(&self.repository);
        restic
    }
}

/// A process that ends when this value is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // An error means that the process has ended.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn sync(folder: &Path) -> Outcome {
    execute(Command::new("sync").arg("--file-system").arg(folder))
}

fn execute(command: &mut Command) -> Outcome {
    let ran = Ran::new(format!("{command:?}"), &command.output()?);
    if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string().into()) }
}
