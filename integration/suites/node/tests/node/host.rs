//! The daemon and its host: what it lacks, what is left of it, and starts that fail half-way.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use node_test::{Node, Process, Ran, program};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use swarm_storage::pool::{Pool, subvolume};

use crate::managers::signal;

/// Longest core dump, in bytes: if there is one, the test fails.
const CORE: u64 = 64 << 10;
/// A user without rights.
const NOBODY: u32 = 65534;

/// A cgroup of this test alone: the default one belongs to all of them.
fn cgroup() -> String {
    format!("/swarm-test-{}", std::process::id())
}

pub(crate) fn daemon(node: &Node, arguments: &[&str]) -> Ran {
    let mut command = node.daemon_command();
    command.args(arguments);
    node.run_daemon(command)
}

#[test]
#[ignore = "needs root"]
fn host_check_reports_findings_and_fixes() {
    let node = Node::start();

    let whole = daemon(&node, &["--check"]);
    let mut elsewhere = Command::new(node.daemon_command().get_program());
    elsewhere.args(["daemon", "--check", "--containerd", "/nowhere.sock"]);
    elsewhere.args(["--run-dir", "/proc/version/swarm"]).arg("--state-dir").arg(node.dir());
    elsewhere.env("PATH", "/nowhere");
    let broken = node.run_daemon(elsewhere);

    for word in ["ok       containerd ", "runc 1.", "state directory", "kernel"] {
        assert!(whole.ok().contains(word), "{word}: {whole}");
    }
    assert_eq!(broken.code, Some(1), "{broken}");
    for word in ["/nowhere.sock", "--containerd", "missing  runc", "--run-dir", "fix: "] {
        assert!(broken.stdout.contains(word), "{word}: {broken}");
    }
    assert!(broken.stderr.contains("marked as missing above"), "{broken}");
}

#[test]
#[ignore = "needs root"]
fn daemon_does_not_start_without_a_working_log_writer() {
    let node = Node::start();
    let _ = node.stop_daemon();
    let [alone, writer] = ["swarm", "swarm-log-writer"].map(|name| node.dir().join(name));
    fs::copy(program(), &alone).unwrap();
    let run = |flags: &[&str]| {
        let mut command = Command::new(&alone);
        command.args(node.daemon_command().get_args()).args(flags);
        node.run_daemon(command)
    };

    let missing = run(&[]);
    let checked = run(&["--check"]);
    fs::copy("/bin/true", &writer).unwrap();
    let wrong = run(&[]);

    for refused in [missing, wrong] {
        assert!(refused.refusal().contains(writer.to_str().unwrap()), "{refused}");
        assert!(refused.refusal().contains("reinstall Swarm"), "{refused}");
    }
    assert!(checked.stdout.contains("missing  log writer"), "{checked}");
}

#[test]
#[ignore = "needs root"]
fn a_purge_leaves_only_named_volumes_and_spares_a_running_daemon() {
    let cgroup = cgroup();
    let node = Node::ready_with(&["--cgroup-parent", &cgroup]);
    let line = ["service", "create", "-d", "--name", "web", "--replicas", "2"];
    let mount = ["--mount", "type=volume,source=data,target=/data", "busybox:test"];
    let _ = node.swarm(&[&line[..], &mount, &["sleep", "100000"]].concat()).ok();
    let _ = node.running("web", 2);
    let processes: Vec<Process> = node.processes().into_iter().map(|(_, it)| it).collect();
    assert!(in_netns(&node, "ip", &["link"]).contains("swarm0"));
    // Its `/dev/shm` is a mount in the run directory.
    let _ = node.docker("run -d --ipc shareable busybox:test", &["sleep", "100000"]).ok();

    let refused = daemon(&node, &["--purge"]);
    assert!(refused.refusal().contains("runs here already"), "{refused}");
    assert!(processes.iter().all(|it| it.lives()));
    assert!(node.stop_daemon().success());
    let purged = daemon(&node, &["--purge"]);

    for word in ["container ", "image docker.io/library/busybox:test", "swarm0"] {
        assert!(purged.ok().contains(word), "{word}: {purged}");
    }
    assert_eq!(processes.len(), 2);
    assert!(!processes.iter().any(|it| it.lives()));
    let volumes = node.dir().join("state/volumes");
    assert!(purged.stderr.contains(&format!("volumes in {}", volumes.display())), "{purged}");
    assert!(volumes.join("data/_data").is_dir(), "{purged}");
    fs::remove_dir_all(&volumes).unwrap();
    fs::remove_dir(node.dir().join("state")).expect("only the volumes stay");
    assert!(!node.dir().join("run").exists(), "{purged}");
    let links = in_netns(&node, "ip", &["link"]);
    assert!(!links.contains("swarm0") && !links.contains("sw"), "{links}");
    let namespaces = in_netns(&node, "ctr", &["-a", &socket(&node), "namespaces", "ls", "-q"]);
    assert_eq!(namespaces.trim(), "");
    assert!(!fs::exists(format!("/sys/fs/cgroup/memory{cgroup}")).unwrap());
    assert!(!fs::exists(format!("/sys/fs/cgroup{cgroup}")).unwrap());
    assert!(!fs::read_to_string("/proc/self/mountinfo").unwrap().contains(&text(&node)));

    let again = daemon(&node, &["--purge"]);
    assert!(again.ok().starts_with("nothing to remove"), "{again}");
    assert!(!again.stderr.contains("WARN"), "{again}");
    assert!(!node.dir().join("state").exists());
    node.start_daemon();
    let _ = node.swarm(&["init"]).ok();
}

