//! The backup repository of a cluster, in a folder.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Cluster;
use crate::disk::run;

const PASSWORD: &str = "password";

/// A folder that all nodes use for backups. It ends with its cluster.
#[derive(Debug)]
pub struct Repository {
    dir: PathBuf,
}

impl Repository {
    /// Creates the folder and the secret, sets both in the cluster, and exports the backup key.
    ///
    /// # Panics
    ///
    /// When the cluster refuses them.
    #[must_use]
    pub fn set_up(cluster: &Cluster) -> Self {
        let dir = cluster.dir().join("repository");
        let secret = cluster.dir().join("backup.env");
        let written = fs::write(&secret, format!("RESTIC_PASSWORD={PASSWORD}\n"));
        written.and_then(|()| fs::create_dir(&dir)).unwrap_or_else(|why| panic!("{why}"));
        let address = dir.display().to_string();
        let secret = secret.display().to_string();
        let _ = cluster.swarm("m1", &["secret", "create", "backup", &secret]).ok();
        let update = ["update", "--backup-repository", &address, "--backup-secret", "backup"];
        let _ = cluster.swarm("m1", &update).ok();
        let _ = cluster.swarm("m1", &["backup-key", "-"]).ok();
        Self { dir }
    }

    /// Restores a snapshot with plain `restic`, as a user without Swarm does. The files of the
    /// volume are then in `target/data`.
    ///
    /// # Panics
    ///
    /// When `restic` fails.
    #[track_caller]
    pub fn restore(&self, volume: &str, snapshot: &str, target: &Path) {
        let target = target.display().to_string();
        self.restic(volume, &["--no-lock", "restore", snapshot, "--target", &target]);
    }

    /// Runs plain `restic` on the backups of a volume, and returns its output.
    ///
    /// # Panics
    ///
    /// When `restic` fails.
    #[track_caller]
    pub fn restic(&self, volume: &str, arguments: &[&str]) -> String {
        let path = format!("volumes/{volume}");
        let derive = format!("printf %s {path} | openssl dgst -sha256 -hmac {PASSWORD} -r");
        let digest = run(Command::new("sh").args(["-c", &derive]));
        let mut restic = Command::new("restic");
        restic.env("RESTIC_PASSWORD", digest.split(' ').next().unwrap_or_default());
        run(restic.args(["--no-cache", "--repo"]).arg(self.dir.join(path)).args(arguments))
    }
}
