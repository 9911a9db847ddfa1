//! DNS for tasks: the process `swarm dns`, and the functions with which the agent configures it.
//!
//! One process per node answers on 127.0.0.11 in the namespace of each task. It outlives the
//! daemon, and reads the files that [`write_network`] and [`write_task`] write.
//!
//! - `zone`, `answer`: look-ups without socket, clock or file; `forward`: other servers.
//! - `sockets`: enters namespaces; `serve`: the queries of one task; `backlog`: forwarded queries.
//! - `changes`, `resolver`: the main loop of the process; `process`, `hand_over`: its start and
//!   end.

mod answer;
mod backlog;
mod backoff;
mod changes;
mod files;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod hand_over;
mod log;
mod process;
mod program;
mod resolver;
#[cfg(any(test, feature = "fuzzing"))]
mod samples;
mod serve;
mod sockets;
#[cfg(test)]
pub(crate) mod tests;
mod zone;

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

pub use files::TaskResolver;
pub use process::{ensure_running, keep_running, remove, run};
pub use program::COMMAND;
pub use sockets::ADDRESS;
pub(crate) use sockets::no_redirect;

use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::netlink::Socket;
use crate::netlink::conntrack::{self, Flow, UDP};
use files::Files;

/// Longest wait until the resolver answers in a task's namespace.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Query for the address of `localhost`. The resolver answers it without other servers.
const PROBE: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x09localhost\0\0\x01\0\x01";

/// Writes the names of a network for the resolver.
///
/// # Errors
///
/// The file cannot be written.
pub fn write_network(run_dir: &Path, network: &ClusterNetwork) -> Result<(), NetError> {
    let files = Files::below(run_dir);
    files.create()?;
    files.write_network(network)
}

/// Removes the names of a network.
///
/// # Errors
///
/// The file cannot be removed.
pub fn remove_network(run_dir: &Path, id: &str) -> Result<(), NetError> {
    files::remove(&Files::below(run_dir).networks, id)
}

/// The networks that an earlier run wrote for the resolver.
///
/// # Errors
///
/// A file cannot be read.
pub fn networks(run_dir: &Path) -> Result<Vec<ClusterNetwork>, NetError> {
    let dir = Files::below(run_dir).networks;
    let ids = match files::ids(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        ids => ids.map_err(|source| NetError::file("read", &dir, source))?,
    };
    let networks = ids.iter().map(|id| files::read(&dir, id));
    Ok(networks.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
}

/// Sets or changes how a task resolves names. Returns once the resolver answers in the task's
/// namespace, so that the container's first query succeeds.
///
/// # Errors
///
/// The file cannot be written, or there is no answer within 5 s. In the second case
/// [`ensure_running`] was not called, or the log `RUN_DIR/dns/log` has the reason.
pub async fn write_task(run_dir: &Path, id: &str, task: &TaskResolver) -> Result<(), NetError> {
    let files = Files::below(run_dir);
    files.create()?;
    with_task_files(|| files.write_task(id, task))?;
    let path = task.netns.clone();
    sockets::inside(path.clone(), move || {
        await_answer(Instant::now() + START_TIMEOUT)
            .map_err(|source| NetError::file("get an answer from the resolver in", path, source))
    })
    .await
}

/// Stops resolving names for a task, so that the resolver no longer keeps its namespace open.
///
/// # Errors
///
/// The file cannot be removed.
pub fn remove_task(run_dir: &Path, id: &str) -> Result<(), NetError> {
    with_task_files(|| files::remove(&Files::below(run_dir).tasks, id))
}

/// Replaces the host's name servers for all tasks.
///
/// # Errors
///
/// A file cannot be read or written.
pub fn set_host_servers(run_dir: &Path, servers: &[IpAddr]) -> Result<(), NetError> {
    let files = Files::below(run_dir);
    let ids = match files::ids(&files.tasks) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        ids => ids.map_err(|source| NetError::file("read", &files.tasks, source))?,
    };
    let set = |id: &str| match files::read::<TaskResolver>(&files.tasks, id)? {
        Some(task) if task.host_servers != servers => {
            files.write_task(id, &TaskResolver { host_servers: servers.to_vec(), ..task })
        }
        _ => Ok(()),
    };
    ids.iter().try_for_each(|id| with_task_files(|| set(id)))
}

/// Runs one change of the tasks' files at a time. Otherwise [`set_host_servers`] could bring back a
/// file that was just removed or replaced.
fn with_task_files<T>(change: impl FnOnce() -> T) -> T {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    change()
}

/// Sends queries until there is an answer, each from a new port. The kernel remembers where it sent
/// the first packet from a port, and sends later packets there too.
///
/// No query stays in conntrack, and none is sent before the rule exists. Such an entry would cost a walk
/// of the table, which all namespaces share.
fn await_answer(deadline: Instant) -> io::Result<()> {
    let longest = Duration::from_millis(50);
    let mut pauses = backoff::pauses(Duration::from_millis(1), longest);
    let mut nft = Socket::open()?;
    while sockets::is_redirected(&mut nft).is_ok_and(|is_there| !is_there)
        && Instant::now() < deadline
    {
        std::thread::sleep(pauses.next().unwrap_or(longest));
    }
    loop {
        let pause = pauses.next().unwrap_or(longest);
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect((ADDRESS, sockets::PORT))?;
        socket.set_read_timeout(Some(pause))?;
        let answered = socket.send(PROBE).and_then(|_| socket.recv(&mut [0; 512]));
        let from = socket.local_addr()?;
        let query = Flow { from: (from.ip(), from.port()), to: (ADDRESS.into(), sockets::PORT) };
        // A failure only costs time.
        if let Ok(Some(entry)) = conntrack::lookup(&mut nft, UDP, query) {
            let _ = conntrack::delete(&mut nft, &entry);
        }
        match answered {
            Ok(_) => return Ok(()),
            Err(_) if Instant::now() >= deadline => return Err(io::ErrorKind::TimedOut.into()),
            // The kernel refuses at once while no process listens.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                std::thread::sleep(pause);
            }
            Err(_) => {}
        }
    }
}
