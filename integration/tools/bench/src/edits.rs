//! The time from a one-line edit until the new code answers: `swarm up --build` on a node, in turns with
//! `docker compose up --build` on a real Docker Engine.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use docker_test::{Docker, Dockerd, Release, Storage, plugins};
use node_test::{Netns, Node};
use testbed::Format;
use testkit::Wait;

use crate::containers::finish;
use crate::figure::{note, spread};
use crate::versus::timed;
use crate::{Effort, Outcome};

const COMPOSE: &str = "\
name: shop
services:
  web:
    build: .
    command: [httpd, -f, -p, '80', -h, /app]
    ports: ['8080:80']
    restart: unless-stopped
    stop_signal: SIGKILL
";
const DOCKERFILE: &str = "FROM busybox:test\nCOPY index.html /app/\n";
/// Address of the network card that each daemon has.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 250, 1);
/// A request to a port whose rules are changing may get no answer.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const DEADLINE: Duration = Duration::from_secs(120);

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, unused_bytes) = match effort {
        Effort::Full => (9, 300_000_000),
        Effort::Smoke => (1, 3_000_000),
    };
    let node = Node::start();
    node.mount_run_dirs();
    let dockerd = Dockerd::start(Release::Stable, Storage::Disk);
    let docker = Docker::at(&dockerd.socket());
    let archive = node.archive(Format::DockerArchive);
    for netns in [node.netns(), &dockerd.netns] {
        netns.ip("link add eth0 up type veth peer name eth1");
        netns.ip("link set eth1 up");
        netns.ip(&format!("address add {ADDRESS}/24 dev eth0"));
    }
    let _ = node.swarm(&["init", "--listen-addr", &format!("{ADDRESS}:2377")]).ok();
    let _ = node.swarm(&["image", "load", "--input", &archive]).ok();
    let _ = docker.run(&["load", "--input", &archive]).ok();
    node.load_builder();

    let project = tempfile::tempdir()?;
    let project = project.path();
    fs::write(project.join("compose.yaml"), COMPOSE)?;
    fs::write(project.join("Dockerfile"), DOCKERFILE)?;
    let mut compose = docker.command(&["compose", "up", "--build", "--detach"]);
    compose.env("DOCKER_CONFIG", plugins()).env("BUILDX_CONFIG", node.dir().join("buildx"));
    let mut sides = [
        Side { up: node.command(&["up", "--build"]), netns: node.netns(), edits: 0 },
        Side { up: compose, netns: &dockerd.netns, edits: 0 },
    ];
    // The first build starts the builder, which copies the base.
    for side in &mut sides {
        side.edit(project)?;
    }

    note(format_args!("edits: n = {rounds} rounds in turns, {unused_bytes} unused bytes"));
    measure("edit_to_answer", &mut sides, project, rounds)?;
    let mut random = File::open("/dev/urandom")?.take(unused_bytes);
    io::copy(&mut random, &mut File::create(project.join("unused"))?)?;
    measure("edit_to_answer_unused_files", &mut sides, project, rounds)
}

fn measure(name: &str, sides: &mut [Side<'_>; 2], project: &Path, rounds: usize) -> Outcome {
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        // Neither daemon always follows the other.
        for at in [round % 2, 1 - round % 2] {
            times[at].push(sides[at].edit(project)?);
        }
    }
    let [mut ours, theirs] = times;
    let mut ratios: Vec<f64> = ours.iter().zip(&theirs).map(|(a, b)| a / b).collect();
    spread(name, &mut ours, "s");
    spread(&format!("{name}_to_docker"), &mut ratios, "ratio");
    Ok(())
}

/// Swarm or Compose.
struct Side<'a> {
    up: Command,
    netns: &'a Netns,
    edits: u32,
}

impl Side<'_> {
    /// Returns the seconds until the edited page is served. Also waits for the end of the command.
    fn edit(&mut self, project: &Path) -> io::Result<f64> {
        self.edits += 1;
        let page = format!("version {}.", self.edits);
        fs::write(project.join("index.html"), &page)?;
        let up = self.up.current_dir(project);
        let netns = self.netns;
        let is_served = || match fetch() {
            Ok(answer) if answer.ends_with(&page) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        Ok(thread::scope(|scope| {
            timed(|| {
                scope.spawn(move || finish(up));
                let wait = Wait::at_most(DEADLINE).every(POLL_INTERVAL);
                netns.run(|| wait.until("the new page is served", is_served));
            })
        }))
    }
}

fn fetch() -> io::Result<String> {
    let address = SocketAddr::from((ADDRESS, 8080));
    let mut connection = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    connection.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    io::read_to_string(connection)
}
