//! `docker compose` of Debian's package, and the networks of a node.

use docker_test::{Docker, plugins};
use node_test::{Node, Ran, until};
use testbed::Format;

use crate::redis;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker/shop.yml");

#[test]
#[ignore = "needs root"]
fn compose_runs_a_shop_whose_services_find_each_other() {
    let node = Node::start();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    redis::load(&node);
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let plugins = plugins();
    let compose = |words: &[&str]| {
        let mut command = docker.command(&["compose", "-p", "shop", "-f", FILE]);
        let output = command.args(words).env("DOCKER_CONFIG", &plugins).output().unwrap();
        Ran::new(format!("docker compose {}", words.join(" ")), &output)
    };
    let is_open = |port: u16| {
        until("the shop shows the state of its database", || match node.page(port, "/") {
            Ok(page) if page.ends_with("\nopen\n") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };

    let _ = compose(&["up", "--wait"]).ok();
    is_open(18_080);
    let services = compose(&["ps", "--format", "{{.Service}} {{.State}} {{.Health}}"]);
    let mut services = services.ok().lines().map(str::trim).collect::<Vec<_>>();
    services.sort_unstable();
    assert_eq!(services, ["db running healthy", "web running healthy"]);
    assert!(compose(&["logs", "web"]).ok().contains("index.html"));
    assert_eq!(compose(&["exec", "-T", "web", "sh", "-c", "echo $DB_HOST"]).ok(), "database");
    let reply = compose(&["run", "--rm", "-T", "web", "redis-cli", "-h", "db", "get", "state"]);
    assert_eq!(reply.ok(), "open");

    // Another container joins while it runs, and shares its network with a third one.
    let tool = ["run", "-d", "--name", "tool", "--no-healthcheck", "--entrypoint", "sleep"];
    let _ = docker.run(&[&tool[..], &["redis:7", "100000"]].concat()).ok();
    let ask = ["timeout", "2", "redis-cli", "-h", "shop-db-1", "get", "state"];
    let from_tool = || docker.run(&[&["exec", "tool"], &ask[..]].concat());
    assert!(from_tool().code != Some(0), "it is not on the network yet");
    let _ = docker.run(&["network", "connect", "shop_back", "tool"]).ok();
    assert_eq!(from_tool().ok(), "open");
    let joined = ["run", "--rm", "--network", "container:tool", "--entrypoint", "", "redis:7"];
    assert_eq!(docker.run(&[&joined[..], &ask].concat()).ok(), "open");
    assert!(docker.run(&["network", "rm", "shop_back"]).refusal().contains("active endpoints"));

    // A daemon that is killed loses no network, name, address or port.
    node.kill_daemon();
    node.start_daemon();
    is_open(18_080);
    assert_eq!(from_tool().ok(), "open");
    let _ = docker.run(&["network", "disconnect", "shop_back", "tool"]).ok();
    assert!(from_tool().code != Some(0), "it left the network");
    let _ = docker.run(&["rm", "-fv", "tool"]).ok();

    // The next free port of the range is taken.
    let port = ["-p", "127.0.0.1:18080-18089:80"];
    let second = [&["run", "-d", "--name", "second"], &port[..], &["busybox:test", "sleep", "9"]];
    let _ = docker.run(&second.concat()).ok();
    assert_eq!(docker.run(&["port", "second"]).ok(), "80/tcp -> 127.0.0.1:18081");
    let _ = docker.run(&["rm", "-f", "second"]).ok();

    let _ = compose(&["down", "-v"]).ok();
    assert_eq!(docker.run(&["ps", "-aq"]).ok(), "");
    assert_eq!(docker.run(&["volume", "ls", "-q"]).ok(), "");
    let custom = docker.run(&["network", "ls", "-q", "--filter", "type=custom"]);
    assert_eq!(custom.ok(), "");
    let missing = docker.run(&["run", "--network", "back", "busybox:test"]);
    assert!(missing.stderr.contains("back not found"), "{missing}");
}

mod long {
    use docker_test::Docker;
    use node_test::Node;

    #[test]
    #[ignore = "needs root"]
    fn task_of_up_keeps_its_name_and_is_not_stopped_in_vain() {
        let node = Node::ready();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("compose.yaml");
        let text = "services: {db: {image: 'busybox:test', command: sleep 1000000, restart: always, \
                    container_name: db, stop_grace_period: 0s}}";
        std::fs::write(&file, text).unwrap();
        let up = |project| node.swarm(&["up", "-f", file.to_str().unwrap(), "-p", project]);
        let docker = Docker::at(&node.dir().join("run/docker.sock"));
        let _ = up("shop").ok();
        let _ = docker.run(&["create", "--name", "other", "busybox:test", "true"]).ok();

        for (ran, expected) in [
            (up("blog"), "in use by service shop_db"),
            (docker.run(&["create", "--name", "db", "busybox:test", "true"]), "of service shop_db"),
            (docker.run(&["rename", "other", "db"]), "of service shop_db"),
            (docker.run(&["stop", "db"]), "`swarm stack stop shop`"),
            (docker.run(&["rm", "--force", "db"]), "`swarm stack stop shop`"),
        ] {
            assert!(ran.refusal().contains(expected), "{ran}");
        }
    }
}
