//! The time that the image guard adds to a release and to an automatic rollback.
//!
//! One service has a volume with many files, in turns with and without `swarm.volume.shared`. No task
//! writes, so the node reads the times of all files before a rollback. They are in the page cache.

use std::fs;
use std::time::Instant;

use mkimage::{Config, Format, Layers};
use netns_test::Cluster;

use crate::dev_cluster::swarm;
use crate::figure::{note, spread};
use crate::{Effort, Outcome, Result};

const FILES_PER_FOLDER: u32 = 100;

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, folders) = match effort {
        Effort::Full => (5, 1_000),
        Effort::Smoke => (1, 2),
    };
    let cluster = Cluster::of(1, 0);
    load(&cluster, "busybox:good", &["sleep", "1000000"])?;
    load(&cluster, "busybox:next", &["sleep", "1000001"])?;
    load(&cluster, "busybox:broken", &["false"])?;
    swarm(
        &cluster,
        "m1",
        "service create --name web --network host --stop-signal KILL --update-monitor 2s \
         --update-failure-action rollback --mount source=files,target=/data busybox:good",
    )?;
    for folder in 0..folders {
        let folder = cluster.volume_dir("m1").join(format!("files/_data/{folder}"));
        fs::create_dir(&folder)?;
        (0..FILES_PER_FOLDER).try_for_each(|file| fs::write(folder.join(file.to_string()), ""))?;
    }

    let mut runs = Vec::new();
    for _ in 0..rounds {
        runs.push((measure(&cluster, "false")?, measure(&cluster, "true")?));
    }
    note(format_args!("image-guard: n = {rounds}, {} files", folders * FILES_PER_FOLDER));
    for (index, name) in ["release", "rollback"].into_iter().enumerate() {
        let pairs =
            runs.iter().map(|(guarded, shared)| (shared[index], guarded[index] - shared[index]));
        let (mut shared, mut added): (Vec<f64>, Vec<f64>) = pairs.unzip();
        spread(&format!("image_guard_{name}_shared"), &mut shared, "s");
        spread(&format!("image_guard_{name}_added"), &mut added, "s");
    }
    Ok(())
}

/// The seconds of a release, and of a failed release with its rollback. `shared` is the label's value.
fn measure(cluster: &Cluster, shared: &str) -> Result<[f64; 2]> {
    let update =
        |tag: &str| swarm(cluster, "m1", &format!("service update --image busybox:{tag} web"));
    swarm(cluster, "m1", &format!("volume update --label-add swarm.volume.shared={shared} files"))?;
    // The label removes the records of the volume, and this start makes a new one.
    update("next")?;
    let start = Instant::now();
    update("good")?;
    let release = start.elapsed();
    let start = Instant::now();
    match update("broken") {
        Err(error) if error.to_string().contains("update rolled back") => {
            Ok([release.as_secs_f64(), start.elapsed().as_secs_f64()])
        }
        other => Err(format!("the update did not roll back: {other:?}").into()),
    }
}

fn load(cluster: &Cluster, name: &str, command: &[&str]) -> Outcome {
    let config =
        Config { cmd: command.iter().map(|it| (*it).into()).collect(), ..Config::default() };
    let archive = tempfile::NamedTempFile::new()?;
    testbed::busybox(name, &config, Layers::Plain)
        .write(Format::DockerArchive, archive.as_file())?;
    swarm(cluster, "m1", &format!("image load --input {}", archive.path().display())).map(drop)
}
