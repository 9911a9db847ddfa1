//! A real Redis keeps its data from a second one, which a link hides from the managers.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use mkimage::{App, Image};
use node_test::{Node, Ran, until};
use testbed::{Config, Layers};

const REFUSAL: &str = "belongs to the database server ";
const FIRST: &str = "belongs to the database server shop_db.1";

/// A node with `redis:7` and `fork:8`, which has no `VOLUME`. The folder `data` is also at `link`.
fn redis_node() -> Node {
    let node = Node::founded();
    let config = Config { healthcheck: Vec::new(), ..App::Redis.config() };
    let bare = Config { volumes: Vec::new(), ..config.clone() };
    let trees = App::Redis.trees().unwrap();
    for (name, config) in [("redis:7", config), ("fork:8", bare)] {
        node.load(&Image::build(name, &config, trees.clone(), Layers::Plain).unwrap());
    }
    let data = node.dir().join("data");
    fs::create_dir(&data).unwrap();
    fs::set_permissions(&data, fs::Permissions::from_mode(0o777)).unwrap();
    symlink("data", node.dir().join("link")).unwrap();
    node
}

/// Writes a compose file with one service, and runs the command beside it.
fn deploy(node: &Node, command: &str, service: &str, restart_delay: &str) -> Ran {
    let text = format!(
        "services: {{{service}, network_mode: none, deploy: {{restart_policy: {{delay: {restart_delay}}}, \
         update_config: {{monitor: 1ms}}}}}}}}"
    );
    fs::write(node.dir().join("compose.yaml"), text).unwrap();
    let mut process = node.command(&Vec::from_iter(command.split(' ')));
    Ran::new(command.to_owned(), &process.current_dir(node.dir()).output().unwrap())
}

/// Starts `shop_db` with one key. It restarts 3 s after a crash.
fn start_first(node: &Node) {
    let db = "db: {image: 'redis:7', volumes: ['./data:/data']";
    let _ = deploy(node, "up -p shop --yes", db, "3s").ok();
    assert_eq!(redis(node, "shop_db.1", "set key 1"), "OK");
    assert_eq!(redis(node, "shop_db.1", "config set appendfsync always"), "OK");
    assert_eq!(redis(node, "shop_db.1", "incr key"), "2");
}

fn redis(node: &Node, container: &str, command: &str) -> String {
    let line = ["exec", container, "redis-cli", "-e"].into_iter().chain(command.split(' '));
    let line = Vec::from_iter(line);
    until("Redis answers", || {
        let ran = node.swarm(&line);
        if ran.code == Some(0) { Ok(ran.stdout.trim().to_owned()) } else { Err(ran.to_string()) }
    })
}

fn link(node: &Node) -> String {
    node.dir().join("link").display().to_string()
}

/// A service that tries to start on the data again and again.
fn create_newcomer(node: &Node) {
    let line = format!(
        "service create -d --no-resolve-image --name newcomer --restart-delay 100ms --mount \
         type=bind,source={},target=/data fork:8",
        link(node)
    );
    let _ = node.docker(&line, &[]).ok();
    until("the node refuses the newcomer", || {
        let tasks = node.swarm(&["service", "ps", "--no-trunc", "newcomer"]).to_string();
        if tasks.contains(REFUSAL) { Ok(()) } else { Err(tasks) }
    });
}

fn has_newcomer_run(node: &Node) -> bool {
    node.swarm(&["logs", "newcomer"]).to_string().contains("Redis is starting")
}

#[test]
#[ignore = "needs root"]
fn story_server_keeps_its_data_through_a_crash_and_a_reboot_until_it_is_removed() {
    let node = redis_node();
    start_first(&node);

    let second = "db: {image: 'fork:8', volumes: ['./link:/data']";
    let staging = deploy(&node, "up -p staging --yes", second, "1h");
    assert!(staging.refusal().contains(FIRST), "{staging}");
    let _ = node.swarm(&["stack", "rm", "staging"]).ok();
    create_newcomer(&node);

    node.process(&node.running("shop_db", 1)[0].id).kill();
    let _ = node.history_when("db is replaced", "shop_db", |it| it.len() > 1 && it[0].runs());
    assert_eq!(redis(&node, "shop_db.1", "get key"), "2");
    node.reboot();
    let _ = node.history_when("db is back", "shop_db", |it| it.len() > 2 && it[0].runs());
    assert_eq!(redis(&node, "shop_db.1", "get key"), "2");
    let _ = node.swarm(&["stack", "stop", "shop"]).ok();
    let last_try = node.history("newcomer")[0].id.clone();
    let _ = node.history_when("it tries twice more", "newcomer", |tasks| {
        tasks.iter().take(3).all(|it| it.id != last_try)
    });
    assert!(!has_newcomer_run(&node));

    let _ = node.swarm(&["service", "rm", "shop_db"]).ok();
    assert_eq!(redis(&node, "newcomer.1", "get key"), "2");
    assert!(has_newcomer_run(&node));
}

