//! The images of the witness, and the record of all its processes in one cluster.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use std::{fs, thread};

use guarantees::{Found, Release, Reply, Report, Rows};
use mkimage::{App, Config, Format, Image, Layers, Tree};

/// A witness that was killed cannot report its exit. It counts as ended after this silence.
const MAX_SILENCE: Duration = Duration::from_secs(2);

/// One process of the witness.
#[derive(Clone, Debug)]
pub(crate) struct Witness {
    pub(crate) id: usize,
    pub(crate) release: Release,
    /// The address of its node.
    pub(crate) host: IpAddr,
    pub(crate) started: Instant,
    /// The rows that other witnesses of its store had acknowledged at its start.
    pub(crate) earlier_rows: Rows,
    pub(crate) found: Option<Found>,
    pub(crate) acknowledged: usize,
    /// Earlier values of `acknowledged`, about one for each second.
    pub(crate) samples: Vec<(Instant, usize)>,
    pub(crate) last_served: Option<Instant>,
    pub(crate) exit_code: Option<u8>,
    /// It has counted fewer of its own rows than it had acknowledged.
    pub(crate) has_lost_rows: bool,
    must_crash: bool,
}

impl Witness {
    pub(crate) fn new(release: Release, host: IpAddr, earlier: &[Self]) -> Self {
        let of_store = earlier.iter().filter(|it| {
            (&it.release.stack, &it.release.store) == (&release.stack, &release.store)
        });
        Self {
            id: earlier.len(),
            earlier_rows: of_store.map(|it| (it.id, it.acknowledged)).collect(),
            release,
            host,
            started: Instant::now(),
            found: None,
            acknowledged: 0,
            samples: Vec::new(),
            last_served: None,
            exit_code: None,
            has_lost_rows: false,
            must_crash: false,
        }
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.exit_code.is_none() && self.last_served.is_some_and(|it| it.elapsed() < MAX_SILENCE)
    }
}

/// Receives reports until it is dropped.
pub(crate) struct Witnesses {
    pub(crate) address: SocketAddr,
    all: Arc<Mutex<Vec<Witness>>>,
}

impl Witnesses {
    pub(crate) fn listen(address: IpAddr) -> Self {
        let listener = TcpListener::bind((address, 0)).unwrap();
        let witnesses = Self { address: listener.local_addr().unwrap(), all: Arc::default() };
        let all = Arc::downgrade(&witnesses.all);
        thread::spawn(move || accept(&listener, &all));
        witnesses
    }

    /// The witnesses that ever started and that `is_wanted` selects, oldest first.
    pub(crate) fn select(&self, is_wanted: impl Fn(&Witness) -> bool) -> Vec<Witness> {
        self.all.lock().unwrap().iter().filter(|it| is_wanted(it)).cloned().collect()
    }

    pub(crate) fn crash(&self, id: usize) {
        self.all.lock().unwrap()[id].must_crash = true;
    }

    /// Writes the archive of `witness:TAG` or `postgres:TAG`.
    pub(crate) fn write_image(&self, name: &str, path: &Path) {
        let (repository, tag) = name.split_once(':').unwrap();
        let program = env!("CARGO_BIN_EXE_witness");
        let (mut trees, config) = if repository == "postgres" {
            (App::Postgres.trees().unwrap(), App::Postgres.config())
        } else {
            (vec![testbed::busybox_tree(), Tree::skeleton(), libraries(program)], Config::default())
        };
        let mut common = Tree::default();
        let mut own = Tree::default();
        common.add_file("witness", 0o755, fs::read(program).unwrap());
        common.add_file("judge", 0o644, self.address.to_string().into());
        own.add_file("image", 0o644, tag.into());
        trees.extend([common, own]);
        let config = Config { entrypoint: Vec::new(), cmd: vec!["/witness".into()], ..config };
        let image = Image::build(name, &config, trees, Layers::Plain).unwrap();
        image.write(Format::DockerArchive, fs::File::create(path).unwrap()).unwrap();
    }
}

impl Drop for Witnesses {
    fn drop(&mut self) {
        // The next connection ends the thread.
        self.all = Arc::default();
        let _ = TcpStream::connect_timeout(&self.address, MAX_SILENCE);
    }
}

fn libraries(program: &str) -> Tree {
    let listed = String::from_utf8(Command::new("ldd").arg(program).output().unwrap().stdout);
    let mut tree = Tree::default();
    for path in listed.unwrap().split_whitespace().filter(|it| it.starts_with('/')) {
        tree.add_file(&path[1..], 0o755, fs::read(path).unwrap());
    }
    tree
}

fn accept(listener: &TcpListener, all: &Weak<Mutex<Vec<Witness>>>) {
    for stream in listener.incoming().flatten() {
        let Some(all) = all.upgrade() else { return };
        // A frozen witness must not delay the others.
        thread::spawn(move || receive(stream, &all));
    }
}

fn receive(mut stream: TcpStream, all: &Mutex<Vec<Witness>>) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    let report = serde_json::from_str(&line)?;
    let host = stream.peer_addr()?.ip();
    let reply = record(&mut all.lock().unwrap(), report, host);
    stream.write_all(&serde_json::to_vec(&reply)?)
}

fn record(all: &mut Vec<Witness>, report: Report, host: IpAddr) -> Reply {
    let id = match report {
        Report::Started(release) => {
            all.push(Witness::new(release, host, all));
            all.len() - 1
        }
        Report::Opened(id, found) => {
            all[id].found = Some(found);
            id
        }
        Report::Serving(id, rows) => {
            if all[id].samples.last().is_none_or(|(at, _)| at.elapsed().as_secs() > 0) {
                all[id].samples.push((Instant::now(), rows));
            }
            all[id].acknowledged = rows;
            all[id].last_served = Some(Instant::now());
            id
        }
        Report::LostRows(id) => {
            all[id].has_lost_rows = true;
            id
        }
        Report::Exited(id, code) => {
            all[id].exit_code = Some(code);
            id
        }
    };
    Reply { id, crash: all[id].must_crash }
}
