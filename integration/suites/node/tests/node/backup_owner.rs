//! Two clusters with one repository on an S3 server.

use std::fs;
use std::process::{Child, Command, Stdio};

use node_test::{Node, Ran, until, wire};
use testbed::Format;

const ENV: &str =
    "RESTIC_PASSWORD=p4ss\nAWS_ACCESS_KEY_ID=swarm\nAWS_SECRET_ACCESS_KEY=s3-secret\n";
/// In the network namespace of the first cluster.
const SERVER: &str = "http://192.0.2.1:8333";

struct Server(Child);

impl Server {
    fn start(host: &Node) -> Self {
        host.netns().ip("address add 192.0.2.1/32 dev lo");
        let folder = host.dir().join("s3");
        let mut weed = Command::new("weed");
        fs::create_dir(&folder).unwrap();
        weed.args(["server", "-dir=.", "-ip=192.0.2.1", "-s3", "-s3.port.iceberg=0"]);
        weed.args(["-master.volumeSizeLimitMB=16", "-volume.max=50"]);
        weed.envs(ENV.lines().filter_map(|line| line.split_once('=')));
        weed.current_dir(folder).stdout(Stdio::null()).stderr(Stdio::null());
        let server = Self(host.netns().run(|| weed.spawn()).unwrap());
        until("the server answers", || get(host, ""));
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn get(host: &Node, path: &str) -> Result<String, String> {
    let mut curl = Command::new("curl");
    curl.args(["-fsS", "-m10", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
    curl.args(["--user", "swarm:s3-secret"]).arg(format!("{SERVER}/{path}"));
    let ran = Ran::new("curl".to_owned(), &host.netns().run(|| curl.output()).unwrap());
    if ran.code == Some(0) { Ok(ran.stdout) } else { Err(ran.to_string()) }
}

/// `swarm restore` reads the repository itself, so it runs in the network of its node.
fn run(node: &Node, line: &str) -> Ran {
    node.netns().run(|| node.swarm(&Vec::from_iter(line.split_whitespace())))
}

fn shows(node: &Node, line: &str, words: &str) {
    until(words, || match run(node, line) {
        ran if ran.stdout.contains(words) => Ok(()),
        ran => Err(ran.to_string()),
    });
}

#[test]
#[ignore = "needs `weed` of SeaweedFS on PATH: scripts/test s3"]
fn s3_server_gets_writes_only_from_the_owner() {
    let first = Node::ready();
    let _server = Server::start(&first);
    let [env, key] = ["env", "key"].map(|name| first.dir().join(name).display().to_string());
    fs::write(&env, ENV).unwrap();
    first.serve("db", &["--mount", "source=pg,target=/data"], &["sleep", "100000"]);
    let _ = first.running("db", 1);
    let _ = first.inside("db.1", "echo rows >/data/table").ok();
    let address = format!("s3:{SERVER}/backups");
    let _ = run(&first, &format!("secret create env {env}")).ok();
    let _ = run(&first, &format!("update --backup-repository {address} --backup-secret env")).ok();
    let _ = run(&first, &format!("backup-key {key}")).ok();
    let _ = run(&first, "volume backup pg").ok();
    let restore = |flag: &str| {
        let spare = Node::start();
        wire((first.netns(), "192.0.2.2/24"), (spare.netns(), "192.0.2.3/24"));
        let _ =
            run(&spare, &format!("image load -i {}", spare.archive(Format::DockerArchive))).ok();
        let from = format!("--backup-repository {address} --env-file {env} --key-file {key}");
        let line = format!("restore {flag} {from} --advertise-addr 127.0.0.1 --wait-for-nodes 0s");
        let _ = run(&spare, &line).ok();
        shows(&spare, "exec db.1 cat /data/table", "rows");
        spare
    };

    for (flag, refusal) in [("--drill", "drill"), ("", "--take-over")] {
        // The listing has the name, time and checksum of each object.
        let before = get(&first, "backups").unwrap();
        assert!(before.contains("volumes/pg/snapshots/"), "{before}");
        let spare = restore(flag);

        assert!(run(&spare, "volume backup pg").refusal().contains(refusal));
        assert_eq!(run(&spare, "doctor").stdout.contains("update --take-over"), flag.is_empty());
        if flag == "--drill" {
            assert_eq!(run(&spare, "update --take-over").stdout, "");
        }
        assert_eq!(get(&first, "backups").unwrap(), before, "{flag}");
        first.netns().ip("link delete eth0");
    }

    let second = restore("--take-over");
    assert!(run(&first, "volume backup pg").refusal().contains("--take-over"));
    shows(&first, "doctor", "--take-over");
    let _ = run(&second, "volume backup pg").ok();
    assert!(run(&first, "volume restore --yes pg").refusal().contains("in doubt"));

    let _ = run(&first, "update --take-over").ok();
    assert!(!run(&first, "doctor").stdout.contains("--take-over"));
    let _ = run(&first, "volume backup pg").ok();
    assert!(run(&second, "volume backup pg").refusal().contains("--take-over"));
}