#[test]
#[ignore = "needs root"]
fn purge_unmounts_the_pool_and_keeps_it_unless_it_is_empty() {
    let node = Node::start();
    assert!(node.stop_daemon().success());
    let pool = Pool::new(&node.dir().join("state/volumes"), None, 0).with_free_space(Some(0));
    let data = pool.root().join("key/data");
    pool.create().unwrap();
    subvolume::create(&data).unwrap();

    let _ = daemon(&node, &["--purge", "--cgroup-parent", &cgroup()]).ok();

    assert!(!fs::read_to_string("/proc/self/mountinfo").unwrap().contains(&text(&node)));
    pool.open().unwrap();
    assert!(data.is_dir());

    subvolume::destroy(&data).unwrap();
    let _ = daemon(&node, &["--purge", "--cgroup-parent", &cgroup()]).ok();
    assert!(!node.dir().join("state").exists());
}

fn text(node: &Node) -> String {
    node.dir().join("state").display().to_string()
}

fn socket(node: &Node) -> String {
    node.dir().join("c/c.sock").display().to_string()
}

#[track_caller]
fn in_netns(node: &Node, program: &str, arguments: &[&str]) -> String {
    let output = node.netns().run(|| Command::new(program).args(arguments).output()).unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A file stands where a directory should be, so the start fails at exactly that step.
#[test]
#[ignore = "needs root"]
fn interrupted_init_releases_resources_and_resumes() {
    for (what, founded) in [("net", false), ("worker", true)] {
        let node = Node::start();
        let place = node.dir().join("state").join(what);
        fs::write(&place, "in the way").unwrap();

        let refused = node.swarm(&["init"]);
        let again = node.swarm(&["init"]);

        assert!(refused.refusal().contains(what), "{refused}");
        assert_eq!(again.refusal(), refused.refusal());
        assert_eq!(node.dir().join("state/node.toml").exists(), founded, "{what}");
        assert!(node.swarm(&["info"]).ok().contains("Swarm: inactive"));
        let port = node.netns().run(|| TcpListener::bind("127.0.0.1:2377").map(drop));
        assert!(port.is_ok(), "{port:?}");
        assert!(!node.log().contains("ERROR"), "{}", node.log());

        fs::remove_file(&place).unwrap();
        let _ = node.swarm(&["init"]).ok();
        assert_eq!(node.swarm(&["node", "ls"]).rows().len(), 1);
    }
}

#[test]
#[ignore = "needs root"]
fn failed_start_reports_only_its_cause() {
    let node = Node::founded();
    assert!(node.stop_daemon().success());
    let place = node.dir().join("state/worker");
    let saved = node.dir().join("kept");
    fs::rename(&place, &saved).unwrap();
    fs::write(&place, "in the way").unwrap();
    let before = node.log().len();

    let refused = node.try_start_daemon().unwrap_err();

    assert!(refused.refusal().contains("worker"), "{refused}");
    assert!(!node.log()[before..].contains("ERROR"), "{}", node.log());
    fs::remove_file(&place).unwrap();
    fs::rename(&saved, &place).unwrap();
    node.start_daemon();
}

/// Takes the name by which a second daemon notices the first, as a user without rights.
fn take_name_of_daemon(node: &Node) -> UnixListener {
    let name = SocketAddr::from_abstract_name("swarm/daemon").unwrap();
    node.netns().run(|| {
        // This changes only this thread, which ends with the name.
        rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(NOBODY)).unwrap();
        UnixListener::bind_addr(&name).unwrap()
    })
}

