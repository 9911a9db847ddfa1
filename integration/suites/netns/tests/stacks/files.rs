//! `swarm` in a folder with compose files.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use netns_test::Cluster;
use node_test::{Ran, program};
use tempfile::TempDir;

/// A folder of files, used with one node of a cluster.
pub(crate) struct Folder {
    dir: TempDir,
    socket: String,
}

impl Folder {
    /// An empty folder; commands in it talk to `node`.
    pub(crate) fn new(cluster: &Cluster, node: &str) -> Self {
        let socket = cluster.status(node)["Socket"].as_str().unwrap().to_owned();
        Self { dir: tempfile::tempdir().unwrap(), socket }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    #[track_caller]
    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// `swarm ARGUMENTS` in the folder, not started.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.args(arguments).current_dir(self.dir.path()).env("SWARM_SOCKET", &self.socket);
        command.stdin(Stdio::null());
        command
    }

    /// As [`Self::command`], with the error output in the standard output.
    pub(crate) fn merged(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$@\" 2>&1", "sh"]).arg(program()).args(arguments);
        command.current_dir(self.dir.path()).env("SWARM_SOCKET", &self.socket).stdin(Stdio::null());
        command
    }

    /// Runs `swarm ARGUMENTS` to its end.
    #[track_caller]
    pub(crate) fn swarm(&self, arguments: &[&str]) -> Ran {
        let output = self.command(arguments).output().unwrap();
        Ran::new(format!("swarm {}", arguments.join(" ")), &output)
    }
}
