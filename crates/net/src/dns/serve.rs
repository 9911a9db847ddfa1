//! Answers the queries of one task.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Mutex, watch};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::answer::{Asker, Reply, Transport, reply, server_failure};
use super::backlog::{Backlog, BacklogPermit};
use super::backoff;
use super::files::TaskResolver;
use super::forward::{Upstream, read_message, take_datagram, write_message};
use super::log::{describe, log};
use super::sockets::{Sockets, inside, redirect};
use super::zone::Zone;
use crate::error::NetError;
use crate::netlink::{Socket, nft};
use crate::netns::{THREAD, number};
use crate::watch::{next_notification, polled};

/// Maximum number of TCP connections of one task.
const MAX_CONNECTIONS_PER_TASK: usize = 32;
/// Number of queries of one task that are read before it is the turn of other tasks.
const TURN: usize = 64;
/// How long an idle connection stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before sockets are opened again after an error. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// Pause after the tables of a namespace were repaired.
const REST: Duration = Duration::from_millis(100);
/// Pause after a connection could not be accepted.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// How long answers may take after another process has taken over.
const LAST_ANSWERS: Duration = Duration::from_secs(5);

/// State that the DNS servers of all tasks on this node share.
#[derive(Debug)]
pub(super) struct Shared {
    /// Known networks by id.
    pub(super) zones: RefCell<HashMap<String, Rc<Zone>>>,
    backlog: Rc<Backlog>,
    opening: Arc<Mutex<()>>,
    /// True once another process reads from the same sockets.
    pub(super) replaced: watch::Sender<bool>,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            zones: RefCell::default(),
            backlog: Rc::default(),
            opening: Arc::default(),
            replaced: watch::Sender::new(false),
        }
    }
}

/// One task with the present content of its file.
#[derive(Debug)]
pub(super) struct Client {
    task: String,
    pub(super) resolver: RefCell<Rc<TaskResolver>>,
    /// `None` until the sockets are open.
    pub(super) sockets: RefCell<Option<Rc<Sockets>>>,
    shared: Rc<Shared>,
    /// The task's number in the backlog.
    number: u64,
}

impl Client {
    pub(super) fn new(task: String, resolver: TaskResolver, shared: Rc<Shared>) -> Self {
        let number = shared.backlog.number();
        let resolver = RefCell::new(Rc::new(resolver));
        Self { task, resolver, sockets: RefCell::default(), shared, number }
    }

    /// Answers the task's queries until another process takes over. Starts again after every error
    /// and panic, because the task could otherwise never resolve names again.
    pub(super) async fn run(self: Rc<Self>, mut earlier: Option<Sockets>) {
        let mut pauses = backoff::pauses(FIRST_PAUSE, LONGEST_PAUSE);
        loop {
            let started = Instant::now();
            match AssertUnwindSafe(self.answer(earlier.take())).catch_unwind().await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => log(&describe(&error)),
                Err(_) => log("a query made the resolver panic; its task is served again"),
            }
            if started.elapsed() > LONGEST_PAUSE {
                pauses = backoff::pauses(FIRST_PAUSE, LONGEST_PAUSE);
            }
            sleep(pauses.next().unwrap_or(LONGEST_PAUSE)).await;
        }
    }

    async fn answer(self: &Rc<Self>, earlier: Option<Sockets>) -> Result<(), NetError> {
        let (sockets, tables) = self.open(earlier).await?;
        let served = tokio::select! {
            served = serve(self, &sockets) => served,
            failed = self.keep_redirected(&sockets, tables) => failed,
        };
        served.map_err(|source| NetError::kernel("serve a task", source))
    }

    async fn open(&self, earlier: Option<Sockets>) -> Result<(Rc<Sockets>, Socket), NetError> {
        let turn = Arc::clone(&self.shared.opening).lock_owned().await;
        let netns = self.resolver.borrow().netns.clone();
        let (sockets, tables) = Sockets::open(netns.clone(), earlier, turn).await?;
        if number(&netns) != Some(sockets.netns) {
            return Err(NetError::file(
                "stay in the namespace",
                netns,
                io::ErrorKind::NotFound.into(),
            ));
        }
        let sockets = Rc::new(sockets);
        *self.sockets.borrow_mut() = Some(Rc::clone(&sockets));
        Ok((sockets, tables))
    }

    /// Restores the redirection to the sockets if the container deletes it, as `nft flush ruleset`
    /// does. Returns only after an error.
    async fn keep_redirected(&self, sockets: &Sockets, tables: Socket) -> io::Result<()> {
        let tables = polled(tables)?;
        let port = sockets.port()?;
        loop {
            if !next_notification(&tables, |answer| nft::foreign_change(answer, THREAD)).await {
                continue;
            }
            let netns = self.resolver.borrow().netns.clone();
            let failed = |source| NetError::kernel("lead queries to the resolver", source);
            if let Err(error) = inside(netns, move || redirect(port).map_err(failed)).await {
                log(&describe(&error));
            }
            // This pause limits the load if the container changes its tables constantly.
            sleep(REST).await;
        }
    }

    /// Answers from the task's networks.
    fn reply(&self, query: &[u8], transport: Transport) -> Reply {
        let resolver = Rc::clone(&self.resolver.borrow());
        let all = self.shared.zones.borrow();
        let zones: Vec<Rc<Zone>> =
            resolver.networks.iter().filter_map(|id| all.get(id)).cloned().collect();
        let asker = Asker { task: &self.task, zones: &zones, links: &resolver.links };
        reply(query, transport, asker, &mut rand::rng())
    }

    /// Adds a forwarded query to the backlog.
    fn wait(&self) -> BacklogPermit {
        self.shared.backlog.enter(self.number)
    }

    /// Answers a query with the help of other servers, unless the backlog drops it.
    async fn forward(
        &self,
        query: &[u8],
        transport: Transport,
        mut place: BacklogPermit,
    ) -> Option<Vec<u8>> {
        let resolver = Rc::clone(&self.resolver.borrow());
        let upstream = Upstream::of(&resolver);
        let answer = tokio::select! {
            answer = upstream.ask(query, transport) => answer,
            () = place.lost() => None,
        };
        answer.or_else(|| server_failure(query))
    }
}

