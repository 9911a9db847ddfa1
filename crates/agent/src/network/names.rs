//! The resolver of the containers' names: its files and its process.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_net::{NetError, dns};
use tokio_util::task::AbortOnDropHandle;

use super::model::ClusterNetworks;

/// The names of the networks of this node.
pub(super) struct Names {
    program: PathBuf,
    run_dir: PathBuf,
    /// The networks in the files.
    written: ClusterNetworks,
    /// Keeps the process running; `None` as long as there is no network.
    process: Option<AbortOnDropHandle<()>>,
}

impl Names {
    /// `written` are the networks in the files of an earlier daemon.
    pub(super) fn new(program: PathBuf, run_dir: PathBuf, written: ClusterNetworks) -> Self {
        Self { program, run_dir, written, process: None }
    }

    /// Writes the files for these networks, and starts the resolver once there is a network.
    pub(super) fn write(&mut self, networks: &ClusterNetworks) -> Result<(), NetError> {
        if !networks.is_empty() && self.process.is_none() {
            let program = self.program.clone();
            let run_dir = self.run_dir.clone();
            self.process = Some(swarm_supervisor::spawn("DNS monitor", move || {
                let program = program.clone();
                let run_dir = run_dir.clone();
                async move { dns::keep_running(&program, &run_dir).await }
            }));
        }
        let gone = self.written.keys().filter(|id| !networks.contains_key(*id));
        for id in gone.cloned().collect::<Vec<_>>() {
            dns::remove_network(&self.run_dir, &id)?;
            self.written.remove(&id);
        }
        for (id, network) in networks {
            if self.written.get(id) != Some(network) {
                dns::write_network(&self.run_dir, network)?;
                self.written.insert(id.clone(), Arc::clone(network));
            }
        }
        Ok(())
    }

    /// Ends the process and removes its files.
    pub(super) async fn remove(&mut self) -> Result<(), NetError> {
        self.process = None;
        self.written.clear();
        dns::remove(&self.run_dir).await
    }
}
