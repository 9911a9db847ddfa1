//! Daemon, containerd or the whole host is killed between any two calls of a container's life.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use docker_test::Docker;
use node_test::{Node, Process, until};
use testbed::Format;

/// Number of cuts, when the environment does not say.
const CUTS: usize = 8;
/// A cut comes at most that long after its call. A start takes about 300 ms on a busy machine.
const LATEST_MS: usize = 400;
/// How long a call may take that outlives a restart.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Containers with their restart policies. Each publishes a port of its own.
const CONTAINERS: [(&str, &str); 3] =
    [("once", "no"), ("lasting", "unless-stopped"), ("always", "always")];
const FIRST_PORT: usize = 41_001;
/// The container that is on [`NETWORK`]. The others are on `bridge`.
const ON_NETWORK: usize = 1;
const NETWORK: &str = "back";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Life {
    Gone,
    Created,
    Running,
    Exited,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Call {
    Create,
    Start,
    Stop,
    Remove,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cut {
    Daemon,
    Containerd,
    /// Nothing that ran is left.
    Host,
}

/// Numbers that a seed decides.
struct Random(u64);

impl Random {
    fn below(&mut self, most: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % most as u64).unwrap_or(0)
    }
}

#[test]
#[ignore = "needs root"]
fn a_cut_loses_and_doubles_no_container() {
    let number = |name: &str| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().subsec_nanos();
    let seed: u64 = number("SWARM_CONTAINER_SEED").unwrap_or(u64::from(now) + 1);
    let cuts = number("SWARM_CONTAINER_CUTS").map_or(CUTS, |cuts| usize::try_from(cuts).unwrap());
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    // The subnet has one address for containers, so a leak fails the next start.
    let _ = docker.run(&["network", "create", "--subnet", "10.9.0.0/30", NETWORK]).ok();
    let socket = node.dir().join("run/docker.sock");
    let expect = |call: Call, which: usize, wanted: u16| {
        let (status, body) = ask(&socket, call, which).unwrap_or_default();
        assert_eq!(status, wanted, "seed {seed}: {call:?} {}: {body}", CONTAINERS[which].0);
    };
    // Without this, most of a few cuts would hit the creation of a container.
    for index in 0..CONTAINERS.len() {
        expect(Call::Create, index, 201);
    }
    expect(Call::Start, ON_NETWORK, 204);
    let mut random = Random(seed);
    let mut lives = [Life::Created; CONTAINERS.len()];
    lives[ON_NETWORK] = Life::Running;
    // A container that outlived an interrupted stop counts as stopped by its user.
    let mut is_stopped = [false; CONTAINERS.len()];

    for number in 0..cuts {
        let which = random.below(CONTAINERS.len());
        let before = lives[which];
        let call = match (before, random.below(3)) {
            (Life::Gone, _) => Call::Create,
            (_, 0) => Call::Remove,
            (Life::Running, _) => Call::Stop,
            (Life::Created | Life::Exited, _) => Call::Start,
        };
        let cut = [Cut::Daemon, Cut::Containerd, Cut::Host][random.below(3)];
        // Half of the cuts come early, because all calls but a start are short.
        let latest = [LATEST_MS / 4, LATEST_MS][random.below(2)];
        let wait = Duration::from_millis(random.below(latest) as u64);
        let about = format!("seed {seed}, cut {number}: {call:?} {}, {cut:?}", CONTAINERS[which].0);

        let answer = thread::scope(|scope| {
            let request = scope.spawn(|| ask(&socket, call, which));
            thread::sleep(wait);
            kill(&node, cut);
            request.join().unwrap()
        });

        let is_done = answer.as_ref().is_some_and(|(status, _)| *status < 400);
        is_stopped[which] = call == Call::Stop || (is_stopped[which] && before == Life::Running);
        let possible = |index: usize| {
            let mut possible = BTreeSet::from([lives[index]]);
            if index == which {
                possible.retain(|_| !is_done);
                possible.insert(outcome(call));
                if call == Call::Start && !is_done {
                    // containerd ends a process whose start was interrupted.
                    possible.insert(Life::Exited);
                }
            }
            let policy = CONTAINERS[index].1;
            if cut == Cut::Host && possible.contains(&Life::Running) {
                if index != which && policy == "no" {
                    possible.clear();
                }
                if index == which || policy == "no" || is_stopped[index] {
                    possible.insert(Life::Exited);
                }
            }
            if cut != Cut::Containerd && policy == "always" && possible.contains(&Life::Exited) {
                // It starts with the daemon.
                possible.insert(Life::Running);
            }
            possible
        };
        lives =
            until(&format!("{about}, answer {answer:?}: nothing is lost or there twice"), || {
                let mut lives = [Life::Gone; CONTAINERS.len()];
                for (index, life) in lives.iter_mut().enumerate() {
                    *life = settled(&docker, index, &possible(index))?;
                }
                let there = lives.iter().filter(|life| **life != Life::Gone).count();
                let running = lives.iter().filter(|life| **life == Life::Running).count();
                let leases = fs::read_dir(node.dir().join("state/net/leases")).unwrap().count();
                let found = (node.containers().len(), node.processes().len(), leases);
                if found == (there, running, running) {
                    Ok(lives)
                } else {
                    Err(format!("containers, processes and leases are {found:?} for {lives:?}"))
                }
            });
    }

    for (index, life) in lives.iter().enumerate() {
        expect(Call::Remove, index, if *life == Life::Gone { 404 } else { 204 });
    }
    for left in ["state/net/leases", "state/containers", "state/container-files"] {
        let left = fs::read_dir(node.dir().join(left)).into_iter().flatten().flatten();
        let left: Vec<_> = left.map(|entry| entry.path()).collect();
        assert!(left.is_empty(), "seed {seed}: {left:?}");
    }
    // Each port and address is free.
    for index in 0..CONTAINERS.len() {
        expect(Call::Create, index, 201);
        expect(Call::Start, index, 204);
    }
}

const fn outcome(call: Call) -> Life {
    match call {
        Call::Create => Life::Created,
        Call::Start => Life::Running,
        Call::Stop => Life::Exited,
        Call::Remove => Life::Gone,
    }
}

/// Makes a call, and returns its status and body. `None` if the daemon was killed before it answered.
fn ask(socket: &Path, call: Call, which: usize) -> Option<(u16, String)> {
    let (name, policy) = CONTAINERS[which];
    let network = if which == ON_NETWORK { NETWORK } else { "bridge" };
    let body = format!(
        r#"{{"Image": "busybox:test", "Cmd": ["sleep", "100000"], "HostConfig": {{
            "RestartPolicy": {{"Name": "{policy}"}}, "NetworkMode": "{network}",
            "PortBindings": {{"80/tcp": [{{"HostIp": "127.0.0.1", "HostPort": "{}"}}]}}}}}}"#,
        FIRST_PORT + which
    );
    let (method, path, body) = match call {
        Call::Create => ("POST", format!("/containers/create?name={name}"), body),
        Call::Start => ("POST", format!("/containers/{name}/start"), String::new()),
        Call::Stop => ("POST", format!("/containers/{name}/stop?t=0"), String::new()),
        Call::Remove => ("DELETE", format!("/containers/{name}?force=1&v=1"), String::new()),
    };
    let mut connection = UnixStream::connect(socket).ok()?;
    connection.set_read_timeout(Some(CALL_TIMEOUT)).ok()?;
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    connection.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

