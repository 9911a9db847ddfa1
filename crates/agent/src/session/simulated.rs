//! An agent without the parts that need a real host: containerd, networks, volumes, image cleanup
//! and the lease watchdog. Its executor stands in for all of them.

use std::path::PathBuf;
use std::sync::Arc;

use swarm_crypto::tls::{self, Credentials};
use swarm_types::object::node::NodeDescription;
use tokio::sync::{mpsc, watch};

use super::Sessions;
use crate::AgentState;
use crate::backoff::Backoff;
use crate::executor::Executor;
use crate::lease::Lease;
use crate::managers::Managers;
use crate::network::held_ports::HeldPorts;
use crate::network::progress::Progress;
use crate::network::proxy::RequestFeed;
use crate::reporter::Reporter;
use crate::session_client::SessionClient;
use crate::store::{Opened, Store, StoreError};
use crate::worker::Worker;

/// Lets an executor send the reports that a real node's networks and volumes send. Clones share
/// their state.
#[derive(Clone, Debug, Default)]
pub struct ManagerLink {
    progress: Progress,
    session: watch::Sender<Option<SessionClient>>,
}

impl ManagerLink {
    /// Reports that the node has applied the networks of log index `index`.
    pub fn set_networks_applied(&self, index: u64) {
        self.progress.set_applied(index);
    }

    /// The agent's session; `None` while it isn't connected.
    #[must_use]
    pub fn session(&self) -> Option<SessionClient> {
        self.session.borrow().clone()
    }
}

/// An agent that runs its tasks on `executor`.
#[derive(Debug)]
pub struct SimulatedAgent<E> {
    /// Runs the containers.
    pub executor: Arc<E>,
    /// The link that the executor reports through.
    pub link: ManagerLink,
    /// What the node says about itself.
    pub description: NodeDescription,
    /// The node's IP address.
    pub addr: String,
    /// The manager to connect to, `HOST:PORT`.
    pub manager: String,
    /// The node's certificate.
    pub credentials: Credentials,
    /// Directory of the agent's store.
    pub state_dir: PathBuf,
}

impl<E: Executor> SimulatedAgent<E> {
    /// Runs the agent until its store fails. Dropping the future stops the agent without a word to
    /// the managers, as a power failure does.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store is damaged.
    pub async fn run(self) -> Result<(), StoreError> {
        let Self { executor, link, description, addr, manager, credentials, state_dir } = self;
        let Opened { store, stored, .. } = Store::open(&state_dir).await?;
        let reporter = Reporter::default();
        // The session ends when one of these channels closes.
        let (_tls, tls) = watch::channel(description.tls.clone());
        let (_end, end) = watch::channel(None);
        let sessions = Sessions {
            dial: Box::new(move |manager| {
                let manager = manager.to_owned();
                let credentials = credentials.clone();
                Box::pin(async move { Ok(tls::connected(&manager, &credentials).await?) })
            }),
            describe: Box::new(move || description.clone()),
            tls,
            held_ports: HeldPorts::default(),
            boot_id: crate::boot_id(),
            addr,
            managers: Managers::new(None, vec![manager]),
            applied: stored.applied,
            worker: Worker::adopt(
                executor,
                reporter.clone(),
                store.clone(),
                stored,
                Lease::default(),
            ),
            store,
            reporter,
            state: watch::Sender::new(AgentState::Stopped),
            calls: mpsc::channel(1).0,
            progress: link.progress,
            requests: RequestFeed::default(),
            images: None,
            volumes: None,
            backoff: Backoff::default(),
            host_stops: watch::channel(false).1,
            present: link.session,
        };
        sessions.run(end).await;
        Ok(())
    }
}
