//! The main loop of the resolver's process. It follows the agent's files and serves each task.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::io;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::changes::{Change, Changes};
use super::files::{self, Files, TaskResolver};
use super::hand_over::{self, Earlier};
use super::log::{describe, log};
use super::program;
use super::serve::{Client, Shared};
use super::sockets::Sockets;
use super::zone::Zone;
use crate::cluster::ClusterNetwork;
use crate::netlink::ipsec;
use crate::netns::number;

/// How long the last answers may take after another process has taken over.
const LAST_ANSWERS: Duration = Duration::from_secs(6);

#[derive(Debug)]
struct Resolver {
    run_dir: PathBuf,
    files: Files,
    lock: File,
    shared: Rc<Shared>,
    tasks: HashMap<String, Task>,
    /// Background work that serves the tasks.
    work: JoinSet<()>,
    /// Ids of the encrypted networks.
    encrypted: BTreeSet<String>,
    /// Keeps encrypted packets arriving while no daemon runs; see [`ipsec::listen`].
    esp_listener: Option<UdpSocket>,
}

/// A task with a resolver. Dropping it stops the resolver for the task.
#[derive(Debug)]
struct Task {
    client: Rc<Client>,
    work: AbortHandle,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.work.abort();
    }
}

/// Serves the tasks of a node. Returns when its directory was removed or another process has taken
/// over.
pub(super) async fn run(run_dir: PathBuf, lock: File, earlier: Earlier) -> io::Result<()> {
    let files = Files::below(&run_dir);
    let changes = Changes::watch(&files)?;
    let mut resolver = Resolver {
        run_dir,
        files,
        lock,
        shared: Rc::default(),
        tasks: HashMap::new(),
        work: JoinSet::new(),
        encrypted: BTreeSet::new(),
        esp_listener: None,
    };
    let Earlier { mut sockets, ready } = earlier;
    resolver.load_all(&mut sockets)?;
    drop(sockets);
    resolver.hold_esp_port();
    if let Some(ready) = ready {
        hand_over::confirm(&ready)?;
    }
    loop {
        tokio::select! {
            changes = changes.next() => {
                if resolver.follow(changes?).await? {
                    return Ok(());
                }
            }
            // Work ends only when its task was removed, or when another process takes over.
            Some(_) = resolver.work.join_next() => {}
        }
    }
}

impl Resolver {
    /// Applies changes of the files. Returns true if this process should exit.
    async fn follow(&mut self, changes: BTreeSet<Change>) -> io::Result<bool> {
        for change in changes {
            match change {
                Change::Gone => return Ok(true),
                Change::All => self.load_all(&mut HashMap::new())?,
                Change::Network(id) => self.load_network(id),
                Change::Task(id) => self.load_task(id, None),
                Change::Program => {
                    if self.replace().await {
                        return Ok(true);
                    }
                }
            }
        }
        self.hold_esp_port();
        Ok(false)
    }

    fn hold_esp_port(&mut self) {
        if self.encrypted.is_empty() {
            self.esp_listener = None;
        } else if self.esp_listener.is_none() {
            // The daemon reports why the port cannot be opened.
            self.esp_listener = ipsec::listen().ok();
        }
    }

    fn load_all(&mut self, earlier: &mut HashMap<String, Sockets>) -> io::Result<()> {
        let mut networks = files::ids(&self.files.networks)?;
        networks.extend(self.shared.zones.borrow().keys().cloned());
        networks.into_iter().for_each(|id| self.load_network(id));
        let mut tasks = files::ids(&self.files.tasks)?;
        tasks.extend(self.tasks.keys().cloned());
        tasks.into_iter().for_each(|id| {
            let earlier = earlier.remove(&id);
            self.load_task(id, earlier);
        });
        Ok(())
    }

    /// If the file cannot be read, the old content stays in use.
    fn load_network(&mut self, id: String) {
        let mut zones = self.shared.zones.borrow_mut();
        match files::read::<ClusterNetwork>(&self.files.networks, &id) {
            Ok(Some(network)) => {
                self.encrypted.remove(&id);
                self.encrypted.extend(network.encrypted.then(|| id.clone()));
                zones.insert(id, Rc::new(Zone::new(&network)));
            }
            Ok(None) => {
                self.encrypted.remove(&id);
                zones.remove(&id);
            }
            Err(error) => log(&describe(&error)),
        }
    }

    fn load_task(&mut self, id: String, earlier: Option<Sockets>) {
        match files::read::<TaskResolver>(&self.files.tasks, &id) {
            Ok(Some(task)) => self.set_task(id, task, earlier),
            Ok(None) => drop(self.tasks.remove(&id)),
            Err(error) => log(&describe(&error)),
        }
    }

    fn set_task(&mut self, id: String, resolver: TaskResolver, earlier: Option<Sockets>) {
        if let Some(task) = self.tasks.get(&id) {
            let netns = number(&resolver.netns);
            *task.client.resolver.borrow_mut() = Rc::new(resolver.clone());
            // Do not use sockets of an earlier namespace with the same name.
            if task.client.sockets.borrow().as_ref().is_none_or(|it| Some(it.netns) == netns) {
                return;
            }
        }
        let client = Rc::new(Client::new(id.clone(), resolver, Rc::clone(&self.shared)));
        let work = self.work.spawn_local(Rc::clone(&client).run(earlier));
        self.tasks.insert(id, Task { client, work });
    }

    /// Hands over to the daemon's program if this process runs another one. Returns true if the
    /// hand-over succeeded.
    async fn replace(&mut self) -> bool {
        let Some(program) = program::other_program(&self.files) else { return false };
        let sockets = self.tasks.iter().filter_map(|(id, task)| {
            task.client.sockets.borrow().as_ref().map(|sockets| (id.clone(), Rc::clone(sockets)))
        });
        let replaced = hand_over::to(&program, &self.run_dir, &self.lock, sockets).await;
        if let Err(error) = replaced {
            log(&format!("cannot hand over to {}: {}", program.display(), describe(&error)));
            return false;
        }
        self.shared.replaced.send_replace(true);
        let last = async { while self.work.join_next().await.is_some() {} };
        let _ = timeout(LAST_ANSWERS, last).await;
        true
    }
}