#[test]
#[ignore = "needs root"]
fn no_client_starts_a_second_server_and_helpers_run_beside_the_first() {
    let node = redis_node();
    start_first(&node);
    let mount = format!("{}:/data", link(&node));
    let bind = format!("type=bind,source={},target=/data", link(&node));
    let run = format!("run --network none -v {mount}");
    let script = ["-c", "cd /data && exec redis-server --port 6380"];
    let second = "db: {image: 'fork:8', volumes: ['./link:/data']";

    let stack = deploy(&node, "stack deploy -c compose.yaml other", second, "1h");
    // Otherwise the managers would refuse the next service.
    let _ = node.swarm(&["stack", "rm", "other"]).ok();
    let sidecar = format!("service create --name side --pid service:shop_db --mount {bind} fork:8");
    let sidecar = node.swarm(&Vec::from_iter(sidecar.split(' ')));
    let _ = node.swarm(&["service", "rm", "side"]).ok();
    for ran in [
        stack,
        sidecar,
        node.swarm(&["service", "create", "--name", "copy", "--mount", &bind, "fork:8"]),
        node.swarm(&["run", "--network", "none", "-v", &mount, "fork:8"]),
        node.docker(&format!("{run} redis:7"), &[]),
        node.docker(&format!("{run} --entrypoint sh fork:8"), &script),
    ] {
        assert!(ran.code != Some(0) && ran.stderr.contains(FIRST), "{ran}");
    }

    let _ = node.docker(&format!("{run} -d --entrypoint sleep redis:7 600"), &[]).ok();
    let _ = node.swarm(&["service", "update", "--force", "shop_db"]).ok();
    assert_eq!(redis(&node, "shop_db.1", "get key"), "2");
}

#[test]
#[ignore = "needs root"]
fn of_two_servers_that_have_run_the_last_one_keeps_the_data() {
    let node = redis_node();
    start_first(&node);
    // More starts than the later server has had must not count.
    let _ = node.swarm(&["service", "update", "--force", "shop_db"]).ok();
    let _ = node.swarm(&["stack", "stop", "shop"]).ok();
    let run = format!(
        "run -d --name repair --restart always --network none -v {}:/data fork:8",
        link(&node)
    );
    let _ = node.docker(&run, &[]).ok();
    assert_eq!(redis(&node, "repair", "get key"), "2");

    let start = node.swarm(&["stack", "start", "shop"]);
    assert!(start.refusal().contains(&format!("{REFUSAL}repair")), "{start}");
    node.reboot();
    assert_eq!(redis(&node, "repair", "incr key"), "3");

    let _ = node.docker("stop repair", &[]).ok();
    assert_eq!(redis(&node, "shop_db.1", "get key"), "3");
}

#[test]
#[ignore = "needs root"]
fn server_starts_after_an_upgrade_job_that_has_the_images_command() {
    let node = redis_node();
    let script = "#!/bin/sh\nexit 0\n";
    let program = node.dir().join("upgrade");
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    let services = "upgrade: {image: 'fork:8', restart: 'no', network_mode: none, \
                    volumes: ['./data:/data', './upgrade:/usr/bin/redis-server:ro']}, \
                    db: {image: 'redis:7', volumes: ['./data:/data'], \
                    depends_on: {upgrade: {condition: service_completed_successfully}}";

    let _ = deploy(&node, "up -p shop --yes", services, "1h").ok();
    let _ = node.swarm(&["stack", "stop", "shop"]).ok();
    let next = services.replace("restart: 'no'", "restart: 'no', environment: [TO=9]");
    let _ = deploy(&node, "up -p shop --yes", &next, "1h").ok();

    assert_eq!(redis(&node, "shop_db.1", "ping"), "PONG");
}

#[test]
#[ignore = "needs root"]
fn of_servers_that_start_at_once_one_runs() {
    let node = redis_node();
    let names = ["a", "b", "c", "d", "e", "f"].map(|it| format!("server-{it}"));
    for name in &names {
        let create = format!("create --name {name} --network none -v {}:/data fork:8", link(&node));
        let _ = node.docker(&create, &[]).ok();
    }

    std::thread::scope(|scope| {
        for name in &names {
            scope.spawn(|| node.docker("start", &[name]));
        }
    });

    assert_eq!(node.docker("ps -q", &[]).ok().lines().count(), 1);
}