#[test]
#[ignore = "needs root"]
fn local_users_neither_keep_a_daemon_from_starting_nor_find_its_memory_on_disk() {
    let maximum = getrlimit(Resource::Core).maximum;
    let current = Some(maximum.map_or(CORE, |hard| hard.min(CORE)));
    // The daemon inherits the limit.
    setrlimit(Resource::Core, Rlimit { current, maximum }).unwrap();
    let node = Node::start();

    signal(&node, Signal::ABORT);
    let is_dumped = node.daemon_ended().core_dumped();
    let _name = take_name_of_daemon(&node);
    let started = node.try_start_daemon().map_err(|refused| refused.to_string());

    assert_eq!((is_dumped, started), (false, Ok(())));
    let refused = as_nobody(&node, &["info"]);
    assert!(refused.refusal().contains("no permission to use"), "{refused}");
    assert!(refused.refusal().contains("usermod --append --groups swarm"), "{refused}");
}

/// Runs a command as a user without rights. The program's path is relative, because that user may
/// have no access to the directories above it.
fn as_nobody(node: &Node, arguments: &[&str]) -> Ran {
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
    command.args(["--clear-groups", "./swarm"]).args(arguments);
    command.current_dir(program().parent().unwrap());
    command.env("SWARM_SOCKET", node.socket()).env("DOCKER_CONFIG", "/nonexistent");
    Ran::new(arguments.join(" "), &command.output().unwrap())
}

#[test]
#[ignore = "needs root"]
fn odd_subnets_and_unknown_settings_are_refused_by_name() {
    let node = Node::start();
    let file = node.dir().join("daemon.toml");
    fs::write(&file, "stat_dir = \"/a\"").unwrap();

    let subnet = daemon(&node, &["--gateway-subnet", "10.9.0.1/24"]);
    let unknown = daemon(&node, &["--config", file.to_str().unwrap()]);

    assert!(subnet.refusal().contains("--gateway-subnet"), "{subnet}");
    assert!(unknown.refusal().contains("gateway_subnet"), "{unknown}");
}

#[test]
#[ignore = "needs root"]
fn an_init_names_the_addresses_of_the_node() {
    let node = Node::start();

    let loopback = node.swarm(&["init", "--advertise-addr", "lo"]);
    assert!(
        loopback.refusal().contains("interface lo has no address that other nodes"),
        "{loopback}"
    );
    assert!(node.swarm(&["info"]).ok().contains("Swarm: inactive"));

    let _ = node.swarm(&["init", "--listen-addr", "127.0.0.1:4500"]).ok();
    assert!(node.stop_daemon().success());
    node.start_daemon();

    let join = node.swarm(&["join-token", "worker"]);
    assert!(join.ok().contains("127.0.0.1:4500"), "{join}");
    let listens = |port| node.netns().run(|| TcpStream::connect(("127.0.0.1", port)).is_ok());
    assert_eq!([4500, 2377].map(listens), [true, false]);
}

#[test]
#[ignore = "needs root"]
fn the_bridge_has_the_subnet_that_was_named_and_sighup_ends_nothing() {
    let node = Node::start_with(&["--gateway-subnet", "10.9.0.0/20"]);
    let _ = node.swarm(&["init"]).ok();

    let pid = i32::try_from(node.pid()).unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::HUP).unwrap();
    node_test::until("the signal is noticed", || {
        if node.log().contains("SIGHUP") { Ok(()) } else { Err(node.log()) }
    });

    assert!(in_netns(&node, "ip", &["-4", "addr"]).contains("10.9.0.1/20"));
    assert_eq!(node.swarm(&["node", "ls"]).rows().len(), 1);
}