fn kill(node: &Node, cut: Cut) {
    match cut {
        Cut::Daemon => {
            node.kill_daemon();
            node.start_daemon();
        }
        Cut::Containerd => node.restart_containerd(),
        Cut::Host => {
            node.kill_daemon();
            let processes = node.processes().into_iter().map(|(_, process)| process);
            processes.filter(|process| process.lives()).for_each(Process::kill);
            node.restart_containerd();
            node.start_daemon();
        }
    }
}

/// The state of a container, if that state lasts and is one of the possible ones.
fn settled(docker: &Docker, which: usize, possible: &BTreeSet<Life>) -> Result<Life, String> {
    let (name, _) = CONTAINERS[which];
    let answer = docker.ask("GET", &format!("/containers/{name}/json"), "");
    let state = &answer.json()["State"];
    let process = Process(state["Pid"].as_i64().and_then(|pid| pid.try_into().ok()).unwrap_or(0));
    let life = match state["Status"].as_str() {
        None if answer.status == 404 => Some(Life::Gone),
        Some("created") => Some(Life::Created),
        Some("running") if process.0 > 0 && process.lives() => Some(Life::Running),
        Some("exited") => Some(Life::Exited),
        _ => None,
    };
    let life = life.filter(|life| possible.contains(life));
    life.ok_or_else(|| format!("{name} is none of {possible:?}: {state}"))
}
