//! The audit log of a cluster, for calls through each API. `audit.sh` has the functions that the commands use.

use netns_test::Cluster;
use node_test::{Ran, Stream, until};
use serde_json::Value;
use tempfile::TempDir;
use testbed::{Front, Registry};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker");
/// Is in arguments, variables and secrets, and must be in no log.
const PASSWORD: &str = "hunter2";

struct Hosts {
    cluster: Cluster,
    home: TempDir,
}

impl Hosts {
    fn command(&self, node: &str, line: &str) -> std::process::Command {
        let script = format!(". {FOLDER}/audit.sh; {line}");
        let mut command = self.cluster.command(&["exec", node, "--", "bash", "-c", &script]);
        command.env("HOME", self.home.path()).env("NODE", self.cluster.dir().join(node));
        command.env("DOCKER_CONFIG", docker_test::plugins());
        command
    }

    fn on(&self, node: &str, line: &str) -> Ran {
        Ran::new(line.to_owned(), &self.command(node, line).output().unwrap())
    }

    /// Waits until `swarm audit` has an entry whose fields begin with the words of `expected`.
    #[track_caller]
    fn expect(&self, expected: &str) {
        let keys = ["Node", "Caller", "Address", "API", "Call", "Outcome", "Object", "Detail"];
        until(expected, || {
            let log = self.on("m1", "swarm audit --format json");
            let mut entries = log.stdout.lines().map(|it| it.parse::<Value>().unwrap());
            let is_found = entries.any(|entry| {
                keys.iter().zip(expected.split('|')).all(|(key, wanted)| {
                    let found = entry[key].as_str().unwrap();
                    wanted.strip_suffix('*').map_or(found == wanted, |it| found.starts_with(it))
                })
            });
            if is_found { Ok(()) } else { Err(log.to_string()) }
        });
    }
}

/// A command on m1, and its entry. `*` ends the beginning of a value.
const CALLS: [(&str, &str); 16] = [
    (
        "as ann cp web:/run/secrets/pw ~/pw",
        "m1|user ann|127.0.0.1|swarm|Files/Read|done|web.1.*|/run/secrets/pw",
    ),
    ("as ann cp ~/pw web:/tmp", "m1|user ann|127.0.0.1|swarm|Files/Write|done|web.1.*|/tmp*"),
    (
        "as ann exec -e WORD=hunter2 web echo hunter2",
        "m1|user ann|127.0.0.1|swarm|Tasks/Exec|done|web.1.*|echo",
    ),
    ("! as ann exec web 'mysql -phunter2'", "m1|user ann|*|swarm|Tasks/Exec|*|web.1.*|mysql"),
    ("! as eve exec web id", "m1|user eve|127.0.0.1|swarm|Tasks/Exec|refused|web.1.*|id"),
    ("! as eve audit", "m1|user eve|127.0.0.1|swarm|Tasks/AuditLog|refused"),
    (
        "docker run -d --name plain -e WORD=hunter2 busybox:test sleep 9999",
        "m1|local root||docker|Containers/Create|done|plain|busybox:test",
    ),
    ("docker cp plain:/bin/sh ~/sh", "m1|local root||docker|Files/Read|done|plain|/bin/sh"),
    ("docker cp ~/pw plain:/tmp", "m1|local root||docker|Files/Write|done|plain|/tmp*"),
    (
        "docker_as ann exec plain true hunter2",
        "m1|user ann|127.0.0.1|docker|Tasks/Exec|done|plain|true",
    ),
    ("! docker_as eve exec plain id", "m1|user eve|*|docker|Tasks/Exec|refused|plain"),
    ("! docker_as eve events --since 1h --until 1s", "m1|user eve|*|docker|Events/List|refused"),
    ("! log_in_as_removed_user", "m1|stranger|*|cluster|Ca/IssueUserCertificate|refused"),
    ("scale_on_page", "m1|user ann|127.0.0.1|page|Control/UpdateService|done|web"),
    ("swarm join-token worker", "m1|local root||swarm|Control/GetJoinToken|done|worker"),
    (
        r"! swarm volume create $'a\nm1\tforged'",
        r"m1|local root||swarm|Volumes/Create|failed|a\nm1\tforged",
    ),
];

