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
/// A cut comes at most that long after its call.
const LATEST_MS: usize = 80;
/// How long a call may take that outlives a restart.
const SILENCE: Duration = Duration::from_secs(60);
/// Containers with their restart policies. Each publishes a port of its own.
const CONTAINERS: [(&str, &str); 3] =
    [("once", "no"), ("lasting", "unless-stopped"), ("always", "always")];
const FIRST_PORT: usize = 41_001;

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
fn a_cut_loses_and_doubles_no_container() {
    let number = |name: &str| std::env::var(name).ok().and_then(|number| number.parse().ok());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().subsec_nanos();
    let seed: u64 = number("SWARM_CONTAINER_SEED").unwrap_or(u64::from(now) + 1);
    let cuts = number("SWARM_CONTAINER_CUTS").map_or(CUTS, |cuts| usize::try_from(cuts).unwrap());
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let (mut random, mut lives) = (Random(seed), [Life::Gone; CONTAINERS.len()]);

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
        let wait = Duration::from_millis(random.below(LATEST_MS) as u64);
        let about = format!("seed {seed}, cut {number}: {call:?} {}, {cut:?}", CONTAINERS[which].0);

        let answer = thread::scope(|scope| {
            let asked = scope.spawn(|| ask(&node.dir().join("run/docker.sock"), call, which));
            thread::sleep(wait);
            kill(&node, cut);
            asked.join().unwrap()
        });

        let after = outcome(call);
        for (index, life) in lives.iter_mut().enumerate() {
            let mut possible = BTreeSet::from([*life]);
            if index == which {
                possible.insert(after);
                if answer.as_ref().is_some_and(|(status, _)| *status < 400) && after != *life {
                    possible.remove(life);
                }
            }
            if cut == Cut::Host && possible.contains(&Life::Running) {
                // The process may have started after the others were killed.
                possible.insert(Life::Exited);
            }
            *life = settled(&docker, index, &possible, &about);
        }
        let count =
            |wanted: &dyn Fn(Life) -> bool| lives.iter().filter(|life| wanted(**life)).count();
        let (there, running) = (count(&|it| it != Life::Gone), count(&|it| it == Life::Running));
        until(&format!("{about}: nothing is there twice"), || {
            let found = (node.containers().len(), node.processes().len());
            if found == (there, running) { Ok(()) } else { Err(format!("{found:?}: {lives:?}")) }
        });
    }

    let socket = node.dir().join("run/docker.sock");
    let expect = |call: Call, which: usize, wanted: u16| {
        let (status, body) = ask(&socket, call, which).unwrap_or_default();
        assert_eq!(status, wanted, "seed {seed}: {call:?} {}: {body}", CONTAINERS[which].0);
    };
    for (index, life) in lives.iter().enumerate() {
        expect(Call::Remove, index, if *life == Life::Gone { 404 } else { 204 });
    }
    for left in ["state/net/leases", "state/containers", "state/container-files"] {
        let left = fs::read_dir(node.dir().join(left)).into_iter().flatten().flatten();
        let left: Vec<_> = left.map(|entry| entry.path()).collect();
        assert!(left.is_empty(), "seed {seed}: {left:?}");
    }
    // Each port is free.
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
    let body = format!(
        r#"{{"Image": "busybox:test", "Cmd": ["sleep", "100000"], "HostConfig": {{
            "RestartPolicy": {{"Name": "{policy}"}},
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
    connection.set_read_timeout(Some(SILENCE)).ok()?;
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

/// Waits until a container is in a state that lasts, which must be one of the possible ones.
fn settled(docker: &Docker, which: usize, possible: &BTreeSet<Life>, about: &str) -> Life {
    let (name, _) = CONTAINERS[which];
    until(&format!("{about}: {name} is one of {possible:?}"), || {
        let answer = docker.ask("GET", &format!("/containers/{name}/json"), "");
        if answer.status == 404 {
            return if possible.contains(&Life::Gone) {
                Ok(Life::Gone)
            } else {
                Err("gone".into())
            };
        }
        let state = &answer.json()["State"];
        let process =
            Process(state["Pid"].as_i64().and_then(|pid| pid.try_into().ok()).unwrap_or(0));
        let life = match state["Status"].as_str() {
            Some("created") => Life::Created,
            Some("running") if process.0 > 0 && process.lives() => Life::Running,
            Some("exited") => Life::Exited,
            _ => return Err(state.to_string()),
        };
        if possible.contains(&life) { Ok(life) } else { Err(state.to_string()) }
    })
}
