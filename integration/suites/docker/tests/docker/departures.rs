//! Clients leave streams on which nothing is sent, and the daemons must release what they held for them.
//!
//! `departures.txt` lists the streams, and `departures.sh` has the functions that its commands use.

use std::fs::{self, File};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use netns_test::Cluster;
use node_test::{Ran, until};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::NamedTempFile;
use testkit::Wait;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker");
/// Clients of each stream. A daemon may keep fewer descriptors than that, as for a connection that it opened lazily.
const CLIENTS: usize = 4;
/// Sockets of a running command: the two ends of its connection within the daemon.
const COMMAND_SOCKETS: usize = 2;

fn shell(cluster: &Cluster, home: &Path, line: &str) -> Command {
    let script = format!(". {FOLDER}/departures.sh; {line}");
    let mut command = cluster.command(&["exec", "m1", "--", "bash", "-c", &script]);
    command.env("HOME", home).env("NODES", cluster.dir()).process_group(0);
    command.env("DOCKER_CONFIG", docker_test::plugins());
    command
}

fn output(cluster: &Cluster, home: &Path, line: &str) -> String {
    Ran::new(line.to_owned(), &shell(cluster, home, line).output().unwrap()).ok().to_owned()
}

/// A shell command on the manager. Its input stays open and silent. Dropping it kills its processes.
struct Client {
    shell: Child,
    output: NamedTempFile,
}

impl Client {
    fn start(cluster: &Cluster, home: &Path, line: &str) -> Self {
        let output = NamedTempFile::new().unwrap();
        let file = File::options().append(true).open(output.path()).unwrap();
        let mut command = shell(cluster, home, line);
        command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file);
        Self { shell: command.spawn().unwrap(), output }
    }

    /// Waits until it has printed `text`, and still runs.
    fn await_output(&mut self, text: &str) {
        let printed =
            || String::from_utf8_lossy(&fs::read(self.output.path()).unwrap()).into_owned();
        let has_ended = until(&format!("a client prints {text}"), || {
            let has_ended = self.shell.try_wait().unwrap().is_some();
            if has_ended || printed().contains(text) { Ok(has_ended) } else { Err(printed()) }
        });
        assert!(!has_ended, "the client has ended: {}", printed());
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
        let _ = self.shell.wait();
    }
}

fn descriptors(pid: u64) -> usize {
    fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count()
}

fn sockets(pid: u64) -> usize {
    let links = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    links.flat_map(|it| fs::metadata(it.path())).filter(|it| it.file_type().is_socket()).count()
}

#[test]
#[ignore = "needs root"]
fn daemons_release_quiet_streams_whose_clients_left() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    cluster.load_builder("m1");
    let home = tempfile::tempdir().unwrap();
    let mut registry = Client::start(&cluster, home.path(), "prepare && silent_registry");
    registry.await_output("listening");
    let daemons = ["m1", "w1"].map(|node| cluster.status(node)["Pid"].as_u64().unwrap());
    let table = fs::read_to_string(format!("{FOLDER}/departures.txt")).unwrap();
    let mut leaks = Vec::new();
    command_gets_all_input_of_a_client_that_left(&cluster, home.path());

    for row in table.lines().filter(|row| !row.is_empty() && !row.starts_with('#')) {
        let columns: Vec<&str> = row.splitn(3, '|').map(str::trim).collect();
        let [seconds, text, line] = columns[..] else { panic!("bad row: {row}") };
        let before = daemons.map(descriptors);
        let socket_limit = sockets(daemons[0]) + CLIENTS * COMMAND_SOCKETS + CLIENTS;
        let mut clients = [(); CLIENTS].map(|()| Client::start(&cluster, home.path(), line));
        for client in &mut clients {
            client.await_output(text);
        }
        let during = daemons.map(descriptors);

        drop(clients);

        let wait = || Wait::at_most(Duration::from_secs(seconds.parse().unwrap()));
        if line.contains("SURVIVOR") {
            wait().until(&format!("fewer than {socket_limit} sockets after {line}"), || {
                let count = sockets(daemons[0]);
                if count < socket_limit { Ok(()) } else { Err(count.to_string()) }
            });
            let survivors = output(&cluster, home.path(), "end_survivors");
            assert_eq!(survivors, CLIENTS.to_string(), "{line}");
        }
        let after = wait().poll(|| {
            let after = daemons.map(descriptors);
            let is_released = after.iter().zip(before).all(|(now, then)| *now < then + CLIENTS);
            if is_released { Ok(after) } else { Err(after) }
        });
        let report = format!("{before:?} {during:?} {after:?} {line}");
        eprintln!("{report}");
        leaks.extend(after.is_err().then_some(report));
    }

    assert!(leaks.is_empty(), "descriptors of m1 and w1 before, during, after: {leaks:#?}");
}

fn command_gets_all_input_of_a_client_that_left(cluster: &Cluster, home: &Path) {
    let sent = output(cluster, home, "read_late");

    until(&format!("the input has the checksum {sent}"), || {
        let read = output(cluster, home, "docker exec plain cat /sum || true");
        if read == sent { Ok(()) } else { Err(read) }
    });
}