impl Upstream {
    fn of(task: &TaskResolver) -> Self {
        if !task.servers.is_empty() {
            return Self { servers: task.servers.clone(), netns: Some(task.netns.clone()) };
        }
        let servers = if task.internal_only { Vec::new() } else { task.host_servers.clone() };
        Self { servers, netns: None }
    }
}

/// Answers queries on `sockets` until another process takes over.
async fn serve(client: &Rc<Client>, sockets: &Rc<Sockets>) -> io::Result<()> {
    let udp = UdpSocket::from_std(sockets.udp.try_clone()?)?;
    let tcp = TcpListener::from_std(sockets.tcp.try_clone()?)?;
    let mut replaced = client.shared.replaced.subscribe();
    let mut queries = JoinSet::new();
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            ready = udp.readable() => {
                ready?;
                answer_datagrams(client, sockets, &udp, &mut queries);
                // Let dropped queries end before new ones are read.
                yield_now().await;
                while queries.try_join_next().is_some() {}
            }
            stream = accept(&tcp), if connections.len() < MAX_CONNECTIONS_PER_TASK => {
                connections.spawn_local(converse(Rc::clone(client), stream));
            }
            Some(_) = queries.join_next() => {}
            Some(_) = connections.join_next() => {}
            _ = replaced.changed() => break,
        }
    }
    let last = async {
        while queries.join_next().await.is_some() || connections.join_next().await.is_some() {}
    };
    // Clients repeat a query without an answer, so slow queries may be dropped here.
    let _ = timeout(LAST_ANSWERS, last).await;
    Ok(())
}

/// Waits for the next connection. If the process has no free file descriptors, each attempt fails
/// at once.
async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(_) => sleep(ACCEPT_RETRY).await,
        }
    }
}

/// Answers all waiting datagrams. Forwarded queries are added to `queries`.
fn answer_datagrams(
    client: &Rc<Client>,
    sockets: &Rc<Sockets>,
    udp: &UdpSocket,
    queries: &mut JoinSet<()>,
) {
    for _ in 0..TURN {
        let Ok((query, from)) = take_datagram(udp) else { return };
        match client.reply(&query, Transport::Udp) {
            Reply::Answer(answer) => send(sockets, &answer, from),
            Reply::Forward => {
                let client = Rc::clone(client);
                let sockets = Rc::clone(sockets);
                let place = client.wait();
                queries.spawn_local(async move {
                    if let Some(answer) = client.forward(&query, Transport::Udp, place).await {
                        send(&sockets, &answer, from);
                    }
                });
            }
            Reply::Ignore => {}
        }
    }
}

/// If the socket's buffer is full, the answer is lost, as any datagram may be.
fn send(sockets: &Sockets, answer: &[u8], to: SocketAddr) {
    let _ = sockets.udp.send_to(answer, to);
}

/// Answers the queries of one connection in order. After another process has taken over, it closes
/// the connection once that is idle. A new connection is not idle: its first query is on the way.
async fn converse(client: Rc<Client>, mut stream: TcpStream) {
    let mut replaced = client.shared.replaced.subscribe();
    let mut is_new = true;
    loop {
        let query = tokio::select! {
            biased;
            query = timeout(IDLE_TIMEOUT, read_message(&mut stream)) => query,
            _ = replaced.changed(), if !is_new => return,
        };
        is_new = false;
        let Ok(Ok(query)) = query else { return };
        let answer = match client.reply(&query, Transport::Tcp) {
            Reply::Answer(answer) => Some(answer),
            Reply::Forward => client.forward(&query, Transport::Tcp, client.wait()).await,
            Reply::Ignore => None,
        };
        let Some(answer) = answer else { return };
        let written = timeout(IDLE_TIMEOUT, write_message(&mut stream, &answer)).await;
        if !matches!(written, Ok(Ok(()))) {
            return;
        }
    }
}