#[test]
#[ignore = "needs root"]
fn calls_of_each_api_are_logged_and_survive_floods_and_kills() {
    let hosts = Hosts { cluster: Cluster::up(1), home: tempfile::tempdir().unwrap() };
    hosts.cluster.load_image();
    let _ = hosts.on("m1", "prepare").ok();

    for (line, entry) in CALLS {
        let _ = hosts.on("m1", line).ok();
        hosts.expect(entry);
    }
    hosts.expect("m1|user ann|127.0.0.1|page|LogIn|done");
    hosts.expect("m1|user ann|*|cluster|Ca/IssueUserCertificate|done|ann");
    let _ = hosts.on("w1", "docker volume create on-worker").ok();
    hosts.expect("w1|local root||docker|Volumes/Create|done|on-worker");
    println!("{}", hosts.on("m1", "swarm audit").ok());

    viewers_doctor_logs_no_refusal(&hosts);
    successful_streams_are_done(&hosts);
    failed_build_is_failed(&hosts);
    flood_hides_no_other_refusal(&hosts);
    open_call_survives_a_kill(&hosts);
    for node in ["m1", "w1"] {
        let found = hosts.on(node, &format!("grep -r {PASSWORD} $NODE/state/audit"));
        assert_eq!(found.code, Some(1), "{found}");
    }
    silent_node_is_named(&hosts);
}

fn viewers_doctor_logs_no_refusal(hosts: &Hosts) {
    let checked = hosts.on("m1", "as bob doctor");

    assert!(checked.stderr.contains("need an admin"), "{checked}");
    let log = hosts.on("m1", "swarm audit | grep 'user bob'");
    assert!(!log.ok().contains("refused"), "{log}");
}

fn successful_streams_are_done(hosts: &Hosts) {
    hosts.cluster.load_builder("m1");
    let dir = hosts.home.path();
    let registry = hosts.cluster.netns("m1").run(|| Registry::start(dir, &Front::default()));

    let _ = hosts.on("m1", &format!("use_streams {}/built", registry.host())).ok();

    for call in ["Build", "ConnectBuilder", "Push", "Pull"] {
        hosts.expect(&format!("m1|local root||docker|Images/{call}|done"));
    }
    let log = until("all calls have ended", || {
        let log = hosts.on("m1", "swarm audit").ok().to_owned();
        if log.contains("started") { Err(log) } else { Ok(log) }
    });
    assert!(!log.contains("interrupted"), "{log}");
}

fn failed_build_is_failed(hosts: &Hosts) {
    let log = hosts.on("m1", "swarm audit --format '{{.Call}} {{.Outcome}}'");
    assert!(!log.ok().contains("ConnectBuilder failed"), "{log}");

    let _ =
        hosts.on("m1", "! printf 'FROM busybox:test\\nRUN false' | docker build --quiet -").ok();

    hosts.expect("m1|local root||docker|Images/ConnectBuilder|failed");
}

fn flood_hides_no_other_refusal(hosts: &Hosts) {
    let _ = hosts.on("m1", "flood 500; ! as bob user ls").ok();

    hosts.expect("m1|user bob|127.0.0.1|swarm|Control/ListUsers|refused");
    hosts.expect("m1|user-eve||||omitted");
    let log = hosts.on("m1", "swarm audit");
    assert!(log.ok().matches("user eve").count() < 250, "{log}");
}

fn open_call_survives_a_kill(hosts: &Hosts) {
    let exec = Stream::start(hosts.command("m1", "as ann exec web sh -c 'echo runs; sleep 9999'"));
    let _ = exec.until(&["runs"]);

    let _ = hosts.cluster.dev(&["kill", "m1"]).ok();
    let _ = hosts.cluster.dev(&["start", "m1"]).ok();

    hosts.expect("m1|user ann|127.0.0.1|swarm|Tasks/Exec|started|web.1.*|sh");
    hosts.expect("w1|local root||docker|Volumes/Create|done|on-worker");
}

fn silent_node_is_named(hosts: &Hosts) {
    let own = hosts.on("w1", "swarm audit");
    assert!(own.stdout.contains("on-worker") && own.stderr.contains("ask a manager"), "{own}");

    let _ = hosts.cluster.dev(&["kill", "w1"]).ok();

    let log = hosts.on("m1", "swarm audit");
    println!("{}", log.stderr);
    assert_eq!(log.code, Some(1), "{log}");
    assert!(log.stdout.contains("/run/secrets/pw"), "{log}");
    assert!(log.stderr.contains("lacks the log of node w1"), "{log}");
}
