//! A new image on every node: by a service, against `swarm image pull` on each node before that service.
//!
//! Each node reaches one registry through a proxy on its loopback address, which counts the GETs of blobs. CPU
//! time is that of all daemons and their containerd, without the registry. The layers are not compressed and the
//! registry has no TLS. Both make a pull cheap, so the ratio is an upper bound.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use netns_test::Cluster;
use testbed::{Config, Front, Image, Layers, Registry, busybox_tree};

use crate::figure::{figure, note, spread};
use crate::{Effort, Outcome, process};

/// The registry as each node names it.
const PROXY: &str = "127.0.0.1:15000";
/// Layers of random bytes in an image.
const LAYERS: usize = 3;

/// Number of GETs, by path of the blob.
type Gets = Arc<Mutex<BTreeMap<String, u32>>>;

pub(crate) fn run(effort: Effort) -> Outcome {
    let (workers, megabytes, rounds) = match effort {
        Effort::Full => (4, 300, 3),
        Effort::Smoke => (1, 3, 1),
    };
    let cluster = Cluster::up(workers);
    let dir = tempfile::tempdir()?;
    let nodes = Vec::from_iter(
        ["m1".to_owned()].into_iter().chain((1..=workers).map(|it| format!("w{it}"))),
    );
    let home = cluster.netns("m1");
    let gets = Gets::default();
    let registry = home.run(|| Registry::start(dir.path(), &Front::default()));
    for node in &nodes {
        let listener = cluster.netns(node).run(|| TcpListener::bind(PROXY))?;
        let host = registry.host();
        let gets = gets.clone();
        // The thread inherits the network of m1, and ends with the process.
        drop(home.run(|| thread::spawn(move || proxy(&listener, &host, &gets))));
    }
    let rig = Rig { cluster, nodes, registry, gets, megabytes };
    let mut shared = Vec::new();
    let mut alone = Vec::new();
    for round in 0..rounds {
        shared.push(rig.deploy(&format!("shared{round}"), &[])?);
        alone.push(rig.deploy(&format!("alone{round}"), &rig.nodes)?);
    }
    note(format_args!("images: n = {rounds} in turns, {megabytes} MB, {} nodes", rig.nodes.len()));
    for (name, runs) in [("image_from_peers", &shared), ("image_pulled_by_each", &alone)] {
        let gets = runs.iter().map(|it| it.gets).max().unwrap_or(0);
        figure(&format!("{name}_max_gets_of_a_blob"), f64::from(gets), "requests");
        spread(&format!("{name}_cpu"), &mut Vec::from_iter(runs.iter().map(|it| it.cpu)), "s");
        spread(&format!("{name}_time"), &mut Vec::from_iter(runs.iter().map(|it| it.time)), "s");
    }
    let ratios = shared.iter().zip(&alone).map(|(shared, alone)| shared.cpu / alone.cpu);
    spread("image_from_peers_to_pulls_cpu", &mut Vec::from_iter(ratios), "x");
    Ok(())
}

struct Rig {
    cluster: Cluster,
    nodes: Vec<String>,
    registry: Registry,
    gets: Gets,
    megabytes: usize,
}

/// One deployment. Times are in seconds.
struct Cost {
    cpu: f64,
    time: f64,
    /// Most GETs of one blob, after the command has looked up the digest.
    gets: u32,
}

impl Rig {
    /// Runs a job of a new image on every node, after the `pullers` have pulled that image at the same time.
    fn deploy(&self, name: &str, pullers: &[String]) -> Result<Cost, Box<dyn Error>> {
        let image = self.push(name)?;
        let swarm = |node: &str, line: String| {
            let _ = self.cluster.swarm(node, &Vec::from_iter(line.split(' '))).ok();
        };
        self.gets.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let before = self.cpu()?;
        let start = Instant::now();
        thread::scope(|scope| {
            for node in pullers {
                scope.spawn(|| swarm(node, format!("image pull {image}")));
            }
        });
        let job = "--mode global-job --network host --no-resolve-image";
        swarm("m1", format!("service create --name {name} {job} {image} true"));
        let time = start.elapsed().as_secs_f64();
        let cpu = self.cpu()?.saturating_sub(before);
        let gets = self.gets.lock().unwrap_or_else(PoisonError::into_inner).values().max().copied();
        swarm("m1", format!("service rm {name}"));
        for node in &self.nodes {
            swarm(node, format!("image rm --force {image}"));
        }
        Ok(Cost { cpu: cpu.as_secs_f64(), time, gets: gets.unwrap_or(0) })
    }

    /// Returns the name of the image with its digest.
    fn push(&self, name: &str) -> Result<String, Box<dyn Error>> {
        let mut trees = vec![busybox_tree()];
        trees.resize_with(1 + LAYERS, Default::default);
        for (at, tree) in trees.iter_mut().enumerate().skip(1) {
            let mut bytes = vec![0; self.megabytes * 1_000_000 / LAYERS];
            std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
            tree.add_file(&format!("data{at}"), 0o644, bytes);
        }
        let image = Image::build(&format!("{name}:1"), &Config::default(), trees, Layers::Plain)?;
        self.cluster.netns("m1").run(|| image.push(&self.registry.host(), name, "1"))?;
        Ok(format!("{PROXY}/{name}@{}", image.digest()))
    }

    fn cpu(&self) -> Result<Duration, Box<dyn Error>> {
        let mut sum = Duration::ZERO;
        for row in self.cluster.dev(&["status", "--format", "json"]).objects() {
            for key in ["Pid", "ContainerdPid"] {
                sum += process::cpu(u32::try_from(row[key].as_u64().ok_or("a node is down")?)?)?;
            }
        }
        Ok(sum)
    }
}

fn proxy(listener: &TcpListener, registry: &str, gets: &Gets) {
    thread::scope(|scope| {
        for client in listener.incoming().flatten() {
            // The node reports a broken connection.
            scope.spawn(move || drop(forward(&client, registry, gets)));
        }
    });
}

/// A request of a node has no body and fits into one read.
fn forward(mut client: &TcpStream, registry: &str, gets: &Gets) -> io::Result<()> {
    let server = TcpStream::connect(registry)?;
    let mut answers = &server;
    let mut requests = &server;
    let mut back = client;
    thread::scope(|scope| {
        scope.spawn(move || io::copy(&mut answers, &mut back).and(back.shutdown(Shutdown::Write)));
        let mut buffer = [0; 8192];
        while let Ok(read @ 1..) = client.read(&mut buffer) {
            let text = String::from_utf8_lossy(&buffer[..read]);
            let path = text.strip_prefix("GET ").and_then(|it| it.split(' ').next());
            if let Some(path) = path.filter(|it| it.contains("/blobs/")) {
                *gets
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .entry(path.to_owned())
                    .or_default() += 1;
            }
            requests.write_all(&buffer[..read])?;
        }
        server.shutdown(Shutdown::Both)
    })
}
